"""Finds which of a slot's host folders a backup can save, and which of them it has.

A *slot* is one replica of a service.  `host_folders` explains the other terms.
"""

from collections.abc import Iterator
from typing import NamedTuple

from swarmd.errors import ProgramError
from swarmd.model.storage.host_folders import name_in_backup
from swarmd.model.storage.operation import Operation
from swarmd.ports.bundle import Ports
from swarmd.ports.volumes import FolderKind, Snapshot


class FolderSurvey(NamedTuple):
    """What a backup does with each of the slot's folders."""

    #: the folders that it saves
    saved: tuple[str, ...] = ()
    #: those of them that have files
    filled: tuple[str, ...] = ()
    #: the paths that have nothing for a backup to save, such as a folder on NFS
    empty: tuple[str, ...] = ()
    #: a sentence for each folder whose files it does not save
    warnings: tuple[str, ...] = ()


async def survey_folders(ports: Ports, backup: Operation) -> FolderSurvey:
    """Examine the folders of a backup.  Raises OSError."""
    kinds = {}
    warnings = []
    for path in backup.folders:
        try:
            kinds[path] = await ports.volume_files.inspect_folder(path)
        except ProgramError as error:
            warnings.append(f"the backup leaves out {path}, because {error}")
    for path, kind in kinds.items():
        if kind is FolderKind.FILE:
            warnings.append(f"the backup leaves out {path}, which is {kind}: mount its folder")
        elif kind is FolderKind.SHARED:
            warnings.append(f"the backup leaves out {path}, which is {kind}")

    def select(*wanted: FolderKind) -> tuple[str, ...]:
        return tuple(path for path, kind in kinds.items() if kind in wanted)

    return FolderSurvey(
        saved=select(FolderKind.FILLED, FolderKind.EMPTY),
        filled=select(FolderKind.FILLED),
        empty=select(FolderKind.EMPTY, FolderKind.MISSING, FolderKind.SPECIAL, FolderKind.SHARED),
        warnings=tuple(warnings),
    )


def list_held_folders(restore: Operation, files: Snapshot | None) -> list[str]:
    """Return those of the operation's folders that the backup has."""
    return [path for path in restore.folders if files and name_in_backup(path) in files.volumes]


def list_missing_folders(restore: Operation, files: Snapshot | None) -> list[str]:
    """Return those of the operation's folders that the backup lacks."""
    held = list_held_folders(restore, files)
    return [path for path in restore.folders if path not in held]


def describe_missing_folders(restore: Operation, files: Snapshot | None) -> Iterator[str]:
    """Warn of the folders that a restore does not bring back."""
    if missing := list_missing_folders(restore, files):
        yield f"this backup has nothing of {', '.join(missing)}: a restore leaves that as it is"
