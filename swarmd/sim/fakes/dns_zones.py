"""DNS providers, and zones whose second server lags."""

import asyncio
from collections.abc import Mapping, Sequence

from swarmd.ports import Seconds
from swarmd.ports.acme import AcmeError
from swarmd.ports.dns_zones import DnsProvider, NameFacts, TxtRecord


class SimZones:
    """The DnsZones port of all processes.  The last two parts of a name are its zone."""

    def __init__(self) -> None:
        #: For each record, the time at which the second server has it.
        self.records: dict[TxtRecord, Seconds] = {}
        self.names: dict[str, NameFacts] = {}
        self.propagation_s: Seconds = 3.0
        #: the names of providers that are not installed
        self.missing: set[str] = set()
        #: A fault: the credentials that the providers refuse.
        self.revoked: set[str] = set()
        #: A fault: no server answers a poll.
        self.is_silent = False
        #: A fault: a removal succeeds, but has no effect.
        self.ignores_removals = False

    def resolve(self, name: str) -> list[str]:
        """The TXT values that a CA finds at the second server."""
        while alias := self.names.get(name, NameFacts()).alias:
            name = alias
        now = asyncio.get_running_loop().time()
        return [txt.value for txt, at in self.records.items() if txt.name == name and at <= now]

    async def find_zone(self, domain: str, resolvers: Sequence[str]) -> str:
        """As `DnsZones.find_zone`."""
        del resolvers
        return ".".join(domain.split(".")[-2:])

    async def inspect(self, zone: str, name: str, resolvers: Sequence[str]) -> NameFacts:
        """As `DnsZones.inspect`."""
        del zone, resolvers
        return self.names.get(name, NameFacts())

    async def poll(self, record: TxtRecord, resolvers: Sequence[str]) -> Mapping[str, bool]:
        """As `DnsZones.poll`."""
        del resolvers
        if self.is_silent:
            raise AcmeError(f"no name server answers for {record.name}")
        return {"ns1": record in self.records, "ns2": record.value in self.resolve(record.name)}

    async def check_installed(self, provider_name: str) -> None:
        """As `DnsZones.check_installed`."""
        if provider_name in self.missing:
            raise AcmeError(f"this swarmd has no DNS provider {provider_name}")

    async def check_login(self, provider: DnsProvider, zone: str) -> None:
        """As `DnsZones.check_login`."""
        await asyncio.sleep(0.2)
        if not self.revoked.isdisjoint(provider.variables.values()):
            raise AcmeError(f"the DNS provider {provider.name} refuses the credentials for {zone}")

    async def add(self, provider: DnsProvider, record: TxtRecord) -> None:
        """As `DnsZones.add`.  The answer takes a while, so a leader may die without it."""
        await self.check_login(provider, record.zone)
        if provider.name == "duckdns":  # It has one value for all names of a domain.
            domain = record.name.split(".")[-3:]
            for other in list(self.records):
                if other != record and other.name.split(".")[-3:] == domain:
                    del self.records[other]
        self.records.setdefault(record, asyncio.get_running_loop().time() + self.propagation_s)
        await asyncio.sleep(0.5)

    async def remove(self, provider: DnsProvider, record: TxtRecord) -> None:
        """As `DnsZones.remove`."""
        await self.check_login(provider, record.zone)
        if not self.ignores_removals:
            self.records.pop(record, None)
        await asyncio.sleep(0.5)
