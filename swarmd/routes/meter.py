"""Records, on one node, the responses that the clients of its proxy got.

The leader polls the sums, and `swarmd route logs` shows the last failed requests.  A *reading* is
one query of the proxy's counters and log.  An *ejected* task gets no requests for a while, because
the leader has found that it fails.
"""

import asyncio
import contextlib
from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Collection, Mapping, Sequence
from http import HTTPStatus
from ipaddress import IPv6Address
from typing import NamedTuple
from zlib import crc32

import msgspec

from swarmd.model.networking.dataplane import DataPlane
from swarmd.peers import methods
from swarmd.ports import Peer, Seconds
from swarmd.ports.proxy import ANSWER_TIMES_MS, Proxy, ProxyRoute, RouteKey, Servers
from swarmd.ports.traffic import Count, Ending, LoggedRequest, Tally, Text, Traffic
from swarmd.routes.ejection import remove_ejected
from swarmd.routes.shared_reading import SharedReading
from swarmd.routes.windows import Cause, Summary, pop_report
from swarmd.wire.packed import pack, unpack

#: The most failures that a node keeps of one route.
MAX_FAILURES_PER_ROUTE = 200
#: The most failures that a node keeps of all routes together.  Each route is guaranteed an equal
#: share.
_MAX_FAILURES = 10_000
#: The most rate-limited requests among a route's failures, so that one client over its rate does
#: not push out the others.
_MAX_RATE_LIMITED = 10
#: If the leader has not called for this long, ejected tasks get requests again.
_EJECTION_LEASE_S: Seconds = 30.0
#: How many addresses are remembered after no routed task has them any more.
_MAX_FORMER_ADDRESSES = 1_000


class FailedRequest(msgspec.Struct, frozen=True, gc=False):
    """A request without its client's address."""

    service_id: Text
    task_id: Text
    request: LoggedRequest
    #: The time since the reading that found the request.  Unlike the request's own time, the ages
    #: do not depend on how the node's clock is set.
    min_age_ms: Count = 0
    #: The time since the reading before that one, if it is known.
    max_age_ms: Count | None = None


class _Record(NamedTuple):
    failure: FailedRequest
    #: The time of the reading that found the request.
    read_at: Seconds
    #: The time of the reading before that one, if there was any.
    previous_read_at: Seconds | None

    def add_ages(self, now: Seconds) -> FailedRequest:
        min_age_ms = int(1000 * (now - self.read_at))
        max_age_ms = None
        if self.previous_read_at is not None:
            max_age_ms = int(1000 * (now - self.previous_read_at))
        return msgspec.structs.replace(self.failure, min_age_ms=min_age_ms, max_age_ms=max_age_ms)


class TrafficMeter:
    """Reads the proxy's traffic, but only when somebody asks.  Its coroutines raise OSError."""

    def __init__(self, proxy: Proxy, get_routes: Callable[[], Sequence[ProxyRoute]]) -> None:
        self._proxy = proxy
        self._get_routes = get_routes
        self._reading = asyncio.Lock()
        self._shared = SharedReading(self._try_to_read)
        #: The id of the task that last had each address.  A request may end after its task has
        #: left.
        self._task_ids: dict[str, str] = {}
        self._unreported: dict[RouteKey, Summary] = {}
        self._totals: dict[str, Tally] = {}
        self._failures: dict[RouteKey, deque[_Record]] = {}
        #: The time of the last reading.  It is None until a reading has found requests, because the
        #: first requests may date from before swarmd started.
        self._read_at: Seconds | None = None
        #: The ids of the ejected tasks.
        self._ejected: frozenset[str] = frozenset()
        self._ejected_until: Seconds = 0
        #: The handlers of the managers' calls, by method.
        self.handlers = {
            methods.TRAFFIC: self._answer_traffic,
            methods.FAILED_REQUESTS: self._answer_failures,
        }

    def note_tasks(self, plane: DataPlane) -> None:
        """Learn which task has which address from the node's network configuration, `plane`."""
        current: dict[str, str] = {}
        for network in (network for service in plane.services for network in service.networks):
            if network.routed_ports:
                for backend in network.backends:
                    current |= dict.fromkeys(backend.addresses, backend.task_id)
        former = [item for item in self._task_ids.items() if item[0] not in current]
        self._task_ids = dict(former[-_MAX_FORMER_ADDRESSES:]) | current

    def remove_ejected(self, servers: Servers) -> Servers:
        """Return the servers without the tasks that the leader has ejected."""
        if not self._ejected or asyncio.get_running_loop().time() > self._ejected_until:
            return servers
        return {key: remove_ejected(tasks, self._is_ejected) for key, tasks in servers.items()}

    def _is_ejected(self, address: str) -> bool:
        return self._task_ids.get(address) in self._ejected

    async def _answer_traffic(self, _peer: Peer | None, payload: bytes) -> bytes:
        """Take the ejected tasks, and report the routes that had requests since the last call."""
        self._ejected = unpack(payload, frozenset[str])
        self._ejected_until = asyncio.get_running_loop().time() + _EJECTION_LEASE_S
        await self._try_to_read()
        return pack(pop_report(self._unreported))

    async def _answer_failures(self, _peer: Peer | None, payload: bytes) -> bytes:
        keys, host, tail = unpack(payload, tuple[list[RouteKey], str, int])
        await self._shared.read()
        records = (record for key in keys for record in self._failures.get(key, ()))
        chosen = [record for record in records if host in ("", record.failure.request.host)]
        chosen.sort(key=lambda record: (record.read_at, record.failure.request.time_ms))
        now = asyncio.get_running_loop().time()
        return pack([record.add_ages(now) for record in chosen[-tail:]])

    async def _try_to_read(self) -> None:
        with contextlib.suppress(OSError):  # `ProxyLoop` reports a proxy that does not answer
            await self.read()

    async def read_totals(self) -> Mapping[str, Tally]:
        """Return what the clients of each routed service got.

        The figures grow while swarmd runs.
        """
        await self.read()
        service_ids = (route.service_id for route in self._get_routes())
        return {service_id: self._totals.get(service_id, Tally()) for service_id in service_ids}

    async def read(self) -> None:
        """Record what the proxy has done since the last reading."""
        async with self._reading:
            routes = self._get_routes()
            readings = await self._proxy.pop_traffic(routes) if routes else ()
        now = asyncio.get_running_loop().time()
        for key, traffic in readings:
            self._keep_failures(key, traffic.log, now)
            if traffic.tasks or traffic.total.requests or traffic.total.started:
                summary = summarize(traffic, self._task_ids)
                self._unreported.setdefault(key, Summary()).add(summary)
                service_id, _ = key
                self._totals[service_id] = self._totals.get(service_id, Tally()) + summary.total
        if readings or self._read_at is not None:
            self._read_at = now
        if readings or not routes:
            self._prune({route.key for route in routes})

    def _keep_failures(self, key: RouteKey, log: Sequence[LoggedRequest], now: Seconds) -> None:
        service_id, _ = key
        failed = [request for request in log if request.has_failed]
        for request in failed[-MAX_FAILURES_PER_ROUTE:]:
            anonymous = msgspec.structs.replace(request, client="")
            failure = FailedRequest(service_id, self._task_ids.get(request.address, ""), anonymous)
            records = self._failures.setdefault(key, deque(maxlen=MAX_FAILURES_PER_ROUTE))
            if request.ending is Ending.RATE_LIMITED:
                rate_limited = [
                    old for old in records if old.failure.request.ending is request.ending
                ]
                if len(rate_limited) >= _MAX_RATE_LIMITED:
                    records.remove(rate_limited[0])
            records.append(_Record(failure, now, self._read_at))

    def _prune(self, keys: Collection[RouteKey]) -> None:
        service_ids = {service_id for service_id, _ in keys}
        self._totals = {key: total for key, total in self._totals.items() if key in service_ids}
        self._unreported = {key: value for key, value in self._unreported.items() if key in keys}
        self._failures = {key: value for key, value in self._failures.items() if key in keys}
        for failures in self._failures.values():
            while len(failures) > _MAX_FAILURES // len(self._failures):
                failures.popleft()


def summarize(traffic: Traffic, task_ids: Mapping[str, str]) -> Summary:
    """Return what the leader needs of a reading.  `task_ids` maps addresses to task ids."""
    summary = Summary()
    times = [0] * (len(ANSWER_TIMES_MS) + 1)
    for address, tally in traffic.tasks.items():
        if task_id := task_ids.get(address):
            summary.tasks[task_id] = tally
    for request in traffic.log:
        if request.ending in (Ending.CANCELLED, Ending.RATE_LIMITED):
            continue
        if request.has_failed:
            cause = Cause(request.ending, request.status, request.port)
            summary.causes[cause] = summary.causes.get(cause, 0) + request.weight
        else:
            times[bisect_left(ANSWER_TIMES_MS, request.duration_ms)] += request.weight
        task_id = task_ids.get(request.address, "")
        if request.status == HTTPStatus.UNAUTHORIZED and task_id in summary.tasks:
            summary.tasks[task_id] += Tally(unauthorized=request.weight)
        client = _hash_client(request.client)
        summary.clients[client] = summary.clients.get(client, Tally()) + _tally_request(request)
    summary.total = traffic.total + Tally(times=tuple(times))
    return summary


def _hash_client(client: str) -> int:
    """Hash a client's address.

    Only the /64 prefix of an IPv6 address is hashed, because one host can use all its addresses.
    """
    if ":" in client:
        with contextlib.suppress(ValueError):  # a trusted balancer may forward any text
            address = IPv6Address(client)
            if address.ipv4_mapped is None:
                return crc32(address.packed[:8])
            client = str(address.ipv4_mapped)
    return crc32(client.encode())


def _tally_request(request: LoggedRequest) -> Tally:
    is_refusal = not request.has_failed and request.status >= HTTPStatus.BAD_REQUEST
    has_no_task = request.ending in (
        Ending.REFUSED,
        Ending.UNREACHABLE,
        Ending.NO_TASK,
        Ending.NO_AUTH,
    )
    return Tally(
        requests=request.weight,
        errors=request.weight if request.has_failed else 0,
        unreachable=request.weight if has_no_task else 0,
        client_errors=request.weight if is_refusal else 0,
    )
