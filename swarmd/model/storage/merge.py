"""The three-way merge of a folder: what was last sent, what is wanted, and what the volume has.

The client runs it for the plan.  The node runs it again before a task starts, since the application
may have written meanwhile.
"""

import hashlib
import posixpath
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import NamedTuple, TypeAlias

import msgspec

from swarmd.model.base import Record
from swarmd.ports import Timestamp
from swarmd.ports.trees import ROOT, Entry, EntryKind

#: By relative path.
Entries: TypeAlias = Mapping[str, Entry]
#: None stands for a path with nothing at it.
Changes: TypeAlias = Mapping[str, Entry | None]

#: How the file of a version begins in a store.  Contents are named by their SHA-256.
VERSION_PREFIX = "version-"
#: A folder's list has to fit into one call between nodes.
MAX_ENTRIES = 50_000


class FolderVersion(Record, frozen=True, kw_only=True):
    """A project's folder at one `up`; from `features.FOLDERS_LEVEL` on."""

    entries: Entries = {}
    #: the version that the volume had then.  `kept` and `forced` hold only for the step from it
    parent: str = ""
    #: paths at which the volume stays as it is
    kept: tuple[str, ...] = ()
    #: paths that are written whatever the application has done
    forced: tuple[str, ...] = ()
    #: no service writes to it, so a database is a file like any other
    is_read_only: bool = False
    #: the spec before named no version, so one without a version is its rollback
    follows_unversioned: bool = False
    #: those of `kept` at which a user has dropped the project's change
    declined: tuple[str, ...] = ()

    def encode(self) -> tuple[str, bytes]:
        """Its id, and its file."""
        data = msgspec.json.encode(self, order="deterministic")
        return hashlib.sha256(data).hexdigest()[:16], data


class FolderState(Record, frozen=True, kw_only=True):
    """What a node says of a folder's volume."""

    #: the one that was last applied
    version: str = ""
    #: as they were last sent.  A path with a conflict has its entry of an earlier version
    entries: Entries = {}
    #: when the volume got files of its own, before any version; 0 if it began empty
    adopted_at: Timestamp = 0
    #: the versions in the store
    stored: tuple[str, ...] = ()
    #: the project's changes that a user has dropped.  Unlike `entries`, they outlast a rollback
    declined: Changes = {}

    def find_declined(self, wanted: Entries) -> set[str]:
        """The paths at which `wanted` has such a change."""
        declined = self.declined.items()
        return {path for path, entry in declined if has_same_content(entry, wanted.get(path))}


class FolderQuery(Record, frozen=True, kw_only=True):
    """Asks a node for the `Entries` at `paths`, or without those for the `FolderState`."""

    paths: tuple[str, ...] = ()
    is_read_only: bool = False


class Merge(NamedTuple):
    """The outcome.  Paths with a conflict stay as they are."""

    changes: Changes
    conflicts: Collection[str]


def has_same_content(first: Entry | None, second: Entry | None) -> bool:
    """Owners, modes and times do not count: an entry point may change them."""
    return (first and (first.kind, first.content)) == (second and (second.kind, second.content))


def is_directory(entry: Entry | None) -> bool:
    """Whether there is one."""
    return entry is not None and entry.kind is EntryKind.DIRECTORY


def list_parents(path: str) -> Iterator[str]:
    """From the nearest one up, without the root."""
    while path := path.rpartition("/")[0]:
        yield path


def sort_paths(paths: Iterable[str]) -> list[str]:
    """Each directory before its entries."""
    return sorted(paths, key=lambda path: (path != ROOT, path))


def list_affected(base: Entries, wanted: Changes, forced: Iterable[str] = ()) -> set[str]:
    """The paths of the volume that `merge` has to know."""
    paths = {path for path in {*base, *wanted} if base.get(path) != wanted.get(path)}.union(forced)
    return paths.union(*map(list_parents, paths))


def merge(base: Entries, wanted: Changes, found: Entries, forced: Collection[str] = ()) -> Merge:
    """Take the volume from `base` to `wanted`, wherever the application has changed nothing."""
    changes: dict[str, Entry | None] = {}
    conflicts = set[str]()
    removed = Counter[str]()
    forced = set(forced)
    for path in reversed(sort_paths(list_affected(base, wanted, forced))):
        old = base.get(path)
        new = wanted.get(path)
        there = found.get(path)
        is_forced = path in forced
        if has_same_content(there, new):
            if old and new and there and _get_access(old) != _get_access(new):
                changes[path] = _inherit_access(old, new, there)
        elif not is_forced and (has_same_content(old, new) or not (new or (old and old.origin))):
            continue
        elif there and is_directory(there) and there.size > removed[path]:
            conflicts.update([path] if new else ())
        elif there and there.kind is EntryKind.UNTOUCHABLE:
            conflicts.add(path)
        elif is_forced or has_same_content(there, old):
            changes[path] = new and _inherit_access(old or new, new, there)
            removed[posixpath.dirname(path) or ROOT] += new is None
        else:
            conflicts.add(path)
    return _add_parents(Merge(changes, conflicts), wanted, found)


def _add_parents(merged: Merge, wanted: Changes, found: Entries) -> Merge:
    """Make missing directories again.  Nothing is written below a link or a file."""
    changes = dict(merged.changes)
    conflicts = set(merged.conflicts)
    for path in filter(wanted.get, (*merged.changes, *merged.conflicts)):
        parents = {name: changes.get(name, found.get(name)) for name in list_parents(path)}
        if blocked := [
            name for name in parents if not is_directory(parents[name] or wanted.get(name))
        ]:
            changes.pop(path, None)
            conflicts.update([path], blocked)
        elif path in changes:
            changes |= {name: wanted[name] for name, entry in parents.items() if entry is None}
    return Merge(changes, sorted(conflicts))


def _get_access(entry: Entry) -> tuple[int, int, int]:
    return entry.mode, entry.uid, entry.gid


def _inherit_access(old: Entry, new: Entry, there: Entry | None) -> Entry:
    """The volume's owner and mode stay, unless the project has changed its own."""
    if there is None or there.kind is not new.kind:
        return new
    owner = there if (old.uid, old.gid) == (new.uid, new.gid) else new
    mode = there.mode if old.mode == new.mode else new.mode
    return msgspec.structs.replace(new, mode=mode, uid=owner.uid, gid=owner.gid)
