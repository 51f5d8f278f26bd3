"""Merges an uploaded version of a project's directory into the volume that tasks mount.

A *folder* is a directory of a Compose project that services mount.  `swarmd up` uploads each state
of it as a *version*.  The versions are kept in the folder's *store*, a second volume with these
files:

    record         the version that the volume has, and the journal of a merge under way
    versions       the ids of the versions, oldest first
    version-ID     a `FolderVersion`
    SHA256         a file's content, named by its hash, that a client sent or a merge replaced
    replaced/ID/…  the application's files that a user chose to overwrite; never deleted
    empty          an empty directory, mounted in place of the store to hide it from a task

A merge changes the volume only when all new files and its journal are on the disk.  A service could
mount the store writable, so nothing in it is trusted.

All functions here block, and access files only through the `Tree` interface.
"""

import functools
import posixpath
import re
from collections.abc import Collection, Iterable

import msgspec

from swarmd.errors import PreconditionError
from swarmd.lib.decoding import UNREADABLE
from swarmd.model.base import Record
from swarmd.model.storage.folders import (
    EMPTY,
    HEAD_BYTES,
    REPLACED,
    UNKNOWN_VERSION,
    is_database_directory,
    is_database_file,
)
from swarmd.model.storage.merge import (
    VERSION_PREFIX,
    Changes,
    Entries,
    FolderState,
    FolderVersion,
    has_same_content,
    is_directory,
    list_affected,
    list_parents,
    merge,
    sort_paths,
)
from swarmd.ports.trees import ROOT, Entry, EntryKind, Tree

replace = msgspec.structs.replace

#: How many versions a store keeps.  This exceeds the number of revisions that a stack keeps.
MAX_VERSIONS = 25
_RECORD = "record"
_VERSIONS = "versions"
_MAX_RECORD_BYTES = 64 << 20
_CONTENT_NAME = re.compile("[0-9a-f]{64}")


class _Record(Record, frozen=True, kw_only=True):
    """The store's record of what its volume contains."""

    state: FolderState = FolderState()
    #: the entries that an interrupted merge may have written
    journal: Changes = {}
    #: the version that the volume had before the last merge
    previous: str = ""
    #: what the application had at the paths that the last merge overwrote by force
    displaced: Changes = {}


def _load[T](store: Tree | None, name: str, type_: type[T]) -> T | None:
    """Decode a JSON file of the store, or return None if it is missing.

    Raises PreconditionError.
    """
    data = store.read(name, _MAX_RECORD_BYTES) if store else b""
    try:
        return msgspec.json.decode(data, type=type_) if data else None
    except UNREADABLE as error:
        raise PreconditionError(
            f"the file {name} of its store is damaged: restore the service from a backup"
        ) from error


def _make_private_entry(store: Tree, kind: EntryKind) -> Entry:
    """Return an entry that only the store's owner can access."""
    root = store.inspect(ROOT) or Entry(kind)
    return Entry(kind, mode=0o600 if kind is EntryKind.FILE else 0o700, uid=root.uid, gid=root.gid)


def _save(store: Tree, name: str, value: object) -> None:
    """Write a JSON file to the store, atomically and durably."""
    store.stage(name, msgspec.json.encode(value))
    store.sync()
    store.put(name, _make_private_entry(store, EntryKind.FILE))
    store.sync()


def _load_record(volume: Tree | None, store: Tree | None) -> _Record:
    """Load the store's record, including what an interrupted merge has already written."""
    if volume is None or volume.is_new():
        return _Record()
    record = _load(store, _RECORD, _Record)
    if record is None:
        # The volume has files from before any version: note when it was created or imported.
        adopted_at = volume.get_arrival_time() if volume.list_names() else 0
        return _Record(state=FolderState(adopted_at=adopted_at))
    written: dict[str, Entry | None] = {}
    for path, entry in record.journal.items():
        actual = volume.inspect(path)
        if actual is None:
            written[path] = None  # A path whose kind changes is missing for a moment.
        elif has_same_content(actual, entry):
            written[path] = entry
    entries = _apply_changes(record.state.entries, written)
    return replace(record, state=replace(record.state, entries=entries))


def _apply_changes(entries: Entries, changes: Changes) -> Entries:
    """Return the entries with the changes applied; a change to None deletes its path."""
    return {path: entry for path, entry in {**entries, **changes}.items() if entry}


def read_state(volume: Tree | None, store: Tree | None) -> FolderState:
    """Read a folder's state and stored versions.  Pass None for a volume that does not exist."""
    stored = _load(store, _VERSIONS, tuple[str, ...]) or ()
    return replace(_load_record(volume, store).state, stored=stored)


def load_version(store: Tree, version_id: str) -> FolderVersion | None:
    """Load a version; None if the store lacks it.  Raises PreconditionError."""
    return _load(store, VERSION_PREFIX + version_id, FolderVersion)


def has_version(version_id: str, store: Tree) -> bool:
    """Return whether the store has that version."""
    return bool(store.read(VERSION_PREFIX + version_id, 1))


def forget_record(store: Tree) -> None:
    """Delete the store's record, after the volume was filled from elsewhere.

    The record describes the volume's former content.  Without it, the next merge deletes no file.
    """
    if store.inspect(_RECORD):
        store.remove(_RECORD)
        store.sync()


def make_empty_directory(store: Tree) -> None:
    """Create the empty directory that a task mounts to hide the store's files."""
    if store.inspect(EMPTY) is None:
        store.put(EMPTY, _make_private_entry(store, EntryKind.DIRECTORY))


def inspect_paths(volume: Tree, paths: Iterable[str], *, is_read_only: bool) -> Entries:
    """Return the entries at these paths.

    A path that belongs to a database is reported as untouchable, even if nothing is there yet.
    """
    list_names = functools.cache(lambda path: frozenset(volume.list_names(path)))
    is_database = functools.cache(lambda path: is_database_directory(list_names(path)))

    def belongs_to_database(path: str) -> bool:
        if any(map(is_database, (ROOT, path, *list_parents(path)))):
            return True
        parent, name = posixpath.split(path)
        return is_database_file(name, volume.read(path, HEAD_BYTES), list_names(parent or ROOT))

    root = volume.inspect(ROOT)
    is_owned_by_root = root is None or root.uid == 0
    if is_owned_by_root and not list_names(ROOT):
        # The engine has just created the volume.  Its top directory is reported as missing, so that
        # the merge gives it the owner of the project's folder.
        return {}
    existing = {}
    for path in paths:
        if not is_read_only and belongs_to_database(path):
            existing[path] = Entry(EntryKind.UNTOUCHABLE)
        elif entry := volume.inspect(path):
            existing[path] = entry
    return existing


def add_to_store(incoming: Tree, store: Tree) -> None:
    """Move a client's version and contents into the store, and prune the oldest versions."""
    store.put(ROOT, _make_private_entry(store, EntryKind.DIRECTORY))
    names = incoming.list_names()
    new_versions = [
        name.removeprefix(VERSION_PREFIX) for name in names if name.startswith(VERSION_PREFIX)
    ]
    # Validate everything before anything is moved.
    for name in names:
        if name.startswith(VERSION_PREFIX):
            _load(incoming, name, FolderVersion)
        elif not _CONTENT_NAME.fullmatch(name):
            raise PreconditionError(
                "only `swarmd up` fills this volume: name the volume that has the folder's files"
            )
    for name in names:
        incoming.move(name, store)
    record = _load(store, _RECORD, _Record) or _Record()
    stored_versions = _load(store, _VERSIONS, list[str]) or []
    older_versions = [version for version in stored_versions if version not in new_versions]
    versions = [*older_versions, *new_versions]
    needed = {*versions[-MAX_VERSIONS:], record.state.version, record.previous}
    _save(store, _VERSIONS, [version for version in versions if version in needed])
    if not needed.issuperset(versions):
        _prune(store, record, needed)


def _prune(store: Tree, record: _Record, versions: Collection[str]) -> None:
    """Delete the stored files that neither these versions nor the record refer to."""
    needed = {entry.content for entry in record.displaced.values() if entry}
    for name in (VERSION_PREFIX + version for version in versions):
        version = _load(store, name, FolderVersion) or FolderVersion()
        needed.add(name)
        needed.update(entry.content for entry in version.entries.values())
    for name in set(store.list_names()) - needed:
        if name.startswith(VERSION_PREFIX) or _CONTENT_NAME.fullmatch(name):
            store.remove(name)


def apply_version(version_id: str, volume: Tree, store: Tree) -> str:
    """Merge the version `version_id` into the volume, and return a warning, or "" if there is none.

    Raises PreconditionError or OSError.
    """
    is_new = volume.is_new()
    record = _load_record(volume, store)
    is_applied = record.state.version == version_id and not record.journal
    if version_id == UNKNOWN_VERSION or is_applied:
        return ""
    version = load_version(store, version_id)
    if not version_id:
        # The spec names no version.  That removes the project's files only if it is a rollback to
        # the spec from before the first version.
        if record.state.version and not _began_unversioned(store):
            return ""
        version = FolderVersion()
    if version is None:
        problem = "this node lacks that version of the project's files: run `swarmd up`"
        if is_new:
            raise PreconditionError(problem)
        return problem  # this can happen after an older backup was restored
    if is_new:
        _save(store, _RECORD, record)  # any earlier record is of a removed volume
    skipped = _merge_into(volume, store, record, version_id, version)
    return f"{len(skipped)} files stay as they are, such as {min(skipped)}" if skipped else ""


def _began_unversioned(store: Tree) -> bool:
    """Return whether one of the stored versions has replaced a spec that named no version.

    A rollback may return to that spec.  All versions are checked, since a rollback may skip several.
    """
    names = (VERSION_PREFIX + version for version in _load(store, _VERSIONS, list[str]) or ())
    versions = (_load(store, name, FolderVersion) for name in names)
    return any(version and version.follows_unversioned for version in versions)


def _merge_into(
    volume: Tree, store: Tree, record: _Record, version_id: str, version: FolderVersion
) -> Collection[str]:
    """Merge a version into the volume, and return the paths that could not be changed.

    This is a three-way merge of `base` (the project's files as they were last applied), `wanted`
    (the project's files in the new version) and `existing` (what the volume has now).
    """
    state = record.state
    is_at_parent = record.state.version == version.parent
    # The user's choices were made against the version's parent, and apply only on top of it.  At a
    # *kept* path the volume stays as it is.  A *forced* path is overwritten, whatever the
    # application wrote there.  A *declined* path is a kept path at which the user has dropped the
    # project's change.  Only that last choice is remembered for later merges.
    kept = version.kept if is_at_parent else ()
    forced = version.forced if is_at_parent else ()
    declined = state.find_declined(version.entries).difference(forced)
    if is_at_parent:
        declined.update(version.declined)
        state = replace(state, declined={path: version.entries.get(path) for path in declined})
    # At kept and declined paths, the base gets the new entry, so that the merge sees no change.
    unchanged = {path: version.entries.get(path) for path in (*kept, *declined)}
    base = _apply_changes(state.entries, unchanged)
    # A rollback to the previous version also restores what the last merge overwrote by force.
    is_rollback = version_id == record.previous
    wanted = _apply_changes(version.entries, record.displaced if is_rollback else {})
    affected = list_affected(base, wanted, forced)
    existing = inspect_paths(volume, affected, is_read_only=version.is_read_only)
    merged = merge(base, wanted, existing, forced)
    displaced = {
        path: existing.get(path)
        for path in merged.changes.keys() & forced
        if not has_same_content(existing.get(path), base.get(path))
    }
    changes = _stage(volume, store, merged.changes, existing)
    displaced_entries = {path: entry for path, entry in displaced.items() if entry}
    _back_up_displaced(volume, store, f"{REPLACED}/{version_id}", displaced_entries)
    if record.journal and is_at_parent:  # an interrupted merge has already overwritten these
        displaced |= record.displaced
    record = replace(record, previous=state.version, displaced=displaced)
    _save(store, _RECORD, replace(record, journal={path: wanted.get(path) for path in changes}))
    written = _write(volume, changes, existing)
    skipped = {*merged.conflicts, *(merged.changes.keys() - written)}
    entries = _apply_changes(version.entries, {path: base.get(path) for path in skipped})
    state = replace(state, version=version_id, entries=entries)
    _save(store, _RECORD, replace(record, state=state, journal={}))
    return skipped


def _stage(volume: Tree, store: Tree, changes: Changes, existing: Entries) -> Changes:
    """Stage the new contents in the volume, and save the old ones in the store.

    Returns the changes for which both succeeded.  `Tree.stage` returns the checksum of what it has
    copied, so another checksum than expected means that the source has changed or is damaged.
    """
    stored_checksums = set(store.list_names())
    staged_checksums = set[str]()
    ready = {}
    for path, new in changes.items():
        old = existing.get(path)
        if not has_same_content(old, new):
            if old and old.kind is EntryKind.FILE and old.content not in stored_checksums:
                if store.stage(old.content, (volume, path)) != old.content:
                    continue
                stored_checksums.add(old.content)
                staged_checksums.add(old.content)
            is_file = new is not None and new.kind is EntryKind.FILE
            if new and is_file and volume.stage(path, (store, new.content)) != new.content:
                continue
        ready[path] = new
    if staged_checksums:
        store.sync()
    private_entry = _make_private_entry(store, EntryKind.FILE)
    for name in sorted(staged_checksums):
        store.put(name, private_entry)
    return ready


def _back_up_displaced(volume: Tree, store: Tree, directory: str, entries: Entries) -> None:
    """Copy these entries of the volume to a directory of the store, without overwriting a copy."""
    private = _make_private_entry(store, EntryKind.DIRECTORY)
    for path, entry in entries.items():
        copy = f"{directory}/{path}"
        for parent in sort_paths(list_parents(copy)):
            store.put(parent, private)
        while (earlier := store.inspect(copy)) and not has_same_content(earlier, entry):
            copy += "~"
        if entry.kind is EntryKind.FILE:
            store.stage(copy, (volume, path))
        store.put(copy, entry)


def _write(volume: Tree, changes: Changes, existing: Entries) -> set[str]:
    """Write the changes to the volume, and return the changed paths.

    Another task may be running, so each path is checked again first.
    """
    expected = dict(existing)
    paths = sort_paths(changes)
    done = set[str]()
    # First remove what is deleted or changes its kind, children before their parents.
    for path in reversed(paths):
        old = existing.get(path)
        new = changes[path]
        if old and path != ROOT and (new is None or new.kind is not old.kind):
            actual = volume.inspect(path)
            if actual is None or not has_same_content(actual, old):
                continue
            is_nonempty_directory = is_directory(actual) and actual.size
            if not is_nonempty_directory:
                volume.remove(path)
                del expected[path]
    # Then write the new entries, wherever a path still has the expected content.
    for path in paths:
        old = expected.get(path)
        new = changes[path]
        # A path is not writable if its old entry had to go, but the loop above has left it.
        is_writable = old is None or (new is not None and new.kind is old.kind)
        if path == ROOT or (is_writable and has_same_content(volume.inspect(path), old)):
            if new:
                volume.put(path, new)
            done.add(path)
    return done
