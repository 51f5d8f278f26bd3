"""The interfaces to DNS providers and name servers, for ACME's DNS-01 challenge.

The leader publishes a DNS record to prove to a certificate authority that the swarm controls a host
name.
"""

from collections.abc import Mapping, Sequence
from typing import Protocol

import msgspec

from swarmd.lib.redact import redacted


class DnsProvider(msgspec.Struct, frozen=True):
    """An account at a DNS provider."""

    #: as dns-lexicon names it
    name: str
    #: such as LEXICON_CLOUDFLARE_AUTH_TOKEN
    variables: Mapping[str, str]

    def __repr__(self) -> str:
        return redacted(self, "variables")


class TxtRecord(msgspec.Struct, frozen=True, kw_only=True):
    """One value of a name's TXT records.  Names are complete, and have no final dot."""

    zone: str
    name: str
    value: str


class NameFacts(msgspec.Struct, frozen=True, kw_only=True):
    """What a zone's servers say of a name."""

    #: The target of the name's own CNAME record.  A record from a wildcard does not count.
    alias: str = ""
    #: True if a record at this name would make the name's parent unresolvable.  That happens if the
    #: parent resolves only by a wildcard, which stops matching once a name exists below (RFC 4592).
    hides_parent: bool = False


class DnsZones(Protocol):
    """Reads and changes DNS zones.

    All calls raise AcmeError.  `resolvers` are addresses.  Without any, the host's resolvers are
    used.
    """

    async def find_zone(self, domain: str, resolvers: Sequence[str]) -> str:
        """Return the zone that contains the domain."""
        ...

    async def inspect(self, zone: str, name: str, resolvers: Sequence[str]) -> NameFacts: ...

    async def poll(self, record: TxtRecord, resolvers: Sequence[str]) -> Mapping[str, bool]:
        """Return, for each server that answers, whether it has the record.

        The result is never empty.
        """
        ...

    async def check_installed(self, provider_name: str) -> None:
        """Check that there is such a provider, with the libraries that it needs."""
        ...

    async def check_login(self, provider: DnsProvider, zone: str) -> None:
        """Try the credentials, without changing the zone."""
        ...

    async def add(self, provider: DnsProvider, record: TxtRecord) -> None:
        """Add the record.  Repeating the call adds no second one."""
        ...

    async def remove(self, provider: DnsProvider, record: TxtRecord) -> None:
        """Remove the record.  The name's other values stay."""
        ...
