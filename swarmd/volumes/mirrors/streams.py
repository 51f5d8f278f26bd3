"""Copies one snapshot of a slot's tree from its home to another node.

A *slot* is one replica of a service, and its *home* is the node with its data.  A *tree* is the
btrfs subvolume with all volumes of the slot.  The receiver opens a connection for each snapshot.
The home answers only if the leader has named that node as the target of the slot's mirror or move.
If both nodes have an earlier snapshot (the *parent*), only the difference is sent.
"""

import asyncio
import logging
from collections import defaultdict
from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple
from weakref import WeakValueDictionary

from swarmd.errors import PreconditionError, SwarmError, UnavailableError
from swarmd.model.base import Record
from swarmd.model.ids import NodeID
from swarmd.model.spec import SECOND
from swarmd.model.storage.mirror import Mirror
from swarmd.model.storage.operation import Action, Operation
from swarmd.model.storage.pool import Snapshot, parse_snapshot
from swarmd.peers import methods
from swarmd.peers.pool import ConnectionPool
from swarmd.ports import Connection, Seconds, Volume
from swarmd.ports.bundle import Ports
from swarmd.ports.pool import MissingParentError
from swarmd.ports.volumes import Progress
from swarmd.volumes.local import SPARE_BYTES, LocalVolumes
from swarmd.volumes.mirrors._reverts import RevertCheck
from swarmd.volumes.mirrors.pool import (
    LocalPool,
    OutsidePoolError,
    describe_removed_volumes,
    make_room,
)
from swarmd.volumes.mirrors.retention import Retention
from swarmd.wire.packed import pack, unpack

log = logging.getLogger(__name__)

#: The home may learn of a mirror or a move later than the receiver.
_SESSION_TIMEOUT_S: Seconds = 20.0
_POLL_INTERVAL_S: Seconds = 0.1
#: How long a home may be silent while it measures its volumes, or compares two snapshots.
_SILENCE_TIMEOUT_S: Seconds = 600.0
#: The timeout for connecting while a fail-over waits.  Usually the home is dead, so this time is
#: added to the outage.
_URGENT_DIAL_S = 1.5
#: How long a connected home may be silent while a fail-over waits.
_URGENT_SILENCE_S = 8.0
#: Higher numbers are ignored, so that a receiver cannot use up the digits of a snapshot's name.
_MAX_SNAPSHOT_NUMBER = 10**11


class SnapshotRequest(Record, frozen=True, kw_only=True):
    """A receiver's first frame."""

    #: the run of the mirror or the move
    run: str
    #: the receiver's snapshots of the slot
    known: tuple[str, ...] = ()
    #: whether the slot has stopped for its move
    is_final: bool = False
    #: requests a full stream, because the receiver could not apply an incremental one
    is_whole: bool = False
    #: whether the receiver understands `SnapshotAnswer.is_unchanged`
    takes_unchanged: bool = False


class SnapshotAnswer(Record, frozen=True, kw_only=True):
    """The home's first frame.  The stream follows, unless there is an error."""

    error: str = ""
    needs_move: bool = False
    name: str = ""
    #: the snapshot on which the incremental stream is based; empty for a full stream
    parent: str = ""
    #: the volumes that the snapshot has
    present: tuple[str, ...] = ()
    #: the slot's volumes that do not exist on the home
    absent: tuple[str, ...] = ()
    #: the size of a snapshot that is sent whole
    size_bytes: int = 0
    #: `name` is the receiver's newest snapshot, and nothing was written since; no stream follows
    is_unchanged: bool = False
    #: whether the home has checked that its disk was not reverted; only a node of 0.6 reads this
    is_checked: bool = False


class Source(NamedTuple):
    """The node, slot and volumes of which a receiver requests a snapshot."""

    subject: str
    run: str
    node_id: NodeID
    address: str
    volumes: tuple[str, ...]
    is_final: bool = False
    is_whole: bool = False


class RefusedError(PreconditionError):
    """The slot's home could take no snapshot."""


class Received(NamedTuple):
    """A stored snapshot, and the volumes whose state it has."""

    snapshot: Snapshot
    volumes: tuple[str, ...]
    volume_ids: tuple[str, ...]
    absent: tuple[str, ...]


class SnapshotSender:
    """Sends snapshots from the node that has a slot's data.

    `list_work` returns the mirrors and operations that the leader has assigned to this node.
    """

    def __init__(
        self,
        ports: Ports,
        list_work: Callable[[], Sequence[Mirror | Operation]],
        reverts: RevertCheck | None = None,
    ) -> None:
        self._reverts = reverts
        self._ports = ports
        self._list_work = list_work
        self._local = LocalVolumes(ports)
        self._locks = WeakValueDictionary[str, asyncio.Lock]()
        #: by slot and receiver: the snapshot that the receiver had, and the last one sent to it
        self._needed_snapshots = defaultdict[str, dict[str, list[Snapshot]]](dict)
        #: the slots whose last snapshot has failed, or is being taken
        self._unfinished_slots: set[str] = set()

    def is_struggling(self) -> bool:
        """Return whether the last snapshot of a slot that is still here has failed or is pending."""
        self._unfinished_slots &= {work.subject for work in self._list_work()}
        return bool(self._unfinished_slots)

    async def serve(self, connection: Connection, node_id: NodeID) -> None:
        """Take a snapshot and stream it to one receiver.  `node_id` is this node's."""
        receiver = connection.peer.node_id
        try:
            async with asyncio.timeout(_SESSION_TIMEOUT_S):
                request = unpack(await connection.receive(), SnapshotRequest)
                while not (work := self._find_work(request.run, node_id, receiver)):  # noqa: ASYNC110
                    await asyncio.sleep(_POLL_INTERVAL_S)
            pool = await LocalPool.open(self._ports)
            async with self._locks.setdefault(work.subject, asyncio.Lock()):
                answer = await self._take_snapshot(pool, work, request, receiver)
        except (SwarmError, OSError) as error:
            reason = str(error) or "the leader has not told it of this copy"
            refusal = SnapshotAnswer(error=reason, needs_move=isinstance(error, OutsidePoolError))
            connection.send(pack(refusal))
            return
        connection.send(pack(answer))
        if answer.is_unchanged:
            return
        parent = answer.parent and pool.locate_snapshot(work.subject, answer.parent)
        try:
            await pool.port.send(
                pool.locate_snapshot(work.subject, answer.name), parent, connection
            )
        except (SwarmError, OSError) as error:
            log.warning(
                "could not send a snapshot", extra={"slot": work.subject, "reason": str(error)}
            )

    def _find_work(self, run: str, node_id: str, receiver: str) -> Mirror | Operation | None:
        """Find the mirror or move that entitles the receiver to a snapshot."""
        for work in self._list_work():
            if (work.run, work.source) == (run, node_id) and receiver == _find_receiver(work):
                return work
        return None

    async def _list_volumes(
        self, work: Mirror | Operation, *, is_final: bool
    ) -> tuple[list[Volume], tuple[str, ...]]:
        """Return the volumes that exist, and the names of the missing ones."""
        if isinstance(work, Operation):
            return await self._local.own(work, may_run=None if is_final else work.task_prefixes), ()
        existing = {volume.name: volume for volume in await self._ports.engine.list_volumes()}
        volumes = [existing[name] for name in work.volumes if name in existing]
        if problem := describe_removed_volumes(work, work.volumes, volumes):
            raise PreconditionError(problem)
        if not volumes:
            raise PreconditionError("it has none of the volumes")
        for volume in volumes:
            if volume.driver != "local" or volume.options:
                raise PreconditionError(
                    f"volume {volume.name} has a driver or options of its own, so swarmd leaves it alone"
                )
        return volumes, tuple(name for name in work.volumes if name not in existing)

    async def _refuse_if_reverted(
        self, pool: LocalPool, work: Mirror | Operation, receiver: str, known: Sequence[Snapshot]
    ) -> None:
        """Raise PreconditionError if the slot's mirror has writes that this node lacks."""
        for mirror in (other for other in self._list_work() if isinstance(other, Mirror)):
            if self._reverts and (mirror.subject, mirror.source) == (work.subject, work.source):
                has_copy = mirror.copy is not None and mirror.copy.node_id == receiver
                conflict = await self._reverts.find_conflict(
                    pool, mirror, known if has_copy else ()
                )
                if conflict:
                    raise PreconditionError(conflict)

    async def _take_snapshot(
        self, pool: LocalPool, work: Mirror | Operation, request: SnapshotRequest, receiver: str
    ) -> SnapshotAnswer:
        """Take a snapshot, choose its parent for an incremental stream, and prune older ones."""
        volumes, absent = await self._list_volumes(work, is_final=request.is_final)
        tree = await pool.find_tree(volumes)
        local_snapshots = await pool.list_snapshots(work.subject)
        receiver_snapshots = list(filter(None, map(parse_snapshot, request.known)))
        await self._refuse_if_reverted(pool, work, receiver, receiver_snapshots)
        common = [
            old
            for old in local_snapshots
            if old in receiver_snapshots and old.lineage == tree.lineage
        ]
        parent = common[-1] if common and not request.is_whole else None
        present = tuple(volume.name for volume in volumes)
        self._unfinished_slots.add(work.subject)
        may_skip_stream = request.takes_unchanged and isinstance(work, Mirror)
        if may_skip_stream and parent is not None and parent == receiver_snapshots[-1]:
            parent_path = pool.locate_snapshot(work.subject, parent)
            if not await pool.port.has_changed(pool.locate_tree(tree), parent_path):
                self._unfinished_slots.discard(work.subject)
                name = str(parent)
                return SnapshotAnswer(name=name, present=present, absent=absent, is_unchanged=True)
        # A snapshot's number is the time in seconds, but always higher than those before.
        now_s = self._ports.clock.wall() // SECOND
        numbers = (
            old.number + 1
            for old in (*local_snapshots, *receiver_snapshots)
            if old.number < _MAX_SNAPSHOT_NUMBER
        )
        number = max(now_s, *numbers, 0)
        snapshot = Snapshot(number, tree.lineage, pool.make_id())
        for subject in self._needed_snapshots.keys() - {work.subject for work in self._list_work()}:
            del self._needed_snapshots[subject]
        needed = self._needed_snapshots[work.subject]
        receivers = set(map(_find_receiver, self._list_work()))
        # Keep the common snapshot even for a full stream, because that stream may fail too.
        needed[receiver] = [*common[-1:], snapshot]
        kept = {old for node, snapshots in needed.items() if node in receivers for old in snapshots}
        path = pool.locate_snapshot(work.subject, snapshot)
        await pool.port.take_snapshot(pool.locate_tree(tree), path)
        self._unfinished_slots.discard(work.subject)
        if not self._find_work(work.run, work.source, receiver):
            # A frozen pool has delayed the snapshot.  This node may be receiving the slot's newer
            # data by now.
            await pool.port.delete(path)
            raise PreconditionError("the data has left this node meanwhile")
        if parent is None:
            # Another receiver may need the newest snapshot as its parent.  After a restart of
            # swarmd, `_needed_snapshots` does not show that.
            kept |= set(local_snapshots[-1:])
        await Retention(self._ports, pool, work.subject).prune(kept)
        files = self._ports.volume_files
        size_bytes = 0
        if parent is None:
            size_bytes = sum([await files.size(volume.path) for volume in volumes])
        return SnapshotAnswer(
            name=str(snapshot),
            parent="" if parent is None else str(parent),
            present=present,
            absent=absent,
            size_bytes=size_bytes,
            is_checked=self._reverts is not None,
        )


def _find_receiver(work: Mirror | Operation) -> str:
    if isinstance(work, Mirror):
        return work.target
    return work.node_id if work.action is Action.MOVE else ""


async def fetch_snapshot(
    ports: Ports,
    peers: ConnectionPool,
    source: Source,
    progress: Progress,
    *,
    is_urgent: bool = False,
) -> Received:
    """Fetch a new snapshot from the home, replacing the last.  Raises SwarmError or OSError.

    With `is_urgent`, give up on a silent home within seconds.
    """
    fetch = partial(_fetch, ports, peers, progress=progress, is_urgent=is_urgent)
    try:
        return await fetch(source)
    except MissingParentError:
        return await fetch(source._replace(is_whole=True))


async def _fetch(
    ports: Ports, peers: ConnectionPool, source: Source, *, progress: Progress, is_urgent: bool
) -> Received:
    pool = await LocalPool.open(ports)
    local_snapshots = await pool.list_snapshots(source.subject)
    retention = Retention(ports, pool, source.subject)
    request = SnapshotRequest(
        run=source.run,
        known=tuple(map(str, local_snapshots)),
        is_final=source.is_final,
        is_whole=source.is_whole,
        takes_unchanged=not is_urgent,  # finding that out flushes the whole pool
    )
    async with asyncio.timeout(_URGENT_DIAL_S if is_urgent else None):
        connection = await peers.dial(source.address, methods.SNAPSHOT, node_id=source.node_id)
    silence_s = _URGENT_SILENCE_S if is_urgent else _SILENCE_TIMEOUT_S
    loop = asyncio.get_running_loop()
    try:
        async with asyncio.timeout(silence_s) as idle_timeout:

            def on_progress(done_bytes: int) -> None:
                if not idle_timeout.expired():
                    idle_timeout.reschedule(loop.time() + silence_s)
                progress(done_bytes)

            connection.send(pack(request))
            answer = unpack(await connection.receive(), SnapshotAnswer)
            snapshot = _check_answer(source, answer, local_snapshots)
            if not answer.is_unchanged:
                await retention.prune(
                    [
                        *local_snapshots[-1:],
                        *(old for old in local_snapshots if str(old) == answer.parent),
                    ]
                )
                await make_room(ports, answer.size_bytes + SPARE_BYTES)
                path = pool.locate_snapshot(source.subject, snapshot)
                await pool.port.receive(
                    path, answer.present, connection, on_progress, reserve_bytes=SPARE_BYTES
                )
    except (ConnectionError, TimeoutError) as error:
        reason = str(error) or "it is silent"
        raise UnavailableError(f"the connection to the data's home broke: {reason}") from error
    finally:
        connection.close()
    await retention.prune([snapshot])
    ids = await retention.read_ids(snapshot, answer.present)
    return Received(snapshot, (*answer.present, *answer.absent), tuple(ids.values()), answer.absent)


def _check_answer(source: Source, answer: SnapshotAnswer, known: Sequence[Snapshot]) -> Snapshot:
    if answer.needs_move:
        raise OutsidePoolError(answer.error)
    if answer.error:
        raise RefusedError(f"the data's home refuses: {answer.error}")
    snapshot = parse_snapshot(answer.name)
    if answer.is_unchanged:
        is_offered = snapshot in known[-1:]
    else:
        is_offered = snapshot is not None and all(old < snapshot for old in known)
    if snapshot is None or not (answer.present and is_offered):
        raise PreconditionError("the data's home has offered no new snapshot")
    if unexpected_volumes := sorted({*answer.present, *answer.absent} - {*source.volumes}):
        raise PreconditionError(
            f"the data's home has offered another volume, {unexpected_volumes[0]}"
        )
    return snapshot
