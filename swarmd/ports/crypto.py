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
    #: The issuer's name and public key as DER, which Docker's TLSInfo shows.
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
        """Return the certificate and key of a new self-signed root, as PEM.

        It is valid for 20 years.
        """
        ...

    def new_request(self) -> tuple[str, str]:
        """Return a CSR and its fresh key, as PEM."""
        ...

    def check_request(self, request: str) -> None:
        """Raises InvalidArgumentError unless the CSR verifies and holds a key and nothing else."""
        ...

    def issue(self, request: str, root: tuple[str, str], facts: CertificateFacts) -> str:
        """Return a certificate for a CSR, as PEM.

        Raises InvalidArgumentError if the CSR does not verify.
        """
        ...

    def facts(self, certificate: str) -> CertificateFacts:
        """Read a certificate.  Raises InvalidArgumentError if the text is not one."""
        ...

    def own_root(self, certificate: str, key: str, now: Timestamp) -> tuple[str, str]:
        """Validate a user's root; returns (certificate, key) in the form that is stored.

        Raises InvalidArgumentError if it is unsuitable, with Docker's message where there is one.
        """
        ...

    def issuer(self, certificate: str, trusted: str) -> CertificateFacts | None:
        """Return the trusted root that has signed the certificate, or None if none has."""
        ...

    def root_name(self, certificate: str) -> tuple[str, str]:
        """Return a root's common name and organization.  The organization may be empty."""
        ...

    def root_request(self, root: tuple[str, str]) -> str:
        """Return a CSR with a root's name and key, as PEM, for an external CA."""
        ...

    def cross_sign(self, certificate: str, root: tuple[str, str], now: Timestamp) -> str:
        """Return a certificate with another root's name and key, signed by `root`, as PEM."""
        ...

    def can_sign_as(self, certificate: str, root: str) -> bool:
        """Whether it is a CA certificate with the name, key and key identifier of `root`."""
        ...

    def profile_problem(self, certificate: str, *, is_ca: bool) -> str:
        """Return what an external CA's signing profile must change, in cfssl's terms, or ""."""
        ...

    def new_site_root(self, cluster_id: str, now: Timestamp) -> tuple[str, str]:
        """Like `new_root`, for the CA of routes."""
        ...

    def issue_site(self, host: str, root: tuple[str, str], now: Timestamp, until: Timestamp) -> str:
        """Return a web server's certificate and its new key, as one PEM text."""
        ...

    def site_facts(self, text: str) -> SiteFacts:
        """Read a user's chain and key.  Raises InvalidArgumentError, which quotes neither."""
        ...

    def seal(self, key: bytes, nonce: bytes, data: bytes) -> bytes:
        """Encrypt with AES-256-GCM, which adds 16 bytes.  Use a nonce only once for each key."""
        ...

    def unseal(self, key: bytes, nonce: bytes, data: bytes) -> bytes:
        """Decrypt what `seal` has encrypted.  Raises WireError if key, nonce or data is wrong."""
        ...
