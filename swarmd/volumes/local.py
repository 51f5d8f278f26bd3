"""Checks this node's volumes for an operation, creates new ones, and puts those in place.

A move, restore or import writes the data of a *slot* (one replica) into new, *incoming* volumes.
The final *switch* puts that data in place, and keeps the old data as `NAME-before-TIME`.  The
engine cannot rename a volume.  So the switch renames the volumes' data directories, or their
symbolic links into the *pool*, the btrfs file system for mirrored data.
"""

import posixpath
import time
from collections.abc import Callable, Mapping, Sequence

from swarmd.agent.folders.store import add_to_store
from swarmd.dispatcher.scheduler.data_steps import (
    advise_taking_backup,
)
from swarmd.errors import PreconditionError
from swarmd.lib.golang import size_text
from swarmd.model.spec import SECOND
from swarmd.model.storage.operation import INCOMING_INFIX, OPERATION_LABEL, Action, Operation
from swarmd.model.storage.pool import POOL_NAME, Snapshot
from swarmd.model.storage.stamps import ExpectedCopy, admits, encode_stamp, parse_stamp
from swarmd.ports import Timestamp, Volume
from swarmd.ports.bundle import Ports
from swarmd.volumes.mirrors.pool import LocalPool, describe_missing_files, make_room

#: What stays free on the disk for the node's other work.
SPARE_BYTES = 256 << 20


class LocalVolumes:
    """Checks, creates and switches this node's volumes.  Methods raise SwarmError or OSError."""

    def __init__(self, ports: Ports) -> None:
        self._engine = ports.engine
        self._files = ports.volume_files
        self._meters = ports.meters
        self._ports = ports

    async def _index_volumes(self) -> Mapping[str, Volume]:
        return {volume.name: volume for volume in await self._engine.list_volumes()}

    async def own(self, operation: Operation, *, may_run: tuple[str, ...] | None) -> list[Volume]:
        """Return the slot's volumes, after checking that they exist and are usable.

        Only containers whose names begin with a prefix in `may_run` may be running with them.  If
        `may_run` is None, no container may; if it is `("",)`, any container may.
        """
        existing = await self._index_volumes()
        volumes = []
        for name in (volume.name for volume in operation.volumes):
            volume = existing.get(name)
            if volume is not None:
                _check_usable(volume, may_run)
            elif operation.has_archive:
                raise PreconditionError(
                    f"there is no volume {name}: see `swarmd volume ls`, and name the node of an "
                    "old copy with --node"
                )
            if volume is None or await self._files.has_files(volume.path) is None:
                if volume and volume.link:
                    raise PreconditionError(describe_missing_files(volume))
                # The operation's record keeps this message, so it must still be right after the
                # user has restored the volume.
                restore = advise_taking_backup(operation.subject)
                raise PreconditionError(f"volume {name} is missing").with_steps(
                    restore._replace(purpose=f"{restore.purpose}, if it is still missing")
                )
            await self._check_stamp(operation, volume)
            volumes.append(volume)
        return volumes

    async def create_unused(self, move: Operation) -> None:
        """Create the slot's volumes that no task has mounted yet, as its next task would.

        One update may bring both a new volume, and a constraint that makes the slot move.
        """
        known = {*await self._index_volumes(), *(stamp.name for stamp in move.source_stamps)}
        for volume in move.volumes:
            if volume.name not in known:
                await self._engine.create_volume(volume.name, volume.labels)

    async def _check_stamp(self, operation: Operation, volume: Volume) -> None:
        """Raise PreconditionError if the volume is not the copy that the operation is to read.

        The volume's stamp, a small file beside its data, says which copy it is.
        """
        for stamp in operation.source_stamps:
            if stamp.name == volume.name and await self._files.can_stamp(volume.mountpoint):
                sighting = parse_stamp(stamp.name, await self._files.read_stamp(volume.mountpoint))
                if not admits(ExpectedCopy(stamp=stamp), sighting):
                    raise PreconditionError(
                        f"volume {volume.name} is not the current copy of its data: "
                        "`swarmd status` says what to do"
                    )

    async def size(self, operation: Operation) -> int:
        """Return the total size in bytes of the slot's volumes on this node."""
        existing = await self._index_volumes()
        paths = [
            existing[volume.name].path for volume in operation.volumes if volume.name in existing
        ]
        return sum(
            [await self._files.size(path) for path in paths if await self._files.has_files(path)]
        )

    async def check_unused(self, operation: Operation, *, may_run: tuple[str, ...] | None) -> None:
        """Raise if an existing volume of the slot could not be set aside."""
        existing = await self._index_volumes()
        for name in (volume.name for volume in operation.volumes if volume.name in existing):
            _check_usable(existing[name], may_run)
            # The switch would find the name for the old data taken, and cannot be given up.
            if _make_kept_name(operation, name) in existing and not operation.adds_to_store:
                raise PreconditionError(
                    f"volume {name} was replaced in this very second: try again"
                )

    async def prepare(
        self,
        operation: Operation,
        size_bytes: int,
        *,
        may_run: tuple[str, ...] | None,
        snapshot: Snapshot | None = None,
    ) -> list[str]:
        """Make a new volume for each of the slot's, if there is room.  Returns their paths.

        The new volumes are empty, or have the files of `snapshot`.  Volumes that an interrupted
        attempt has left are removed first, because they may not have reached the disk completely.
        """
        await self.check_unused(operation, may_run=may_run)
        pool = await LocalPool.find(self._ports) if operation.is_pooled else None
        incoming = {}
        for volume in operation.volumes:
            name = operation.incoming(volume.name)
            await self._engine.remove_volume(name)
            created = await self._engine.create_volume(name, {OPERATION_LABEL: operation.run})
            if await self._files.has_files(created.path) is None:
                raise PreconditionError(
                    f"swarmd does not see {created.path}: run it on the engine's host, outside any container"
                )
            incoming[volume.name] = created
        paths = [created.path for created in incoming.values()]
        if snapshot:
            return await (await LocalPool.open(self._ports)).place(operation, incoming, snapshot)
        if pool and paths:
            paths = await pool.place(operation, incoming)
        if paths:
            await self.check_room(paths[0], size_bytes, is_for_drain=operation.is_for_drain)
        return paths

    async def check_room(
        self, path: str, size_bytes: int, *, is_for_drain: bool = False, folder: str = ""
    ) -> None:
        """Raise unless `size_bytes` and a reserve fit on the file system of `path`.

        If the path is in the pool, try to make room there first.  A pool that grows leaves a fifth
        of the disk free, and so does the move of a drain, for which nobody has chosen this node.
        `folder` names the host folder that the data is for, if it is not for a volume.
        """
        if f"/{POOL_NAME}/" in path:
            await make_room(self._ports, size_bytes + SPARE_BYTES)
            return
        disk = await self._meters.disk(path)
        reserve = max(SPARE_BYTES, disk.total_bytes // 5 if is_for_drain else 0)
        if disk.free_bytes < size_bytes + reserve:
            place = f"the disk of {folder}" if folder else "the engine's disk"
            raise PreconditionError(
                f"the data needs {size_text(size_bytes)} and a reserve of {size_text(reserve)}, and on {place} "
                f"{size_text(disk.free_bytes)} are free: make room. `swarmd volume ls --orphans` may help"
            )

    async def check_replaceable(self, operation: Operation) -> None:
        """Raise if an import would replace files without --replace."""
        existing = await self._index_volumes()
        name = operation.volumes[0].name
        if operation.adds_to_store:
            return
        if name not in existing or not await self._files.has_files(existing[name].path):
            return
        if not operation.may_replace:
            raise PreconditionError(
                f"volume {name} has files already: add --replace, which keeps them in another volume"
            )

    async def incoming(
        self, operation: Operation, *, may_run: tuple[str, ...] | None = None
    ) -> list[Volume]:
        """Return the new volumes that `prepare` created, after checking that they are usable."""
        existing = await self._index_volumes()
        names = [operation.incoming(volume.name) for volume in operation.volumes]
        for name in names:
            if name not in existing or existing[name].labels.get(OPERATION_LABEL) != operation.run:
                raise PreconditionError(f"somebody removed volume {name}: try again")
            _check_usable(existing[name], may_run)
        return [existing[name] for name in names]

    async def list_unmarked(self, operation: Operation) -> tuple[str, ...]:
        """Return the slot's volumes of which no backup was made (see `VolumeFiles.mark`)."""
        found = [await self._engine.inspect_volume(volume.name) for volume in operation.volumes]
        volumes = filter(None, found)
        return tuple(
            [volume.name for volume in volumes if not await self._files.is_marked(volume.path)]
        )

    async def switch(self, operation: Operation) -> tuple[str, ...]:
        """Give the slot's volumes the new data.  Returns the volumes that now have the old data.

        It is safe to repeat this after a crash: a new volume without its directory has been
        switched already.
        """
        incoming = await self.incoming(operation)
        existing = await self._index_volumes()
        if operation.adds_to_store:
            # A store is the volume that holds the uploaded versions of a project's folder.
            store = await self._engine.create_volume(operation.volumes[0].name, {})
            _check_usable(store, may_run=("",))  # any container may be using it
            await self._files.edit([incoming[0].path, store.path], add_to_store)
            return ()
        renames: list[tuple[str, str]] = []
        kept_names = []
        for volume, new in zip(operation.volumes, incoming, strict=True):
            kept_name = _make_kept_name(operation, volume.name)
            has_files = await self._files.has_files(new.path)
            has_directory = has_files is not None
            if not has_directory and new.link and not await self._was_left_out(operation, new):
                raise PreconditionError(describe_missing_files(new))
            # If a dump has left a new volume empty, the dump does not cover that volume, and the
            # present one stays.  An empty new volume replaces it only if it was restored from the
            # files beside the dump, which marks it, or if this node has merely an old copy.
            is_restored = not operation.reads_dump or await self._files.is_marked(new.path)
            is_old_copy = operation.source != operation.node_id
            if has_files or (has_directory and (is_restored or is_old_copy)):
                live = existing.get(volume.name) or await self._engine.create_volume(
                    volume.name, volume.labels
                )
                _check_usable(live, may_run=None)
                if live.link or await self._files.has_files(live.path):
                    old_copy = existing.get(kept_name) or await self._engine.create_volume(
                        kept_name, {}
                    )
                    renames.append((live.mountpoint, old_copy.mountpoint))
                    kept_names.append(kept_name)
                renames.append((new.mountpoint, live.mountpoint))
                await self._pass_mark_on(operation, new, live)
            if kept_name in existing and kept_name not in kept_names:
                kept_names.append(kept_name)
        await self._files.rename(renames)
        labels = {volume.name: volume.labels for volume in operation.volumes}
        for stamp in operation.new_stamps:
            live = await self._engine.create_volume(stamp.name, labels[stamp.name])
            await self._files.write_stamp(live.mountpoint, encode_stamp(stamp))
        return tuple(kept_names)

    async def _pass_mark_on(self, operation: Operation, new: Volume, live: Volume) -> None:
        """Let backups go on from restored or imported data, and from moved data if they did before."""
        path = new.path if new.link else live.mountpoint
        if operation.action is not Action.MOVE or await self._files.is_marked(new.path):
            await self._files.mark(path)
        else:
            await self._files.unmark(path)  # an old copy may have left its mark here

    async def _was_left_out(self, operation: Operation, new: Volume) -> bool:
        """Return whether a new volume in the pool has no files because the backup lacks it."""
        if operation.action is not Action.RESTORE or self._ports.pool is None:
            return False
        return bool(await self._ports.pool.list_names(posixpath.dirname(new.path)))

    async def tidy(self, is_open: Callable[[str], bool]) -> Sequence[str]:
        """Remove the new volumes of operations that have ended.

        Returns the names of all that it has found, which call for another look.  One stays while a
        container uses it, and the engine creates one again for a container that was being created.
        """
        found = []
        for volume in (await self._index_volumes()).values():
            run = volume.labels.get(OPERATION_LABEL)
            if run and not is_open(run) and volume.name.endswith(INCOMING_INFIX + run[-8:]):
                found.append(volume.name)
                if not (volume.running or volume.stopped):
                    await self._engine.remove_volume(volume.name)
        return found


def _make_kept_name(operation: Operation, name: str) -> str:
    return name_kept_copy(name, operation.queued_at)


def name_kept_copy(name: str, at: Timestamp) -> str:
    """Return the name for the old copy of a volume that is set aside at time `at`."""
    timestamp = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(at // SECOND))
    return f"{name}-before-{timestamp}"


def _check_usable(volume: Volume, may_run: tuple[str, ...] | None) -> None:
    """Raise if the volume is not plain and local, or a container outside `may_run` uses it."""
    if volume.driver != "local" or volume.options:
        raise PreconditionError(
            f"volume {volume.name} has a driver or options of its own here, so swarmd leaves it alone"
        )
    for name in volume.running:
        if may_run is None or not name.startswith(may_run):
            raise PreconditionError(
                f"container {name} runs with volume {volume.name}: stop it, and try again"
            )
