"""Does a node's work on the host folders of a slot that is moved, saved or restored.

A *slot* is one replica of a service, and a *host folder* is a directory of the node that it mounts
and writes to.  New content is *staged* in a private directory beside the folder, and takes the
folder's place in the operation's last phase.

The invariant is that no file is overwritten or deleted: what a folder had is kept beside it.  A
move takes a folder that has files only if the slot itself has left them there, which the node knows
from its notes.

Before its switch, an operation either stages each of its folders or *leaves* it as it is.  The notes
record both, so the switch can tell a folder that needs nothing from one whose new content is lost.
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager

from msgspec.structs import replace

from swarmd.errors import PreconditionError, ProgramError, WireError
from swarmd.model.base import Record
from swarmd.model.storage.operation import Action, Operation
from swarmd.model.storage.writers import find_shared_source
from swarmd.ports import Timestamp
from swarmd.ports.bundle import Ports
from swarmd.ports.volumes import FolderKind
from swarmd.volumes.local import LocalVolumes, name_kept_copy
from swarmd.wire.packed import pack, unpack

log = logging.getLogger(__name__)

_NOTES_FILE = "host-folders"


class _Note(Record, frozen=True, kw_only=True):
    """What the node remembers of one path."""

    #: the slot whose files the folder had when the slot left, or when they were put there
    slot: str = ""
    #: that time, by the host's clock
    at: Timestamp = 0
    #: the operation for which content is staged
    staged_run: str = ""
    #: whether that content has begun to take the folder's place
    is_switching: bool = False
    #: the operations that leave the folder as it is
    leaving_runs: tuple[str, ...] = ()


class _Notes(Record, frozen=True, kw_only=True):
    by_path: Mapping[str, _Note] = {}


class HostFolders:
    """Checks, stages and switches this node's host folders.  Methods raise SwarmError or OSError.

    `is_open` returns whether the operation with that run is still under way.
    """

    def __init__(self, ports: Ports, is_open: Callable[[str], bool]) -> None:
        self._ports = ports
        self._is_open = is_open
        self._files = ports.volume_files
        #: keeps `tidy` from removing what the next operation is just staging
        self._staging = asyncio.Lock()

    def _load_notes(self) -> Mapping[str, _Note]:
        data = self._ports.disk.read(_NOTES_FILE)
        try:
            return unpack(data, _Notes).by_path if data else {}
        except WireError as error:  # without notes, no folder that has files is replaced
            log.warning("the notes on host folders are damaged", extra={"reason": str(error)})
            return {}

    async def _read_note(self, path: str) -> _Note:
        return (await self._ports.disk.run(self._load_notes)).get(path, _Note())

    async def _change_note(self, path: str, **fields: object) -> None:
        def change() -> None:
            notes = dict(self._load_notes())
            notes[path] = replace(notes.get(path, _Note()), **fields)
            kept = {key: note for key, note in notes.items() if note != _Note()}
            self._ports.disk.write(_NOTES_FILE, pack(_Notes(by_path=kept)))

        await self._ports.disk.run(change)

    async def check_unused(self, path: str, may_run: tuple[str, ...] | None) -> None:
        """Raise if a container writes to the folder, unless its name begins with one of `may_run`."""
        for writer in await self._ports.engine.list_writers(""):
            is_allowed = may_run is not None and writer.name.startswith(may_run)
            if writer.is_running and not is_allowed and find_shared_source([path], writer.sources):
                raise PreconditionError(
                    f"container {writer.name} writes to {path}: stop it, and try again"
                )

    async def note_departure(self, move: Operation, path: str) -> None:
        """Remember that the folder has the files of a slot that has stopped, and is leaving."""
        await self._change_note(path, slot=move.subject, at=self._ports.clock.wall())

    async def check_replaceable(
        self, operation: Operation, path: str, *, is_of_others: bool = False
    ) -> None:
        """Raise unless the path may get the slot's files.

        A user has asked for a restore, so that sets any files aside, unless they may be those of
        another slot on this node (`is_of_others`).  An empty start sets only the slot's own files
        aside, however new they are.
        """
        kind = await self._files.inspect_folder(path)
        if kind not in (FolderKind.MISSING, FolderKind.EMPTY, FolderKind.FILLED):
            raise PreconditionError(
                f"{path} is {kind} here, where the files of {operation.subject} cannot go: choose "
                "another node, or mount another path"
            )
        is_home = operation.source == operation.node_id
        await self.check_unused(path, operation.task_prefixes if is_home else None)
        restores_copy = operation.action is Action.RESTORE and not operation.starts_empty
        is_asked_for = restores_copy and (is_home or not is_of_others)
        if kind is not FolderKind.FILLED or is_asked_for:
            return
        note = await self._read_note(path)
        if operation.starts_empty:
            if note.slot == operation.subject and not is_of_others:
                return
            raise PreconditionError(
                f"{path} has files already, so {operation.subject} would not start empty: move "
                "that folder away on this node, and try again"
            )
        if note.slot != operation.subject:
            problem = "has other files already, or files with other owners or modes"
        elif newer := await self._files.find_newer(path, note.at):
            problem = f"has changed since {operation.subject} left it ({newer})"
        else:
            return
        raise PreconditionError(
            f"{path} {problem}, and swarmd copies over none: move that folder away on this node"
        )

    async def is_staged(self, operation: Operation, path: str) -> bool:
        """Return whether the operation has new content for the folder."""
        return (await self._read_note(path)).staged_run == operation.run

    async def stage(self, operation: Operation, path: str, size_bytes: int) -> None:
        """Make an empty directory for the folder's new content, if there is room."""
        async with self._staging:
            await self._check_unclaimed(operation, path)
            await self._discard(path)  # after a power cut, a file may only seem complete
            leaving_runs = (await self._read_note(path)).leaving_runs
            other_runs = tuple(run for run in leaving_runs if run != operation.run)
            await self._change_note(path, staged_run=operation.run, leaving_runs=other_runs)
            await self._files.stage_folder(path, operation.run)
        await self.check_room(operation, path, size_bytes)

    async def _check_unclaimed(self, operation: Operation, path: str) -> None:
        """Raise if another open operation has staged content for any of the folder's files."""
        for other_path, note in (await self._ports.disk.run(self._load_notes)).items():
            is_claimed = note.staged_run != operation.run and self._is_open(note.staged_run)
            if is_claimed and find_shared_source([path], [other_path]):
                raise PreconditionError(
                    f"another operation has a new copy of {other_path} on this node: try again "
                    "once `swarmd volume ps` shows that it has ended"
                )

    async def leave(self, operation: Operation, path: str) -> None:
        """Remember that the operation has no new content for the folder."""
        async with self._staging:
            note = await self._read_note(path)
            if note.staged_run == operation.run:  # an interrupted attempt has begun a copy
                await self._discard(path)
            if operation.run not in note.leaving_runs:
                await self._change_note(path, leaving_runs=(*note.leaving_runs, operation.run))

    async def check_confined(self, path: str) -> None:
        """Raise if a running container could lead a copy out of the staged directory."""
        for writer in await self._ports.engine.list_writers(""):
            if writer.is_running and not await self._files.can_fill_staged(path, writer.sources):
                raise PreconditionError(
                    f"container {writer.name} can reach the new copy of {path}, which is unsafe "
                    "before Linux 5.10: stop it or upgrade the kernel, and try again"
                )

    async def stage_empty(self, operation: Operation, path: str, *, is_of_others: bool) -> None:
        """Stage an empty folder, if the path is missing or is a local folder that has files."""
        if await self._files.inspect_folder(path) in (FolderKind.MISSING, FolderKind.FILLED):
            await self.check_replaceable(operation, path, is_of_others=is_of_others)
            await self.stage(operation, path, 0)
        else:
            await self.leave(operation, path)

    async def check_room(self, operation: Operation, path: str, size_bytes: int) -> None:
        """Raise unless the disk of the staged content has room for this much more."""
        with self.open_staged(operation, path) as staged:
            await LocalVolumes(self._ports).check_room(
                staged, size_bytes, is_for_drain=operation.is_for_drain, folder=path
            )

    def open_staged(self, operation: Operation, path: str) -> AbstractContextManager[str]:
        """Yield the directory that `stage` has made, which serves as a volume's path."""
        return self._files.open_staged_folder(path, operation.run)

    @contextlib.contextmanager
    def locate_staged(self, operation: Operation, path: str) -> Iterator[str]:
        """Yield that directory's name in its open parent, for a restore, which makes it anew.

        The name may have become a link, so use it only in calls that do not follow one.
        """
        with self._files.open_staged(path, operation.run) as place:
            yield f"{place}/_data"

    async def _discard(self, path: str) -> None:
        """Remove what is staged for the folder."""
        await self._files.discard_staged(path)
        await self._change_note(path, staged_run="", is_switching=False)

    async def _list_staged(self, operation: Operation) -> list[str]:
        """Return the folders that the operation does not leave.  Raises if one's content is lost."""
        paths = []
        for path in operation.folders:
            note = await self._read_note(path)
            if operation.run in note.leaving_runs:
                continue
            if note.staged_run != operation.run or not self._has_staged_content(operation, path):
                raise PreconditionError(
                    f"what the {operation.title} had prepared for {path} is gone: begin it again"
                )
            paths.append(path)
        return paths

    def _has_staged_content(self, operation: Operation, path: str) -> bool:
        with contextlib.suppress(FileNotFoundError), self.open_staged(operation, path):
            return True
        return False

    async def switch(self, operation: Operation) -> tuple[str, ...]:
        """Put the staged content in place.  Returns a sentence for each folder that had files.

        It is safe to repeat this after a crash.
        """
        remarks = []
        for path in await self._list_staged(operation):
            if not (await self._read_note(path)).is_switching:
                await self.check_replaceable(operation, path)
                now = self._ports.clock.wall()
                await self._change_note(path, slot=operation.subject, at=now, is_switching=True)
            suffix = name_kept_copy("", operation.queued_at)
            if kept := await self._files.switch_folder(path, operation.run, suffix):
                remarks.append(f"the files that {path} had before are now in {kept}")
        return tuple(remarks)

    async def tidy(self) -> None:
        """Remove what operations that have ended have staged."""
        async with self._staging:
            for path, note in (await self._ports.disk.run(self._load_notes)).items():
                open_runs = tuple(filter(self._is_open, note.leaving_runs))
                try:
                    if open_runs != note.leaving_runs:
                        await self._change_note(path, leaving_runs=open_runs)
                    if note.staged_run and not self._is_open(note.staged_run):
                        await self._discard(path)
                except (ProgramError, OSError) as error:
                    extra = {"path": path, "reason": str(error)}
                    log.warning("could not remove an unfinished copy of a folder", extra=extra)
