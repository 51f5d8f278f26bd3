"""Decides the next version of a mounted folder, from the project's files and the volume's."""

import dataclasses
import hashlib
import posixpath
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field

import msgspec

from swarmd.compose.project.mounts import Part
from swarmd.model.storage.folders import FINDER_FILE
from swarmd.model.storage.merge import (
    Entries,
    FolderState,
    FolderVersion,
    Merge,
    has_same_content,
    is_directory,
    list_affected,
    list_parents,
    merge,
)
from swarmd.ports import Timestamp
from swarmd.ports.trees import ROOT, Entry, EntryKind

replace = msgspec.structs.replace
#: The usual umasks differ in this bit, so a difference in it does not count as a change.
_GROUP_WRITE = 0o020
#: After a take-over, the origin of a volume's root is this prefix and the copied checkout's name.
_COPY_OF = "copy-of-"


@dataclass(frozen=True, slots=True, kw_only=True)
class Scan:
    """What the client has at a mounted path."""

    #: tells this checkout of the project from others
    origin: str = ""
    entries: dict[str, Entry] = field(default_factory=dict)
    #: When each entry was last written, or arrived on this machine.
    changed_at: dict[str, Timestamp] = field(default_factory=dict)
    databases: list[str] = field(default_factory=list)
    #: For each path that cannot be sent, the reason.
    problems: dict[str, str] = field(default_factory=dict)
    #: other mounts hide these paths
    covered: Collection[str] = ()
    #: Whether the entries have real owners.  If not, root stands in, and the volume's owners stay.
    has_owners: bool = True
    #: The directories that tasks mount as subpaths, and their parents.  Each entry describes the
    #: directory that is created if the volume has nothing there.
    mount_points: Entries = field(default_factory=dict)

    @property
    def has_files(self) -> bool:
        """Whether there is any entry other than a directory."""
        return not all(map(is_directory, self.entries.values()))


@dataclass(frozen=True, slots=True, kw_only=True)
class Update:
    """What one `up` does with a folder."""

    #: None if the volume's version stays
    version: FolderVersion | None = None
    merged: Merge = field(default_factory=lambda: Merge({}, ()))
    #: what the volume has at the paths in question
    found: Entries = field(default_factory=dict)
    #: not sent, because they are older than the volume's own data
    stale: Collection[str] = ()
    #: not deleted, because this checkout may never have had them
    spared: Collection[str] = ()
    #: not sent, because the volume has a database or a special file there
    untouchable: Collection[str] = ()
    #: not sent, because a user has said so, now or before a rollback
    declined: Collection[str] = ()


def add_mount_points(scan: Scan, parts: Collection[Part], owner: tuple[int, int] | None) -> Scan:
    """Add the directories that these parts need.  As in Compose, root is the default owner."""
    uid, gid = owner or (0, 0)
    # It has no origin, so that no checkout deletes it.
    made = Entry(EntryKind.DIRECTORY, mode=0o755, uid=uid, gid=gid)
    unlisted = {*scan.databases, *scan.problems}
    points: dict[str, Entry] = {}
    for part in parts:
        chain = [part.subpath, *list_parents(part.subpath), ROOT]
        entries = {path: scan.entries.get(path, made) for path in chain}
        is_plain = all(map(is_directory, entries.values())) and unlisted.isdisjoint(chain)
        if is_plain and not part.is_generated:
            points |= entries
    return dataclasses.replace(scan, mount_points=points)


def select_within(paths: Collection[str], tops: Collection[str]) -> set[str]:
    """Return the paths that are at or below one of `tops`."""
    found = set(tops)
    return {path for path in paths if found and found & {ROOT, path, *list_parents(path)}}


def name_checkout(host: str, path: str) -> str:
    """Return the `origin` that a scan of this folder on this host has."""
    return hashlib.sha256(f"{host}:{path}".encode(errors="surrogateescape")).hexdigest()[:8]


def plan_adoption(scan: Scan, state: FolderState, copied_checkout: str = "") -> Update:
    """Plan the version of a volume that an import or a take-over fills.

    The project's files are not written to it.  They only become the base for later edits.
    """
    entries = {path: replace(entry, origin="") for path, entry in scan.entries.items()}
    if copied_checkout and ROOT in entries:
        entries[ROOT] = replace(entries[ROOT], origin=_COPY_OF + copied_checkout)
    kept = tuple(sorted({*entries, *state.entries}))
    missing = {path: entry for path, entry in scan.mount_points.items() if path not in entries}
    version = FolderVersion(entries=entries | missing, parent=state.version, kept=kept)
    return Update(version=version if scan.has_files or missing else None)


def plan_update(
    scan: Scan,
    state: FolderState,
    inspect: Callable[[Collection[str]], Entries],
    *,
    is_read_only: bool = False,
    keep: Collection[str] = (),
    overwrite: Collection[str] = (),
) -> Update:
    """Plan the version that brings the project's edits to the volume.

    `inspect` returns what the volume has at some paths.  The volume's files win at and below the
    paths in `keep`, and the project's files at and below those in `overwrite`.
    """
    base = state.entries
    wanted = {
        path: _carry_over(base.get(path), entry, scan) for path, entry in scan.entries.items()
    }
    points = scan.mount_points
    absent = points.keys() - inspect(points).keys() if points else set()
    wanted |= {path: base[path] for path in points.keys() & base.keys() - wanted.keys()}
    wanted |= {path: points[path] for path in absent if not is_directory(wanted.get(path))}
    unseen = select_within(base, [*scan.databases, *scan.problems, *scan.covered])
    unseen |= _find_finder_files(base, scan)
    kept = select_within({*base, *wanted}, keep) - absent
    forced = select_within({*base, *wanted}, overwrite) - kept - unseen - {ROOT}
    forced |= absent - {ROOT}
    kept |= state.find_declined(wanted) - forced
    chosen = set(kept)
    # A user may clear out the local copy of data that now lives in the swarm.
    may_delete = bool(scan.entries) if is_read_only else scan.has_files
    spared = {
        path
        for path in base.keys() - wanted.keys() - unseen - forced - kept
        if not (may_delete and (is_read_only or base[path].origin == scan.origin))
    }
    wanted |= {path: base[path] for path in unseen | spared}
    affected = list_affected(base, wanted, forced)
    found = inspect(affected) if affected else {}
    kept |= found.keys() & set(scan.covered) - base.keys()  # it serves as the mount point
    differing = {p for p in affected if not has_same_content(found.get(p), wanted.get(p))}
    untouchable = {path for path, entry in found.items() if entry.kind is EntryKind.UNTOUCHABLE}
    # What this very folder had before its take-over came with the last copy, and is no edit.
    is_copied = ROOT in base and base[ROOT].origin == _COPY_OF + scan.origin
    changed = affected if is_copied else differing
    stale = _find_stale(scan.changed_at, state, changed - kept - untouchable, forced)
    kept |= {parent for path in kept for parent in list_parents(path)} & differing
    skipped = stale | untouchable
    wanted = {path: entry for path, entry in wanted.items() if path not in skipped}
    wanted |= {path: base[path] for path in skipped & base.keys()}
    kept = kept & affected - skipped
    forced = forced & differing - skipped
    for path in wanted.keys() & (kept | found.keys()) - base.keys():
        wanted[path] = replace(wanted[path], origin="")
    settled = {path: entry for path, entry in base.items() if path not in kept}
    settled |= {path: wanted[path] for path in kept & wanted.keys()}
    version = FolderVersion(
        entries=wanted,
        parent=state.version,
        kept=tuple(sorted(kept)),
        forced=tuple(sorted(forced)),
        is_read_only=is_read_only,
        declined=tuple(sorted(chosen & kept & differing)),
    )
    is_needed = state.version or absent or not all(map(is_directory, wanted.values()))
    return Update(
        version=version if is_needed and (wanted != base or forced) else None,
        merged=merge(settled, wanted, found, forced),
        found=found,
        stale=[] if is_copied else [path for path in stale if not is_directory(scan.entries[path])],
        spared=[path for path in spared if not is_directory(base[path])],
        untouchable=untouchable,
        declined=version.declined,
    )


def _find_finder_files(base: Entries, scan: Scan) -> set[str]:
    """Return the `.DS_Store` files that were sent earlier, and whose directories still exist.

    They stay in the volume, although no scan lists them.
    """
    return {
        path
        for path in base.keys() - scan.entries.keys()
        if posixpath.basename(path) == FINDER_FILE
        and is_directory(scan.entries.get(posixpath.dirname(path) or ROOT))
    }


def _carry_over(old: Entry | None, new: Entry, scan: Scan) -> Entry:
    """Return the new entry without the times and owners in which checkouts merely differ."""
    if old is None or old.kind is not new.kind:
        return new
    owner = new if old.origin == new.origin and scan.has_owners else old
    mode = new.mode if (old.mode ^ new.mode) & ~_GROUP_WRITE else old.mode
    source = old if has_same_content(old, new) else new
    return replace(source, mode=mode, uid=owner.uid, gid=owner.gid, origin=old.origin)


def _find_stale(
    changed_at: Mapping[str, Timestamp], state: FolderState, differing: set[str], forced: set[str]
) -> set[str]:
    """Return the paths that were never sent, and are older than the volume's adoption.

    A folder that was once copied into the volume must not bring back what was deleted there since.
    """
    # A take-over lists the folder while the application still writes to it.
    sent = {path for path, entry in state.entries.items() if entry.origin}
    unknown = differing & changed_at.keys() - sent - forced
    stale = {path for path in unknown if changed_at[path] < state.adopted_at}
    return stale.difference(*map(list_parents, differing - stale))
