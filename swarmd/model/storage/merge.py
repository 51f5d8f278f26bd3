"""Merges a project's uploaded directory (*folder*) into the volume that tasks mount in its place.

The merge is three-way: it compares the last upload, the new upload, and the volume's present files.
Each upload is a *version*, and a second volume, the *store*, holds the versions.  The client runs
the merge for its plan.  The node runs it again before a task starts, since the application may have
written meanwhile.
"""

import hashlib
import posixpath
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import NamedTuple

import msgspec

from swarmd.model.base import Record
from swarmd.ports import Timestamp
from swarmd.ports.trees import ROOT, Entry, EntryKind

#: The files and directories of a folder, by relative path.
type Entries = Mapping[str, Entry]
#: Like `Entries`, but None stands for a path at which there is nothing.
type Changes = Mapping[str, Entry | None]

#: The prefix of a version's file in a store.  The files' contents are named by their SHA-256.
VERSION_PREFIX = "version-"
#: The most entries of a folder, whose list has to fit into one call between nodes.
MAX_ENTRIES = 50_000


class FolderVersion(Record, frozen=True, kw_only=True):
    """A project's folder at one `up`."""

    entries: Entries = {}
    #: the version that the volume had at that `up`; `kept` and `forced` apply only when this
    #: version is merged into a volume that has the parent version
    parent: str = ""
    #: paths at which the volume stays as it is
    kept: tuple[str, ...] = ()
    #: paths that are written regardless of what the application has done
    forced: tuple[str, ...] = ()
    #: whether no service writes to the folder, so that a database is a file like any other
    is_read_only: bool = False
    #: whether the previous spec named no version, so that a spec without one is its rollback
    follows_unversioned: bool = False
    #: those paths of `kept` at which a user has dropped the project's change
    declined: tuple[str, ...] = ()

    def encode(self) -> tuple[str, bytes]:
        """Return the version's id, and the contents of its file."""
        data = msgspec.json.encode(self, order="deterministic")
        return hashlib.sha256(data).hexdigest()[:16], data


class FolderState(Record, frozen=True, kw_only=True):
    """A node's report on a folder's volume."""

    #: the version that was last applied
    version: str = ""
    #: the entries as they were last sent; a path with a conflict has its entry of an earlier
    #: version
    entries: Entries = {}
    #: when the volume got files of its own, before any version; 0 if it began empty
    adopted_at: Timestamp = 0
    #: the versions in the store
    stored: tuple[str, ...] = ()
    #: the project's changes that a user has dropped.  Unlike `entries`, they outlast a rollback
    declined: Changes = {}

    def find_declined(self, wanted: Entries) -> set[str]:
        """Return the paths at which `wanted` has a change that the user has dropped."""
        declined = self.declined.items()
        return {path for path, entry in declined if has_same_content(entry, wanted.get(path))}


class FolderQuery(Record, frozen=True, kw_only=True):
    """A request for the `Entries` at `paths`, or for the `FolderState` if there are no paths."""

    paths: tuple[str, ...] = ()
    is_read_only: bool = False


class Merge(NamedTuple):
    """The outcome of a merge.  Paths with a conflict stay as they are."""

    changes: Changes
    conflicts: Collection[str]


def has_same_content(first: Entry | None, second: Entry | None) -> bool:
    """Compare two entries' kind and content.

    Owners, modes and times do not count, because an entry point may change them.
    """
    if first is None or second is None:
        return first is None and second is None
    return first.kind == second.kind and first.content == second.content


def is_directory(entry: Entry | None) -> bool:
    """Whether there is an entry, and it is a directory."""
    return entry is not None and entry.kind is EntryKind.DIRECTORY


def list_parents(path: str) -> Iterator[str]:
    """Yield the path's parents, from the nearest one up, without the root."""
    while path := path.rpartition("/")[0]:
        yield path


def sort_paths(paths: Iterable[str]) -> list[str]:
    """Sort the paths so that each directory comes before its entries."""
    return sorted(paths, key=lambda path: (path != ROOT, path))


def list_affected(base: Entries, wanted: Changes, forced: Iterable[str] = ()) -> set[str]:
    """Return the paths of the volume that `merge` has to know about."""
    changed = {path for path in {*base, *wanted} if base.get(path) != wanted.get(path)}
    paths = changed.union(forced)
    parents = {parent for path in paths for parent in list_parents(path)}
    return paths | parents


def merge(base: Entries, wanted: Changes, found: Entries, forced: Collection[str] = ()) -> Merge:
    """Take the volume from `base` to `wanted`, wherever the application has changed nothing.

    `found` is what the volume has now.  Paths in `forced` are written in spite of its changes.
    """
    changes: dict[str, Entry | None] = {}
    conflicts = set[str]()
    removed = Counter[str]()  # how many entries of each directory the merge removes
    forced = set(forced)
    # A directory comes after its entries, so that it is known whether it will be empty.
    for path in reversed(sort_paths(list_affected(base, wanted, forced))):
        old = base.get(path)
        new = wanted.get(path)
        current = found.get(path)
        is_forced = path in forced
        if has_same_content(current, new):
            # The volume has the wanted content already, so at most its owner or mode changes.
            if old and new and current and _get_access(old) != _get_access(new):
                changes[path] = _inherit_access(old, new, current)
        elif not is_forced and not _is_changed_by_project(old, new):
            continue
        elif current and is_directory(current) and current.size > removed[path]:
            # The directory keeps some entries, so it can be neither removed nor replaced.
            if new:
                conflicts.add(path)
        elif current and current.kind is EntryKind.UNTOUCHABLE:
            conflicts.add(path)
        elif is_forced or has_same_content(current, old):
            # The application has not touched this path, or the user wants it overwritten.
            if new is None:
                changes[path] = None
                removed[posixpath.dirname(path) or ROOT] += 1
            else:
                changes[path] = _inherit_access(old or new, new, current)
        else:
            conflicts.add(path)
    return _add_parents(Merge(changes, conflicts), wanted, found)


def _is_changed_by_project(old: Entry | None, new: Entry | None) -> bool:
    """Whether the project asks for other content at a path, or for its removal.

    The project removes only what it has sent itself.  An entry without an `origin` was in the
    volume before, and stays.
    """
    if new is None:
        return old is not None and bool(old.origin)
    return not has_same_content(old, new)


def _add_parents(merged: Merge, wanted: Changes, in_volume: Entries) -> Merge:
    """Create missing parent directories again.  Nothing is written below a link or a file."""
    changes = dict(merged.changes)
    conflicts = set(merged.conflicts)
    for path in (*merged.changes, *merged.conflicts):
        if wanted.get(path) is None:
            continue
        # These are the path's parents as the merge leaves them, with None for a missing one.
        parents = {name: changes.get(name, in_volume.get(name)) for name in list_parents(path)}
        blocked = [name for name in parents if not is_directory(parents[name] or wanted.get(name))]
        if blocked:
            changes.pop(path, None)
            conflicts.update((path, *blocked))
        elif path in changes:
            changes |= {name: wanted[name] for name, entry in parents.items() if entry is None}
    return Merge(changes, sorted(conflicts))


def _get_access(entry: Entry) -> tuple[int, int, int]:
    return entry.mode, entry.uid, entry.gid


def _inherit_access(old: Entry, new: Entry, current: Entry | None) -> Entry:
    """Return `new` with the volume's owner and mode, unless the project has changed those."""
    if current is None or current.kind is not new.kind:
        return new
    owner = current if (old.uid, old.gid) == (new.uid, new.gid) else new
    mode = current.mode if old.mode == new.mode else new.mode
    return msgspec.structs.replace(new, mode=mode, uid=owner.uid, gid=owner.gid)
