"""Does a node's work in one phase of an operation.

An *operation* is a move, backup, restore, prune, import or export of the volumes of a *slot* (one
replica).  The leader's `Order` has the details of each phase.  A *dump* is the output of a backup
command such as `pg_dump`; the volumes that it does not cover are saved as files beside it.  A
*twin* is another swarm with the same id that writes to the same repository.  A *store* is the
volume with the uploaded versions of a project's folder.
"""

import asyncio
import contextlib
import functools
import posixpath
from collections.abc import (
    AsyncGenerator,
    AsyncIterator,
    Awaitable,
    Callable,
    Iterator,
    Mapping,
    Sequence,
)
from urllib.parse import unquote

import msgspec

from swarmd.dispatcher.scheduler.data_steps import (
    advise_taking_backup,
)
from swarmd.errors import (
    DamagedRepositoryError,
    NotInBackupError,
    PreconditionError,
    SwarmError,
    WireError,
)
from swarmd.lib.advice import NextStep
from swarmd.model.cluster import HOUR
from swarmd.model.storage.coverage import COVERS_NONE
from swarmd.model.storage.dumped_parts import DumpedParts
from swarmd.model.storage.folders import STORE_SUFFIX, is_store
from swarmd.model.storage.host_folders import is_folder_name, name_in_backup
from swarmd.model.storage.operation import CHECK_PARTS, Action, Backup, Mode, Operation, Phase
from swarmd.model.storage.saves import KEPT_DAYS
from swarmd.model.storage.volumes import DUMP_COVERS
from swarmd.ports import Seconds, Timestamp
from swarmd.ports.bundle import Ports
from swarmd.ports.volumes import Command, Content, Progress, Repository, Snapshot
from swarmd.volumes import archives
from swarmd.volumes._dumped_files import empty_parts, has_filled_parts, list_unspared
from swarmd.volumes._folder_backups import (
    FolderSurvey,
    describe_missing_folders,
    list_held_folders,
    list_missing_folders,
    survey_folders,
)
from swarmd.volumes.ancestry import Ancestry, list_deletable_snapshots, list_foreign_snapshots
from swarmd.volumes.local import LocalVolumes
from swarmd.volumes.messages import Order, Report
from swarmd.volumes.mirrors.pool import LocalPool, check_move_in_place
from swarmd.volumes.mirrors.saves import (
    omit_new_volumes,
    restore_from_pool,
    restore_old_copies,
    save_in_pool,
)
from swarmd.volumes.repository import (
    SNAPSHOT_TAG,
    WITH_FILES_TAG,
    ArtifactBackups,
    SavedArtifacts,
    backups_among,
    find_files,
    find_fragments,
    host_of,
    list_backups_until,
    list_saved_volumes,
    make_files_host,
    make_files_tags,
    make_folder_tags,
    read_folder_size,
    tags_of,
)
from swarmd.volumes.transfer import Ask, Transfers
from swarmd.wire.backup_state import State
from swarmd.wire.packed import unpack
lazy from swarmd.store.apply import verify_snapshot

#: If a copy takes longer than this, another one follows before the slot stops, up to `_MAX_COPIES`
#: in all.
_SHORT_COPY_S: Seconds = 30.0
_MAX_COPIES = 3
#: An import checks the free space again after this many bytes, because its client may not know the
#: archive's size.
_ROOM_CHECK_BYTES = 8 << 20
#: As `may_run`, this allows every container, because all names begin with the empty prefix.
_ANY_CONTAINER = ("",)
#: The tag of a backup that was made before a deployment.  If a service has no backup schedule, only
#: such backups are pruned.
_RELEASE_TAG = "release"


class Step:
    """Runs one phase of one operation, and keeps its progress in `report`."""

    def __init__(
        self,
        operation: Operation,
        ports: Ports,
        transfers: Transfers,
        export: Callable[[], Awaitable[bytes]],
        artifacts: ArtifactBackups | None = None,
    ) -> None:
        self._artifacts = None if operation.service else artifacts
        self._operation = operation
        self._transfers = transfers
        self._export = export
        self._archive = ports.archive
        self._files = ports.volume_files
        self._clock = ports.clock
        self._ports = ports
        self._local = LocalVolumes(ports)
        self._folder_sizes: dict[str, int] = {}
        self.report = Report(id=operation.id, run=operation.run, phase=operation.phase)

    def update(self, **fields: object) -> None:
        """Replace fields of the progress report."""
        self.report = msgspec.structs.replace(self.report, **fields)

    def _track_progress(self) -> Progress:
        """Return a progress callback for one volume, which adds to the bytes already done."""
        offset = self.report.done_bytes
        return lambda done: self.update(done_bytes=max(offset + done, self.report.done_bytes))

    async def run(self, order: Order) -> None:
        """Do this node's work for the operation's current phase.  Raises SwarmError or OSError."""
        self._operation = await omit_new_volumes(self._ports, self._operation)
        operation = self._operation
        repository = order.repository
        if operation.phase is Phase.SWITCHING:
            await self._switch()
        elif operation.stays_on_node:
            await self._save_or_restore_locally(order)
        elif operation.action is Action.IMPORT:
            await self._import_archive()
        elif operation.action is Action.EXPORT:
            await self._export_archive()
        elif operation.is_in_place:
            await self._move_in_place()
        elif repository is None:
            await self._move(order.source_address)
        elif operation.action is Action.BACKUP:
            await self._back_up(repository, order)
        elif operation.action is Action.PRUNE:
            await self._prune(repository, order)
        elif operation.phase is Phase.LOADING:
            await self._load_dump(order)
        else:
            await self._restore(order)

    async def _switch(self) -> None:
        operation = self._operation
        if remarks := await self._transfers.folders.switch(operation):
            self.update(warnings=(*operation.warnings, *remarks))
        self.update(kept=await self._local.switch(operation))

    async def _save_or_restore_locally(self, order: Order) -> None:
        operation = self._operation
        progress = self._track_progress()
        if operation.action is Action.SNAPSHOT:
            await save_in_pool(self._ports, operation, progress)
            return
        if operation.starts_empty:
            await self._local.prepare(operation, 0, may_run=operation.task_prefixes)
            for path in operation.folders:
                is_of_others = path in order.folders_of_others
                await self._transfers.folders.stage_empty(
                    operation, path, is_of_others=is_of_others
                )
            return
        restore = restore_from_pool if operation.snapshot else restore_old_copies
        try:
            self.update(warnings=await restore(self._ports, operation, progress))
        except NotInBackupError:
            self.update(has_found_damage=True)
            raise

    def _make_dump_command(self, order: Order) -> Command:
        if not order.command:
            raise PreconditionError("the service has lost its command for dumps: try again")
        return Command(container_id=self._operation.container_id, argv=order.command)

    async def _move(self, address: str) -> None:
        """Copy the slot's volumes from its home at `address` into new volumes."""
        move = self._operation
        is_final = self._operation.phase is Phase.OFFLINE
        if is_final:
            paths = [volume.path for volume in await self._local.incoming(move)]
        else:
            self.update(total_bytes=await self._transfers.size(move, address))
            paths = await self._local.prepare(move, self.report.total_bytes, may_run=None)
        for _ in range(_MAX_COPIES):
            started_at = self._clock.monotonic()
            for volume, path in zip(move.volumes, paths, strict=True):
                request = Ask(run=move.run, volume=volume.name, is_final=is_final)
                await self._transfers.receive(move, address, request, path, self._track_progress())
            if is_final or self._clock.monotonic() - started_at < _SHORT_COPY_S:
                break
        if paths and not is_final:  # the data may have grown during the copy
            await self._local.check_room(paths[0], 0, is_for_drain=move.is_for_drain)
        await self.move_folders(address)

    async def move_folders(self, address: str) -> None:
        """Stage copies of the slot's host folders, if this is a move."""
        move = self._operation
        for folder in move.folders:
            await self._transfers.receive_folder(move, address, folder, self._track_progress())

    async def carry_marks(self, address: str) -> None:
        """Give a move's filled volumes the marks that the originals have at `address`.

        A volume that was made anew since the last backup has none, so its backups stay refused.
        """
        move = self._operation
        if move.is_in_place:
            unmarked = await self._local.list_unmarked(move)
        else:
            unmarked = await self._transfers.list_unmarked(move, address)
        for volume, new in zip(move.volumes, await self._local.incoming(move), strict=True):
            if volume.name not in unmarked:
                await self._files.mark(new.path)

    async def _move_in_place(self) -> None:
        """Copy the volumes into the pool of their home, or out of it."""
        move = self._operation
        is_final = self._operation.phase is Phase.OFFLINE
        volumes = await self._local.own(move, may_run=None if is_final else move.task_prefixes)
        if is_final:
            paths = [volume.path for volume in await self._local.incoming(move)]
        else:
            await check_move_in_place(self._ports, move, volumes)
            size = await self._local.size(move)
            self.update(total_bytes=size)
            paths = await self._local.prepare(move, size, may_run=move.task_prefixes)
        for volume, path in zip(volumes, paths, strict=True):
            await self._files.copy(volume.path, path, self._track_progress(), is_live=not is_final)

    async def _import_archive(self) -> None:
        operation = self._operation
        await self._local.check_replaceable(operation)
        may_run = None if operation.is_unmounted else operation.task_prefixes
        if operation.adds_to_store:
            may_run = _ANY_CONTAINER
        (path,) = await self._local.prepare(operation, operation.total_bytes, may_run=may_run)
        connection = await self._transfers.archives.wait_for(operation)

        async def receive() -> AsyncIterator[bytes]:
            async for chunk in archives.receive_chunks(connection):
                self.update(done_bytes=self.report.done_bytes + len(chunk))
                has_crossed_checkpoint = self.report.done_bytes % _ROOM_CHECK_BYTES < len(chunk)
                if has_crossed_checkpoint:
                    await self._local.check_room(path, _ROOM_CHECK_BYTES)
                yield chunk

        await self._files.unpack(path, receive())
        await self._local.check_replaceable(operation)  # a task may have written meanwhile

    async def _export_archive(self) -> None:
        operation = self._operation
        is_live = self._operation.mode is Mode.LIVE
        may_run: tuple[str, ...] | None
        if is_live:
            may_run = _ANY_CONTAINER
        elif operation.holds_slot:
            may_run = None
        else:
            may_run = operation.task_prefixes
        (volume,) = await self._local.own(operation, may_run=may_run)
        # No task stops before the client has connected.
        connection = await self._transfers.archives.wait_for(operation)
        if operation.phase is Phase.ONLINE:
            self.update(total_bytes=await self._local.size(operation))
            if not is_live:
                return

        async def send(chunk: bytes) -> None:
            await archives.send_chunk(connection, chunk)
            self.update(done_bytes=self.report.done_bytes + len(chunk))

        await self._files.pack(volume.path, send, is_live=is_live)
        await archives.finish(connection)

    async def _back_up(self, repository: Repository, order: Order) -> None:
        backup = self._operation
        assert backup.mode is not None
        paths, filled = await self._check_volumes_to_save()
        folders = await self._check_folders_to_save()
        content: Content = paths
        if not backup.service:
            content = await self._export()
        elif backup.mode is Mode.DUMP:
            content = self._make_dump_command(order)
        if backup.phase is Phase.ONLINE:
            # The state's repository was created when the location was set.  Creating it here would
            # hide that it was lost.
            await self._archive.open(repository, creates=bool(backup.service))
            self.update(total_bytes=await self._measure(folders.saved) if content is paths else 0)
            if backup.mode is Mode.STOPPED:
                return
        host = host_of(backup.service, backup.slot)
        undumped = self._select_undumped(paths, order) if backup.mode is Mode.DUMP else {}
        has_files_beside = backup.mode is Mode.DUMP and bool(undumped or folders.saved)
        tags = self._list_tags(order, has_files_beside=has_files_beside)
        twin_at = 0 if backup.service else await self._look_for_twin(repository, order.ancestry)
        artifacts = SavedArtifacts()
        if self._artifacts:  # first, so that a saved state never precedes its images
            artifacts = await self._artifacts.save(
                repository, self._track_progress, _list_marks(order)
            )
        tags += artifacts.tags
        async with contextlib.AsyncExitStack() as stack:
            if backup.uses_snapshots:
                pool = await LocalPool.open(self._ports)
                volumes = await self._local.own(backup, may_run=_ANY_CONTAINER)
                content = await stack.enter_async_context(pool.freeze(backup.subject, volumes))
                tags.append(SNAPSHOT_TAG)
            saved_folders = () if backup.mode is Mode.DUMP else folders.saved
            snapshot = await self._save(repository, content, saved_folders, host, tags)
        self.update(unsaved=artifacts.error, warnings=(*artifacts.warnings, *folders.warnings))
        # The files are saved after the dump, so that no row in it names an upload that the backup
        # lacks.
        size = snapshot.size_bytes
        if has_files_beside:
            size += await self._save_files(repository, snapshot, undumped, folders.saved, order)
        for path in paths:
            await self._files.mark(path)
        new_backup = Backup(
            id=snapshot.id,
            mode=backup.mode,
            size_bytes=size,
            filled=(*filled, *folders.filled),
            empty=folders.empty,
            twin_at=twin_at,
        )
        self.update(backup=new_backup)

    def _list_tags(self, order: Order, *, has_files_beside: bool) -> list[str]:
        backup = self._operation
        assert backup.mode is not None
        tags = tags_of(backup.mode, order.stack, self.report.total_bytes or backup.total_bytes)
        if has_files_beside:
            tags.append(WITH_FILES_TAG)
        if backup.is_save:
            tags.append(_RELEASE_TAG)
        return tags + _list_marks(order)

    async def _save(
        self,
        repository: Repository,
        content: Content,
        folders: Sequence[str],
        host: str,
        tags: Sequence[str],
    ) -> Snapshot:
        """Save the content and these host folders as one snapshot."""
        tags = [*tags, *make_folder_tags(await self._measure_folders(folders))]
        with contextlib.ExitStack() as stack:
            opened = {
                name_in_backup(path): stack.enter_context(self._files.open_folder(path))
                for path in folders
            }
            return await self._archive.save(
                repository, content, self._track_progress(), host=host, tags=tags, folders=opened
            )

    async def _measure(self, folders: Sequence[str]) -> int:
        """Return the size of the operation's volumes and of these host folders."""
        folder_sizes = await self._measure_folders(folders)
        return await self._local.size(self._operation) + sum(folder_sizes.values())

    async def _measure_folders(self, folders: Sequence[str]) -> dict[str, int]:
        """Return the size of each host folder, by its name in a backup."""
        for path in folders:
            if path not in self._folder_sizes:
                with self._files.open_folder(path) as opened:
                    self._folder_sizes[path] = await self._files.size(opened)
        return {name_in_backup(path): self._folder_sizes[path] for path in folders}

    async def _look_for_twin(self, repository: Repository, ancestry: Ancestry | None) -> Timestamp:
        """Return when another swarm has last written here during this epoch, or 0."""
        if ancestry is None:
            return 0
        snapshots = await self._archive.snapshots(repository, skips_unreadable=True)
        times = (snapshot.at for snapshot in list_foreign_snapshots(ancestry, snapshots))
        # A snapshot from the future says nothing of the present: its host's clock was wrong.
        limit = self._clock.wall() + HOUR
        return max((at for at in times if ancestry.since < at < limit), default=0)

    def _select_undumped(self, paths: Sequence[str], order: Order) -> dict[str, str]:
        """Return the paths of the volumes that the dump is not known to cover, by their names."""
        pairs = zip(self._operation.volumes, paths, strict=True)
        return {
            volume.name: path for volume, path in pairs if volume.name not in (order.dumped or ())
        }

    async def _save_files(
        self,
        repository: Repository,
        dump: Snapshot,
        paths: Mapping[str, str],
        folders: Sequence[str],
        order: Order,
    ) -> int:
        """Save these volumes and host folders beside the dump.  Returns their size in bytes."""
        size = sum([await self._files.size(path) for path in paths.values()])
        size += sum((await self._measure_folders(folders)).values())
        host = make_files_host(dump.host)
        tags = make_files_tags(dump.id, list(paths), size)
        tags += _list_marks(order)
        await self._save(repository, tuple(paths.values()), folders, host, tags)
        return size

    async def _check_volumes_to_save(self) -> tuple[tuple[str, ...], tuple[str, ...]]:
        """Return the volumes' paths, and the names of those that have files.

        Raises if a volume was emptied or recreated: a database fills a new volume at once, and its
        backup would hide the last one with data.
        """
        backup = self._operation
        if not backup.volumes:
            return (), ()
        may_run = backup.task_prefixes if backup.mode is Mode.STOPPED else _ANY_CONTAINER
        volumes = await self._local.own(backup, may_run=None if backup.holds_slot else may_run)
        filled = tuple(
            [volume.name for volume in volumes if await self._files.has_files(volume.path)]
        )
        previously_filled = (
            backup.backup.filled if backup.backup and not backup.allows_empty else ()
        )
        for volume in (volume for volume in volumes if volume.name in previously_filled):
            if volume.name not in filled or not await self._files.is_marked(volume.path):
                problem = (
                    "is empty, and had files at"
                    if volume.name not in filled
                    else "was created anew since"
                )
                raise _refuse_backup(backup, f"volume {volume.name} {problem} the last backup")
        return tuple(volume.path for volume in volumes), filled

    async def _check_folders_to_save(self) -> FolderSurvey:
        """Examine the host folders.  Raises if one has lost its files, or nothing can be saved."""
        backup = self._operation
        survey = await survey_folders(self._ports, backup)
        if backup.backup and not backup.allows_empty:
            for path in backup.folders:
                if path in backup.backup.filled and path not in survey.filled:
                    cause = f"{path} has no files to save, and had some at the last backup"
                    raise _refuse_backup(backup, "; ".join([cause, *survey.warnings]))
        has_content = backup.volumes or survey.saved or backup.mode is Mode.DUMP
        if backup.folders and not has_content:
            raise PreconditionError(
                "; ".join([f"{backup.subject} has nothing to save", *survey.warnings])
            )
        return survey

    async def _prune(self, repository: Repository, order: Order) -> None:
        """Delete the backups that the retention policy does not keep, and incomplete ones."""
        host = host_of(self._operation.service, self._operation.slot)
        snapshots = await self._archive.snapshots(repository)
        if order.is_renamed and not snapshots:
            return
        if self._operation.check_part:  # first, since a prune can make damage worse
            await self._check(repository, snapshots, order.ancestry)
        deletable = list_deletable_snapshots(order.ancestry, snapshots)
        if self._operation.is_check_only:
            # Without a schedule, only the backups from before releases expire.  Their age is
            # counted from the newest of them.
            saves = [item for item in deletable if item.host == host and _RELEASE_TAG in item.tags]
            max_age = (KEPT_DAYS + 1) * 24 * HOUR
            expired_ids = [save.id for save in saves if saves[-1].at - save.at > max_age]
            if expired_ids:
                rest = [snapshot for snapshot in deletable if snapshot.id not in expired_ids]
                await self._archive.delete(repository, [*expired_ids, *find_fragments(rest, host)])
            return
        # Delete fragments before the retention policy is applied, so that it does not count a dump
        # without its files as a complete backup.
        await self._delete_fragments(repository, deletable, host)
        # If another swarm writes here too, prune only the snapshots with this swarm's tag.
        if order.ancestry and len(deletable) < len(snapshots):
            await self._archive.prune(repository, host, order.keep, order.ancestry.tag)
        else:
            await self._archive.prune(repository, host, order.keep)
        snapshots = await self._archive.snapshots(repository)
        deletable = list_deletable_snapshots(order.ancestry, snapshots)
        await self._delete_fragments(repository, deletable, host)
        if self._artifacts:
            # A twin saves its artifacts before the state that needs them.  So they may seem unused
            # for a while, and must be spared.
            spared_ids = {item.id for item in snapshots} - {item.id for item in deletable}
            await self._artifacts.prune(repository, snapshots, spared_ids)

    async def _check(
        self, repository: Repository, snapshots: Sequence[Snapshot], ancestry: Ancestry | None
    ) -> None:
        """Read a part of the repository, and this swarm's newest state in it."""
        foreign_snapshots = list_foreign_snapshots(ancestry, snapshots) if ancestry else []
        own_snapshots = [snapshot for snapshot in snapshots if snapshot not in foreign_snapshots]
        states = [] if self._operation.service else list(backups_among(own_snapshots, ""))
        try:
            await self._archive.check(repository, self._operation.check_part, CHECK_PARTS)
            if states:
                newest_id = states[-1].id
                await _decode_state(await self._archive.read(repository, newest_id), newest_id)
        except DamagedRepositoryError:
            self.update(has_found_damage=True)
            raise

    async def _delete_fragments(
        self, repository: Repository, snapshots: Sequence[Snapshot], host: str
    ) -> None:
        if fragments := find_fragments(snapshots, host):
            await self._archive.delete(repository, fragments)

    async def _find_backup(self, order: Order) -> tuple[Repository, Backup, Snapshot | None]:
        """Return the repository, the backup to restore, and the snapshot of its volumes if any."""
        operation = self._operation
        requested = self._operation.backup
        assert requested is not None
        async with contextlib.aclosing(self._read_repositories(order)) as repositories:
            async for repository, snapshots, backups in repositories:
                for backup in backups:
                    is_wanted = backup.id == requested.id and backup.mode == requested.mode
                    if is_wanted and backup.slot == operation.slot:
                        return repository, backup, find_files(snapshots, backup)
        raise PreconditionError(
            f"{operation.subject} has no backup {requested.id[:8]}: see "
            f"`swarmd volume backups {operation.subject}`"
        )

    async def _read_repositories(
        self, order: Order
    ) -> AsyncGenerator[tuple[Repository, Sequence[Snapshot], list[Backup]]]:
        """Yield the service's repository and those of its former names, with snapshots and backups."""
        assert order.repository is not None
        snapshots = await self._archive.snapshots(order.repository, skips_unreadable=True)
        yield order.repository, snapshots, list(backups_among(snapshots, self._operation.service))
        for former in order.former:
            snapshots = await self._archive.snapshots(former.repository, skips_unreadable=True)
            backups = list_backups_until(snapshots, former.service, former.last_id)
            yield former.repository, snapshots, backups

    async def _restore(self, order: Order) -> None:
        """Create the new volumes and restore files into them.  A dump is loaded later."""
        operation = self._operation
        repository, backup, files = await self._find_backup(order)
        is_dump = backup.mode is Mode.DUMP
        # A dump's size says little about the space that its data takes once it is loaded.
        size = max(backup.size_bytes, await self._local.size(operation) if is_dump else 0)
        self.update(total_bytes=size)
        if files:  # host folders may be on other disks, so each has a check of its own
            size -= sum(read_folder_size(files, name) for name in files.volumes)
        may_run = _ANY_CONTAINER if operation.action is Action.TRIAL else operation.task_prefixes
        paths = await self._local.prepare(operation, max(size, 0), may_run=may_run)
        if files and not is_dump:
            await self._restore_files(repository, files, paths)
        elif not paths:
            await self._archive.load(repository, backup.id, None)
            if files:
                await self._archive.load(repository, files.id, None)
        else:
            await self._restore_beside_dump(repository, files, paths, order)
        if files:
            await self._restore_folders(repository, files, order)
        for path in list_missing_folders(operation, files):
            await self._transfers.folders.leave(operation, path)

    async def _restore_folders(self, repository: Repository, files: Snapshot, order: Order) -> None:
        """Read the host folders that the backup has into their staging directories."""
        operation = self._operation
        folders = self._transfers.folders
        for path in list_held_folders(operation, files):
            if operation.action is Action.RESTORE:
                is_of_others = path in order.folders_of_others
                await folders.check_replaceable(operation, path, is_of_others=is_of_others)
            name = name_in_backup(path)
            await folders.stage(operation, path, read_folder_size(files, name))
            await folders.check_confined(path)
            with folders.locate_staged(operation, path) as staged:
                progress = self._track_progress()
                await self._archive.restore(repository, files.id, name, staged, progress)
                if await self._files.has_files(staged) is None:
                    raise PreconditionError(f"{path} is no directory in this backup")
            with folders.open_staged(operation, path) as staged:
                await self._files.sync(staged)

    async def _restore_beside_dump(
        self, repository: Repository, files: Snapshot | None, paths: Sequence[str], order: Order
    ) -> None:
        """Restore the files that the dump is known to lack."""
        divided = {parts.volume: parts for parts in order.divided}
        for name, path in self._select_undumped(paths, order).items():
            # For the other volumes, `_load_dump` finds out which ones the dump fills.
            is_known = order.dumped is not None or name in divided or self._has_project_files(name)
            if files and is_known and name in list_saved_volumes(files):
                await self._restore_volume(repository, files.id, name, path)
            if name in divided and divided[name].paths:
                await self._files.edit([path], functools.partial(empty_parts, divided[name]))

    async def _restore_files(
        self, repository: Repository, snapshot: Snapshot, paths: Sequence[str]
    ) -> None:
        """Restore the volumes that the backup has, even if other volumes were added since."""
        operation = self._operation
        missing = []
        for volume, path in zip(operation.volumes, paths, strict=True):
            try:
                await self._restore_volume(repository, snapshot.id, volume.name, path)
            except NotInBackupError:
                missing.append(volume.name)
        lacking = f"this backup has nothing of volume {', '.join(missing or operation.folders)}"
        unmounted = list(self._describe_unmounted(snapshot))
        if len(missing) == len(paths) and not list_held_folders(operation, snapshot):
            raise PreconditionError("; ".join([f"{lacking}: choose another with --at", *unmounted]))
        # A volume that the backup lacks normally stays as it is.  In two cases, the switch must
        # replace it with an empty volume.  On a new home, a volume of that name is an old copy.
        # And if a store's volume is restored, the store's record would describe the wrong files.
        is_new_home = operation.source != operation.node_id
        emptied = tuple(
            volume
            for volume in operation.volumes
            if volume.name in missing
            and (is_new_home or volume.name.removesuffix(STORE_SUFFIX) not in missing)
        )
        if emptied:
            partial_restore = msgspec.structs.replace(operation, volumes=emptied)
            await self._local.prepare(partial_restore, 0, may_run=_ANY_CONTAINER)
        gaps = _describe_gaps([name for name in missing if not is_store(name)], (), ())
        self.update(warnings=(*gaps, *unmounted))

    def _describe_unmounted(self, files: Snapshot | None) -> Iterator[str]:
        """Warn of what only the backup has, and of the host folders that only the slot has."""
        yield from describe_missing_folders(self._operation, files)
        mounted = {volume.name for volume in self._operation.volumes}
        saved = files.volumes if files else ()
        if not self._operation.is_undo:
            mounted.update(map(name_in_backup, self._operation.folders))
        else:
            mounted.update(filter(is_folder_name, saved))
        if names := [unquote(name) for name in saved if name not in mounted and not is_store(name)]:
            yield (
                f"{self._operation.subject} no longer mounts volume {', '.join(names)}: to get it "
                "from this backup, mount it and restore again"
            )

    def _has_project_files(self, name: str) -> bool:
        names = {volume.name for volume in self._operation.volumes}
        return is_store(name) or name + STORE_SUFFIX in names

    async def _restore_volume(
        self, repository: Repository, snapshot_id: str, name: str, path: str
    ) -> None:
        await self._archive.restore(repository, snapshot_id, name, path, self._track_progress())
        if await self._files.has_files(path) is None:
            raise PreconditionError(f"volume {name} is no directory in this backup")
        await self._files.mark(path)
        await self._files.sync(path)

    async def _load_dump(self, order: Order) -> None:
        """Load the dump, and restore the files of the volumes that it leaves empty."""
        operation = self._operation
        repository, backup, files = await self._find_backup(order)
        await self._archive.load(repository, backup.id, self._make_dump_command(order))
        incoming = await self._local.incoming(operation, may_run=(f"{operation.scratch_name}.",))
        loaded_volumes = []
        missing_volumes = []
        saved_volumes = list_saved_volumes(files)
        emptied_parts = {parts.volume: parts for parts in order.divided if parts.paths}
        is_any_filled = False
        omissions: list[str] = []
        for volume, new in zip(operation.volumes, incoming, strict=True):
            if parts := emptied_parts.get(volume.name):
                work = functools.partial(has_filled_parts, parts)
                is_any_filled |= await self._files.edit([new.path], work)
                unspared = await self._files.edit(
                    [new.path], functools.partial(list_unspared, parts)
                )
                if volume.name in saved_volumes:
                    omissions += _describe_emptied(parts, unspared, order)
                continue
            if await self._files.is_marked(new.path):
                continue  # `_restore_beside_dump` has restored it from files
            if await self._files.has_files(new.path):
                loaded_volumes.append(volume.name)
            elif files and volume.name in saved_volumes:
                await self._restore_volume(repository, files.id, volume.name, new.path)
            else:
                missing_volumes.append(volume.name)
        if not (loaded_volumes or is_any_filled) and (order.dumped != () or emptied_parts):
            raise PreconditionError(
                "loading the dump wrote to none of its volumes: check --restore-command, and that "
                "the database's directory is a named volume without options"
            )
        is_plain_dump = (
            order.dumped is None
            and len(loaded_volumes) == 1
            and loaded_volumes[0] not in saved_volumes
        )
        # These volumes now hold only what the dump has brought, but may have held more.
        doubtful_volumes = []
        if not is_plain_dump:
            doubtful_volumes = [name for name in loaded_volumes if name not in (order.dumped or ())]
        doubtful_volumes += [name for name in emptied_parts if name not in saved_volumes]
        gaps = _describe_gaps(missing_volumes, doubtful_volumes, saved_volumes)
        self.update(warnings=(*gaps, *omissions, *self._describe_unmounted(files)))


def _refuse_backup(backup: Operation, cause: str) -> SwarmError:
    """Build the error of a backup that would hide the last one with data."""
    accept = NextStep(
        "back it up as it is, only if the former data is no longer wanted",
        ("swarmd", "volume", "backup", "--allow-empty", backup.subject),
        "the newest backup then lacks that data",
        loses_data=True,
    )
    # The history keeps these words, so they are also read after a restore.
    restore = advise_taking_backup(backup.subject)
    restore = restore._replace(purpose=f"{restore.purpose}, unless that was done since")
    return PreconditionError(cause).with_steps(restore, accept)


def _list_marks(order: Order) -> list[str]:
    """Return the tag that identifies this swarm as a snapshot's writer, if the order has one."""
    return [order.ancestry.tag] if order.ancestry else []


async def _decode_state(data: bytes, snapshot_id: str) -> None:
    """Raise DamagedRepositoryError unless this version can decode the saved state."""
    try:
        for _ in verify_snapshot(unpack(data, State).slices):
            await asyncio.sleep(0)
    except WireError as error:
        # The decoder's message may quote the state, which has secrets.
        raise DamagedRepositoryError(
            f"the saved state {snapshot_id[:8]} cannot be decoded"
        ) from error


def _describe_emptied(parts: DumpedParts, unspared: Sequence[str], order: Order) -> Iterator[str]:
    """Warn of the emptied paths of a volume that nobody has declared to hold only the database."""
    paths = parts.paths if order.dumped is None else unspared
    if names := ", ".join(posixpath.normpath(f"{parts.volume}/{path}") for path in paths):
        yield (
            f"{names} gets only what the task that loads the dump writes: if it held more than the "
            f"database, set {DUMP_COVERS} to {COVERS_NONE}, restore this backup again, and move the "
            "other files out of the database's directory"
        )


def _describe_gaps(
    missing: Sequence[str], doubtful: Sequence[str], saved: Sequence[str]
) -> Iterator[str]:
    """Warn of volumes that stayed empty, or that may have only what the loading task has written."""
    if missing:
        yield (
            f"this backup has nothing of volume {', '.join(missing)}: a restore leaves it as it "
            "is, and on a new home it is empty"
        )
    if doubtful:
        advice = (
            f"if it held more than the database, set {DUMP_COVERS} to the paths that hold nothing "
            f"else, or to {COVERS_NONE}, and restore this backup again"
            if set(doubtful) & set(saved)
            else "this backup has no other files of it"
        )
        yield f"volume {', '.join(doubtful)} gets only what the task that loads the dump writes: {advice}"
