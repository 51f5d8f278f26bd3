"""Collects a node's faults, which its heartbeats report to the leader.

Most faults come from other parts of the node.  This module finds three kinds itself: a nearly full
disk, *writers* (containers outside the swarm that write to a task's data), and containers that have
the wrong Docker socket.
"""

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from pathlib import PurePosixPath

from msgspec.structs import replace

from swarmd.agent.description import NodeFacts
from swarmd.agent.local import Local
from swarmd.dataplane.loop import DataPlanes
from swarmd.errors import EngineError, SwarmError
from swarmd.health.writer_faults import list_writer_faults
from swarmd.lib.golang import size_text
from swarmd.model.containers.docker_socket import INODE_LABEL, SWARM, HeldSocket
from swarmd.model.faults import Fault, FaultKind
from swarmd.model.storage.writers import needs_guard
from swarmd.ports import DiskSpace, Seconds
from swarmd.ports.bundle import Ports
from swarmd.ports.disk import AGENT_FOLDER, RAFT_FOLDER
from swarmd.ports.engine import EngineImage
from swarmd.usage.collector import measure_engine_disk
from swarmd.volumes.take_over.runner import TakeOvers

log = logging.getLogger(__name__)

_WRITERS_INTERVAL_S: Seconds = 30.0
_DISK_INTERVAL_S: Seconds = 30.0
#: A disk stops counting as filling when its usage falls below this percentage.
_ROOMY_PERCENT = 70
#: A disk counts as filling from this percentage on.  Updates then pull their image first.
_PULL_FIRST_PERCENT = 75
#: The same two limits in free bytes, because one large image can fill a small disk that is half
#: empty.
_ROOMY_BYTES = 12 << 30
_PULL_FIRST_BYTES = 10 << 30
#: From this percentage on, a node measures what fills its disk, so that the leader's warning at 90%
#: can name the cause.
_MEASURE_FROM_PERCENT = 88
#: Measuring reads all volumes, so it is repeated only if the usage has changed, or after this time.
_MAX_USAGE_AGE_S: Seconds = 3600.0
_UNRECORDED_TIMEOUT_S: Seconds = 60.0
_MAX_NAMED_IMAGES = 10


class NodeFaults:
    """Collects the faults of one node."""

    def __init__(
        self,
        ports: Ports,
        cluster_id: str,
        planes: DataPlanes,
        take_overs: TakeOvers,
        list_pool_faults: Callable[[], Iterable[Fault]] = tuple,
        list_unrecorded: Callable[[], Awaitable[Sequence[EngineImage]]] | None = None,
    ) -> None:
        self._ports = ports
        self._cluster_id = cluster_id
        self._planes = planes
        self._take_overs = take_overs
        self._list_pool_faults = list_pool_faults
        self._writer_faults: Sequence[Fault] = ()
        self._list_unrecorded = list_unrecorded
        self._disk_fault: Fault | None = None
        self._unrecorded_images_fault: Fault | None = None
        self._is_disk_filling = False

    def add_facts(self, facts: NodeFacts) -> NodeFacts:
        """Return the node's facts with `is_disk_filling` set."""
        return replace(facts, is_disk_filling=self._is_disk_filling)

    def list_faults(self) -> Iterator[Fault]:
        """Yield all faults at this moment."""
        if crashing := self._ports.crashing():
            yield Fault(kind=FaultKind.CRASHING_LOOP, detail="; ".join(crashing))
        yield from self._planes.list_faults()
        yield from self._planes.proxy.list_faults()
        yield from self._take_overs.list_faults()
        yield from self._list_pool_faults()
        yield from self._writer_faults
        if self._disk_fault:
            yield from filter(None, (self._disk_fault, self._unrecorded_images_fault))

    async def watch_disk(self, get_engine_root: Callable[[], str | None]) -> None:
        """Measure what fills the engine's disk whenever it is nearly full, until cancelled."""
        clock = self._ports.clock
        measured_at = 0.0
        while True:
            await asyncio.sleep(_DISK_INTERVAL_S)
            if get_engine_root() is None:
                continue
            try:
                info = await self._ports.engine.info()
                space = await measure_engine_disk(self._ports.meters, info)
                percent = 100 * space.used_bytes // (space.total_bytes or 1)
                self._is_disk_filling = _is_filling(space, was_filling=self._is_disk_filling)
                is_unchanged = (
                    self._disk_fault is not None and abs(self._disk_fault.count - percent) <= 1
                )
                if percent < _MEASURE_FROM_PERCENT:
                    self._disk_fault = None
                elif not is_unchanged or clock.monotonic() - measured_at > _MAX_USAGE_AGE_S:
                    self._disk_fault = await self._measure_disk(space.used_bytes, percent)
                    self._unrecorded_images_fault = await self._find_unrecorded()
                    measured_at = clock.monotonic()
            except (EngineError, OSError) as error:
                log.debug("could not measure the disk", extra={"reason": str(error)})

    async def _measure_disk(self, used_bytes: int, percent: int) -> Fault:
        try:
            sizes = dict(await self._ports.engine.disk_usage())
        except EngineError as error:
            detail = f"The engine could not measure them: {error.message}"
            return Fault(kind=FaultKind.DISK, detail=detail, count=percent)
        sizes["other files"] = max(used_bytes - sum(sizes.values()), 0)
        largest_first = sorted(sizes, key=lambda name: -sizes[name])
        breakdown = ", ".join(
            f"{size_text(sizes[name])} of {name}" for name in largest_first if sizes[name]
        )
        return Fault(
            kind=FaultKind.DISK,
            subject=largest_first[0],
            detail=f"It has {breakdown}",
            count=percent,
        )

    async def _find_unrecorded(self) -> Fault | None:
        with contextlib.suppress(SwarmError, TimeoutError):
            async with asyncio.timeout(_UNRECORDED_TIMEOUT_S):
                images = await self._list_unrecorded() if self._list_unrecorded else ()
            ids = [image.id.removeprefix("sha256:")[:12] for image in images[:_MAX_NAMED_IMAGES]]
            if ids:
                return Fault(kind=FaultKind.UNRECORDED, detail=" ".join(ids), count=len(images))
        return None

    async def watch_writers(self, list_tasks: Callable[[], Sequence[Local]]) -> None:
        """Check for foreign containers that write to the tasks' data, until cancelled.

        The node does this itself, because the leader cannot ask a node behind NAT for its
        containers.
        """
        while True:
            await asyncio.sleep(_WRITERS_INTERVAL_S)
            guarded = {
                local.task.id: local.spec.labels
                for local in list_tasks()
                if local.is_wanted and needs_guard(local.spec)
            }
            with contextlib.suppress(EngineError):  # without an answer, the previous faults stay
                writers = await self._ports.engine.list_writers(self._cluster_id) if guarded else ()
                self._writer_faults = tuple(list_writer_faults(guarded, writers))


def list_socket_faults(tasks: Iterable[Local], held: HeldSocket | None) -> Iterator[Fault]:
    """Yield a fault for each container that should have swarmd's Docker socket, but has another.

    `held` identifies swarmd's current socket.  A wrong socket is either the engine's own, or one on
    which nothing listens any more.
    """
    held_inode = str(held.inode) if held else None
    for local in tasks:
        container = local.sighting.container if local.sighting else None
        wants_swarm_socket = local.spec.docker_socket == SWARM and local.is_wanted
        if wants_swarm_socket and container and container.labels.get(INODE_LABEL) != held_inode:
            yield Fault(kind=FaultKind.SOCKET, subject=local.task.id)


def list_state_faults(
    state_dir: str, *, is_raft_short: bool, is_agent_short: bool
) -> Iterator[Fault]:
    """Yield a fault if Raft or the agent finds no room in its folder of the state directory."""
    if is_raft_short or is_agent_short:
        folder = RAFT_FOLDER if is_raft_short else AGENT_FOLDER
        path = PurePosixPath(state_dir, folder)
        yield Fault(kind=FaultKind.STATE_DISK, subject=folder, detail=str(path))


def _is_filling(space: DiskSpace, *, was_filling: bool) -> bool:
    """Return whether a new image may not fit.  A disk of unknown size counts as having room."""
    if not space.total_bytes:
        return False
    percent = 100 * space.used_bytes // space.total_bytes
    free_bytes = space.total_bytes - space.used_bytes
    if was_filling:
        return percent >= _ROOMY_PERCENT or free_bytes < _ROOMY_BYTES
    return percent >= _PULL_FIRST_PERCENT or free_bytes < _PULL_FIRST_BYTES
