"""Deletes a database's files from a restored volume, so that its dump can be loaded there.

A *dump* is the output of a backup command such as `pg_dump`.  A volume may hold both a database and
other files.  Before the dump is loaded, the database's paths (the *parts*) must be empty, while the
paths that are mounted for other purposes are *spared*.  This module uses only the `Tree` interface.
"""

import posixpath
from collections.abc import Collection, Iterator

from swarmd.errors import PreconditionError
from swarmd.model.storage.dumped_parts import DumpedParts, is_below
from swarmd.model.storage.folders import HEAD_BYTES, is_database_directory, is_database_file
from swarmd.model.storage.merge import list_parents, sort_paths
from swarmd.ports.trees import ROOT, Entry, EntryKind, Tree


def empty_parts(parts: DumpedParts, volume: Tree) -> None:
    """Empty the parts, which keep their owners and modes.  Raises PreconditionError or OSError."""
    spared = set(parts.spared).difference(list_unspared(parts, volume))
    for path in parts.paths:
        entry = _ensure_present(volume, path, parts.volume)
        if entry.kind is EntryKind.FILE:
            volume.stage(path, b"")
            volume.put(path, entry)
        for inner in list(_list_dumped(volume, path, spared)):
            _remove_tree(volume, inner)
    volume.sync()


def list_unspared(parts: DumpedParts, volume: Tree) -> list[str]:
    """Return the paths in `parts.spared` that must be deleted after all.

    A path is normally spared because it is mounted for something else.  But if it is a database's
    file, or lies in a database's directory, it is deleted with the other files of that database.
    """
    unspared = []
    for path in parts.spared:
        parent, name = posixpath.split(path)
        head = volume.read(path, HEAD_BYTES)
        parent_listings = (volume.list_names(outer) for outer in (*list_parents(path), ROOT))
        is_file = is_database_file(name, head, volume.list_names(parent or ROOT))
        if is_file or any(map(is_database_directory, parent_listings)):
            unspared.append(path)
    return unspared


def has_filled_parts(parts: DumpedParts, volume: Tree) -> bool:
    """Whether anything was written to the parts since `empty_parts`."""
    spared = set(parts.spared).difference(list_unspared(parts, volume))
    return any(
        volume.read(path, 1) or any(_list_dumped(volume, path, spared)) for path in parts.paths
    )


def _ensure_present(volume: Tree, path: str, volume_name: str) -> Entry:
    """Return the entry at a path.  If the backup lacks it, make a directory as Compose would."""
    new_directory = Entry(EntryKind.DIRECTORY, mode=0o755)
    for partial_path in sort_paths([*list_parents(path), path]):
        entry = volume.inspect(partial_path)
        if entry is None:
            volume.put(partial_path, new_directory)
        elif entry.kind is EntryKind.LINK:
            raise PreconditionError(
                f"{partial_path} is a link in volume {volume_name}, so the database's files cannot be told from "
                "the others: mount the link's target instead, and restore again"
            )
    return entry or new_directory


def _list_dumped(volume: Tree, directory: str, spared: Collection[str]) -> Iterator[str]:
    """Yield the entries below `directory` that belong to the database.

    A spared path is left out.  A directory that contains a spared path is replaced by its other
    entries.
    """
    for name in volume.list_names(directory):
        path = posixpath.normpath(f"{directory}/{name}")
        if path in spared:
            continue
        if any(is_below(other, path) for other in spared):
            yield from _list_dumped(volume, path, spared)
        else:
            yield path


def _remove_tree(volume: Tree, top: str) -> None:
    pending = [top]
    while pending:
        if names := volume.list_names(pending[-1]):
            pending += [posixpath.join(pending[-1], name) for name in names]
        else:
            volume.remove(pending.pop())
