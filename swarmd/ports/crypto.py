"""Keys, certificates and encryption."""

from typing import Protocol

import msgspec

from swarmd.lib.redact import redacted
from swarmd.ports.clock import Timestamp

DECRYPTION_FAILED = "decryption failed: wrong key, or modified data"


class CertificateFacts(msgspec.Struct, frozen=True, kw_only=True):
    """What swarmd reads out of a certificate."""

    node_id: str
    #: "swarm-manager" | "swarm-worker" | "" (a root)
    organizational_unit: str
    cluster_id: str
    serial: str
    not_before: Timestamp
    not_after: Timestamp
    #: DER of issuer name and of the issuer's public key are in Docker's TLSInfo
    issuer_subject: bytes = b""
    issuer_public_key: bytes = b""


class SiteFacts(msgspec.Struct, frozen=True, kw_only=True):
    """A web server's certificate with its key."""

    #: the chain, then the key, and nothing else
    pem: str
    #: in lower case
    names: tuple[str, ...]
    not_after: Timestamp

    def __repr__(self) -> str:
        return redacted(self, "pem")


class Crypto(Protocol):
    """Keys, certificates and encryption.  A port because the results are random."""

    def new_root(self, cluster_id: str, now: Timestamp) -> tuple[str, str]:
        """(certificate PEM, key PEM) of a self-signed root, 20 years."""
        ...

    def new_request(self) -> tuple[str, str]:
        """(request PEM, key PEM): a fresh key and a CSR that proves it."""
        ...

    def check_request(self, request: str) -> None:
        """Raises InvalidArgumentError unless the CSR verifies and holds a key and nothing else."""
        ...

    def issue(self, request: str, root: tuple[str, str], facts: CertificateFacts) -> str:
        """Certificate PEM for a CSR.  Raises InvalidArgumentError if the CSR does not verify."""
        ...

    def facts(self, certificate: str) -> CertificateFacts:
        """Raises InvalidArgumentError if the text is not a certificate."""
        ...

    def own_root(self, certificate: str, key: str, now: Timestamp) -> tuple[str, str]:
        """Validate a user's root; returns (certificate, key) in the form that is stored.

        Raises InvalidArgumentError if it is unsuitable, with Docker's message where there is one.
        """
        ...

    def issuer(self, certificate: str, trusted: str) -> CertificateFacts | None:
        """Which of the trusted roots has signed the certificate; None if none of them."""
        ...

    def root_name(self, certificate: str) -> tuple[str, str]:
        """(common name, organization) of a root; the latter may be empty."""
        ...

    def root_request(self, root: tuple[str, str]) -> str:
        """PEM request for a certificate with a root's name and key, for an external CA."""
        ...

    def cross_sign(self, certificate: str, root: tuple[str, str], now: Timestamp) -> str:
        """Another root's name and key in a certificate that `root` has signed, PEM."""
        ...

    def can_sign_as(self, certificate: str, root: str) -> bool:
        """Whether it is a CA certificate with the name, key and key identifier of `root`."""
        ...

    def profile_problem(self, certificate: str, *, is_ca: bool) -> str:
        """What an external CA's signing profile must change, in cfssl's terms; empty if nothing."""
        ...

    def new_site_root(self, cluster_id: str, now: Timestamp) -> tuple[str, str]:
        """Like `new_root`, for the CA of routes."""
        ...

    def issue_site(self, host: str, root: tuple[str, str], now: Timestamp, until: Timestamp) -> str:
        """A web server's certificate and its new key, as one PEM text."""
        ...

    def site_facts(self, text: str) -> SiteFacts:
        """Read a user's chain and key.  Raises InvalidArgumentError, which quotes neither."""
        ...

    def seal(self, key: bytes, nonce: bytes, data: bytes) -> bytes:
        """AES-256-GCM; 16 bytes longer than `data`.  A nonce is used once per key."""
        ...

    def unseal(self, key: bytes, nonce: bytes, data: bytes) -> bytes:
        """Raises WireError if key, nonce or data is wrong."""
        ...
