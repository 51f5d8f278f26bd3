"""Collects the faults of a node's parts for its heartbeats, and looks for foreign writers."""

import asyncio
import contextlib
from collections.abc import Callable, Iterable, Iterator, Sequence

from swarmd.agent.local import Local
from swarmd.dataplane.loop import DataPlanes
from swarmd.errors import EngineError
from swarmd.health.writer_faults import list_writer_faults
from swarmd.model.faults import Fault, FaultKind
from swarmd.model.storage.writers import needs_guard
from swarmd.ports import Seconds
from swarmd.ports.bundle import Ports
from swarmd.volumes.take_over.runner import TakeOvers

_WRITERS_INTERVAL_S: Seconds = 30.0


class NodeFaults:
    """What is wrong on one node."""

    def __init__(
        self,
        ports: Ports,
        cluster_id: str,
        planes: DataPlanes,
        take_overs: TakeOvers,
        list_pool_faults: Callable[[], Iterable[Fault]] = tuple,
    ) -> None:
        self._ports, self._cluster_id = ports, cluster_id
        self._planes, self._take_overs = planes, take_overs
        self._list_pool_faults = list_pool_faults
        self._of_writers: Sequence[Fault] = ()

    def list_faults(self) -> Iterator[Fault]:
        """All faults at this moment."""
        if crashing := self._ports.crashing():
            yield Fault(kind=FaultKind.CRASHING_LOOP, detail="; ".join(crashing))
        yield from self._planes.list_faults()
        yield from self._planes.proxy.list_faults()
        yield from self._take_overs.list_faults()
        yield from self._list_pool_faults()
        yield from self._of_writers

    async def watch_writers(self, list_tasks: Callable[[], Sequence[Local]]) -> None:
        """Run until cancelled.  The leader cannot ask a node behind NAT for its containers."""
        while True:
            await asyncio.sleep(_WRITERS_INTERVAL_S)
            guarded = {
                local.task.id: local.spec.labels
                for local in list_tasks()
                if local.is_wanted and needs_guard(local.spec)
            }
            with contextlib.suppress(EngineError):  # no answer is no all-clear
                writers = await self._ports.engine.list_writers(self._cluster_id) if guarded else ()
                self._of_writers = tuple(list_writer_faults(guarded, writers))
