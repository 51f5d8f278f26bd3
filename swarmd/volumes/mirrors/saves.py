"""A node saves a home in its pool before a release, and fills new volumes from what it has saved.

Every function raises SwarmError or OSError.
"""

import asyncio
import contextlib
import logging
import posixpath
from collections.abc import Awaitable, Callable, Sequence

from msgspec.structs import replace

from swarmd.errors import NotInBackupError, PreconditionError, SwarmError
from swarmd.model.storage.operation import Mode, Operation, Phase
from swarmd.model.storage.pool import SAVED, SUBVOLUME, make_volume_path
from swarmd.peers import methods
from swarmd.ports import Seconds
from swarmd.ports.bundle import Ports
from swarmd.ports.volumes import Progress
from swarmd.volumes.local import LocalVolumes
from swarmd.volumes.messages import LostSaves
from swarmd.volumes.mirrors.pool import LocalPool, describe_missing_files
from swarmd.wire.packed import pack

log = logging.getLogger(__name__)

#: The longest that a full pool waits for the leader before it deletes a save.
_REPORT_TIMEOUT_S: Seconds = 2.0


async def omit_new_volumes(ports: Ports, save: Operation) -> Operation:
    """Return a save without the volumes that its release has yet to create.

    Any other operation is returned unchanged.
    """
    if not save.is_save:
        return save
    existing_names = {volume.name for volume in await ports.engine.list_volumes()}
    existing_names |= {stamp.name for stamp in save.source_stamps}
    existing_names |= set(save.backup.filled if save.backup else ())
    return replace(
        save, volumes=tuple(volume for volume in save.volumes if volume.name in existing_names)
    )


async def save_in_pool(ports: Ports, save: Operation, progress: Progress) -> None:
    """Take a snapshot, or copy volumes that are outside the pool: first live, and then stopped."""
    local = LocalVolumes(ports)
    pool = await LocalPool.open(ports)
    volumes = await local.own(save, may_run=None if save.holds_slot else ("",))
    path = pool.locate_save(save.run)
    is_live = save.phase is Phase.ONLINE
    if is_live:
        await pool.port.delete(path)
    if save.mode is Mode.LIVE and volumes:
        await local.check_room(f"{pool.path}/", 0)
        await pool.port.take_snapshot(pool.locate_tree(await pool.find_tree(volumes)), path)
        return
    if is_live:
        await local.check_room(f"{pool.path}/", await local.size(save))
        await pool.port.create_tree(posixpath.dirname(path))
        await pool.port.create_tree(f"{path}/{SUBVOLUME}")
    for volume in volumes:
        copy = make_volume_path(f"{path}/{SUBVOLUME}", volume.name)
        await pool.port.add_volume(copy, f"id-{pool.make_id()}")
        await ports.volume_files.copy(volume.path, copy, progress, is_live=is_live)


async def restore_from_pool(ports: Ports, undo: Operation, progress: Progress) -> tuple[str, ...]:
    """Create the restore's new volumes from a save in the pool, and return any warnings."""
    local = LocalVolumes(ports)
    pool = await LocalPool.open(ports)
    files = ports.volume_files
    tree = f"{pool.locate_save(undo.snapshot)}/{SUBVOLUME}"
    if not (saved := await pool.port.list_names(tree)):
        raise NotInBackupError("the pool no longer has the snapshot")
    names = [volume.name for volume in undo.volumes]
    # New volumes in the pool are clones of the save, so its files need not be copied.
    sources = {
        name: make_volume_path(tree, name) for name in names if name in saved and not undo.is_pooled
    }
    # A volume that the save lacks keeps its files, as for a service that the release has removed.
    present = await ports.engine.list_volumes() if undo.source == undo.node_id else ()
    sources |= {
        volume.name: volume.path
        for volume in present
        if volume.name in names and volume.name not in saved
    }
    size = sum([await files.size(source) for source in sources.values()])
    paths = await local.prepare(undo, size, may_run=undo.task_prefixes)
    for name, path in zip(names, paths, strict=True):
        if name in sources:
            await files.copy(sources[name], path, progress, is_live=False)
    # A clone has the id of the saved volume.  If the data has been given another id since, as on a
    # reverted disk, the clone must not replace the copies that other nodes have under the former
    # id.
    current_ids = {
        await pool.read_volume_id(volume.path) for volume in present if volume.name in names
    }
    for name, path in zip(names, paths, strict=True):
        is_clone = undo.is_pooled and name in saved
        if is_clone and current_ids and await pool.read_volume_id(path) not in current_ids:
            await pool.renew_volume_id(path)
    return tuple(
        f"Volume {name} was not saved, and {'stays as it was' if name in sources else 'is empty'}."
        for name in names
        if name not in saved
    )


async def restore_old_copies(ports: Ports, undo: Operation, progress: Progress) -> tuple[str, ...]:
    """Create the restore's new volumes from what an undo has set aside, and return any warnings."""
    files = ports.volume_files
    present = {volume.name: volume for volume in await ports.engine.list_volumes()}
    names = [volume.name for volume in undo.volumes]
    sources = {}
    for name in names:
        # The undo has not touched a volume that only the later release mounts.
        source = present.get(undo.old_copies.get(name, name))
        if source is None:
            if name in undo.old_copies:
                raise NotInBackupError(f"the old copy {undo.old_copies[name]} was removed")
            continue
        if await files.has_files(source.path) is None:
            raise PreconditionError(describe_missing_files(source))
        if source.running and source.name != name:
            raise PreconditionError(
                f"container {source.running[0]} runs with volume {source.name}: stop it, and try again"
            )
        sources[name] = source.path
    size = sum([await files.size(path) for path in sources.values()])
    paths = await LocalVolumes(ports).prepare(undo, size, may_run=undo.task_prefixes)
    for name, path in zip(names, paths, strict=True):
        if name in sources:
            await files.copy(sources[name], path, progress, is_live=False)
    return tuple(
        f"Volume {name} was not set aside, and is empty." for name in names if name not in sources
    )


async def tidy_saves(
    ports: Ports,
    wanted: Sequence[str],
    operations: Sequence[Operation],
    ask_leader: Callable[[str, bytes], Awaitable[bytes]],
    *,
    is_full: bool,
) -> None:
    """Delete the saves that are not `wanted`, or else the oldest wanted one if the pool is full.

    The leader is told first, so that it never offers a deleted save.  If it does not answer, the
    free space matters more, and a later call reports the save as missing.
    """

    async def report(lost: LostSaves) -> None:
        with contextlib.suppress(SwarmError, TimeoutError):
            async with asyncio.timeout(_REPORT_TIMEOUT_S):
                await ask_leader(methods.REPORT_LOST_SAVES, pack(lost))

    pool = await LocalPool.open(ports)
    names = await pool.port.list_names(f"{pool.path}/{SAVED}")
    runs_in_use = {run for operation in operations for run in (operation.run, operation.snapshot)}
    idle = [name for name in names if name not in runs_in_use]
    to_delete = [name for name in idle if name not in wanted]
    if is_full and not to_delete:
        to_delete = [run for run in wanted if run in idle][:1]
        if to_delete:
            log.warning("the pool is full, and gives up data from before a release")
            await report(LostSaves(snapshots=tuple(to_delete), is_for_room=True))
    for name in to_delete:
        await pool.port.delete(f"{pool.path}/{SAVED}/{name}")
        if is_full:
            await pool.port.reclaim(pool.path)
    if missing := tuple(run for run in wanted if run not in names):
        await LocalPool.open(ports)  # a pool that was just unmounted has lost nothing
        await report(LostSaves(snapshots=missing))
