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
        #: returns the credentials that this manager presents to external CAs
        self._get_credentials = shown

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
        return await self._ask_external_cas(urls, request, facts, root) + cluster.chain

    async def _ask_external_cas(
        self, urls: list[str], request: str, facts: CertificateFacts, root: str
    ) -> str:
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
                last_error = error
            else:
                return certificate
        raise last_error

    def shown_to(self, root: str) -> Credentials:
        """Return the TLS credentials for calling an external CA whose certificate `root` signed."""
        return msgspec.structs.replace(self._get_credentials(), trusted=root)

    def _check(self, certificate: str, facts: CertificateFacts, root: str) -> None:
        """Raise UnavailableError unless the certificate is for this node, and from the swarm's root.

        Other nodes would refuse any other certificate.
        """
        if self._crypto.issuer(certificate, root) is None:
            raise UnavailableError("the certificate is not signed by the swarm's root")
        # Otherwise a node would replace its working certificate with one that cuts it off.
        if problem := self._crypto.profile_problem(certificate, is_ca=False):
            raise UnavailableError(
                f"the external CA's certificates do not suit nodes: {problem} in its default "
                "signing profile"
            )
        actual = self._crypto.facts(certificate)
        if _summarize(actual) != _summarize(facts):
            raise UnavailableError(
                f"the certificate says {_summarize(actual)}, but should say {_summarize(facts)}"
            )


def _summarize(facts: CertificateFacts) -> tuple[str, str, str, int]:
    since = facts.not_before // SECOND
    return facts.node_id, facts.organizational_unit, facts.cluster_id, since
