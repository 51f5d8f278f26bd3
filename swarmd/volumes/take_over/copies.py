"""Copies the data that Compose's containers mount into new volumes.

This is the copying part of a *take-over*, which moves a Compose project into the swarm.  The data
is copied into temporary (*incoming*) volumes, first while the containers run and once more after
they have stopped.  `publish` then moves it into volumes with the final names.
"""

import contextlib
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import NamedTuple

from swarmd.agent.folders.store import forget_record
from swarmd.errors import PreconditionError
from swarmd.model.storage.folders import STORE_SUFFIX
from swarmd.model.storage.operation import INCOMING_INFIX
from swarmd.model.storage.take_over import Copy, Order
from swarmd.model.storage.writers import describe_source, is_within
from swarmd.ports import Clock, Seconds, Volume
from swarmd.ports.bundle import Ports
from swarmd.ports.compose import ComposeContainer
from swarmd.volumes.local import LocalVolumes, name_kept_copy
from swarmd.volumes.take_over.installation import find_path

#: The label on each volume that a take-over has created.  Its value is the take-over's id (`run`).
#: A revert removes only these volumes.
_RUN_LABEL = "io.swarmd.take-over"
_SHORT_COPY_S: Seconds = 5.0
_MAX_LIVE_COPIES = 3

#: Removes a volume if it exists, and tells the leader, so that no replica waits for that volume.
RemoveVolume = Callable[[str], Awaitable[None]]


async def copy_until_quick(clock: Clock, copy: Callable[[], Awaitable[None]]) -> None:
    """Repeat a copy of data in use until a pass is quick, so that little is left after the stop."""
    for _ in range(_MAX_LIVE_COPIES):
        started_at = clock.monotonic()
        await copy()
        if clock.monotonic() - started_at < _SHORT_COPY_S:
            break


async def set_aside(ports: Ports, volume: Volume, replacement: str = "") -> str:
    """Move a volume's files to a new volume, and return its name, or "" if there are no files.

    The directory `replacement` takes their place.
    """
    name = ""
    renames = []
    if volume.link or await ports.volume_files.has_files(volume.path):
        name = name_kept_copy(volume.name, ports.clock.wall())
        renames.append((volume.mountpoint, (await ports.engine.create_volume(name, {})).path))
    if replacement:
        renames.append((replacement, volume.mountpoint))
    await ports.volume_files.rename(renames)
    return name


class _Transfer(NamedTuple):
    source_path: str
    file_name: str
    incoming: str
    incoming_path: str
    volume: str
    labels: Mapping[str, str]
    #: If this is set, `source_path` is a path inside this container.
    container: ComposeContainer | None = None


class Copies:
    """The copies of one take-over.  Every method raises SwarmError or OSError."""

    def __init__(
        self, ports: Ports, order: Order, remove_volume: RemoveVolume | None = None
    ) -> None:
        self._remove_volume = remove_volume or ports.engine.remove_volume
        self._ports = ports
        self._engine = ports.engine
        self._files = ports.volume_files
        self._order = order
        self._labels = {_RUN_LABEL: order.run}
        self._transfers: list[_Transfer] = []
        self.done_bytes = 0
        self.total_bytes = 0
        self._pass_bytes = 0
        #: for each volume that stays in use, the name of its copy
        self.kept: dict[str, str] = {}
        #: the swarm's earlier volumes, under the names with which they were set aside
        self.replaced: list[str] = []
        #: see `Journal.paths`
        self.paths: dict[str, str] = {}

    async def prepare(self, containers: Sequence[ComposeContainer]) -> None:
        """Create empty volumes, if there is room."""
        for copy in self._order.copies:
            self._files.check_programs()
            transfer = await self._prepare_transfer(copy, containers)
            self._transfers.append(transfer)
            if transfer.container:
                writes = await self._engine.inspect_writes(transfer.container)
                self.total_bytes += writes.size_bytes
            else:
                self.total_bytes += await self._files.size(transfer.source_path)
        if self._transfers:
            path = self._transfers[0].incoming_path
            await LocalVolumes(self._ports).check_room(path, self.total_bytes)

    async def _prepare_transfer(
        self, copy: Copy, containers: Sequence[ComposeContainer]
    ) -> _Transfer:
        mounts = {
            (container.id, mount.target): (container, mount)
            for container in containers
            for mount in container.mounts
        }
        refusal = PreconditionError(f"Compose has no folder or local volume at {copy.target}")
        if (copy.container, copy.target) not in mounts:
            raise refusal
        container, mount = mounts[copy.container, copy.target]
        path = mount.target if mount.is_in_container else await find_path(self._ports, mount)
        if not path:
            raise refusal
        if mount.source.startswith("/"):
            self.paths[mount.source] = path
        name = copy.volume
        labels = copy.labels
        if name == mount.source:
            name = name_kept_copy(name, self._ports.clock.wall())
            labels = {}
            self.kept[mount.source] = name
        await self._check_unused(name)
        incoming = f"{copy.volume}{INCOMING_INFIX}{self._order.run[-8:]}"
        created = await self._engine.create_volume(incoming, self._labels)
        if mount.is_in_container:
            return _Transfer(path, "", incoming, created.path, name, labels, container)
        if is_within(created.path, path):
            raise PreconditionError(
                f"{describe_source(mount.source)} holds the engine's own data: mount it by its "
                "absolute path, outside the project"
            )
        return _Transfer(path, copy.file_name, incoming, created.path, name, labels)

    async def _check_unused(self, name: str) -> Volume | None:
        """Return the volume with this name, or None.

        Raises if it exists and may not be set aside.
        """
        if await self._engine.inspect_volume(name) is None:
            return None
        volume = next(
            (other for other in await self._engine.list_volumes() if other.name == name), None
        )
        may_replace = any(copy.may_replace and copy.volume == name for copy in self._order.copies)
        if not (volume and may_replace) or volume.driver != "local" or volume.options:
            raise PreconditionError(f"volume {name} exists already: see `swarmd volume ls`")
        if containers := (*volume.running, *volume.stopped):
            raise PreconditionError(
                f"container {containers[0]} still has volume {name}: try again when it is gone"
            )
        return volume

    async def update(self, *, is_live: bool) -> None:
        """Copy what has changed since the last call."""
        self._pass_bytes = 0
        for transfer in self._transfers:
            if transfer.container:
                continue
            await self._files.copy(
                transfer.source_path,
                transfer.incoming_path,
                partial(self._update_progress, self._pass_bytes),
                is_live=is_live,
                file_name=transfer.file_name,
            )

    async def export_from_containers(self) -> None:
        """Copy the directories that are not mounts.

        Call this once, after their containers stop.
        """
        for transfer in self._transfers:
            if transfer.container:
                archive = self._engine.export_directory(transfer.container.id, transfer.source_path)
                async with contextlib.aclosing(archive):
                    await self._files.unpack(transfer.incoming_path, archive)

    def _update_progress(self, offset: int, done: int) -> None:
        """Record the progress of a pass.  A later pass copies less, but never lowers the total."""
        self._pass_bytes = min(offset + done, self.total_bytes)
        self.done_bytes = max(self.done_bytes, self._pass_bytes)

    async def publish(self) -> None:
        """Move the finished copies into volumes with their final names."""
        for transfer in self._transfers:
            if old := await self._check_unused(transfer.volume):
                kept_name = await set_aside(self._ports, old)
                if kept_name:
                    self.replaced.append(kept_name)
            await self._remove_volume(transfer.volume)  # the leader may have a record of this name
            if store := await self._engine.inspect_volume(transfer.volume + STORE_SUFFIX):
                await self._files.edit([store.path], forget_record)
            labels = {**transfer.labels, **self._labels}
            volume = await self._engine.create_volume(transfer.volume, labels)
            await self._files.rename([(transfer.incoming_path, volume.path)])
            await self._engine.remove_volume(transfer.incoming)

    async def remove(self) -> None:
        """Remove all copies, including those from before a crash."""
        for volume in await self._engine.list_volumes():
            if volume.labels.get(_RUN_LABEL) == self._order.run:
                await self._remove_volume(volume.name)
