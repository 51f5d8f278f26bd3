"""A node's work in one phase of an operation."""

from collections.abc import Awaitable, Callable

import msgspec

from swarmd.errors import PreconditionError
from swarmd.model.storage.operation import Action, Backup, Mode, Operation, Phase
from swarmd.ports import Seconds
from swarmd.ports.bundle import Ports
from swarmd.ports.volumes import Command, Content, Progress, Repository
from swarmd.volumes.local import LocalVolumes
from swarmd.volumes.orders import Order, Report
from swarmd.volumes.repository import backups_among, host_of, tags_of
from swarmd.volumes.transfer import Ask, Transfers

#: While a copy takes longer than this, another one follows before the slot stops, up to a limit.
_SHORT_S: Seconds = 30.0
_MOST_COPIES = 3


class Step:
    """One phase of one operation.  `report` says how far it is."""

    def __init__(
        self,
        operation: Operation,
        ports: Ports,
        transfers: Transfers,
        export: Callable[[], Awaitable[bytes]],
    ) -> None:
        self._operation, self._transfers, self._export = operation, transfers, export
        self._archive, self._files, self._clock = ports.archive, ports.volume_files, ports.clock
        self._local = LocalVolumes(ports)
        self.report = Report(id=operation.id, run=operation.run, phase=operation.phase)

    def update(self, **fields: object) -> None:
        """Change the report."""
        self.report = msgspec.structs.replace(self.report, **fields)

    def _progress(self) -> Progress:
        """For one volume, after those that are done."""
        before = self.report.done_bytes
        return lambda done: self.update(done_bytes=max(before + done, self.report.done_bytes))

    async def run(self, order: Order) -> None:
        """Do the work.  Raises SwarmError or OSError."""
        operation, repository = self._operation, order.repository
        if operation.phase is Phase.SWITCHING:
            self.update(kept=await self._local.switch(operation))
        elif repository is None:
            await self._move(order.source_address)
        elif operation.action is Action.BACKUP:
            await self._back_up(repository, order)
        elif operation.action is Action.PRUNE:
            await self._archive.prune(
                repository, host_of(operation.service, operation.slot), order.keep
            )
        elif operation.phase is Phase.LOADING:
            assert operation.backup is not None
            await self._archive.load(repository, operation.backup.id, self._command(order))
        else:
            await self._restore(repository)

    def _command(self, order: Order) -> Command:
        if not order.command:
            raise PreconditionError("the service has lost its command for dumps: try again")
        return Command(container_id=self._operation.container_id, argv=order.command)

    async def _move(self, address: str) -> None:
        move, is_final = self._operation, self._operation.phase is Phase.OFFLINE
        if is_final:
            paths = [one.path for one in await self._local.incoming(move)]
        else:
            self.update(total_bytes=await self._transfers.size(move, address))
            paths = await self._local.prepare(move, self.report.total_bytes, may_run=None)
        for _ in range(_MOST_COPIES):
            began = self._clock.monotonic()
            for volume, path in zip(move.volumes, paths, strict=True):
                ask = Ask(run=move.run, volume=volume.name, is_final=is_final)
                await self._transfers.receive(move, address, ask, path, self._progress())
            if is_final or self._clock.monotonic() - began < _SHORT_S:
                return

    async def _back_up(self, repository: Repository, order: Order) -> None:
        backup = self._operation
        assert backup.mode is not None
        paths, filled = await self._volumes_to_save()
        content: Content = paths
        if not backup.service:
            content = await self._export()
        elif backup.mode is Mode.DUMP:
            content = self._command(order)
        if backup.phase is Phase.ONLINE:
            # The state's repository is made with the setting: a new one would hide a lost one.
            await self._archive.open(repository, creates=bool(backup.service))
            self.update(total_bytes=await self._local.size(backup) if content is paths else 0)
            if backup.mode is Mode.STOPPED:
                return
        host = host_of(backup.service, backup.slot)
        tags = tags_of(backup.mode, order.stack, self.report.total_bytes or backup.total_bytes)
        made = await self._archive.save(repository, content, self._progress(), host=host, tags=tags)
        for path in paths:
            await self._files.mark(path)
        self.update(
            backup=Backup(id=made.id, mode=backup.mode, size_bytes=made.size_bytes, filled=filled)
        )

    async def _volumes_to_save(self) -> tuple[tuple[str, ...], tuple[str, ...]]:
        """Their paths, and the names of those that have files.

        A database fills a new volume at once.  Its backup would hide the last one with data.
        """
        backup = self._operation
        if not backup.volumes:
            return (), ()
        may_run = backup.task_prefixes if backup.mode is Mode.STOPPED else ("",)
        volumes = await self._local.own(backup, may_run=None if backup.holds_slot else may_run)
        filled = tuple([one.name for one in volumes if await self._files.has_files(one.path)])
        had = backup.backup.filled if backup.backup and not backup.allows_empty else ()
        for one in (one for one in volumes if one.name in had):
            if one.name not in filled or not await self._files.is_marked(one.path):
                what = (
                    "is empty, and had files at"
                    if one.name not in filled
                    else "was created anew since"
                )
                raise PreconditionError(
                    f"volume {one.name} {what} the last backup: restore it, or run "
                    f"`swarmd volume backup --allow-empty {backup.subject}`"
                )
        return tuple(one.path for one in volumes), filled

    async def _restore(self, repository: Repository) -> None:
        operation, wanted = self._operation, self._operation.backup
        assert wanted is not None
        listed = backups_among(await self._archive.snapshots(repository), operation.service)
        found = next(
            (one for one in listed if (one.id, one.mode) == (wanted.id, wanted.mode)), None
        )
        if found is None or found.slot != operation.slot:
            raise PreconditionError(
                f"{operation.subject} has no backup {wanted.id[:8]}: see "
                f"`swarmd volume backups {operation.subject}`"
            )
        is_dump = found.mode is Mode.DUMP
        # A dump says little of the room that it takes when it is loaded.
        size = max(found.size_bytes, await self._local.size(operation) if is_dump else 0)
        self.update(total_bytes=size)
        may_run = ("",) if operation.action is Action.TRIAL else operation.task_prefixes
        paths = await self._local.prepare(operation, size, may_run=may_run)
        if is_dump and not paths:
            await self._archive.load(repository, found.id, None)
        for volume, path in () if is_dump else zip(operation.volumes, paths, strict=True):
            await self._archive.restore(repository, found.id, volume.name, path, self._progress())
            if await self._files.has_files(path) is None:
                raise PreconditionError(f"volume {volume.name} is no directory in this backup")
            await self._files.sync(path)
