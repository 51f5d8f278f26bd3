"""Watches a node's pool, and runs the rounds of the mirrors whose target the node is.

A *mirror* keeps a copy of one slot's volumes on a second node.  Its *source* is the slot's home,
which has the data, and its *target* is the node with the copy.  Both keep the data in their *pool*,
a btrfs file system.  In each *round*, the target fetches a new snapshot from the source, and reports
it to the leader.  The leader names a node's mirrors and operations in the agent's *session*.

A `subject` is the name of a slot, such as `db.1`.  Snapshots and locks are kept under that name.
`mirror.run` is not a method but an id.  It changes when the slot gets another home or other data,
so that earlier copies no longer count, and the rounds then start anew.

Rounds go on without a leader.  A restore takes the newest snapshot that the node has, which is never
older than the one that the leader has recorded.
"""

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable, Collection, Iterator, Sequence
from weakref import WeakValueDictionary

from msgspec.structs import replace

from swarmd.agent.actions import Pull
from swarmd.agent.description import NodeFacts
from swarmd.errors import PoolFullError, PreconditionError, ProgramError, SwarmError
from swarmd.lib.bell import Bell, Broadcast
from swarmd.model.faults import Fault, FaultKind
from swarmd.model.ids import NodeID
from swarmd.model.node import PoolState
from swarmd.model.spec import SECOND
from swarmd.model.storage.mirror import Mirror
from swarmd.model.storage.operation import Action, Operation, Phase
from swarmd.model.storage.pool import SNAPSHOTS, parse_snapshot
from swarmd.peers import methods
from swarmd.peers.pool import ConnectionPool
from swarmd.ports import Connection, Seconds
from swarmd.ports.bundle import Ports
from swarmd.ports.pool import PoolInfo
from swarmd.ports.volumes import Progress
from swarmd.volumes.images import ImageHolder, PrePull, StandbyImages
from swarmd.volumes.local import SPARE_BYTES, LocalVolumes
from swarmd.volumes.messages import ImageReport, Order, Round
from swarmd.volumes.mirrors._pool_growth import PoolGrowth
from swarmd.volumes.mirrors._pool_health import PoolHealth, PoolScrubs
from swarmd.volumes.mirrors._reverts import RevertCheck
from swarmd.volumes.mirrors.pool import LocalPool, OutsidePoolError, inspect_pool
from swarmd.volumes.mirrors.retention import Retention
from swarmd.volumes.mirrors.saves import tidy_saves
from swarmd.volumes.mirrors.streams import (
    RefusedError,
    SnapshotAnswer,
    SnapshotSender,
    Source,
    fetch_snapshot,
)
from swarmd.wire.packed import pack, unpack

log = logging.getLogger(__name__)

_INSPECT_INTERVAL_S: Seconds = 5.0
_RETRY_INTERVAL_S: Seconds = 5.0
#: The pool's volumes are listed this often, and also after each operation and each start of a task.
_LISTING_INTERVAL_S: Seconds = 60.0
#: If a move's copy takes longer than this, another one follows before the slot stops.
_SHORT_COPY_S: Seconds = 5.0
_MAX_COPIES = 3
#: The longest that a fail-over waits while the former home sends its last writes.
_LAST_ROUND_S: Seconds = 30.0
#: After this many consecutive streams that could not be applied, a full one is requested.
_MAX_FAILURES = 10
#: After rounds have failed for this long, the node asks the leader for another target.  A full
#: stream has been tried by then.
_MAX_FAILING_S: Seconds = 90.0


class MirrorKeeper:
    """Maintains this node's pool, and sends and receives the snapshots of mirrors.

    `ask_leader` calls a method of the leader, and raises SwarmError.
    """

    def __init__(
        self,
        ports: Ports,
        node_id: NodeID,
        peers: ConnectionPool,
        ask_leader: Callable[[str, bytes], Awaitable[bytes]],
        pre_pull: PrePull | None = None,
        image_holder: ImageHolder | None = None,
    ) -> None:
        self._image_holder = image_holder
        self._ports = ports
        self._node_id = node_id
        self._pre_pull = pre_pull
        self._peers = peers
        self._ask_leader = ask_leader
        #: the mirrors that the session names, or None before the first session
        self._mirrors: Sequence[Mirror] | None = None
        self._operations: Sequence[Operation] = ()
        #: see `SessionMessage.saves`
        self.saves: Sequence[str] | None = None
        self._info: PoolInfo | None = None
        self._pooled_volumes: tuple[tuple[str, ...], ...] | None = None
        self._is_listing_wanted = False
        self._next_listing_at: Seconds = 0.0
        self._reverts = RevertCheck(ports, ask_leader)
        self._sender = SnapshotSender(
            ports, lambda: (*(self._mirrors or ()), *self._operations), self._reverts
        )
        self._health = PoolHealth(ports, self._find_used_pool, self._sender.is_struggling)
        self._scrubs = PoolScrubs(ports, lambda: self._info)
        self._growth = PoolGrowth(ports, lambda: self._info)
        self._wakeup = Bell()
        self._cleanup_wakeup = Bell()
        self._session_changed = Broadcast()
        #: a lock for each slot, held while its snapshots are received or read
        self._receiving = WeakValueDictionary[str, asyncio.Lock]()
        #: The pool is mounted only once after a start, so that an administrator can unmount it.
        self._may_mount = True
        #: by mirror id: how many streams in a row could not be applied; see `_MAX_FAILURES`
        self._failures: dict[str, int] = {}
        #: held while volumes are relocated, and while the pool is cleaned up
        self.rearranging = asyncio.Lock()

    def on_session(self, mirrors: Sequence[Mirror], operations: Sequence[Operation]) -> None:
        """Store the mirrors and operations from the leader's latest message."""
        has_changed = (
            self._mirrors is None
            or operations != self._operations
            or [mirror.without_snapshot() for mirror in mirrors]
            != [mirror.without_snapshot() for mirror in self._mirrors]
        )
        self._mirrors = mirrors
        self._operations = operations
        if has_changed:
            self._wakeup.ring()
            self._session_changed.notify()
            self.on_volumes_changed()

    def set_listing(self, *, is_wanted: bool) -> None:
        """Store whether the leader wants to know which volumes are in the pool."""
        if is_wanted and not self._is_listing_wanted:
            self._cleanup_wakeup.ring()
        self._is_listing_wanted = is_wanted

    def on_volumes_changed(self) -> None:
        """Look at the pool again at once, because volumes may have entered or left it."""
        self._next_listing_at = 0.0
        self._cleanup_wakeup.ring()

    def on_engine(self) -> None:
        """Allow the pool to be mounted again, now that the engine is reachable.

        If `/` is not a shared mount, the engine's start hides the pool, and its stop unmounts it.
        """
        self._may_mount = True
        self._cleanup_wakeup.ring()

    @property
    def pool_state(self) -> PoolState:
        """The state of the pool, for the node's description."""
        if self._info is None:
            return PoolState.NONE
        free = self._info.space.total_bytes - self._info.space.used_bytes
        if self._info.problem or self._health.problem:
            return PoolState.UNUSABLE
        return PoolState.FULL if free < SPARE_BYTES else PoolState.READY

    async def detect_pool(self) -> bool:
        """Return whether the node has a pool, even one that was created since the last inspection.

        A new pool is reported at once, because the leader names mirrors only to nodes with a pool.
        """
        if self._info is None:
            with contextlib.suppress(SwarmError, OSError):  # the next inspection tries again
                if await inspect_pool(self._ports):
                    self._cleanup_wakeup.ring()
                    return True
        return self._info is not None

    def add_facts(self, facts: NodeFacts) -> NodeFacts:
        """Return the node's facts with the state of its pool added."""
        return replace(
            facts,
            pool=self.pool_state,
            pool_failure=self._health.failure,
            pooled_volumes=self._pooled_volumes,
        )

    def _find_used_pool(self) -> str:
        is_source = any(
            mirror.source == self._node_id and mirror.copy for mirror in self._mirrors or ()
        )
        return self._info.path if self._info and is_source else ""

    def list_faults(self) -> Iterator[Fault]:
        """Yield the pool's faults.  The leader itself watches the engine's disk."""
        if (info := self._info) is None:
            return
        yield from self._scrubs.list_faults()
        if problem := info.problem or self._health.problem:
            yield Fault(kind=FaultKind.POOL, detail=problem)
        else:
            yield from self._growth.list_faults(info)

    async def serve(self, connection: Connection) -> None:
        """Send a snapshot to the node that has opened this connection."""
        if self._health.is_silent:  # the pool would keep the receiver waiting
            connection.send(pack(SnapshotAnswer(error=self._health.problem)))
        else:
            await self._sender.serve(connection, self._node_id)

    async def run(self, on_pool_change: Callable[[], None]) -> None:
        """Run the mirrors until cancelled.  Calls `on_pool_change` when its facts change."""
        # The task that runs each mirror's rounds, by the mirror's id and its `run` id.
        rounds: dict[tuple[str, str], asyncio.Task[None]] = {}
        standby_images: dict[str, tuple[StandbyImages, asyncio.Task[None]]] = {}
        async with asyncio.TaskGroup() as group:
            group.create_task(self._watch_pool(on_pool_change))
            group.create_task(self._health.run(on_pool_change))
            group.create_task(self._scrubs.run())
            group.create_task(self._growth.run())
            while True:
                standby_ids = self._list_standby_mirrors()
                for mirror_id in sorted(standby_images.keys() - standby_ids):
                    _, task = standby_images.pop(mirror_id)
                    task.cancel()
                for mirror_id in sorted(standby_ids - standby_images.keys()):
                    images = StandbyImages(self._pre_pull, self._image_holder, mirror_id)
                    task = group.create_task(self._keep_images(mirror_id, images))
                    standby_images[mirror_id] = images, task
                incoming_runs = {
                    (mirror.id, mirror.run) for mirror in self._list_incoming_mirrors()
                }
                for key in [
                    key for key in rounds if key not in incoming_runs or rounds[key].done()
                ]:
                    rounds.pop(key).cancel()
                for mirror_id, run in sorted(incoming_runs - rounds.keys()):
                    images, _ = standby_images[mirror_id]
                    rounds[mirror_id, run] = group.create_task(self._run_rounds(mirror_id, images))
                await self._wakeup.wait()

    def _list_incoming_mirrors(self) -> list[Mirror]:
        """Return the mirrors for which this node should run rounds now.

        These are the mirrors whose target it is.  A mirror pauses while an operation on this node, such
        as a move or a restore, uses the same slot's snapshots.  It does not pause for a trial that
        starts the services (`starts_services`).
        """
        paused_slots = {
            operation.subject
            for operation in self._operations
            if operation.uses_snapshots and operation.node_id == self._node_id
            if not operation.starts_services
        }
        mirrors = (mirror for mirror in self._mirrors or () if mirror.target == self._node_id)
        return [
            mirror for mirror in mirrors if mirror.source and mirror.subject not in paused_slots
        ]

    def _list_standby_mirrors(self) -> set[str]:
        """Return the ids of the mirrors whose slots may fail over to this node, now or after a round.

        The node either has the mirror's latest copy, or is its target and will get the next one.  These
        are two different nodes after a change of target, until the new target has finished a round.
        """
        return {
            mirror.id
            for mirror in self._mirrors or ()
            if self._node_id in (mirror.target, mirror.copy and mirror.copy.node_id)
        }

    def _list_outgoing_mirrors(self) -> list[Mirror]:
        """Return the mirrors that have a copy of data whose home is this node."""
        return [
            mirror
            for mirror in self._mirrors or ()
            if mirror.source == self._node_id and mirror.copy
        ]

    async def find_conflict(self, volumes: Collection[str]) -> str:
        """Return why no task may start on these volumes: their mirror has writes that they lack."""
        for mirror in self._list_outgoing_mirrors():
            if any(name in volumes for name in mirror.volumes):
                # Without its pool the engine starts no container, and the node reports that fault.
                with contextlib.suppress(SwarmError, OSError):
                    pool = await LocalPool.open(self._ports)
                    if conflict := await self._reverts.find_conflict(pool, mirror):
                        return conflict
        return ""

    async def _watch_pool(self, on_change: Callable[[], None]) -> None:
        engine_root = last_error = ""
        while self._ports.pool:
            previous_facts = self.pool_state, self._pooled_volumes
            try:
                engine_root = engine_root or (await self._ports.engine.info()).root_dir
                self._info = await self._ports.pool.inspect(engine_root)
                may_mount = self._may_mount
                self._may_mount = False
                if self._info and self._info.problem and may_mount:
                    await self._ports.pool.mount(self._info.path)
                    self._info = await self._ports.pool.inspect(engine_root)
                if self._info and not self._info.problem:
                    pool = LocalPool(self._ports, self._ports.pool, self._info)
                    if self._mirrors is not None:
                        for mirror in self._list_outgoing_mirrors():
                            await self._reverts.find_conflict(pool, mirror)
                        await self._clean_up(pool)
                    await self._list_pooled_volumes(pool)
            except (SwarmError, OSError) as error:
                if self._info and str(error) != last_error:
                    log.warning("could not mount or tidy the pool", extra={"reason": str(error)})
                last_error = str(error)
            else:
                last_error = ""
            if (self.pool_state, self._pooled_volumes) != previous_facts:
                on_change()
            await self._cleanup_wakeup.wait(_INSPECT_INTERVAL_S)

    async def _list_pooled_volumes(self, pool: LocalPool) -> None:
        now = self._ports.clock.monotonic()
        if self._is_listing_wanted and now >= self._next_listing_at:
            self._next_listing_at = now + _LISTING_INTERVAL_S
            self._pooled_volumes = await pool.group_volumes()

    def _get_lock(self, subject: str) -> asyncio.Lock:
        return self._receiving.setdefault(subject, asyncio.Lock())

    async def _clean_up(self, pool: LocalPool) -> None:
        """Delete the snapshots of ended mirrors, and unused trees."""
        for subject in await pool.port.list_names(f"{pool.path}/{SNAPSHOTS}"):
            if not self._get_lock(subject).locked():
                async with self._get_lock(subject):
                    await self._end_mirror(pool, subject)
        if self.saves is not None:
            is_full = self.pool_state is PoolState.FULL
            await tidy_saves(
                self._ports, self.saves, self._operations, self._ask_leader, is_full=is_full
            )
        async with self.rearranging:
            await pool.tidy(
                lambda subject: self.is_busy(subject) or self._get_lock(subject).locked()
            )

    async def _end_mirror(self, pool: LocalPool, subject: str) -> None:
        """Release the slot's snapshots, unless this node still takes part in copying the slot."""
        mirror = next((other for other in self._mirrors or () if other.subject == subject), None)
        if not (self.is_busy(subject) or (mirror and self._node_id in mirror.node_ids)):
            superseded_ids = mirror.copy.volume_ids if mirror and mirror.copy else ()
            # The current copy is known to include the writes up to the snapshot that the leader
            # has recorded for this node.  A later snapshot here may have writes that the home has
            # lost since, so it must not count as superseded.
            recorded = parse_snapshot(
                mirror.former_snapshots.get(self._node_id, "") if mirror else ""
            )
            if recorded and any(
                snapshot > recorded for snapshot in await pool.list_snapshots(subject)
            ):
                superseded_ids = ()
            await Retention(self._ports, pool, subject).end(superseded_ids)

    async def list_slots(self) -> Sequence[str]:
        """Return the slots that have snapshots here, or none if the pool cannot be read."""
        try:
            pool = await LocalPool.find(self._ports)
            return await pool.port.list_names(f"{pool.path}/{SNAPSHOTS}") if pool else ()
        except PreconditionError, OSError:
            return ()  # `list_faults` reports that

    def is_busy(self, subject: str) -> bool:
        """Return whether this node takes part in an operation on the slot."""
        return any(operation.subject == subject for operation in self._operations)

    async def find_mirror(self, subject: str, wait_s: Seconds) -> Mirror | None:
        """Return the slot's mirror if this node is its source, waiting up to `wait_s` for the session."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(wait_s):
                while True:
                    for mirror in self._mirrors or ():
                        if (mirror.subject, mirror.source) == (subject, self._node_id):
                            return mirror
                    await self._session_changed.wait()
        return None

    # ---- rounds

    async def _keep_images(self, mirror_id: str, images: StandbyImages) -> None:
        """Fetch and report the slot's images, until cancelled.

        This runs beside the rounds, so that a slow pull and a slow round do not delay each other.
        """

        async def report(problem: str | None) -> Sequence[Sequence[Pull]]:
            request = pack(ImageReport(id=mirror_id, problem=problem))
            return unpack(await self._ask_leader(methods.REPORT_IMAGES, request), Order).images

        async with asyncio.TaskGroup() as group:
            group.create_task(images.run())
            group.create_task(images.watch(report))

    async def _run_rounds(self, mirror_id: str, images: StandbyImages) -> None:
        """Fetch and report a snapshot at each interval, while this node is the target."""
        clock = self._ports.clock
        failing_since: Seconds | None = None
        while mirror := next(
            (other for other in self._list_incoming_mirrors() if other.id == mirror_id), None
        ):
            started_at = clock.monotonic()
            report = await self._run_round(mirror)
            age = int((clock.monotonic() - started_at) * SECOND)
            if not report.problem or report.is_refused:  # the home would refuse any node
                failing_since = None
            elif failing_since is None:
                failing_since = clock.monotonic()
            elif clock.monotonic() - failing_since > _MAX_FAILING_S:
                report = replace(report, keeps_failing=True)
            report = replace(report, age=age)
            is_recorded = False
            with contextlib.suppress(SwarmError):  # the next round reports again
                answer = await self._ask_leader(methods.REPORT_ROUND, pack(report))
                is_recorded = not report.problem
                images.update(unpack(answer, Order).images)
            # Sleep in short steps, because the mirror's interval may be changed meanwhile.
            while True:
                remaining_s = (
                    started_at + self._get_interval_s(mirror_id, is_recorded) - clock.monotonic()
                )
                await asyncio.sleep(min(max(remaining_s, 0), _RETRY_INTERVAL_S))
                if remaining_s <= _RETRY_INTERVAL_S:
                    break

    def _get_interval_s(self, mirror_id: str, is_recorded: bool) -> Seconds:
        """Return the time from one round's start to the next.  A failed round is retried soon."""
        intervals = (mirror.interval for mirror in self._mirrors or () if mirror.id == mirror_id)
        interval_s = next(intervals, 0) / SECOND
        return interval_s if is_recorded else min(interval_s, _RETRY_INTERVAL_S)

    async def _run_round(self, mirror: Mirror) -> Round:
        """Fetch one snapshot, and return the report for the leader.

        A round normally fetches an incremental stream, with only the changes since an earlier snapshot.
        If such streams keep failing to apply, a full stream (`is_whole`) may help.  So `_failures` counts
        those failures, and a round that finds the count at `_MAX_FAILURES` asks for a full stream.
        """
        # The count is taken out, so it is back at 0 unless one of the two cases below stores it.
        failures = self._failures.pop(mirror.id, 0)
        source = Source(
            mirror.subject,
            mirror.run,
            mirror.source,
            mirror.source_address,
            mirror.volumes,
            is_whole=failures == _MAX_FAILURES,
        )
        report = Round(id=mirror.id, run=mirror.run)
        try:
            async with self._get_lock(mirror.subject):
                received = await fetch_snapshot(self._ports, self._peers, source, lambda _: None)
        except (SwarmError, OSError) as error:
            if isinstance(error, PoolFullError) and not failures:
                # An incremental stream sends a new hole in a file as zeros, while a full stream
                # keeps it sparse and may fit.  So the count jumps to its limit, and the next round
                # asks for a full stream.
                self._failures[mirror.id] = _MAX_FAILURES
            elif isinstance(error, ProgramError) or source.is_whole:
                # Count the failure.  After a failed full stream, the remainder wraps the count
                # around to 1, so that incremental streams are tried before the next full one.
                self._failures[mirror.id] = failures % _MAX_FAILURES + 1
            problem = str(error) or type(error).__name__
            needs_move = isinstance(error, OutsidePoolError)
            is_refused = needs_move or isinstance(error, RefusedError)
            return replace(report, problem=problem, needs_move=needs_move, is_refused=is_refused)
        return replace(
            report,
            volumes=received.volumes,
            volume_ids=received.volume_ids,
            absent=received.absent,
            snapshot=str(received.snapshot),
        )

    # ---- operations

    async def fetch_last_round(self, failover: Operation) -> bool:
        """Try to fetch a last snapshot from a home that is fenced, and return whether that worked."""
        mirrors = (mirror for mirror in self._mirrors or () if mirror.subject == failover.subject)
        mirror = next((mirror for mirror in mirrors if mirror.target == self._node_id), None)
        if mirror is None:
            return False
        source = Source(
            mirror.subject, mirror.run, mirror.source, mirror.source_address, mirror.volumes
        )
        try:
            async with asyncio.timeout(_LAST_ROUND_S), self._get_lock(mirror.subject):
                await fetch_snapshot(
                    self._ports, self._peers, source, lambda _: None, is_urgent=True
                )
        except (SwarmError, OSError) as error:
            extra = {"slot": mirror.subject, "reason": str(error) or "it took too long"}
            log.info("the former home has sent no last snapshot", extra=extra)
            return False
        return True

    async def fill_volumes(self, operation: Operation, address: str, progress: Progress) -> None:
        """Do one phase of a move by snapshots, or of a restore of the mirror's copy.

        Raises SwarmError or OSError.
        """
        clock = self._ports.clock
        is_move = operation.action is Action.MOVE
        is_final = operation.phase is Phase.OFFLINE
        names = tuple(volume.name for volume in operation.volumes)
        source = Source(
            operation.subject, operation.run, operation.source, address, names, is_final
        )
        local = LocalVolumes(self._ports)
        pool = await LocalPool.open(self._ports)
        may_run = None if is_move else operation.task_prefixes
        await local.check_unused(operation, may_run=may_run)
        async with self._get_lock(operation.subject):
            max_fetches = _MAX_COPIES if is_move else 0  # a restore reads the copy that is here
            for _ in range(max_fetches):
                started_at = clock.monotonic()
                await fetch_snapshot(self._ports, self._peers, source, progress)
                if is_final or clock.monotonic() - started_at < _SHORT_COPY_S:
                    break
            if is_move and not is_final:
                return
            if not (snapshots := await pool.list_snapshots(operation.subject)):
                raise PreconditionError(f"the pool has lost its copy of {operation.subject}")
            await local.prepare(operation, 0, may_run=may_run, snapshot=snapshots[-1])
