"""Reconciles this node's overlay networks with the newest data plane.

The *data plane*, or plane, is the leader's description of the networks and endpoints that this node
must know.  On the node, an overlay is a bridge network of the engine with a VXLAN port.  For each
endpoint on another node, the kernel needs two *entries*: a neighbour entry (IP address → MAC
address) and a forwarding entry (MAC address → node).

A network is *standing*, or ready, once it is set up here.  It is *open* if the engine does not
filter the packets that reach it, so that swarmd's own firewall rules must keep other hosts out.  It
is *exposed* while those rules are missing, and no task may start in it then.

A *round* observes, plans and applies.  It runs when networks change, when a caller waits for one,
after the engine returns, and every few seconds to repair changes by other programs.  If only tasks
changed or nodes joined, their entries are written without observing first.  Nothing is changed
before the first plane arrives, so a restarted daemon without a manager does not disturb traffic.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection, Container, Mapping, Sequence

import msgspec

from swarmd.dataplane.overlay.apply import Outcome, carry_out, look_at_host, observe, observe_kernel
from swarmd.dataplane.overlay.attach import task_endpoint, task_networks
from swarmd.dataplane.overlay.entries import moved, plan_entries
from swarmd.dataplane.overlay.host_ranges import Host, hidden, host_addresses, host_subnets
from swarmd.dataplane.overlay.pair_router import PairRouter
from swarmd.dataplane.overlay.plan import Work, mended, plan
from swarmd.dataplane.overlay.quirks import Quirks, quirks_of
from swarmd.dataplane.overlay.routing import write_rules
from swarmd.dataplane.overlay.tunnel import Tunnel
from swarmd.errors import EngineError, PreconditionError
from swarmd.lib.bell import Bell, Broadcast
from swarmd.lib.repairs import Pace, Repairs
from swarmd.model.ids import NetworkID, TaskID
from swarmd.model.networking.dataplane import DataPlane, LocalTask, PlaneNetwork, TunnelEnd
from swarmd.model.networking.devices import NETWORK_LABEL, TUNNEL_REMEDY
from swarmd.model.networking.segments import by_segment, without_segment
from swarmd.ports import Engine, EngineNetwork, Kernel, Seconds
from swarmd.wire.task_networks import TaskNetworks

log = logging.getLogger(__name__)

#: The interval between full checks.  It grows if the checks are slow.
PERIOD_S = 5.0
#: The pause after a round that failed, or that could not remove something still in use.
AGAIN_S = 2.0
#: While the engine takes longer than this to answer, entries are written without it.
ENGINE_PATIENCE_S = 0.5
_ENTRIES_FAILED = "could not write neighbour and forwarding entries"
_COMPONENT = "the swarm's networks"
_EXPOSED_WARNING = (
    "WARNING: new tasks in network {} wait for the nftables rules that keep other hosts out; "
    "run `swarmd doctor` on this node to see why they are not written"
)


class OverlayLoop:
    """The overlays of one node."""

    def __init__(  # noqa: PLR0913 - one for each thing that it asks or tells
        self,
        engine: Engine,
        kernel: Kernel,
        *,
        on_made: Callable[[], None],
        on_host: Callable[[], None] = lambda: None,
        on_applied: Callable[[DataPlane], None] = lambda _: None,
        name_servers: Callable[[], Sequence[str]] = tuple,
        repairs: Repairs | None = None,
        guarded: Callable[[], Awaitable[Container[int]]] | None = None,
    ) -> None:
        self._engine = engine
        self._kernel = kernel
        self._repairs = repairs or Repairs()
        self._check_interval = Pace(PERIOD_S)
        #: Called after a round that created or repaired bridges, so that what depends on them can
        #: be repaired too.
        self._on_made = on_made
        #: called when `host_subnets`, `host_addresses` or the tunnel's key have changed
        self._on_host = on_host
        #: Returns the host's name servers.
        self._name_servers = name_servers
        #: Returns the VXLAN ids of the networks whose firewall rules are written.  See
        #: `MeshLoop.guarded`.
        self._list_guarded_vnis = guarded
        self.tunnel = Tunnel(kernel, on_host)
        self.pair_router = PairRouter(kernel, self.tunnel)
        #: Called after each round that has succeeded, with its plane.
        self._on_applied = on_applied
        #: the ranges that the host uses, as of the last check
        self.host_subnets: tuple[str, ...] = ()
        self.host_addresses: tuple[str, ...] = ()
        self._host = Host()
        self._plane: DataPlane | None = None
        #: tasks whose containers run here
        self._tasks: Sequence[LocalTask] = ()
        self._wakeup = Bell()
        #: Whether the next wake-up must run a full round, whatever caused it.
        self._is_round_due = True
        #: The networks that were set up at the end of the last full round.
        self._ready_networks: frozenset[NetworkID] = frozenset()
        #: The networks that could not be set up, with the reasons.
        self._refused: dict[NetworkID, EngineError] = {}
        #: The networks that the engine does not isolate, and whose firewall rules are missing, as
        #: after a reboot.
        self._exposed: frozenset[NetworkID] = frozenset()
        #: The plane that was last applied, or None after a round that failed.
        self._applied_plane: DataPlane | None = None
        #: False if the last round could not remove something.
        self._is_tidy = True
        #: The engine's quirks, or None if the engine must be asked.
        self._quirks: Quirks | None = None
        #: notified at the end of each round
        self._round_ended = Broadcast()

    def follow(self, plane: DataPlane) -> None:
        """Set the newest plane, in which each subnet of an overlay must be a network of its own."""
        before = self._plane
        self._plane = plane
        if before is None or _overlay_inputs(plane) != _overlay_inputs(before):
            self._wakeup.ring()

    def resync(self) -> None:
        """Request a full check, such as after a restart of the engine or a network's removal."""
        self._quirks = None
        self._request_round()

    def _request_round(self) -> None:
        self._is_round_due = True
        self._wakeup.ring()

    def switch_to_tunnel(self, data_paths: Sequence[str]) -> None:
        """Send all frames for these nodes through the tunnel from now on."""
        self.pair_router.note_proven(data_paths)
        self._request_round()

    async def meet(self, guest: TunnelEnd) -> TunnelEnd:
        """Let a joining host shake hands, and return this node's end.  Raises PreconditionError."""
        self.tunnel.invite(guest)
        for _ in ("the round that may have begun", "the next"):
            self._request_round()
            await self._round_ended.wait()
        assert self._plane is not None
        own = self._plane.node(self._plane.node_id)
        if own is None or not self.tunnel.is_up:
            problem = self.tunnel.problem or f"it has no tunnel: {TUNNEL_REMEDY}"
            raise PreconditionError(
                f"the manager cannot encrypt its traffic with this host: {problem}"
            )
        return TunnelEnd(
            public_key=self.tunnel.public_key, address=own.data_path, port=self.tunnel.port
        )

    def follow_tasks(self, tasks: Sequence[LocalTask]) -> None:
        """Set all running tasks of this node that have addresses in cluster networks.

        When a task has ended, failed removals of networks are retried.
        """
        before = self._tasks
        self._tasks = tasks
        if not self._is_tidy and len(tasks) < len(before):
            self._request_round()

    async def attach(self, task_id: TaskID, network_ids: Collection[NetworkID]) -> TaskNetworks:
        """Wait until the task's networks exist here with its addresses, and return its endpoints.

        Wait without a limit for a plane that includes the task, and for the firewall rules of open
        networks.  Raises EngineError when the engine refuses one of the networks.
        """
        if not self._ready_networks.issuperset(network_ids):
            self._request_round()
        while not self._is_attachable(task_id, network_ids):
            await self._round_ended.wait()
            for network_id, error in self._refused.items():
                if without_segment(network_id) in network_ids:
                    raise error
        assert self._plane is not None
        return task_networks(self._plane, task_id)

    async def run(self) -> None:
        """Keep the networks up to date until cancelled; they stay afterwards."""
        pause_s = None if self._plane is None else 0.0
        # The host is read first, because the node describes itself to the leader as soon as
        # `tunnel.begin` has ended.
        await self._look_at_host()
        await self.tunnel.begin()
        now = asyncio.get_running_loop().time
        next_round_at = now()
        while True:
            await self._wakeup.wait(pause_s)
            if self._plane is not None:
                is_due = self._is_round_due or now() >= next_round_at
                self._is_round_due = False
                if is_due or not await self._follow_endpoints(self._plane):
                    next_round_at = now() + await self._run_round(self._plane)
                pause_s = max(0.0, next_round_at - now())

    async def _look_at_host(self) -> None:
        """Read the host's subnets before the first plane, so that new networks can avoid them."""
        try:
            await self._read_host()
        except OSError as error:
            log.warning(
                "could not read the host's interfaces and routes", extra={"reason": str(error)}
            )

    @property
    def warnings(self) -> tuple[str, ...]:
        """Warnings about refused networks, those that hide the host's routes, and the tunnel."""
        networks = self._plane.networks if self._plane else ()
        missing = (f"WARNING: {text}" for text in _describe_missing(networks, self._refused))
        exposed = (
            _EXPOSED_WARNING.format(network.name)
            for network in networks
            if network.id in self._exposed
        )
        # `hidden` returns a warning if a network's subnet overlaps a route of the host, so that its
        # containers cannot reach those addresses.  Otherwise it returns "".
        overlap_warnings = (
            hidden(network.name, network.subnets, self._host)
            for network in networks
            if network.id in self._ready_networks
        )
        candidates = (
            *missing,
            *exposed,
            *overlap_warnings,
            self.tunnel.warning,
            self.tunnel.problem,
        )
        return tuple(filter(None, candidates))

    async def _read_host(self) -> None:
        self._host = await look_at_host(self._kernel, self._name_servers())
        before = self.host_subnets, self.host_addresses
        self.host_subnets = host_subnets(self._host)
        self.host_addresses = host_addresses(self._host)
        if (self.host_subnets, self.host_addresses) != before:
            self._on_host()

    def _is_attachable(self, task_id: TaskID, network_ids: Collection[NetworkID]) -> bool:
        plane = self._plane
        if plane is None:
            return False
        segments = [
            network for network in plane.networks if without_segment(network.id) in network_ids
        ]
        joined_ids = {
            without_segment(network.id)
            for network in segments
            if task_endpoint(plane, network, task_id)
        }
        is_ready = all(
            network.id in self._ready_networks and network.id not in self._exposed
            for network in segments
        )
        return is_ready and joined_ids.issuperset(network_ids)

    async def _follow_endpoints(self, plane: DataPlane) -> bool:
        """Write only the entries of changed endpoints.  Return False if a full round is needed."""
        if not self._applied_plane or self._refused:
            return False
        if self.pair_router.pairs.partners and plane.nodes is not self._applied_plane.nodes:
            return False  # the rules name each node
        # `moved` compares the planes.  It returns None if new entries alone cannot make up the
        # difference.
        entry_changes = moved(self._applied_plane, plane)
        if entry_changes is None:
            return False
        try:
            await self._kernel.entries(entry_changes.neighbours, entry_changes.forwarding)
        except OSError as error:
            log.debug(_ENTRIES_FAILED, extra={"reason": str(error)})
            return False
        self._applied_plane = plane
        self._notify_waiters()
        return True

    async def _ask_engine(self) -> tuple[Quirks, Sequence[EngineNetwork]]:
        quirks = self._quirks  # `resync` may clear the attribute in the middle of the round.
        if quirks is None:
            self._quirks = quirks = quirks_of(await self._engine.info())
        return quirks, await self._engine.list_networks(NETWORK_LABEL)

    async def _await_engine(self) -> tuple[Quirks, Sequence[EngineNetwork]]:
        """Ask the engine, and keep the entries up to date while it hangs or fails.

        Its containers may keep running in the meantime, and must be able to reach new tasks.
        """
        answered = asyncio.Event()
        async with asyncio.TaskGroup() as group:
            group.create_task(self._write_entries_until(answered))
            try:
                return await self._ask_engine()
            except EngineError as error:
                failure = error  # If it were raised here, the task group would wrap it.
            finally:
                answered.set()
        await self._write_entries()
        raise failure

    async def _write_entries_until(self, answered: asyncio.Event) -> None:
        written_plane = self._applied_plane
        while not answered.is_set():
            try:
                async with asyncio.timeout(ENGINE_PATIENCE_S):
                    await answered.wait()
            except TimeoutError:
                if self._plane is not written_plane:
                    written_plane = await self._write_entries()

    async def _write_entries(self) -> DataPlane | None:
        """Update the entries of the standing networks; return the plane that they now follow."""
        plane = self._plane
        assert plane is not None
        try:
            observed = await observe_kernel(self._kernel)
            await self.pair_router.follow(plane, observed.links)
            lines = plan_entries(plane, observed, self._ready_networks)
            await self._kernel.entries(lines.neighbours, lines.forwarding)
        except OSError as error:
            log.debug(_ENTRIES_FAILED, extra={"reason": str(error)})
            return None
        return plane

    async def _run_round(self, plane: DataPlane) -> Seconds:
        """Observe, plan and apply once, and return the pause before the next round."""
        pause_s = AGAIN_S
        started_at = asyncio.get_running_loop().time()
        try:
            quirks, networks = await self._await_engine()
            plane = self._plane or plane
            known_pids = {task.pid for task in self._tasks}
            observed = await observe_kernel(self._kernel, networks)
            if await self.pair_router.follow(plane, observed.links):
                observed = await observe(self._engine, self._kernel)
            observed = msgspec.structs.replace(observed, tunnel_problem=self.tunnel.problem)
            await write_rules(self._kernel, plane, observed)
            await self._read_host()
            guarded_vnis = await self._list_guarded_vnis() if self._list_guarded_vnis else ()
            # The plan repairs containers whose interface is missing from their bridge.  One that
            # started after `observe_kernel` listed the interfaces would wrongly seem to be such a
            # container, so only the tasks that ran before that listing are passed on.
            tasks = [task for task in by_segment(plane, self._tasks) if task.pid in known_pids]
            work = plan(plane, observed, tasks, engine=quirks, guarded=guarded_vnis)
            outcome = await carry_out(self._engine, self._kernel, work)
        except (EngineError, OSError) as error:
            self._applied_plane = None
            log.warning(
                "could not update the overlay networks, trying again", extra={"reason": str(error)}
            )
            # `ended` records the result of this round for `swarmd doctor` and `docker info`.  Its
            # text is the failure, and an empty text means success.
            self._repairs.ended(_COMPONENT, f"{_COMPONENT} could not be updated: {error}")
        else:
            self._log_refusals(outcome.refused)
            now = asyncio.get_running_loop().time()
            self._repairs.repaired(self._list_repairs(plane, work, outcome), now)
            self._repairs.ended(
                _COMPONENT, "; ".join(_describe_missing(plane.networks, outcome.refused))
            )
            self._on_applied(plane)
            self._applied_plane = plane
            self._refused = outcome.refused
            self._ready_networks = outcome.standing
            self._is_tidy = outcome.is_tidy
            self._exposed = frozenset(
                n.id for n in work.networks if n.is_exposed and self._list_guarded_vnis
            )
            # A refused network is not retried until a caller asks for it or the period is over.
            is_complete = outcome.is_tidy and self.tunnel.is_settled and not self._exposed
            pause_s = self._check_interval.pause_after(now - started_at) if is_complete else AGAIN_S
            if any(network.links or network.cut_off for network in work.networks):
                self._on_made()
        self._notify_waiters()
        return pause_s

    def _notify_waiters(self) -> None:
        self._round_ended.notify()

    def _list_repairs(self, plane: DataPlane, work: Work, outcome: Outcome) -> list[str]:
        """Describe the work that was needed although the plane was unchanged: those are repairs."""
        if self._applied_plane is None:
            return []
        if _overlay_inputs(self._applied_plane) != _overlay_inputs(plane):
            return []
        names = {network.id: network.name for network in plane.networks}
        existing = self._ready_networks & outcome.standing
        return [
            f"{repair} of network {names[network.id]}"
            for network in work.networks
            for repair in mended(network)  # the parts that the work rewrites, in words
            if network.id in existing
        ]

    def _log_refusals(self, refused: Mapping[NetworkID, EngineError]) -> None:
        """Log each refusal once, however often the network is retried."""
        for network_id, error in refused.items():
            before = self._refused.get(network_id)
            if before is None or str(before) != str(error):
                extra = {"network": network_id, "reason": str(error)}
                log.warning("could not create a network", extra=extra)


def _describe_missing(
    networks: Sequence[PlaneNetwork], refused: Mapping[NetworkID, EngineError]
) -> list[str]:
    return [
        f"network {network.name} could not be created: {refused[network.id]}"
        for network in networks
        if network.id in refused
    ]


def _overlay_inputs(plane: DataPlane) -> tuple[object, ...]:
    """Return the parts of a plane that overlays depend on, which exclude whether tasks serve."""
    settings = plane.vxlan_port, plane.encryption, plane.enforced_encryption
    return plane.node_id, plane.nodes, plane.networks, settings
