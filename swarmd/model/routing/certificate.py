"""The record of a certificate, or of the account, at an ACME directory."""

from swarmd.model.base import Record
from swarmd.ports import Timestamp


class DnsChallenge(Record, frozen=True, kw_only=True):
    """A TXT record that may exist at a DNS provider."""

    #: the URL of the order that needs it
    order: str
    zone: str
    name: str
    value: str
    #: why the record is not removed yet; set once the removal takes too long
    problem: str = ""


class Certificate(Record, frozen=True, kw_only=True):
    """A host's certificate from an ACME directory, and the state of its next order.

    The record with an empty `host` is the swarm's ACME account.  Private keys are stored encrypted,
    in `sealed`.
    """

    #: the id under which `key` is stored; each new key gets a new id
    id: str = ""
    host: str
    sealed: bytes = b""
    key: bytes = b""
    #: the directory that has issued the certificate, or that has the account
    directory: str = ""
    #: the account's contact address
    email: str = ""
    #: the key id of the account's external binding
    binding_id: str = ""
    #: the URL of the order under way, or of the account
    url: str = ""
    #: the thumbprint of the account's key; for a host, that of the account which made the order
    thumbprint: str = ""
    issuer: str = ""
    issued_at: Timestamp = 0
    #: 0 if the host has no certificate yet
    expires_at: Timestamp = 0
    renew_at: Timestamp = 0
    #: why the last attempt has failed
    problem: str = ""
    #: how many attempts have failed
    failures: int = 0
    #: when the next attempt may begin
    retry_at: Timestamp = 0
    #: a digest of the swarm's settings at the time of the last failure
    settings: str = ""
    #: since when no route has needed the certificate
    unused_since: Timestamp = 0
    #: the TXT records that are not removed yet
    challenges: tuple[DnsChallenge, ...] = ()

    @property
    def open_challenge(self) -> DnsChallenge | None:
        """The challenge of the order under way, if it has one."""
        return next(
            (challenge for challenge in self.challenges if challenge.order == self.url), None
        )

    def __repr__(self) -> str:
        return f"Certificate({self.id}, {self.host})"
