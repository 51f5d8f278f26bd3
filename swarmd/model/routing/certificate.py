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
    #: why it is not removed yet, once that takes too long
    problem: str = ""


class Certificate(Record, frozen=True, kw_only=True):
    """A host's certificate from an ACME directory, and how its next order stands.

    The record without a host is the swarm's account there.  Keys are sealed like a secret's data.
    """

    #: new with each `key`, which is stored under it
    id: str = ""
    host: str
    sealed: bytes = b""
    key: bytes = b""
    #: that has issued the certificate, or has the account
    directory: str = ""
    #: of the account
    email: str = ""
    #: the key id of the account's external binding
    binding_id: str = ""
    #: of the order under way, or of the account
    url: str = ""
    #: of the account's key; for a host, of the account that has made the order
    thumbprint: str = ""
    issuer: str = ""
    issued_at: Timestamp = 0
    #: 0 = it has no certificate yet
    expires_at: Timestamp = 0
    renew_at: Timestamp = 0
    #: why the last attempt has failed, how many have, and when the next may begin
    problem: str = ""
    failures: int = 0
    retry_at: Timestamp = 0
    #: a digest of the swarm's settings at that failure
    settings: str = ""
    #: since when no route has needed it
    unused_since: Timestamp = 0
    #: until they are removed; from `features.DNS_CHALLENGE_LEVEL` on
    challenges: tuple[DnsChallenge, ...] = ()

    @property
    def open_challenge(self) -> DnsChallenge | None:
        """That of the order under way."""
        return next((found for found in self.challenges if found.order == self.url), None)

    def __repr__(self) -> str:
        return f"Certificate({self.id}, {self.host})"
