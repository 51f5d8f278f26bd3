"""The Proxy port of a simulated host."""

import asyncio
from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial

from swarmd.errors import ProgramError
from swarmd.ports.proxy import (
    ANSWER_TIMES_MS,
    Counts,
    ProxyRoute,
    ProxyTable,
    RouteKey,
    Sample,
    Servers,
    Serving,
    Targets,
)
from swarmd.ports.traffic import Ending, LoggedRequest, Traffic
from swarmd.sim.fakes.traffic import CONNECT_FAILURES, STATUSES, TrafficLog

#: The first attempt, and HAProxy's `retries`.
_ATTEMPTS = 4
START_S = 0.05
_MAX_SILENT_CHECKS = 6


class ProxyState:
    """A host's proxy process. It outlives the daemon, but not a power failure."""

    def __init__(self) -> None:
        self.serving: Serving | None = None
        self.table = ProxyTable()
        self.servers: Servers = {}
        self.targets: Mapping[RouteKey, Targets] = {}
        self.trusted: tuple[str, ...] = ()
        self.counts: dict[RouteKey, Counts] = {}
        #: The samples of the current process, by service id and address.
        self.samples: dict[tuple[str, str], Sample] = {}
        self.traffic = TrafficLog()
        self._turns = Counter[RouteKey]()
        #: The addresses of the tasks that have open requests.
        self.busy_addresses: set[str] = set()
        self.is_draining = False
        self.has_health_checks = False
        self.starts = 0
        self.start_s = START_S
        #: A fault: no proxy is installed.
        self.is_missing = False
        #: A fault: the proxy hangs.
        self.is_hung = False
        #: A fault: the proxy refuses a table with open routes for these hosts.
        self.refused_hosts: set[str] = set()
        self.warnings: Sequence[str] = ()

    def serve(  # noqa: PLR0913 - one for each figure
        self,
        service_id: str,
        address: str,
        *,
        count: int,
        errors: int,
        speed: int,
        client_errors: int = 0,
        client_status: int = 404,
    ) -> None:
        """Count requests that a task has answered, all in one class of `ANSWER_TIMES_MS`."""
        slot = f"{self.starts}/{address}"
        last = self.samples.get((service_id, address))
        times = [*last.times] if last else [0] * (len(ANSWER_TIMES_MS) + 1)
        times[speed] += count
        self.samples[service_id, address] = Sample(
            service_id=service_id,
            slot=slot,
            address=address,
            requests=sum(times),
            errors=errors + (last.errors if last else 0),
            times=tuple(times),
            client_errors=client_errors + (last.client_errors if last else 0),
        )
        for route in [route for route in self.table.routes if route.service_id == service_id][:1]:
            build = partial(
                LoggedRequest, address=address, host=route.host, duration_ms=25 << speed
            )
            for status, weight in (
                (200, count - errors - client_errors),
                (client_status, client_errors),
                (500, errors),
            ):
                self.traffic.record(route.key, build(status=status, weight=weight))

    def request(
        self,
        route_address: str,
        respond: Callable[[str], int | Ending | None],
        *,
        client: str = "203.0.113.1",
        path: str = "/",
    ) -> int:
        """Send a request to the route's next task, and return its status; 0 if there is no answer.

        `respond` gets the task's address, and returns a status, a failure, or None if it hangs.
        """
        if self.serving is None or self.is_hung:
            return 0
        route = next((route for route in self.table.routes if route.key[1] == route_address), None)
        if route is None:
            return 404
        build = partial(
            LoggedRequest, client=client, host=route.host, method="GET", path=path, port=route.port
        )
        request = build(ending=Ending.NO_TASK, status=503)
        addresses = [] if route.is_closed else sorted(self.servers.get(route.service_id, ()))
        for attempt in range(_ATTEMPTS if addresses else 0):
            if attempt:
                self.traffic.record(route.key, request, is_retried=True)
            self._turns[route.key] += 1
            address = addresses[self._turns[route.key] % len(addresses)]
            match outcome := respond(address):
                case None:
                    request = build(address=address, ending=Ending.CANCELLED)
                case Ending():
                    request = build(
                        address=address, ending=outcome, status=STATUSES.get(outcome, 503)
                    )
                case _:
                    request = build(address=address, status=outcome)
            if outcome not in CONNECT_FAILURES:
                break
        self.traffic.record(route.key, request)
        return request.status

    def end(self) -> None:
        """Make the process exit."""
        self.serving = None
        self.table = ProxyTable()
        self.servers = {}
        self.is_hung = False
        self.samples = {}
        self.traffic = TrafficLog()
        self.busy_addresses = set()


class SimProxy:
    """See `Proxy`."""

    def __init__(self, state: ProxyState, is_alive: Callable[[], bool]) -> None:
        self._state = state
        self._is_alive = is_alive
        self._silent_checks = 0
        self._servers: Servers = {}

    def may_run(self) -> bool:
        """See `Proxy`."""
        return self._state.serving is not None

    async def serving(self) -> Serving | None:
        """See `Proxy`."""
        if self._state.is_hung:
            raise TimeoutError
        return self._state.serving

    async def kill_if_hung(self) -> bool:
        """See `Proxy`."""
        self._silent_checks = self._silent_checks + 1 if self._state.is_hung else 0
        if self._silent_checks < _MAX_SILENT_CHECKS or not self._is_alive():
            return False
        self._state.end()
        return True

    def is_stalled(self) -> bool:
        """See `Proxy`."""
        return self._silent_checks > 1

    def has_health_checks(self) -> bool:
        """See `Proxy`."""
        return self._state.has_health_checks

    def set_draining(self, *, is_draining: bool) -> None:
        """See `Proxy`."""
        if self._is_alive():
            self._state.is_draining = is_draining

    async def start(self, table: ProxyTable, serving: Serving, servers: Servers) -> None:
        """See `Proxy`."""
        self._servers = servers
        if refusal := await self.refusal(table):
            raise ProgramError(refusal)
        await asyncio.sleep(self._state.start_s)
        if self._is_alive():
            state = self._state
            state.serving = serving
            state.table = table
            state.servers = self._servers
            state.starts = state.starts + 1
            state.samples = {}

    async def refusal(self, table: ProxyTable) -> str:
        """See `Proxy`."""
        if self._state.is_missing:
            raise ProgramError("HAProxy is not installed: install the package haproxy")
        hosts = {route.host for route in table.routes if not route.is_closed}
        return "a planted fault" if hosts & self._state.refused_hosts else ""

    async def identify_program(self) -> str:
        """See `Proxy`.  A program that refuses other hosts is another one."""
        return " ".join(sorted(self._state.refused_hosts))

    async def list_warnings(self) -> Sequence[str]:
        """See `Proxy`."""
        return self._state.warnings

    def set_targets(self, targets: Mapping[RouteKey, Targets]) -> None:
        """See `Proxy`."""
        if self._is_alive():
            self._state.targets = targets

    def set_trusted(self, networks: tuple[str, ...]) -> None:
        """See `Proxy`."""
        if self._is_alive():
            self._state.trusted = networks

    async def set_servers(self, servers: Servers) -> bool:
        """See `Proxy`."""
        self._servers = servers
        if self._is_alive() and self._state.serving:
            self._state.servers = servers
        return True

    async def list_busy_addresses(self) -> set[str]:
        """See `Proxy`."""
        return set(self._state.busy_addresses)

    async def counts(self, routes: Collection[ProxyRoute]) -> Mapping[RouteKey, Counts]:
        """See `Proxy`."""
        return {route.key: self._state.counts.get(route.key, Counts()) for route in routes}

    async def samples(self, services: Collection[str]) -> Sequence[Sample]:
        """See `Proxy`."""
        state = self._state
        split = {route.service_id for route in state.table.routes if route.canary_room}
        return [
            sample
            for (service_id, address), sample in state.samples.items()
            if service_id in services and service_id in split
            if address in state.servers.get(service_id, ())
        ]

    async def pop_traffic(
        self, routes: Collection[ProxyRoute]
    ) -> Sequence[tuple[RouteKey, Traffic]]:
        """See `Proxy`."""
        if self._state.is_hung or not self._is_alive():
            return ()
        return self._state.traffic.pop({route.key for route in routes})

    async def stop(self) -> None:
        """See `Proxy`."""
        if self._is_alive():
            self._state.end()
