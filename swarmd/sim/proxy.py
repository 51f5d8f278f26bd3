"""The Proxy port of a simulated host."""

import asyncio
from collections.abc import Callable, Collection, Mapping

from swarmd.errors import ProgramError
from swarmd.ports.proxy import Counts, ProxyRoute, ProxyTable, RouteKey, Servers, Serving

START_S = 0.05


class ProxyState:
    """A host's proxy process: it outlives the daemon, not the power."""

    def __init__(self) -> None:
        self.serving: Serving | None = None
        self.table = ProxyTable()
        self.servers: Servers = {}
        self.counts: dict[RouteKey, Counts] = {}
        self.starts = 0
        #: faults: no proxy is installed; it refuses the open routes of these hosts
        self.is_missing = False
        self.refused_hosts: set[str] = set()

    def end(self) -> None:
        """The process exits."""
        self.serving, self.table, self.servers = None, ProxyTable(), {}


class SimProxy:
    """See `Proxy`."""

    def __init__(self, state: ProxyState, is_alive: Callable[[], bool]) -> None:
        self._state, self._is_alive = state, is_alive

    def may_run(self) -> bool:
        """See `Proxy`."""
        return self._state.serving is not None

    async def serving(self) -> Serving | None:
        """See `Proxy`."""
        return self._state.serving

    async def start(self, table: ProxyTable, serving: Serving, servers: Servers) -> None:
        """See `Proxy`."""
        if refusal := await self.refusal(table):
            raise ProgramError(refusal)
        await asyncio.sleep(START_S)
        if self._is_alive():
            state = self._state
            state.serving, state.table, state.servers = serving, table, servers
            state.starts += 1

    async def refusal(self, table: ProxyTable) -> str:
        """See `Proxy`."""
        if self._state.is_missing:
            raise ProgramError("HAProxy is not installed: install the package haproxy")
        hosts = {route.host for route in table.routes if not route.is_closed}
        return "a planted fault" if hosts & self._state.refused_hosts else ""

    async def set_servers(self, servers: Servers) -> bool:
        """See `Proxy`."""
        if self._is_alive() and self._state.serving:
            self._state.servers = servers
        return True

    async def counts(self, routes: Collection[ProxyRoute]) -> Mapping[RouteKey, Counts]:
        """See `Proxy`."""
        return {route.key: self._state.counts.get(route.key, Counts()) for route in routes}

    async def stop(self) -> None:
        """See `Proxy`."""
        if self._is_alive():
            self._state.end()
