"""Checks external CAs before a settings change, so that the swarm always has a signer.

A `Wish` is the change of the root certificate that an update of the settings requests.

Source: swarmkit manager/controlapi/ca_rotation.go (validateCAConfig, newRootRotationObject).
"""

from swarmd.api.cluster import Call
from swarmd.ca.cfssl import CROSS_SIGN_PROFILE, certificate_in, cross_sign_request
from swarmd.ca.rotate import Wish, external_urls, is_same
from swarmd.errors import InvalidArgumentError, UnavailableError
from swarmd.model.cluster import Cluster
from swarmd.net.addresses import printable_url
from swarmd.ports import Crypto

_ONE_TO_ANOTHER = "rotating from one external CA to a different external CA is not supported"
_NOT_CROSS_SIGNED = "unable to generate a cross-signed certificate for root rotation"


async def prepared(call: Call, cluster: Cluster, wish: Wish, crypto: Crypto) -> Wish:
    """Complete a requested root change with what only an external CA can provide.

    `cluster` has the new settings.  Raises InvalidArgumentError with Docker's message if a required
    CA does not answer.
    """
    # The view's time is that of the swarm's last change.  The user may have made the certificate
    # since then, so its validity is checked against the current time.
    now = await call.time() if wish.certificate else call.view.time
    root = crypto.own_root(wish.certificate, wish.key, now) if wish.certificate else ("", "")
    certificate, key = root
    if not cluster.root_key:
        if key and is_same(certificate, cluster.root_certificate):
            return wish  # the CA's key is the swarm's from now on
        await _require_reachable_ca(call, cluster, cluster.root_certificate, "current")
    elif _has_new_external_cas(call, cluster):
        # Docker accepts an unreachable CA here, and then asks it for all certificates, so that no
        # node can join.
        await _require_reachable_ca(call, cluster, cluster.root_certificate, "current")
    if wish.certificate and not wish.key:
        await _require_reachable_ca(call, cluster, certificate, "desired")
    elif not wish.certificate and cluster.rotation is not None and not cluster.rotation.key:
        await _require_reachable_ca(call, cluster, cluster.rotation.certificate, "next")
    if cluster.root_key or not _starts_rotation(cluster, wish, certificate):
        return wish
    if wish.certificate and not wish.key:
        raise InvalidArgumentError(_ONE_TO_ANOTHER)
    root = root if wish.certificate else crypto.new_root(cluster.id, now)
    cross_signed = await _request_cross_signature(call, cluster, root, crypto)
    certificate, key = root
    return Wish(certificate=certificate, key=key, cross_signed=cross_signed)


def _has_new_external_cas(call: Call, cluster: Cluster) -> bool:
    """Whether the change adds external CAs for the current root."""
    before = call.view.cluster
    assert before is not None
    urls = external_urls(cluster, cluster.root_certificate)
    return bool(set(urls) - set(external_urls(before, before.root_certificate)))


def _starts_rotation(cluster: Cluster, wish: Wish, certificate: str) -> bool:
    """Whether the wish begins a rotation."""
    if not wish.certificate:
        return wish.is_forced
    known = [cluster.root_certificate]
    if cluster.rotation is not None:
        known.append(cluster.rotation.certificate)
    return not any(is_same(certificate, authority) for authority in known)


async def _require_reachable_ca(call: Call, cluster: Cluster, root: str, which: str) -> None:
    """Raise unless one of the CAs with this root answers."""
    reasons = []
    for url in external_urls(cluster, root):
        try:
            await call.cluster.reach_ca(url, root)
        except UnavailableError as error:
            reasons.append(str(error))
        else:
            return
    raise InvalidArgumentError(
        "there must be at least one valid, reachable external CA corresponding to the "
        f"{which} CA certificate" + "".join(f"; {reason}" for reason in reasons)
    )


async def _request_cross_signature(
    call: Call, cluster: Cluster, root: tuple[str, str], crypto: Crypto
) -> str:
    body = cross_sign_request(crypto.root_request(root), *crypto.root_name(root[0]))
    reason = ""
    for url in external_urls(cluster, cluster.root_certificate):
        try:
            cross_signed = certificate_in(
                await call.cluster.ask_ca(url, cluster.root_certificate, body)
            )
        except UnavailableError as error:
            reason = str(error)
        else:
            if crypto.issuer(cross_signed, cluster.root_certificate) is None:
                reason = f"the answer of {printable_url(url)} is not signed by the swarm's root"
            elif problem := crypto.profile_problem(cross_signed, is_ca=True):
                # Without the profile, cfssl silently signs an ordinary certificate.
                reason = (
                    f"{printable_url(url)} returned no usable CA certificate: {problem} in its "
                    f'signing profile "{CROSS_SIGN_PROFILE}"'
                )
            elif crypto.can_sign_as(cross_signed, root[0]):
                return cross_signed
            else:  # cfssl orders a name's parts, and computes the identifier, in its own way
                reason = (
                    f"{printable_url(url)} changed the new root's name or key identifier: run "
                    "`swarmd swarm ca --rotate` without --ca-cert first, then rotate to your root"
                )
    raise UnavailableError(f"{_NOT_CROSS_SIGNED}: {reason}")
