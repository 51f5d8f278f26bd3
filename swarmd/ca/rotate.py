"""The steps of rotating the root certificate of a running swarm.

During a rotation the next root signs, and both roots are trusted.  A node's new certificate comes
with the next root's certificate, cross-signed by the current root.  So nodes that do not know the
next root yet accept it too.  Each node renews its certificate when it learns of the rotation.  Once
all nodes have renewed, only the next root is trusted.

Source: swarmkit manager/controlapi/ca_rotation.go, ca/reconciler.go.
"""

from collections.abc import Iterable

import msgspec

from swarmd.errors import InvalidArgumentError
from swarmd.lib.redact import redacted
from swarmd.model.cluster import Cluster, JoinSecrets, RootRotation
from swarmd.model.node import Node, TLSInfo
from swarmd.ports import CertificateFacts, Crypto, Timestamp

KEY_ALONE = "if a signing CA key is provided, the signing CA cert must also be provided"
_replace = msgspec.structs.replace


class Wish(msgspec.Struct, frozen=True, kw_only=True):
    """An operator's requested change of the root certificate."""

    #: the user's own root certificate in PEM; empty if none was given
    certificate: str = ""
    key: str = ""
    #: whether to rotate even if no root was given
    is_forced: bool = False
    #: `certificate`, cross-signed by the current root; set if only an external CA can sign it
    cross_signed: str = ""

    def __repr__(self) -> str:
        return redacted(self, "key")


def with_wish(cluster: Cluster, wish: Wish, crypto: Crypto, now: Timestamp) -> Cluster:
    """Return the cluster's record with the requested change of the root, if there is one.

    A new rotation replaces one in progress.  Requesting the current root cancels the rotation.
    Raises InvalidArgumentError with Docker's message.
    """
    if wish.key and not wish.certificate:
        raise InvalidArgumentError(KEY_ALONE)
    if not wish.certificate:
        if wish.is_forced:
            return _begin_rotation(cluster, crypto.new_root(cluster.id, now), crypto, now)
        return cluster
    certificate, key = crypto.own_root(wish.certificate, wish.key, now)
    if certificate == cluster.root_certificate:
        return _replace(cluster, root_key=key, rotation=None)
    if _public_key(certificate, crypto) == _public_key(cluster.root_certificate, crypto):
        raise InvalidArgumentError("Cannot update to a cert with an identical key")
    if cluster.rotation is not None and certificate == cluster.rotation.certificate:
        return _replace(cluster, rotation=_replace(cluster.rotation, key=key))
    return _begin_rotation(cluster, (certificate, key), crypto, now, wish.cross_signed)


def _begin_rotation(
    cluster: Cluster, root: tuple[str, str], crypto: Crypto, now: Timestamp, cross_signed: str = ""
) -> Cluster:
    certificate, key = root
    current_root = (cluster.root_certificate, cluster.root_key)
    cross_signed = cross_signed or crypto.cross_sign(certificate, current_root, now)
    rotation = RootRotation(certificate=certificate, key=key, cross_signed=cross_signed)
    return _replace(cluster, rotation=rotation)


def _public_key(root: str, crypto: Crypto) -> bytes:
    return crypto.facts(root).issuer_public_key


def finished(cluster: Cluster, secrets: JoinSecrets) -> Cluster:
    """Return the cluster's record after a rotation, with the new root and new join secrets.

    The secrets change too, because join tokens identify the root, and a holder of the old key may
    know the old secrets.
    """
    assert cluster.rotation is not None
    return _replace(
        cluster,
        root_certificate=cluster.rotation.certificate,
        root_key=cluster.rotation.key,
        rotation=None,
        join_secrets=secrets,
    )


def laggards(nodes: Iterable[Node], issuer: CertificateFacts) -> list[Node]:
    """Return the nodes that a rotation waits for, which report no certificate from `issuer`."""
    expected_issuer = TLSInfo.of("", issuer)
    return [node for node in nodes if not _is_issued_by(node, expected_issuer)]


def _is_issued_by(node: Node, issuer: TLSInfo) -> bool:
    reported = node.description.tls_info if node.description else None
    return reported is not None and msgspec.structs.replace(reported, trust_root="") == issuer


def external_urls(cluster: Cluster, root: str) -> list[str]:
    """Return the URLs of the external CAs for `root`.

    An external CA whose settings name no root certificate signs with the current root.
    """
    return [
        external.url
        for external in cluster.spec.ca_config.external_cas
        if is_same(external.ca_cert or cluster.root_certificate, root)
    ]


def is_same(certificate: str, other: str) -> bool:
    """Whether two PEM certificates are equal, ignoring whitespace."""
    return "".join(certificate.split()) == "".join(other.split())


def needs_renewal(certificate: str, trusted: str, crypto: Crypto) -> bool:
    """Whether the certificate was signed by a root other than the current signing root.

    The signing root is the first one in `trusted`.
    """
    issuer = crypto.issuer(certificate, trusted)
    return issuer is None or issuer.serial != crypto.facts(trusted).serial
