"""Decides the next version of a mounted folder, from the project's files and the volume's.

A mounted folder such as `./data` may become a volume in the swarm.  A *version* lists the files
that a *client*, a machine that runs `swarmd up`, has sent to that volume.  Services write to the
volume too, so an update is a three-way merge.  Its base is the last version, and its two sides are
the client's files (a `Scan`) and the volume's files.

Each entry has an `origin`, which names the checkout that sent it.  In a writable folder, a file is
deleted only by the checkout that sent it, because another checkout may never have had that file.
"""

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
#: A take-over of a project from Docker Compose copies a checkout's folder into the volume.  The
#: origin of the volume's root is then this prefix, followed by that checkout's name.
_COPY_OF = "copy-of-"


@dataclass(frozen=True, slots=True, kw_only=True)
class Scan:
    """What the client has at a mounted path."""

    #: The id of this checkout of the project; see `name_checkout`.
    origin: str = ""
    entries: dict[str, Entry] = field(default_factory=dict)
    #: When each entry was last written, or arrived on this machine.
    changed_at: dict[str, Timestamp] = field(default_factory=dict)
    databases: list[str] = field(default_factory=list)
    #: For each path that cannot be sent, the reason.
    problems: dict[str, str] = field(default_factory=dict)
    #: The paths that other mounts hide.
    covered: Collection[str] = ()
    #: Whether the entries have real owners.  If not, they name root, and the volume's owners stay.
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

    #: The new version, or None if the volume keeps its current version.
    version: FolderVersion | None = None
    merged: Merge = field(default_factory=lambda: Merge({}, ()))
    #: What the volume has at the paths that the update affects.
    found: Entries = field(default_factory=dict)
    #: The paths that are not sent, because they are older than the volume's own data.
    stale: Collection[str] = ()
    #: The paths that are not deleted, because this checkout may never have had them.
    spared: Collection[str] = ()
    #: The paths that are not sent, because the volume has a database or a special file there.
    untouchable: Collection[str] = ()
    #: The paths that are not sent, because a user has said so, now or before a rollback.
    declined: Collection[str] = ()


def add_mount_points(scan: Scan, parts: Collection[Part], owner: tuple[int, int] | None) -> Scan:
    """Add the directories that `parts`, the subpaths that tasks mount from the volume, need.

    As in Compose, root is the default owner.
    """
    uid, gid = owner or (0, 0)
    # A new directory has no origin, so that no checkout deletes it.
    new_directory = Entry(EntryKind.DIRECTORY, mode=0o755, uid=uid, gid=gid)
    unlisted = {*scan.databases, *scan.problems}
    points: dict[str, Entry] = {}
    for part in parts:
        chain = [part.subpath, *list_parents(part.subpath), ROOT]
        entries = {path: scan.entries.get(path, new_directory) for path in chain}
        is_plain = all(map(is_directory, entries.values())) and unlisted.isdisjoint(chain)
        if is_plain and not part.is_generated:
            points |= entries
    return dataclasses.replace(scan, mount_points=points)


def select_within(paths: Collection[str], tops: Collection[str]) -> set[str]:
    """Return the paths that are at or below one of `tops`."""
    top_set = set(tops)
    if not top_set:
        return set()
    return {path for path in paths if top_set & {ROOT, path, *list_parents(path)}}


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
    # `base` has the entries of the last version, and `wanted` those of the next one.
    base = state.entries
    wanted = {
        path: _build_next_entry(base.get(path), entry, scan) for path, entry in scan.entries.items()
    }

    # Mount points stay even if the client lacks them, and are created if the volume lacks them.
    points = scan.mount_points
    absent_points = points.keys() - inspect(points).keys() if points else set()
    wanted |= {path: base[path] for path in points.keys() & (base.keys() - wanted.keys())}
    wanted |= {path: points[path] for path in absent_points if not is_directory(wanted.get(path))}

    # The scan skips some paths, so their absence from it does not mean that they were deleted.
    unscanned = select_within(base, [*scan.databases, *scan.problems, *scan.covered])
    unscanned |= _find_finder_files(base, scan)

    # At the `kept` paths the volume's file wins, and at the `forced` ones the project's file.
    all_paths = {*base, *wanted}
    kept = select_within(all_paths, keep) - absent_points
    forced = select_within(all_paths, overwrite) - kept - unscanned - {ROOT}
    forced |= absent_points - {ROOT}
    kept |= state.find_declined(wanted) - forced
    kept_by_user = set(kept)

    # A user may clear out the local copy of data that now lives in the swarm.  So an empty local
    # folder deletes nothing in the volume.
    may_delete = bool(scan.entries) if is_read_only else scan.has_files
    removed_locally = base.keys() - wanted.keys() - unscanned
    spared = {
        path
        for path in removed_locally - forced - kept
        if not (may_delete and (is_read_only or base[path].origin == scan.origin))
    }
    wanted |= {path: base[path] for path in unscanned | spared}

    # Compare the paths that would change with what the volume has there now.
    affected = list_affected(base, wanted, forced)
    in_volume = inspect(affected) if affected else {}
    # What the volume has at a covered path stays, because another mount uses it as its mount point.
    kept |= in_volume.keys() & (set(scan.covered) - base.keys())
    differing = {
        path for path in affected if not has_same_content(in_volume.get(path), wanted.get(path))
    }
    untouchable = {path for path, entry in in_volume.items() if entry.kind is EntryKind.UNTOUCHABLE}
    # A take-over may have filled the volume from this very checkout.  The files that the checkout
    # had before then were part of that copy, so they do not count as edits.
    is_copied = ROOT in base and base[ROOT].origin == _COPY_OF + scan.origin
    changed = affected if is_copied else differing
    stale = _find_stale(scan.changed_at, state, changed - kept - untouchable, forced)
    parents_of_kept = {parent for path in kept for parent in list_parents(path)}
    kept |= parents_of_kept & differing

    # A skipped path stays as it is in the last version.
    skipped = stale | untouchable
    wanted = {path: entry for path, entry in wanted.items() if path not in skipped}
    wanted |= {path: base[path] for path in skipped & base.keys()}
    kept &= affected - skipped
    forced &= differing - skipped

    # A path that the volume had before it was ever sent gets no origin, so no checkout deletes it.
    never_sent = (kept | in_volume.keys()) - base.keys()
    for path in wanted.keys() & never_sent:
        wanted[path] = replace(wanted[path], origin="")

    # At a kept path, the merge's base equals `wanted`, so that the merge sees no edit there.
    merge_base = {path: entry for path, entry in base.items() if path not in kept}
    merge_base |= {path: wanted[path] for path in kept & wanted.keys()}
    version = FolderVersion(
        entries=wanted,
        parent=state.version,
        kept=tuple(sorted(kept)),
        forced=tuple(sorted(forced)),
        is_read_only=is_read_only,
        declined=tuple(sorted(kept_by_user & kept & differing)),
    )
    is_needed = state.version or absent_points or not all(map(is_directory, wanted.values()))
    has_changes = wanted != base or forced
    return Update(
        version=version if is_needed and has_changes else None,
        merged=merge(merge_base, wanted, in_volume, forced),
        found=in_volume,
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


def _build_next_entry(old: Entry | None, new: Entry, scan: Scan) -> Entry:
    """Return the next version's entry for a path, from its `old` entry and the scan's `new` one.

    Two checkouts of the same files differ in their times, owners and umasks.  Those are not edits,
    so the old values stay.
    """
    if old is None or old.kind is not new.kind:
        return new
    owner = new if old.origin == new.origin and scan.has_owners else old
    changed_bits = (old.mode ^ new.mode) & ~_GROUP_WRITE
    mode = new.mode if changed_bits else old.mode
    source = old if has_same_content(old, new) else new
    return replace(source, mode=mode, uid=owner.uid, gid=owner.gid, origin=old.origin)


def _find_stale(
    changed_at: Mapping[str, Timestamp], state: FolderState, differing: set[str], forced: set[str]
) -> set[str]:
    """Return the paths that were never sent, and predate the volume's import or take-over.

    A folder that was once copied into the volume must not bring back what was deleted there since.
    """
    # Only an entry with an origin was sent.  The others may come from a take-over, which lists the
    # folder while the application still writes to it.
    sent = {path for path, entry in state.entries.items() if entry.origin}
    never_sent = changed_at.keys() - sent - forced
    stale = {path for path in differing & never_sent if changed_at[path] < state.adopted_at}
    # An old directory is still sent if a file in it is sent.
    needed_parents = {parent for path in differing - stale for parent in list_parents(path)}
    return stale - needed_parents
