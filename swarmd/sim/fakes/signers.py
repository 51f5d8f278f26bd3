"""Simulates the external CAs of node certificates, and an ACME directory."""

import asyncio
from collections.abc import Callable, Sequence

import msgspec

from swarmd.errors import UnavailableError
from swarmd.ports import SINCE, CertificateFacts, Credentials, Crypto, Seconds, Timestamp
from swarmd.ports.acme import Account, AcmeError
from swarmd.sim.fakes.dns_zones import SimZones
from swarmd.sim.host import Host

_SECOND = 1_000_000_000
_CERTIFICATE_LIFETIME: Timestamp = 30 * 86_400 * _SECOND


class SimSigners:
    """The Signers port of all processes."""

    def __init__(self) -> None:
        #: For each URL, the CA's root certificate and key, and the Crypto port that signs.
        self.cas: dict[str, tuple[tuple[str, str], Crypto]] = {}
        self.asked: list[str] = []

    async def ask(self, url: str, body: bytes, shown: Credentials) -> bytes:
        """As `Signers.ask`."""
        await self.reach(url, shown)
        self.asked.append(url)
        root, crypto = self.cas[url]
        parsed = msgspec.json.decode(body)
        request = parsed["certificate_request"]
        if parsed.get("profile") == "CA":
            next_root = request.removeprefix("request ")
            certificate = crypto.cross_sign(self._root_named(next_root), root, 0)
        else:
            certificate = crypto.issue(request, root, _facts(parsed))
        return msgspec.json.encode({"success": True, "result": {"certificate": certificate}})

    async def reach(self, url: str, shown: Credentials) -> None:
        """As `Signers.reach`."""
        if url not in self.cas or self.cas[url][0][0] != shown.trusted:
            raise UnavailableError(f"the external CA at {url} cannot be reached")

    @staticmethod
    def _root_named(number: str) -> str:
        facts = CertificateFacts(
            node_id="",
            organizational_unit="",
            cluster_id="",
            serial=number,
            not_before=0,
            not_after=1 << 62,
        )
        return msgspec.json.encode({"facts": facts, "issuer": number, "number": number}).decode()


def _facts(asked: dict[str, object]) -> CertificateFacts:
    subject = msgspec.convert(asked["subject"], dict[str, object])
    (names,) = msgspec.convert(subject["names"], list[dict[str, str]])
    hosts = msgspec.convert(asked["hosts"], list[str])
    (since,) = [int(name.removeprefix(SINCE)) for name in hosts if name.startswith(SINCE)]
    return CertificateFacts(
        node_id=str(subject["CN"]),
        organizational_unit=names["OU"],
        cluster_id=names["O"],
        serial="",
        not_before=since * _SECOND,
        not_after=since * _SECOND + _CERTIFICATE_LIFETIME,
    )


class SimAcme:
    """The Acme port of all processes.  Every name leads to all hosts whose proxy runs.

    As at Let's Encrypt, a validation takes a while, begins only once and asks only one address.  Its
    failure is final.  An account that orders a name again gets the order that is still pending.
    """

    def __init__(self, hosts: Callable[[], Sequence[Host]], violate: Callable[[str], None]) -> None:
        self._hosts = hosts
        self._violate = violate
        self._keys = 0
        self.dns = SimZones()
        self.life: Timestamp = 90 * 86_400 * _SECOND
        #: The host name of each order. An order's URL is its index in this list.
        self.orders: list[str] = []
        #: The host name and certificate of each order that was fulfilled.
        self.issued: dict[str, tuple[str, str]] = {}
        self.validation_s: Seconds = 1.0
        #: The pending order of each account and host name.
        self._pending: dict[tuple[str, str], str] = {}
        #: When the validation of each order ends.
        self._validated_at: dict[str, Seconds] = {}
        #: Why the validation of each order has failed, or "" if it has not.
        self._failures: dict[str, str] = {}
        #: Whether a second certificate for a host is a violation.
        self.is_strict = False
        #: A fault: the names that lead to another server.
        self.elsewhere: set[str] = set()
        #: A fault: the error that orders get, by host name. The key "" applies to all calls.
        self.errors: dict[str, AcmeError] = {}
        #: A fault: for each host name, its first address, at which nothing answers.
        self.silent: dict[str, str] = {}
        self.calls = 0
        #: The time after which the CA wants certificates to be renewed.
        self.renew_s: Seconds | None = None

    async def new_key(self) -> tuple[str, str]:
        """As `Acme.new_key`."""
        self._keys += 1
        return f"key{self._keys}", f"print-of-key{self._keys}"

    async def check(self, host: str, thumbprint: str, address: str = "") -> str:
        """As `Acme.check`."""
        await asyncio.sleep(0.01)
        asked = [
            machine
            for machine in self._hosts()
            if machine.proxy.serving and address in ("", machine.address)
        ]
        tables = [machine.proxy.table for machine in asked if address or host not in self.elsewhere]
        is_ours = any(
            host in table.challenged and table.thumbprint == thumbprint for table in tables
        )
        return "" if is_ours else "another server answers at an address of its name"

    async def find_silent_addresses(self, host: str) -> list[str]:
        """As `Acme.find_silent_addresses`."""
        return [self.silent[host]] if host in self.silent else []

    async def register(self, account: Account) -> str:
        """As `Acme.register`."""
        await self._call("")
        return f"account of {account.key}"

    async def order(self, account: Account, host: str, key: str) -> str:
        """As `Acme.order`."""
        assert account.url == f"account of {account.key}", key
        await self._call(host)
        if (account.url, host) not in self._pending:
            self._pending[account.url, host] = str(len(self.orders))
            self.orders.append(host)
        return self._pending[account.url, host]

    async def fetch_dns_value(self, account: Account, order: str) -> str:
        """As `Acme.fetch_dns_value`."""
        await self._call("")
        is_pending = self._pending.get((account.url, self.orders[int(order)])) == order
        return f"proof{order}" if is_pending else ""

    async def finish(
        self, account: Account, host: str, key: str, order: str, by_dns: bool = False
    ) -> tuple[str, str]:
        """As `Acme.finish`.  The answer takes a while, so a leader may die without it."""
        assert self.orders[int(order)] == host, key
        await self._call("")
        if order not in self.issued:
            if problem := await self._validate(account, host, order, by_dns):
                raise AcmeError(f"the CA could not verify its name: {problem}")
            if self.is_strict and any(
                issued_host == host and issued_order != order
                for issued_order, (issued_host, _) in self.issued.items()
            ):
                self._violate(f"{host} got a second certificate")
            until = self._hosts()[0].clock.wall() + self.life
            self.issued.setdefault(order, (host, f"site {host} {until} order{order}"))
        await asyncio.sleep(1)
        return self.issued[order][1], "Simulated CA"

    async def hint(self, account: Account, chain: str) -> tuple[Seconds | None, Seconds]:
        """As `Acme.hint`."""
        del account, chain
        await self._call("")
        return self.renew_s, 60.0

    async def _validate(self, account: Account, host: str, order: str, by_dns: bool) -> str:
        if by_dns:
            values = self.dns.resolve(f"_acme-challenge.{host.removeprefix('*.')}")
            problem = "" if f"proof{order}" in values else "no TXT record"
        else:
            problem = await self.check(host, f"print-of-{account.key}")
        self._failures.setdefault(order, "a time-out" if host in self.silent else problem)
        now = asyncio.get_running_loop().time()
        await asyncio.sleep(self._validated_at.setdefault(order, now + self.validation_s) - now)
        self._pending.pop((account.url, host), None)
        return self._failures[order]

    async def _call(self, host: str) -> None:
        self.calls += 1
        await asyncio.sleep(0.2)
        if error := self.errors.get("") or self.errors.get(host):
            raise error
