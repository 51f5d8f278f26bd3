"""Does the work of Compose's node in each stage of a hand-back.

A *hand-back* returns a project from the swarm to Docker Compose.  The node with Compose's
containers copies the volumes while the tasks still run.  After the tasks have stopped, it copies
the last changes, puts the copies in place, and starts the containers.  A `Return` describes one
volume, and the folder or volume in which Compose expects its files.

The node saves no state of its own.  The swarm's copies stay as they are until the leader commits,
so after a restart of swarmd it is enough to copy again, or to fail.
"""

import asyncio
import contextlib
from collections import Counter
from collections.abc import AsyncIterator, Mapping

from swarmd.errors import EngineError, PreconditionError, SwarmError
from swarmd.lib.golang import size_text
from swarmd.lib.tasks import convert_bugs
from swarmd.model.storage.handover import Handover, Return, Stage, Step
from swarmd.model.storage.operation import INCOMING_INFIX
from swarmd.model.storage.writers import describe_source, is_within
from swarmd.ports import Seconds
from swarmd.ports.bundle import Ports
from swarmd.volumes.local import SPARE_BYTES, LocalVolumes, name_kept_copy
from swarmd.volumes.take_over._site import LocalSite
from swarmd.volumes.take_over.copies import copy_until_quick, set_aside
from swarmd.volumes.take_over.installation import capture_error
from swarmd.volumes.take_over.runner import TakeOvers
from swarmd.volumes.transfer import Ask, Transfers

#: The label on a volume that a hand-back fills.  Its value is the project's name.
_LABEL = "io.swarmd.hand-back"
_ANSWER_TIMEOUT_S: Seconds = 1.0
#: How long a start is retried, because the node releases the stack's ports a little after the
#: stack's removal.
_RELEASE_TIMEOUT_S: Seconds = 60.0
_RETRY_INTERVAL_S: Seconds = 0.25
_STAGES = list(Stage)


class HandBack:
    """One hand-back on Compose's node.  `addresses` are those of the nodes with its volumes."""

    def __init__(
        self,
        ports: Ports,
        take_overs: TakeOvers,
        transfers: Transfers,
        record: Handover,
        addresses: Mapping[str, str],
    ) -> None:
        self._ports = ports
        self._engine = ports.engine
        self._files = ports.volume_files
        self._take_overs = take_overs
        self._transfers = transfers
        self._addresses = addresses
        self._site = LocalSite(ports, record.id, take_overs.get_journal(record.id))
        self._local = LocalVolumes(ports)
        self.record = record
        copied = (item for item in record.returns if not item.is_in_place)
        #: the volumes to copy; an outer folder comes before those in it
        self._copied_items = sorted(copied, key=lambda item: item.destination)
        self._destinations = {item.destination for item in record.returns}
        self._stage = record.stage
        self._task: asyncio.Task[Exception | None] | None = None
        self._is_prepared = False
        self._is_switching = False
        self._done_bytes: dict[str, int] = {}
        self._total_bytes = 0
        self._kept_names: list[str] = []

    async def follow(self, stage: Stage) -> Step:
        """Work on the stage, and return its progress when it has ended or after a short wait.

        No stage is begun twice.
        """
        if self._task is None or _STAGES.index(stage) > _STAGES.index(self._stage):
            work = self._work(stage, self._task)
            self._stage = stage
            self._task = self._take_overs.spawn(work)
        done, _ = await asyncio.wait([self._task], timeout=_ANSWER_TIMEOUT_S)
        is_done = bool(done) and stage is self._stage
        error = self._task.result() if is_done else None
        return Step(
            is_done=is_done,
            done_bytes=min(sum(self._done_bytes.values()), self._total_bytes),
            total_bytes=self._total_bytes,
            kept=tuple(self._kept_names),
            error=(str(error) or repr(error)) if error else "",
        )

    def cancel(self) -> None:
        """End the work of a hand-back that the swarm has forgotten."""
        if self._task:
            self._task.cancel()

    async def _work(
        self, stage: Stage, previous_task: asyncio.Task[object] | None
    ) -> Exception | None:
        if previous_task:
            if not self._is_switching:
                previous_task.cancel()
            await asyncio.wait([previous_task])
        steps = {
            Stage.COPYING: self._prepare,
            Stage.SWITCHING: self._switch,
            Stage.STARTING: self._start,
        }
        work = steps.get(stage, self._discard)()
        return await capture_error(convert_bugs(work, SwarmError, SwarmError, OSError))

    def _find_root(self, item: Return) -> str:
        """Return the outermost folder that is replaced along with the item's, or "" for a volume."""
        paths = (
            other.destination for other in self._copied_items if other.destination.startswith("/")
        )
        return next((path for path in paths if is_within(item.destination, path)), "")

    def _name_incoming(self, item: Return) -> str:
        return f"{item.destination}{INCOMING_INFIX}{self.record.run[-8:]}"

    @contextlib.asynccontextmanager
    async def _open_copy(self, item: Return) -> AsyncIterator[str]:
        """Yield the directory that receives the item's files."""
        if root := self._find_root(item):
            with self._files.open_staged(root, item.volume) as path:
                yield path
        elif volume := await self._engine.inspect_volume(self._name_incoming(item)):
            yield volume.path
        else:
            raise PreconditionError(f"somebody removed volume {self._name_incoming(item)}")

    async def _prepare(self) -> None:
        """Do all that can be done while the tasks run."""
        await self._discard()  # after a power cut, a file may only seem complete
        await self._site.create_containers(self.record.hostnames)
        await self._check_ready(is_live=True)
        for item in self._copied_items:
            self._files.check_programs()
            if root := self._find_root(item):
                await self._files.create_staged(root, item.volume)
            else:
                await self._engine.create_volume(
                    self._name_incoming(item), {_LABEL: self.record.id}
                )
        await self._check_room()
        await copy_until_quick(self._ports.clock, lambda: self._copy(is_live=True))
        self._is_prepared = True

    async def _check_ready(self, *, is_live: bool) -> None:
        await self._site.check_ready(self._destinations)
        for item in self.record.returns:
            if item.is_in_place:
                # This only checks the volume.  The empty prefix lets any container use it.
                await self._local.own(item.move, may_run=("",))
        replaced = {item.destination for item in self._copied_items}
        for writer in await self._engine.list_writers(""):
            is_stack_task = is_live and writer.name.startswith(f"{self.record.id}_")
            for source in writer.sources:
                is_replaced = any(is_within(source, destination) for destination in replaced)
                if writer.is_running and not is_stack_task and is_replaced:
                    raise PreconditionError(
                        f"container {writer.name} writes to {describe_source(source)}: stop it"
                    )

    async def _check_room(self) -> None:
        # The bytes needed on each file system.  `DiskSpace` does not identify a file system, so its
        # total size serves as the key.
        needed_bytes = Counter[int]()
        for item in self._copied_items:
            if address := self._addresses.get(item.move.source):
                size_bytes = await self._transfers.size(item.move, address)
            else:
                size_bytes = await self._local.size(item.move)
            async with self._open_copy(item) as path:
                space = await self._ports.meters.disk(path)
            self._total_bytes += size_bytes
            needed_bytes[space.total_bytes] += size_bytes
            lacking_bytes = (
                needed_bytes[space.total_bytes] + SPARE_BYTES + space.used_bytes - space.total_bytes
            )
            if lacking_bytes > 0:
                raise PreconditionError(
                    f"the disk of {describe_source(item.destination)} has no room for the data: "
                    f"free at least {size_text(lacking_bytes)} there"
                )

    async def _copy(self, *, is_live: bool) -> None:
        for item in self._copied_items:
            async with self._open_copy(item) as path:
                await self._copy_volume(item, path, is_live=is_live)

    async def _copy_volume(self, item: Return, path: str, *, is_live: bool) -> None:
        def count(done_bytes: int) -> None:
            self._done_bytes[item.volume] = max(done_bytes, self._done_bytes.get(item.volume, 0))

        move = item.move
        if address := self._addresses.get(move.source):
            ask = Ask(run=move.run, volume=item.volume, is_final=not is_live)
            await self._transfers.receive(move, address, ask, path, count)
        else:
            (volume,) = await self._local.own(move, may_run=move.task_prefixes if is_live else None)
            await self._files.copy(volume.path, path, count, is_live=bool(volume.running))

    async def _switch(self) -> None:
        """Copy the last changes, and put the copies where Compose expects them."""
        if not self._is_prepared:
            raise PreconditionError("swarmd was restarted there")
        await self._copy(is_live=False)
        await self._check_ready(is_live=False)
        self._is_switching = True
        now = self._ports.clock.wall()
        for item in self._copied_items:
            if root := self._find_root(item):
                kept = await self._files.install_staged(
                    root, item.volume, item.destination, name_kept_copy("", now), item.file_name
                )
            else:
                volume = await self._engine.create_volume(item.destination, {})
                async with self._open_copy(item) as path:
                    kept = await set_aside(self._ports, volume, path)
            if kept:
                self._kept_names.append(kept)
        await self._site.check_links(self._destinations)
        await self._discard()

    async def _start(self) -> None:
        deadline = self._ports.clock.monotonic() + _RELEASE_TIMEOUT_S
        while True:
            try:
                await self._site.start(self.record.hostnames)
            except EngineError as error:
                if not error.is_unreachable and self._ports.clock.monotonic() > deadline:
                    raise
                await asyncio.sleep(_RETRY_INTERVAL_S)
            else:
                return await self._take_overs.forget(self.record.id)

    async def _discard(self) -> None:
        """Remove the unfinished copies, including those from before a crash."""
        for volume in await self._engine.list_volumes():
            if volume.labels.get(_LABEL) == self.record.id and INCOMING_INFIX in volume.name:
                await self._engine.remove_volume(volume.name)
        for root in sorted(set(map(self._find_root, self._copied_items)) - {""}):
            await self._files.discard_staged(root)
