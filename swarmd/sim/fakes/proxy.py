"""The Proxy port of a simulated host."""

import asyncio
from collections.abc import Callable, Collection, Mapping, Sequence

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

START_S = 0.05
_MAX_SILENT_CHECKS = 6


class ProxyState:
    """A host's proxy process: it outlives the daemon, not the power."""

    def __init__(self) -> None:
        self.serving: Serving | None = None
        self.table = ProxyTable()
        self.servers: Servers = {}
        self.targets: Mapping[RouteKey, Targets] = {}
        self.counts: dict[RouteKey, Counts] = {}
        #: by (service id, address), for this process
        self.samples: dict[tuple[str, str], Sample] = {}
        self.starts = 0
        self.start_s = START_S
        #: faults: no proxy is installed; it hangs; it refuses the open routes of these hosts
        self.is_missing = False
        self.is_hung = False
        self.refused_hosts: set[str] = set()
        self.warnings: Sequence[str] = ()

    def serve(self, service_id: str, address: str, *, count: int, errors: int, speed: int) -> None:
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
        )

    def end(self) -> None:
        """The process exits."""
        self.serving, self.table, self.servers = None, ProxyTable(), {}
        self.is_hung = False
        self.samples = {}


class SimProxy:
    """See `Proxy`."""

    def __init__(self, state: ProxyState, is_alive: Callable[[], bool]) -> None:
        self._state, self._is_alive = state, is_alive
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

    async def start(self, table: ProxyTable, serving: Serving, servers: Servers) -> None:
        """See `Proxy`."""
        self._servers = servers
        if refusal := await self.refusal(table):
            raise ProgramError(refusal)
        await asyncio.sleep(self._state.start_s)
        if self._is_alive():
            state = self._state
            state.serving, state.table, state.servers = serving, table, self._servers
            state.starts, state.samples = state.starts + 1, {}

    async def refusal(self, table: ProxyTable) -> str:
        """See `Proxy`."""
        if self._state.is_missing:
            raise ProgramError("HAProxy is not installed: install the package haproxy")
        hosts = {route.host for route in table.routes if not route.is_closed}
        return "a planted fault" if hosts & self._state.refused_hosts else ""

    async def list_warnings(self) -> Sequence[str]:
        """See `Proxy`."""
        return self._state.warnings

    def set_targets(self, targets: Mapping[RouteKey, Targets]) -> None:
        """See `Proxy`."""
        if self._is_alive():
            self._state.targets = targets

    async def set_servers(self, servers: Servers) -> bool:
        """See `Proxy`."""
        self._servers = servers
        if self._is_alive() and self._state.serving:
            self._state.servers = servers
        return True

    async def counts(self, routes: Collection[ProxyRoute]) -> Mapping[RouteKey, Counts]:
        """See `Proxy`."""
        return {route.key: self._state.counts.get(route.key, Counts()) for route in routes}

    async def samples(self, services: Collection[str]) -> Sequence[Sample]:
        """See `Proxy`."""
        state = self._state
        split = {route.service_id for route in state.table.routes if route.canary_room}
        return [
            one
            for (service_id, address), one in state.samples.items()
            if service_id in services and service_id in split
            if address in state.servers.get(service_id, ())
        ]

    async def stop(self) -> None:
        """See `Proxy`."""
        if self._is_alive():
            self._state.end()
