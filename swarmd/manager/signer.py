"""Signs node certificates with the swarm's root key, or through an external CA that has it.

Source: swarmkit ca/server.go (signNodeCert).
"""

import logging
from collections.abc import Callable

import msgspec

from swarmd.ca.cfssl import certificate_in, sign_request
from swarmd.ca.issue import issue
from swarmd.ca.rotate import external_urls
from swarmd.errors import UnavailableError
from swarmd.model.cluster import Cluster
from swarmd.model.spec import SECOND
from swarmd.net.addresses import printable_url
from swarmd.ports import CertificateFacts, Credentials
from swarmd.ports.bundle import Ports

log = logging.getLogger(__name__)

_NO_SIGNER = (
    "cannot sign certificates: the swarm no longer has its root CA key, and no external CA is "
    "set; set one with `swarm update --external-ca`"
)


class Signer:
    """Gets node certificates signed for one manager, locally or by an external CA."""

    def __init__(self, ports: Ports, shown: Callable[[], Credentials]) -> None:
        self._crypto = ports.crypto
        self._signers = ports.signers
        self.wall = ports.clock.wall
        #: what external CAs are shown
        self._shown = shown

    async def issue(self, request: str, facts: CertificateFacts, cluster: Cluster) -> str:
        """Return the signed certificate, with its chain to each trusted root.

        Raises InvalidArgumentError if the request does not verify, and UnavailableError if no
        signer is available.
        """
        root, key = cluster.signing_root
        urls = external_urls(cluster, root)
        if not urls:
            if not key:
                raise UnavailableError(_NO_SIGNER)
            return issue(request, facts, cluster, self._crypto)
        # An external CA may copy names and extensions, such as the right to sign, from the request.
        self._crypto.check_request(request)
        return await self._ask(urls, request, facts, root) + cluster.chain

    async def _ask(self, urls: list[str], request: str, facts: CertificateFacts, root: str) -> str:
        body = sign_request(request, facts)
        for url in urls:
            try:
                answer = await self._signers.ask(url, body, self.shown_to(root))
                certificate = certificate_in(answer)
                self._check(certificate, facts, root)
            except UnavailableError as error:
                log.warning(
                    "the external CA issued no usable certificate",
                    extra={"url": printable_url(url), "reason": str(error)},
                )
                last = error
            else:
                return certificate
        raise last

    def shown_to(self, root: str) -> Credentials:
        """The TLS credentials for calling an external CA whose certificate `root` signed."""
        return msgspec.structs.replace(self._shown(), trusted=root)

    def _check(self, certificate: str, facts: CertificateFacts, root: str) -> None:
        """It is for this node, and of the swarm's root: others would refuse it."""
        if self._crypto.issuer(certificate, root) is None:
            raise UnavailableError("the certificate is not signed by the swarm's root")
        # A node would replace its working certificate with one that cuts it off.
        if problem := self._crypto.profile_problem(certificate, is_ca=False):
            raise UnavailableError(
                f"the external CA's certificates do not suit nodes: {problem} in its default "
                "signing profile"
            )
        found = self._crypto.facts(certificate)
        if _said(found) != _said(facts):
            raise UnavailableError(
                f"the certificate says {_said(found)}, but should say {_said(facts)}"
            )


def _said(facts: CertificateFacts) -> tuple[str, str, str, int]:
    since = facts.not_before // SECOND
    return facts.node_id, facts.organizational_unit, facts.cluster_id, since
