"""Implements the `DnsZones` interface, which changes and looks up the TXT records for DNS-01.

DNS providers are called in a separate process.  So the daemon never loads dns-lexicon, logs nothing
that this library prints, and can end a call that hangs.  The credentials travel in a memory file.
"""

import asyncio
import os
from collections.abc import Callable, Mapping, Sequence
from types import ModuleType
from typing import Literal

import msgspec

from swarmd.errors import ProgramError
from swarmd.linux import programs
from swarmd.linux.background import own_command
from swarmd.linux.thread import run_in_new_thread
from swarmd.ports import Seconds
from swarmd.ports.acme import AcmeError
from swarmd.ports.dns_zones import DnsProvider, NameFacts, TxtRecord

_PROVIDER_TIMEOUT_S: Seconds = 60.0
_ENVIRONMENT = {
    # Otherwise lexicon downloads the public suffix list, and caches it in root's home.
    "TLDEXTRACT_PUBLIC_SUFFIX_LIST_URLS": "",
    "TLDEXTRACT_CACHE": "",
    "TLDEXTRACT_CACHE_PATH": "",
    # Otherwise requests sends a password from root's .netrc in place of the token.
    "NETRC": os.devnull,
}


class ProviderCall(msgspec.Struct, frozen=True):
    """The input of `swarmd dns-provider`."""

    action: Literal["find", "login", "add", "remove"]
    provider: DnsProvider
    #: "login" uses only the record's zone, and "find" ignores the record.
    record: TxtRecord


class LexiconZones:
    """See `DnsZones`."""

    async def find_zone(self, domain: str, resolvers: Sequence[str]) -> str:
        """See `DnsZones`."""
        return await _query(lambda queries: queries.find_zone(domain, resolvers))

    async def inspect(self, zone: str, name: str, resolvers: Sequence[str]) -> NameFacts:
        """See `DnsZones`."""
        return await _query(lambda queries: queries.inspect(zone, name, resolvers))

    async def poll(self, record: TxtRecord, resolvers: Sequence[str]) -> Mapping[str, bool]:
        """See `DnsZones`."""
        return await _query(lambda queries: queries.poll(record, resolvers))

    async def check_installed(self, provider_name: str) -> None:
        """See `DnsZones`."""
        record = TxtRecord(zone="", name="", value="")
        await _call_provider(ProviderCall("find", DnsProvider(provider_name, {}), record))

    async def check_login(self, provider: DnsProvider, zone: str) -> None:
        """See `DnsZones`."""
        record = TxtRecord(zone=zone, name="", value="")
        await _call_provider(ProviderCall("login", provider, record))

    async def add(self, provider: DnsProvider, record: TxtRecord) -> None:
        """See `DnsZones`."""
        await _call_provider(ProviderCall("add", provider, record))

    async def remove(self, provider: DnsProvider, record: TxtRecord) -> None:
        """See `DnsZones`."""
        await _call_provider(ProviderCall("remove", provider, record))


async def _query[T](call: Callable[[ModuleType], T]) -> T:
    def run() -> T:
        from swarmd.routes import dns_queries  # noqa: PLC0415 - slow to import, so not on the loop

        return call(dns_queries)

    return await run_in_new_thread("dns-01", run)


async def _call_provider(call: ProviderCall) -> None:
    """Make the call in a new process, whose standard error is dropped as it may quote credentials."""
    lines = list[bytes]()
    try:
        with programs.in_memory(msgspec.json.encode(call)) as request:
            async with asyncio.timeout(_PROVIDER_TIMEOUT_S):
                ended = await programs.run(
                    own_command("dns-provider"),
                    environment=_ENVIRONMENT,
                    stdin=request.fileno(),
                    stdout=lines.append,
                )
    except TimeoutError:
        raise AcmeError(
            f"the DNS provider {call.provider.name} did not answer within "
            f"{_PROVIDER_TIMEOUT_S:g} seconds: check that the managers can reach it"
        ) from None
    except (OSError, ProgramError) as error:
        raise AcmeError(f"the leader could not start dns-lexicon: {error}") from error
    if ended.status:
        reason = b" ".join(lines).decode(errors="replace")
        raise AcmeError(reason or f"dns-lexicon {ended.how}: run `swarmd doctor`")
