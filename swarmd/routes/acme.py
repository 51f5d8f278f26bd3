"""Implements the `Acme` interface, which orders certificates from a CA.

The `acme` library blocks, so it is imported and run in a thread.
"""

import asyncio
import secrets
import socket
from collections.abc import Callable
from types import ModuleType

import aiohttp

from swarmd.linux.thread import run_in_new_thread
from swarmd.ports import Seconds
from swarmd.ports.acme import CHALLENGE_PATH, Account
from swarmd.routes.dns_zones import LexiconZones

_PROBE_TIMEOUT_S: Seconds = 5.0
_MAX_ADDRESSES = 16


class AcmeClient:
    """Implements `Acme`.  Only tests pass another `http_port`."""

    def __init__(self, http_port: int = 80) -> None:
        self._port = http_port
        self.dns = LexiconZones()

    async def new_key(self) -> tuple[str, str]:
        """See `Acme`."""
        return await _in_thread(lambda calls: calls.new_key())

    async def register(self, account: Account) -> str:
        """See `Acme`."""
        return await _in_thread(lambda calls: calls.register(account))

    async def order(self, account: Account, host: str, key: str) -> str:
        """See `Acme`."""
        return await _in_thread(lambda calls: calls.order(account, host, key))

    async def fetch_dns_value(self, account: Account, order: str) -> str:
        """See `Acme`."""
        return await _in_thread(lambda calls: calls.fetch_dns_value(account, order))

    async def finish(
        self, account: Account, host: str, key: str, order: str, by_dns: bool = False
    ) -> tuple[str, str]:
        """See `Acme`."""
        return await _in_thread(lambda calls: calls.finish(account, host, key, order, by_dns))

    async def hint(self, account: Account, chain: str) -> tuple[Seconds | None, Seconds]:
        """See `Acme`."""
        return await _in_thread(lambda calls: calls.hint(account, chain))

    async def check(self, host: str, thumbprint: str, address: str = "") -> str:
        """See `Acme`.  A silent address may be a node that is down, so one good answer is enough."""
        addresses = [address] if address else await _resolve_addresses(host)
        if not addresses:
            return "its name has no address"
        answers = (await self._probe(host, thumbprint, addresses)).values()
        if False in answers:
            return "another server answers at an address of its name"
        return "" if True in answers else "nothing answers on port 80 at its name's addresses"

    async def find_silent_addresses(self, host: str) -> list[str]:
        """See `Acme`."""
        answers = await self._probe(host, "", await _resolve_addresses(host))
        return [address for address, answer in answers.items() if answer is None]

    async def _probe(
        self, host: str, thumbprint: str, addresses: list[str]
    ) -> dict[str, bool | None]:
        """Map each address to the result of `_is_ours`."""
        async with asyncio.TaskGroup() as group:
            probes = {
                address: group.create_task(self._is_ours(host, thumbprint, address))
                for address in addresses
            }
        return {address: probe.result() for address, probe in probes.items()}

    async def _is_ours(self, host: str, thumbprint: str, address: str) -> bool | None:
        """Return whether this swarm answers a challenge at the address, or None if nothing answers.

        The only redirect that is followed is a load balancer's redirect to HTTPS.
        """
        token = secrets.token_urlsafe()
        path = CHALLENGE_PATH + token
        expected = f"{token}.{thumbprint}".encode()
        url_host = f"[{address}]" if ":" in address else address
        timeout = aiohttp.ClientTimeout(total=_PROBE_TIMEOUT_S)
        try:
            async with aiohttp.ClientSession(timeout=timeout, headers={"Host": host}) as session:
                url = f"http://{url_host}:{self._port}{path}"
                async with session.get(url, allow_redirects=False) as answer:
                    https_urls = [f"https://{host}{port}{path}" for port in ("", ":443")]
                    if answer.headers.get("Location") not in https_urls:
                        return await _has_body(answer, expected)
                # The CA does not verify that certificate either.
                async with session.get(
                    f"https://{url_host}{path}",
                    allow_redirects=False,
                    ssl=False,
                    server_hostname=host,
                ) as answer:
                    return await _has_body(answer, expected)
        except aiohttp.ClientError, OSError:
            return None


async def _has_body(answer: aiohttp.ClientResponse, expected: bytes) -> bool:
    try:
        return answer.status == 200 and await answer.content.readexactly(len(expected)) == expected
    except asyncio.IncompleteReadError:
        return False


async def _resolve_addresses(host: str) -> list[str]:
    try:
        address_infos = await asyncio.get_running_loop().getaddrinfo(
            host, None, type=socket.SOCK_STREAM
        )
    except OSError:
        return []
    addresses = dict.fromkeys(str(socket_address[0]) for *_, socket_address in address_infos)
    return list(addresses)[:_MAX_ADDRESSES]


async def _in_thread[T](call: Callable[[ModuleType], T]) -> T:
    def run() -> T:
        from swarmd.routes import acme_calls  # noqa: PLC0415 - slow to import, so not on the loop

        return call(acme_calls)

    return await run_in_new_thread("acme", run)
