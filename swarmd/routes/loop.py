"""Starts, configures and supervises this node's HTTP proxy.

The proxy follows two inputs.  The *table* has the routes and certificates, and comes from the
leader.  The *plane* (a `DataPlane`) is this node's network configuration, and has the addresses of
the tasks, which the proxy calls *servers*.  A *round* is one pass that applies both to the proxy.

Until a leader has sent a table, a node leaves a running proxy as it is.
"""

import asyncio
import contextlib
import logging
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from swarmd import __version__
from swarmd.errors import ProgramError, SwarmError
from swarmd.lib.bell import Bell
from swarmd.lib.settled import Settled
from swarmd.model.faults import Fault, FaultKind
from swarmd.model.ids import ServiceID
from swarmd.model.networking.dataplane import DataPlane
from swarmd.model.networking.dataplane_diff import changed_services
from swarmd.model.routing.routes import HTTP_PORT, HTTPS_PORT
from swarmd.model.spec import ServiceSpec
from swarmd.peers import methods
from swarmd.peers.pool import ConnectionPool
from swarmd.ports import Kernel, Peer, Seconds
from swarmd.ports.proxy import (
    Proxy,
    ProxyRoute,
    ProxyTable,
    Sample,
    Servers,
    Serving,
    SiteCertificate,
    Tasks,
)
from swarmd.routes.messages import POLL_S, ProxyReport, Published
from swarmd.routes.meter import TrafficMeter
from swarmd.routes.refusals import TableItem, find_refused, remove_refused
from swarmd.routes.shared_reading import SharedReading
from swarmd.routes.start_budget import describe_slow_passwords
from swarmd.routes.trust import find_trusted, has_new_sources
from swarmd.wire.packed import pack, unpack

log = logging.getLogger(__name__)

#: How often the loop checks that the proxy runs, and whether a port has become free.
LOOK_S: Seconds = 1.0
#: The pause after a failed start of the proxy.
RETRY_S = 5.0
#: The pause after a failed call to the leader.
AGAIN_S = 0.5
#: This many hangs within `_HANG_MINUTES` are reported, although the proxy was replaced each time.
_MAX_HANGS = 3
_HANG_MINUTES = 10
#: How long a task waits for the proxy to give up its port.
_RELEASE_TIMEOUT_S: Seconds = 15.0
_RELEASE_POLL_S: Seconds = 0.1


class _FailedStart(NamedTuple):
    """A start of the proxy that has failed, and when to try the same start again."""

    serving: Serving
    retry_at: Seconds


class ProxyLoop:
    """One node's proxy."""

    def __init__(self, proxy: Proxy, kernel: Kernel, links: ConnectionPool) -> None:
        self._proxy = proxy
        self._kernel = kernel
        self._links = links
        #: Wakes `_run_rounds` for another round.
        self._bell = Bell()
        #: Makes `poll` cancel its call to the leader, and start a new one.
        self._poll_bell = Bell()
        #: Lets `settled` wait until a round has applied the newest task addresses.
        self._settled = Settled()
        #: Wakes `_follow_tasks`.  It is separate from `_bell`, so that `_follow_tasks` does not
        #: consume a wake-up that is meant for the next round.
        self._tasks_bell = Bell()
        self._leader = ""
        #: True once `run` and `poll` have had work.  Most swarms have no route.
        self.is_needed = False
        self.is_draining = False
        #: These tell `report` whether this node holds the floating address, and may hand it over.
        self.holds_address: Callable[[], bool] = lambda: False
        self.may_hand_over: Callable[[], bool] = lambda: False
        #: True once a round has found out whether a proxy runs.
        self._has_looked = False
        self._wants_restart = False
        self._plane: DataPlane | None = None
        #: The tasks of the routed services.  The mapping is replaced, never changed in place.
        self._servers: Servers = {}
        #: The spec version of each of those tasks, by service id and address
        self._versions: dict[str, dict[str, int]] = {}
        self._published: Published | None = None
        #: True if it is known that no proxy runs and none is wanted.
        self._is_idle = False
        self._serving: Serving | None = None
        #: The routes and certificates that the proxy refuses, each with the reason.
        self._refused: dict[TableItem, str] = {}
        #: The identity of the proxy program that refused the items in `_refused`.  After an upgrade
        #: of the program, they are tried again.
        self._refused_by = ""
        self._failed_start: _FailedStart | None = None
        self._problem = ""
        #: when a hung proxy was killed, within the last `_HANG_MINUTES`
        self._hang_times: list[Seconds] = []
        #: For each port that the proxy cannot have: why, and how to free it.
        self._blocked_ports: dict[int, str] = {}
        #: The same for each port that a service without replicas publishes.  The proxy keeps such a
        #: port only until that service needs it.
        self._borrowed_ports: dict[int, str] = {}
        self._program_warnings: Sequence[str] = ()
        self._table_warnings: Sequence[str] = ()
        self.traffic = TrafficMeter(proxy, lambda: self._routes)
        self._counts = SharedReading(self._read_counts)
        #: Concurrent callers share one query of the busy addresses, because each query pauses all
        #: threads of the proxy, and any node may ask for one.
        self._busy_addresses = SharedReading(self._proxy.list_busy_addresses)
        #: The handlers of the managers' calls, by method.
        self.handlers = {
            methods.PROXY: self.answer,
            methods.SAMPLES: self.answer_samples,
            **self.traffic.handlers,
        }

    # ---- input from the node

    def on_session(self, leader: str) -> None:
        """Ask this leader for the table from now on."""
        self._leader = leader
        self._poll_bell.ring()

    def follow(self, plane: DataPlane) -> None:
        """Apply the newest network configuration, which lacks the tasks that no longer serve."""
        before, after = changed_services(self._plane or DataPlane(), plane)
        old_servers = _servers_in(before)
        new_servers = _servers_in(after)
        versions = _versions_in(after)
        self.traffic.note_tasks(after)
        if self._table.trusted and self._plane and has_new_sources(self._plane, plane):
            self._tasks_bell.ring()
            self._bell.ring()
        is_first_plane = self._plane is None
        self._plane = plane
        has_same_servers = old_servers == new_servers and _versions_in(before) == versions
        if has_same_servers and not (is_first_plane and self._proxy.may_run()):
            return
        self.is_needed = True
        had_routes = bool(self._servers)
        self._servers = {
            service_id: servers
            for service_id, servers in self._servers.items()
            if service_id not in old_servers
        } | new_servers
        self._versions = {
            service_id: versions.get(service_id, self._versions.get(service_id, {}))
            for service_id in self._servers
        }
        self._update_targets()
        if had_routes != bool(self._servers):
            self._published = None
            self._poll_bell.ring()
        self._settled.tell()
        self._tasks_bell.ring()
        self._bell.ring()

    def _update_targets(self) -> None:
        self._proxy.set_targets(
            {
                route.key: route.find_targets(self._versions.get(route.service_id, {}))
                for route in self._routes
                if not route.is_closed
            }
        )

    def set_draining(self, *, is_draining: bool) -> None:
        """Make the proxy's health check fail while draining.  Routes are answered either way."""
        self._proxy.set_draining(is_draining=is_draining)
        if is_draining != self.is_draining:
            self.is_draining = is_draining
            self._bell.ring()

    def close_kept_connections(self) -> None:
        """Restart the proxy, so that each keep-alive connection closes after its next response."""
        self._wants_restart = True
        self._bell.ring()

    async def _update_trusted(self) -> None:
        links = await self._kernel.list_links() if self._table.trusted else ()
        if self._published and self._plane:
            self._proxy.set_trusted(find_trusted(self._table.trusted, self._plane, links))

    async def settled(self) -> None:
        """Wait until the proxy sends no new request to a backend that the newest plane lacks."""
        await self._settled.wait()

    async def await_release(self, spec: ServiceSpec) -> None:
        """Wait until the proxy has none of the spec's host ports, but not for ever.

        The leader announces the port's claim and the task at the same time, and the task may start
        before the proxy has given up the port.
        """
        host_ports = (port for port in spec.ports if not port.is_ingress and port.protocol == "tcp")
        needed = {port.published_port for port in host_ports}
        with contextlib.suppress(TimeoutError):  # Then the task fails with the engine's error.
            async with asyncio.timeout(_RELEASE_TIMEOUT_S):
                while self._serving and needed.intersection(self._serving.ports):  # noqa: ASYNC110
                    await asyncio.sleep(_RELEASE_POLL_S)

    async def remove(self) -> None:
        """End the proxy, because the node has left.  Raises OSError."""
        await self._proxy.stop()

    # ---- reports to the node and the managers

    @property
    def is_answering(self) -> bool | None:
        """Whether this node serves the routes.

        It is also True if there are no routes, and None until the first round has examined the
        proxy.
        """
        if self._plane is not None and not self._servers:
            return True
        if self._proxy.is_stalled():
            return False
        if not self._has_looked:
            return None
        return self._serving is not None and not self._blocked_ports

    @property
    def problems(self) -> tuple[str, ...]:
        """Why this node does not answer routes, or not on both ports."""
        port_problems = tuple(map(self._describe_blocked_port, self._blocked_ports))
        if failure := self._describe_failure():
            return (f"the proxy of routes fails: {failure}", *port_problems)
        return port_problems

    def _describe_failure(self) -> str:
        if not self._problem and len(self._hang_times) >= _MAX_HANGS:
            return (
                f"it hung {len(self._hang_times)} times in {_HANG_MINUTES} minutes, and was replaced "
                "each time. Look for the cause in the system's log, and upgrade HAProxy"
            )
        return self._problem

    def list_faults(self) -> Iterator[Fault]:
        """Yield the problems and refusals as faults, for the leader."""
        if problem := self._describe_failure():
            yield Fault(
                kind=FaultKind.PROXY if self._problem else FaultKind.PROXY_HANGS, detail=problem
            )
        for port in self._blocked_ports:
            detail = self._describe_blocked_port(port)
            yield Fault(kind=FaultKind.PROXY_PORT, subject=str(port), detail=detail)
        for port, obstacle in self._borrowed_ports.items():
            detail = (
                f"routes lose port {port} at the next reboot, or when a task needs it: {obstacle}, "
                "or remove the service"
            )
            yield Fault(kind=FaultKind.PROXY_PORT, subject=str(port), detail=detail)
        hosts = {item.host for item in self._refused if isinstance(item, SiteCertificate)}
        if self._refused:
            for route in self._routes:
                if route in self._refused or route.host in hosts:
                    yield Fault(kind=FaultKind.REFUSED_ROUTE, subject=route.service_id)

    def _describe_blocked_port(self, port: int) -> str:
        return (
            f"routes are not answered on port {port}: {self._blocked_ports[port]}, or set "
            "the node label swarmd.proxy=no"
        )

    @property
    def warnings(self) -> tuple[str, ...]:
        """The warnings for `docker info` and `doctor`."""
        refused = (f"route {host}: {text}" for host, text in self._list_refusals().items())
        limits = (*self._program_warnings, *self._table_warnings) if self._serving else ()
        return tuple(f"WARNING: {text}" for text in (*self.problems, *refused, *limits))

    async def answer(self, _peer: Peer, _payload: bytes) -> bytes:
        """Answer a manager with `report`."""
        return pack(await self.report())

    async def report(self) -> ProxyReport:
        """Return the state of the proxy and its counters."""
        counts = await self._counts.read()
        return ProxyReport(
            problems=self.problems,
            refusals=self._list_refusals(),
            counts=counts,
            holds_address=self.holds_address(),
            may_hand_over=self.may_hand_over(),
        )

    async def _read_counts(self) -> dict[str, tuple[int, int]]:
        try:
            await self.traffic.read()
            counts_by_route = await self._proxy.counts(self._routes)
        except OSError:  # `run` reports a failing proxy
            return {}
        return {
            address: (counts.requests, counts.errors)
            for (_, address), counts in counts_by_route.items()
        }

    async def answer_samples(self, _peer: Peer, payload: bytes) -> bytes:
        """Answer the leader with `samples`."""
        return pack(await self.samples(unpack(payload, tuple[str, ...])))

    async def samples(self, services: Collection[str]) -> Sequence[Sample]:
        """Return the counters for these services' tasks, or none if the proxy does not answer."""
        try:
            return await self._proxy.samples(services)
        except OSError:  # `run` reports a failing proxy
            return ()

    async def list_busy_addresses(self) -> set[str]:
        """Return the addresses of tasks with open requests, or none if the proxy does not answer."""
        try:
            return await self._busy_addresses.read() if self.is_needed else set()
        except OSError:  # `run` reports a failing proxy
            return set()

    async def requests(self) -> Mapping[ServiceID, int]:
        """Return each service's requests so far, or nothing while no proxy runs.

        Raises OSError.
        """
        if self._serving is None:
            return {}
        totals: Counter[ServiceID] = Counter()
        for (service_id, _), counts in (await self._proxy.counts(self._routes)).items():
            totals[ServiceID(service_id)] += counts.requests
        return totals

    async def waiting(self) -> Mapping[ServiceID, int]:
        """Return, for each service at zero replicas, a number that grows while a request waits.

        Raises OSError.
        """
        routes_without_tasks = [
            route
            for route in self._routes
            if route.waits and not self._servers.get(route.service_id)
        ]
        totals: Counter[ServiceID] = Counter()
        for (service_id, _), counts in (await self._proxy.counts(routes_without_tasks)).items():
            totals[ServiceID(service_id)] += counts.retries
        return totals

    @property
    def _table(self) -> ProxyTable:
        return self._published.table if self._published else ProxyTable()

    @property
    def _routes(self) -> Sequence[ProxyRoute]:
        return self._table.routes

    def _list_refusals(self) -> dict[str, str]:
        """Return the reason for each refusal, by a route's address or a certificate's host."""
        return {
            (item.key[1] if isinstance(item, ProxyRoute) else item.host): text
            for item, text in self._refused.items()
        }

    # ---- the loops

    async def poll(self) -> None:
        """Follow the leader's table until cancelled.  A new session cancels the old call."""
        while True:
            async with asyncio.TaskGroup() as group:
                fetching = group.create_task(self._fetch_tables())
                await self._poll_bell.wait()
                fetching.cancel()

    async def _fetch_tables(self) -> None:
        while self._servers and self._leader:
            digest = self._published.digest.encode() if self._published else b""
            try:
                call = self._links.call(self._leader, methods.ROUTES, digest, timeout_s=2 * POLL_S)
                if answer := await call:
                    self._published = unpack(answer, Published).reopen()
                    self._table_warnings = describe_slow_passwords(self._routes)
                    self._update_targets()
                    self._bell.ring()
            except SwarmError as error:
                log.debug("could not get the routes, asking again", extra={"reason": str(error)})
                await asyncio.sleep(AGAIN_S)

    async def run(self) -> None:
        """Supervise the proxy until cancelled.  The proxy goes on serving after that."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._watch_for_hangs())
            await self._run_rounds()

    async def _watch_for_hangs(self) -> None:
        """Kill a proxy that hangs.

        This runs beside the rounds, because a hung proxy blocks them.
        """
        while True:
            await asyncio.sleep(LOOK_S)
            now = asyncio.get_running_loop().time()
            self._hang_times = [at for at in self._hang_times if now - at < 60 * _HANG_MINUTES]
            if await self._proxy.kill_if_hung():
                log.warning("the proxy of routes hung, and was killed: starting another")
                self._hang_times.append(now)
                self._failed_start = None
                self._bell.ring()

    async def _run_rounds(self) -> None:
        while True:
            if self.is_needed:
                round_number = self._settled.begin()
                try:
                    await self._run_round(round_number)
                except (OSError, ProgramError) as error:
                    problem = str(error) or "it does not answer"
                    if problem != self._problem:
                        log.warning("the proxy of routes fails", extra={"reason": problem})
                    if self._problem:  # a proxy that hangs must not keep tasks from stopping
                        self._settled.end(round_number)
                    self._problem = problem
            await self._bell.wait(None if self._is_idle else LOOK_S)

    async def _run_round(self, round_number: int) -> None:
        servers = self._servers
        published = self._published
        if not servers or (published and not published.table.routes):
            if not self._is_idle:
                await self._proxy.stop()
                self._problem = ""
                self._blocked_ports = {}
                self._refused = {}
                self._borrowed_ports = {}
            self._is_idle = True
            self._serving = None
            self._settled.end(round_number)
            return
        self._is_idle = False
        self._serving = await self._proxy.serving()
        self._has_looked = True
        await self._update_trusted()
        do_servers_fit = await self._proxy.set_servers(self.traffic.remove_ejected(servers))
        self._settled.end(round_number)
        if published is None:
            return
        if self._refused and await self._proxy.identify_program() != self._refused_by:
            self._refused = {}
        ports = await self._find_usable_ports(published)
        if self._serving and not ports:
            await self._proxy.stop()
            self._serving = None
        digest = f"{__version__} {published.table_digest}"
        wanted = Serving(digest, ports, bool(self._refused), self._find_source_address())
        now = asyncio.get_running_loop().time()
        needs_start = wanted != self._serving or not do_servers_fit or self._wants_restart
        if needs_start and wanted.ports:
            failed = self._failed_start
            if failed and failed.serving == wanted and now < failed.retry_at:
                return
            # Record the failure in advance.  It is cleared below unless the start raises.
            self._failed_start = _FailedStart(wanted, now + RETRY_S)
            self._wants_restart = False
            await self._start_while_following(published.table, wanted)
        if self._serving:
            self._program_warnings = await self._proxy.list_warnings()
        self._problem = ""
        self._failed_start = None

    def _find_source_address(self) -> str:
        """Return the node's address in the ingress network, from which the proxy connects to tasks.

        Without one, return the previous address or loopback, from which no request leaves the host.
        """
        plane = self._plane or DataPlane()
        addresses = plane.ingress.node_addresses(plane.node_id) if plane.ingress else ()
        previous_address = self._serving.source_address if self._serving else ""
        return next(
            (address for address in addresses if ":" not in address),
            previous_address or "127.0.0.1",
        )

    async def _start_while_following(self, table: ProxyTable, wanted: Serving) -> None:
        """Start the proxy, and keep its servers up to date during the seconds that this may take."""
        failure: OSError | ProgramError | None = None
        async with asyncio.TaskGroup() as group:
            following = group.create_task(self._follow_tasks())
            try:
                await self._start(table, wanted)
            except (OSError, ProgramError) as error:  # avoid the group's ExceptionGroup
                failure = error
            following.cancel()
        if failure:
            raise failure

    async def _follow_tasks(self) -> None:
        """Update the proxy's servers until cancelled.  The next round reports a lasting failure."""
        while True:
            await self._tasks_bell.wait(LOOK_S)
            round_number = self._settled.begin()
            with contextlib.suppress(OSError, ProgramError):
                await self._update_trusted()
                await self._proxy.set_servers(self.traffic.remove_ejected(self._servers))
                self._settled.end(round_number)

    async def _find_usable_ports(self, published: Published) -> tuple[int, ...]:
        """Return the ports that the proxy may keep, or can take.

        If the proxy already has a port that a service without replicas publishes, it keeps the
        port.  The routes must not go down for the sake of a service that nobody means to start
        again.
        """
        claimed = dict(published.claimed)
        held_ports = self._serving.ports if self._serving else ()
        obstacles = {}
        for port in (HTTP_PORT, HTTPS_PORT):
            if obstacle := await self._find_obstacle(port, claimed):
                obstacles[port] = obstacle
        self._borrowed_ports = {}
        for port in published.unused:
            if port in held_ports and port in obstacles and not self._find_mesh_publisher(port):
                self._borrowed_ports[port] = obstacles.pop(port)
        self._blocked_ports = obstacles
        return tuple(port for port in (HTTP_PORT, HTTPS_PORT) if port not in obstacles)

    async def _find_obstacle(self, port: int, claimed: Mapping[int, str]) -> str:
        """Return why the proxy cannot have the port, or "" if it can.

        A service that publishes the port is an obstacle even if the proxy already listens on it.
        Other programs are looked for only if the proxy does not have the port yet.
        """
        if publisher := self._find_mesh_publisher(port):
            return f"service {publisher} publishes it. Free the port"
        if port in claimed:
            return (
                f"service {claimed[port]} publishes it, and may run on this node. Remove that port "
                "from the service, limit it to other nodes by a constraint"
            )
        if self._serving and port in self._serving.ports:
            return ""
        users = await self._kernel.port_users("tcp", port)
        return f"{users[0]} has it. Free the port" if users else ""

    def _find_mesh_publisher(self, port: int) -> str:
        """Return the name of the service to which this node's rules send the port, or ""."""
        for service in (self._plane or DataPlane()).services:
            for config in service.ports:
                if (config.protocol, config.published_port) == ("tcp", port):
                    return service.name
        return ""

    async def _start(self, table: ProxyTable, wanted: Serving) -> None:
        """Start the proxy, without the routes and certificates that it refuses."""
        items: list[TableItem] = [*table.routes, *table.certificates]
        self._refused = {item: self._refused[item] for item in items if item in self._refused}
        try:
            await self._start_without_refused(table, wanted)
        except ProgramError:
            if await self._proxy.refusal(ProxyTable()):
                # Even an empty table is refused, so no route or certificate is to blame.
                raise
            if not self._refused:
                self._refused_by = await self._proxy.identify_program()
            suspects = [item for item in items if item not in self._refused]
            if not (
                newly_refused := await find_refused(self._proxy, suspects, lambda: self._table)
            ):
                raise
            self._refused |= newly_refused
            await self._start_without_refused(table, wanted)

    async def _start_without_refused(self, table: ProxyTable, wanted: Serving) -> None:
        serving = replace(wanted, has_refusals=bool(self._refused))
        await self._proxy.start(remove_refused(table, self._refused), serving, self._servers)
        self._serving = serving


def _servers_in(plane: DataPlane) -> dict[str, Tasks]:
    """Map each routed service's id to its tasks' IPv4 addresses, each with its canary share."""
    return {
        service.id: {
            address: backend.canary_share
            for backend in network.backends
            for address in backend.addresses
            if ":" not in address
        }
        for service in plane.services
        for network in service.networks
        if network.routed_ports
    }


def _versions_in(plane: DataPlane) -> dict[str, dict[str, int]]:
    """Map each routed service's id to its tasks' addresses, each with its spec version."""
    return {
        service.id: {
            address: backend.version
            for backend in network.backends
            for address in backend.addresses
        }
        for service in plane.services
        for network in service.networks
        if network.routed_ports
    }
