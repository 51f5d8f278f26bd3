"""The agent, which runs this node's tasks: it connects the worker to the engine and the leader.

The *worker* makes all decisions and does no I/O, and the *executor* carries out the worker's
actions as calls to the engine.  The main loop asks the worker what to do next, and passes the
actions to the executor.  It also has the worker's changes saved, and tells other components about
the node's containers.  The watch of the engine (`observe`), the session with the leader and the
state writer run beside the main loop.  They all call the worker without a lock: there is one
thread, and none of the worker's methods awaits.

To *vacate* the node is to stop its tasks in order, before its engine or host stops.  A *lease*
limits how long a replica (a *slot*) may run here without word from the leader, and a *fence*
enforces that limit in the kernel.  A slot's *home* is the node that has its data.
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

import msgspec

from swarmd.agent import wiring
from swarmd.agent._renewals import LeaseRenewer
from swarmd.agent.actions import Inspected, Lost, Remove, Start
from swarmd.agent.description import describe
from swarmd.agent.executor import Executor
from swarmd.agent.faults import StandingFaults
from swarmd.agent.fences import FenceKeeper
from swarmd.agent.files import TaskFiles
from swarmd.agent.folders.downloads import Downloads
from swarmd.agent.folders.local import LocalFolders
from swarmd.agent.homes import HomeMemory
from swarmd.agent.hosts_files import HostsFiles
from swarmd.agent.inheritance import Inheritance
from swarmd.agent.leases import LeaseKeeper
from swarmd.agent.local import Local, container_spec
from swarmd.agent.log_start import TaskContainer
from swarmd.agent.logs import LogServer
from swarmd.agent.node_local import LocalNetworks
from swarmd.agent.observe import EngineWatch
from swarmd.agent.orders import Order
from swarmd.agent.prober import Prober
from swarmd.agent.pulls import Pulls
from swarmd.agent.records import Saved
from swarmd.agent.remote_volumes import RemoteVolumes
from swarmd.agent.session import NodeView, SessionLoop
from swarmd.agent.state import Writer, erase, load
from swarmd.agent.statuses import with_memory, with_written
from swarmd.agent.task import Rules, is_working, vacated
from swarmd.agent.waiting import SteadyClock
from swarmd.agent.worker import Worker
from swarmd.agent.writes import WriteWatch
from swarmd.config import AgentConfig
from swarmd.defaults import STOP_GRACE
from swarmd.engine.version import parse_version
from swarmd.errors import EngineError, UnavailableError
from swarmd.lib.bell import Bell, Broadcast
from swarmd.model.assignment import PayloadData, SessionMessage, StatusUpdate
from swarmd.model.containers.container_options import pre_stop_limit
from swarmd.model.faults import NodeHealth
from swarmd.model.ids import ClusterID, NodeID, TaskID
from swarmd.model.node import NodeDescription
from swarmd.model.spec import ServiceSpec
from swarmd.model.task import TaskState
from swarmd.ports import Container, Disk, Engine, MemoryFiles, Timestamp
from swarmd.ports.disk import is_full
from swarmd.wire.container import CLUSTER_LABEL, ContainerHost

log = logging.getLogger(__name__)

_NS_PER_SECOND = 1_000_000_000
#: Pause before files that could not be removed are tried again.
_SWEEP_RETRY_INTERVAL_S = 30.0
#: The pause after a failed write.
_SAVE_RETRY_INTERVAL_S = 1.0
#: How long one call of `vacate` waits for the tasks to stop.  The command then calls it again.
_VACATE_TIMEOUT_S = 15.0
#: How long `vacate` then waits for the leader to acknowledge the tasks' statuses.
_REPORT_TIMEOUT_S = 2.0
_REPORT_POLL_INTERVAL_S = _REPORT_TIMEOUT_S / 20
#: The time that a stop may take beyond the task's grace period: for taking the task out of the load
#: balancers, for its open requests, and for a slow engine.
_STOP_SLACK_S = 60
#: A vacated node takes tasks again after this time, if its engine has not restarted.
_VACANCY_TIMEOUT_S = 60.0
#: A container is inspected again this long after its start, in case the event of an early crash was
#: dropped.  That is within an update's default monitor period.
_REINSPECT_DELAY_S = 3.0


class _Running(NamedTuple):
    """The parts of an agent that exist only while `Agent.run` is active."""

    worker: Worker
    rules: Rules
    clock: SteadyClock


class Agent:
    """Runs the tasks of one node in one cluster."""

    def __init__(
        self,
        ports: wiring.AgentPorts,
        hooks: wiring.AgentHooks,
        config: AgentConfig,
        *,
        node_id: NodeID,
        cluster_id: ClusterID,
    ) -> None:
        self._ports = ports
        self._hooks = hooks
        self._config = config
        self._node_id = node_id
        self._cluster_id = cluster_id
        self._remote_volumes = RemoteVolumes(ports.engine, config, self.describe_anew)
        self._watch = EngineWatch(
            ports.engine,
            config,
            ports.random,
            cluster_id,
            hooks.on_standalone,
            self._remote_volumes.look_again,
        )
        self._writes = ports.volume_files and WriteWatch(
            ports.engine, ports.volume_files, ports.clock, lambda: self._remote_volumes.names
        )
        self.oom_kills = self._watch.oom_kills
        self._faults = StandingFaults()
        self._homes = HomeMemory(ports.disk, cluster_id)
        self._leases = LeaseKeeper(ports.disk, cluster_id)
        self._fences = FenceKeeper(ports.kernel, self._leases)
        #: wakes the main loop when the worker has new input
        self._wakeup = Bell()
        wake = self._wakeup.ring
        self._renewer = LeaseRenewer(self._leases, hooks.renew_leases, self._accepts_tasks, wake)
        #: wakes `_save_loop` when there is state to save
        self._save_wakeup = Bell()
        #: wakes `_sweep_loop` when ended tasks may have left secrets or configs behind
        self._sweep_wakeup = Bell()
        #: notified when containers may have been created or started, or tasks ended without one
        self._tasks_changed = Broadcast()
        self._session: SessionLoop | None = None
        #: the engine's health when the session was last notified
        self._was_reachable = False
        #: how often the engine had become reachable (`EngineWatch.finds`) at the last call of the
        #: `on_engine` hook
        self._engine_connects = 0
        #: the same count at the last `vacate`.  It rises when the engine has restarted, and the node
        #: then takes tasks again
        self._engine_connects_at_vacate = 0
        #: when the node takes tasks again even though its engine has not restarted
        self._vacated_until: Timestamp = 0
        #: when all tasks that `vacate` stops should be dead.  A task that is still running then
        #: cannot be killed, so there is no point in waiting longer
        self._stop_deadline: Timestamp = 0
        #: whether to rotate containers' logs, according to the leader's latest session message
        self._rotates_logs = False
        #: whether the tasks' state waits for room on the disk
        self.is_short_of_room = False
        #: set while `run` is active
        self._running: _Running | None = None

    @property
    def is_engine_reachable(self) -> bool:
        """Whether the engine answered the last check."""
        return self._watch.is_reachable

    @property
    def is_engine_lost(self) -> bool:
        """Whether the engine has failed its last check.  False until the first one has ended."""
        return self._watch.was_asked.is_set() and not self._watch.is_reachable

    def suspect_engine(self) -> None:
        """Check now whether the engine answers."""
        self._watch.suspect()

    def get_engine_root(self) -> str | None:
        """Return the engine's data directory, or None while the engine does not answer."""
        return self._watch.info.root_dir if self._watch.info and self._watch.is_reachable else None

    async def run(self) -> None:
        """Run until cancelled, leaving containers alone.  Raises OSError for unreadable state."""
        ports = self._ports
        config = self._config
        clock = SteadyClock(ports.clock)
        saved = await ports.disk.run(partial(self._load, clock))
        rules = Rules(
            cluster_id=self._cluster_id,
            boot=ports.clock.boot(),
            signal_delay=int(config.signal_delay_s * _NS_PER_SECOND),
        )
        worker = Worker(rules, patience=int(config.report_s * _NS_PER_SECOND), saved=saved)
        files = TaskFiles(ports.memory_files, self._fetch_payload, lambda: self._watch.info)
        session = self._session = self._make_session_loop(worker)
        self._running = _Running(worker, rules, clock)
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._watch.run(worker, self._on_engine_change, clock))
                group.create_task(self._run_session(session, clock))
                group.create_task(self._save_loop(worker, clock))
                group.create_task(self._sweep_loop(worker, files))
                group.create_task(self._remote_volumes.run())
                group.create_task(self._homes.run())
                group.create_task(self._leases.run())
                group.create_task(self._renewer.run(clock))
                group.create_task(self._fences.run(worker, clock.now, self.describe_anew))
                pulls = Pulls(self._hooks.fetch_image, config, group)
                folders = None
                if ports.volume_files:
                    restore = self._hooks.restore_folder
                    downloads = Downloads(restore, group) if restore else None
                    folders = LocalFolders(ports.engine, ports.volume_files, downloads)
                    group.create_task(folders.run(worker.tasks))
                executor = Executor(
                    ports.engine,
                    config,
                    self._hooks.networks,
                    files,
                    pulls,
                    self._describe_host,
                    folders,
                    self._hooks.guard_start,
                    self._hooks.admit,
                    before_start=Inheritance(ports.engine, worker.tasks, self._warn).hand_down,
                )
                await self._reconcile(worker, executor, clock, group)
        finally:
            self._session = None
            self._running = None

    def _load(self, clock: SteadyClock) -> Saved:
        self._homes.load()
        self._leases.load(clock.now(), clock.find_origin())
        return load(self._ports.disk, self._cluster_id)

    @property
    def is_removed(self) -> bool:
        """Whether the managers refuse this node because it was removed from the swarm."""
        return self._session is not None and self._session.is_removed

    def spec_of(self, task_id: TaskID) -> ServiceSpec | None:
        """Return the spec of a task; None unless it is assigned to this node."""
        return self._running.worker.spec_of(task_id) if self._running else None

    def tasks(self) -> list[Local]:
        """Return the node's tasks (see `Worker.tasks`), or none while the agent is not running."""
        return self._running.worker.tasks() if self._running else []

    def manager_heard(self) -> None:
        """Notify the session that an unreachable manager is reachable again."""
        if self._session is not None:
            self._session.manager_heard()

    @property
    def is_leased(self) -> bool:
        """Whether a slot has a short lease, which would soon expire if this process hung."""
        return self._renewer.has_short_lease

    async def extend_leases(self) -> None:
        """Ask the leader to extend the leases, so that they outlast a restart of swarmd."""
        if self._running:
            await self._renewer.extend(self._running.clock, self._fences)

    async def goodbye(self) -> None:
        """Try to announce a graceful stop, so that the leader gives the node time to return."""
        if self._session is not None:
            await self._session.goodbye()

    async def vacate(self, *, is_engine_only: bool) -> tuple[int, int] | str:
        """Stop all tasks in order, and take no new ones until the engine has restarted.

        Returns how many tasks were asked to stop and how many of them still run after the timeout,
        or else a message that says why no task was asked.
        """
        if is_engine_only and self._watch.info and self._watch.info.has_live_restore:
            return "the engine has live-restore, so tasks keep running while it restarts"
        if not (self._running and self._session and self._watch.is_reachable):
            return "swarmd is not connected to the engine; `swarmd doctor` says why"
        worker, rules, clock = self._running
        if self._accepts_tasks():  # otherwise this is a repeated call, which keeps the deadline
            specs = (local.spec for local in filter(is_working, worker.tasks()))
            self._stop_deadline = clock.now() + max(map(_longest_stop, specs), default=0)
        self._engine_connects_at_vacate = self._watch.finds
        self._vacated_until = clock.now() + int(_VACANCY_TIMEOUT_S * _NS_PER_SECOND)
        self._session.health.ring()  # Tell the leader at once, with a heartbeat.
        stopping = set(worker.working())
        now = clock.now()
        for task_id in sorted(stopping):
            worker.change(task_id, partial(vacated, now=now, rules=rules), now)
        self._wakeup.ring()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_VACATE_TIMEOUT_S):
                while stopping.intersection(worker.working()):
                    await self._tasks_changed.wait()
            async with asyncio.timeout(_REPORT_TIMEOUT_S):
                while worker.outbox.due_at is not None:  # noqa: ASYNC110 - nothing announces it
                    await asyncio.sleep(_REPORT_POLL_INTERVAL_S)
        return len(stopping), len(stopping.intersection(worker.working()))

    def is_stop_pending(self) -> bool:
        """Return whether the tasks that `vacate` stops have not yet used up their time."""
        return self._running is not None and self._running.clock.now() < self._stop_deadline

    def _accepts_tasks(self) -> bool:
        """Return whether the engine is reachable and the node is not vacated.

        The leader is told this as the engine's health.
        """
        is_vacant = (
            self._running
            and self._engine_connects_at_vacate == self._watch.finds
            and self._running.clock.now() < self._vacated_until
        )
        return self._watch.is_reachable and not is_vacant

    # -- loops

    async def _reconcile(
        self, worker: Worker, executor: Executor, clock: SteadyClock, group: asyncio.TaskGroup
    ) -> None:
        """Tick the worker after each event or deadline, and start the orders that it returns."""

        def update_task(task_id: TaskID, transform: Callable[[Local], Local]) -> None:
            worker.change(task_id, transform, clock.now())
            self._wakeup.ring()

        prober = Prober(self._ports.task_probes, clock.now, update_task, group)
        if self._writes:
            group.create_task(self._writes.run(worker.tasks, update_task))
        while True:
            lease_expires_at = self._leases.enforce(worker, clock.now())
            work = worker.tick(clock.now())
            for key in work.cancelled:
                executor.cut(key)
            for order in work.orders:
                log.debug(
                    "next step for a task",
                    extra={"key": order.key, "action": type(order.action).__name__},
                )
                group.create_task(self._execute(worker, executor, clock, order))
            for update in work.reached:
                _log_state(update)
            if work.reached:
                self._tasks_changed.notify()
            if work.has_leftovers:
                self._sweep_wakeup.ring()
            self._publish_changes(worker, prober)
            deadlines = [deadline for deadline in (work.wake_at, lease_expires_at) if deadline]
            wake_at = min(deadlines, default=None)
            await self._wakeup.wait(clock.until(wake_at))

    async def _run_session(self, session: SessionLoop, clock: SteadyClock) -> None:
        # Wait for the engine's info, so that the node need not send its description twice.
        await self._watch.was_asked.wait()
        await session.run(
            self._ports.random,
            clock,
            on_session=self._on_session,
            on_assigned=self._wakeup.ring,
        )

    async def _execute(
        self, worker: Worker, executor: Executor, clock: SteadyClock, order: Order
    ) -> None:
        """Execute an order, and pass its outcome to the worker."""
        if isinstance(order.action, Remove):
            try:
                await self._hooks.before_removal(order.action.container_id)
            except Exception:  # a bug there must not crash the agent or prevent the removal
                log.exception("internal error before a removal", extra={"key": order.key})
        if self._writes and isinstance(order.action, Start):
            self._writes.note_start(order.action.container_id)
        outcome = await executor.carry_out(order)
        if isinstance(outcome, Inspected) and outcome.container:
            await self._note_last_writes(worker, TaskID(order.key), outcome.container, clock)
        if isinstance(outcome, Lost):
            self._watch.suspect()  # Check whether the engine still answers.
        worker.finished(order.key, outcome, clock.now())
        self._wakeup.ring()
        if isinstance(order.action, Start):
            await asyncio.sleep(_REINSPECT_DELAY_S)
            worker.look(TaskID(order.key))  # Inspect the container again.
            self._wakeup.ring()

    async def _note_last_writes(
        self, worker: Worker, task_id: TaskID, container: Container, clock: SteadyClock
    ) -> None:
        """Tell the worker what a task has written to, before it learns of the task's end."""
        local = worker.find(task_id)
        if (
            local
            and self._writes
            and (written := await self._writes.search_ended(local, container))
        ):
            worker.change(task_id, partial(with_written, written=written), clock.now())

    def _publish_changes(self, worker: Worker, prober: Prober) -> None:
        """Notify the watchers of containers, the session and the save loop of changes."""
        containers = worker.containers()
        if containers is not None:
            self._hooks.on_local(containers)
            prober.follow(containers)
            self._fences.follow(containers)
            self._tasks_changed.notify()
        if self._session is not None and worker.outbox.due_at is not None:
            self._session.reports.ring()  # Have the session report the queued statuses.
        if worker.is_dirty:
            self._save_wakeup.ring()

    async def _save_loop(self, worker: Worker, clock: SteadyClock) -> None:
        """Save the worker's state: at once if an action waits for it, otherwise after a delay."""
        writer = Writer(self._ports.disk)
        is_failing = False
        while True:
            await self._save_wakeup.wait()
            due_at = clock.now() + int(self._config.save_s * _NS_PER_SECOND)
            while not worker.is_save_urgent and clock.now() < due_at:
                await self._save_wakeup.wait(clock.until(due_at))
            revision, saved = worker.snapshot()
            try:
                await self._ports.disk.run(partial(writer.write, saved))
            except OSError as error:
                # Containers keep running; actions that must not be repeated wait for disk space.
                if not is_failing:
                    extra = {"reason": str(error), "retry_s": _SAVE_RETRY_INTERVAL_S}
                    log.error(  # noqa: TRY400  no trace needed
                        "could not write the tasks' state to the disk, trying again", extra=extra
                    )
                is_failing = True
                self.is_short_of_room = is_full(error)
                worker.not_saved()
                self._wakeup.ring()
                await asyncio.sleep(_SAVE_RETRY_INTERVAL_S)
                self._save_wakeup.ring()
                continue
            is_failing = False
            self.is_short_of_room = False
            worker.saved(revision)
            self._wakeup.ring()

    async def _sweep_loop(self, worker: Worker, files: TaskFiles) -> None:
        """Remove the unused files of tasks, including those of an earlier process."""
        while True:
            await self._sweep_wakeup.wait()
            try:
                await files.sweep(worker.needs_files)
                if info := self._watch.info:
                    await HostsFiles(self._ports.engine, info).sweep(worker.needs_files)
            except OSError as error:
                log.error(  # noqa: TRY400  no trace needed
                    "could not remove files that no task needs, trying again",
                    extra={"reason": str(error)},
                )
                await asyncio.sleep(_SWEEP_RETRY_INTERVAL_S)
                self._sweep_wakeup.ring()

    # -- callbacks

    def _warn(self, task_id: TaskID, text: str) -> None:
        """Add a warning to a task's later statuses."""

        def add(local: Local) -> Local:
            return with_memory(local, warnings=tuple(dict.fromkeys((*local.memory.warnings, text))))

        if self._running:
            self._running.worker.change(task_id, add, self._running.clock.now())

    async def _fetch_payload(self, task_id: TaskID, kind: str, payload_id: str) -> PayloadData:
        if self._session is None:
            raise UnavailableError("the agent ends")
        return await self._session.payload(task_id, kind, payload_id)

    def _make_session_loop(self, worker: Worker) -> SessionLoop:
        async def find_container(task_id: TaskID, should_wait: bool) -> TaskContainer | None:
            while should_wait and not worker.has_begun(task_id):
                await self._tasks_changed.wait()
            return worker.container_of(task_id)

        node = NodeView(
            describe=self._describe,
            is_engine_reachable=self._accepts_tasks,
            on_answer=self._renewer.on_answer,
            check_health=self._check_health,
            is_stopping=self._is_stopping_fenced_task,
            on_stays_up=self._renewer.renew,
        )
        logs = LogServer(self._ports.engine, self._ports.clock, self._config, find_container)
        return SessionLoop(worker, self._hooks.connect, node, logs, self._config)

    def _is_stopping_fenced_task(self) -> bool:
        """Return whether `vacate` is still stopping a task whose slot may fail over."""
        if not (self.is_stop_pending() and self._watch.is_reachable):
            return False
        stopping = (local for local in self.tasks() if local.memory.stopping and is_working(local))
        leases = (self._leases.find(local.spec, local.task.slot) for local in stopping)
        return any(lease and lease.fence_id for lease in leases)

    def _check_health(self) -> NodeHealth:
        now = asyncio.get_running_loop().time()
        faults = (*self._hooks.list_faults(), *self.oom_kills.list_faults(now))
        if not self._watch.is_reachable:
            # Many things fail while the engine is down.  If those faults were tracked, they would
            # already be old enough to be reported at the moment when the engine is back.
            faults = ()
        lasting_faults = self._faults.select(faults, now)
        return NodeHealth(wall=self._ports.clock.wall(), faults=lasting_faults)

    def _on_session(self, message: SessionMessage) -> None:
        if self._hooks.on_session(message):
            self._rotates_logs = message.rotates_logs
            if self._writes and message.watches_writes:
                self._writes.turn_on()
            self._homes.learn(message.homes)
            if self._leases.learn(message.leases):
                self._renewer.learned.ring()
                self._wakeup.ring()

    def _on_engine_change(self) -> None:
        """Wake the main loop, and propagate changes of the engine's reachability."""
        self._wakeup.ring()
        if self._watch.finds != self._engine_connects:
            self._engine_connects = self._watch.finds
            self._remote_volumes.look_again()
            self._hooks.on_engine()
        if self._session is not None and self._was_reachable != self._watch.is_reachable:
            self._was_reachable = self._watch.is_reachable
            self._session.health.ring()  # Send a heartbeat at once.
            self._session.facts.ring()  # Send the node's description if it has changed.

    def describe_anew(self) -> None:
        """Schedule sending the node's changed description to the leader."""
        if self._session is not None:
            self._session.facts.ring()

    def _describe(self) -> NodeDescription:
        description = describe(self._watch.info, self._hooks.facts())
        return msgspec.structs.replace(
            description,
            homes=self._homes.changes,
            fence_ids=self._leases.fence_ids,
            remote_volumes=self._remote_volumes.names,
        )

    def _describe_host(self) -> ContainerHost | None:
        """Return the host facts for creating containers; None until the engine has answered."""
        info = self._watch.info
        version = parse_version(info.api_version) if info else None
        if info is None or version is None:
            return None
        return ContainerHost(
            cluster_id=self._cluster_id,
            node_id=self._node_id,
            description=self._describe(),
            api_version=version,
            api_folder=self._config.api_folder,
            rotates_logs=self._rotates_logs and info.has_endless_logs,
            held_socket=self._hooks.facts().held_socket,
        )


def _longest_stop(spec: ServiceSpec) -> int:
    """Return the most nanoseconds that can pass until a stopping task has been killed."""
    grace = container_spec(spec).stop_grace_period or STOP_GRACE
    return _STOP_SLACK_S * _NS_PER_SECOND + pre_stop_limit(spec) + grace


def _log_state(update: StatusUpdate) -> None:
    """Log a state change: starts and ends at INFO for operators, the rest at DEBUG."""
    status = update.status
    is_notable = status.state is TaskState.RUNNING or status.state.is_terminal
    extra = {"task": update.task_id, "state": status.state.value, "err": status.err}
    log.log(logging.INFO if is_notable else logging.DEBUG, "task state changed", extra=extra)


async def leave(
    engine: Engine, disk: Disk, memory_files: MemoryFiles, cluster_id: ClusterID
) -> None:
    """Remove the containers and the agent's state after the node left the cluster.

    No agent may be running.  Raises EngineError if the engine fails, and OSError if the disk does.
    Secrets and configs are removed even then, because nothing would remove them later.
    """
    try:
        await _remove_containers(engine, cluster_id)
        await engine.hold_volumes(())
        await engine.hold_images(())
        await LocalNetworks(engine).tidy()
        await HostsFiles(engine, await engine.info()).sweep(lambda _: False)
    finally:
        await memory_files.clear()
    await disk.run(lambda: erase(disk))


async def _remove_containers(engine: Engine, cluster_id: ClusterID) -> None:
    for container_id in await engine.list_containers(f"{CLUSTER_LABEL}={cluster_id}"):
        try:
            await engine.remove_container(container_id)
        except EngineError as error:
            if error.is_unreachable:
                raise
            log.warning(
                "could not remove a container",
                extra={"container": container_id, "reason": error.message},
            )
