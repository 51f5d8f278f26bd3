"""Lists a mounted folder of the client with its files' digests, and packs its files for upload.

One uploaded state of the files is a *version*.  It goes into the folder's *store*, a volume from
which the node updates the volume that tasks mount.
"""

import contextlib
import hashlib
import os
import platform
import stat
import tarfile
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path

from msgspec.structs import replace

from swarmd.compose.project.mounts import Folder
from swarmd.compose.project.versions import Scan, name_checkout
from swarmd.deploy.tar_streams import TarStream, describe_change, explain_errors, join_pieces
from swarmd.model.storage.folders import (
    FINDER_FILE,
    HEAD_BYTES,
    PLACEHOLDERS,
    is_database_directory,
    is_database_file,
)
from swarmd.model.storage.merge import (
    MAX_ENTRIES,
    VERSION_PREFIX,
    FolderVersion,
    is_directory,
    list_parents,
)
from swarmd.ports.trees import ROOT, Entry, EntryKind

_CHUNK_BYTES = 256 << 10
#: A file takes whole blocks of a disk.
_BLOCK_BYTES = 4096
_MAX_MTIME_NS = 1 << 62


def scan_folder(
    project: Path, folder: Folder, owner: tuple[int, int] | None = None, parts: Collection[str] = ()
) -> Scan:
    """List a folder's entries with their digests, without following links or reading databases.

    `owner` is the uid and gid for files that have no owner of their own, such as those of a commit.
    `parts` are relative paths that are listed even if they are inside a folder that another mount
    covers.
    """
    root = Path(os.path.realpath(folder.path))
    root_name = folder.file_name or ROOT
    origin = name_checkout(platform.node(), str(root))
    covered, skipped = _uncover_parts(root, folder.covered, parts)
    scan = Scan(origin=origin, covered=covered | skipped, has_owners=owner != (0, 0))
    if not os.path.lexists(root):
        return scan
    is_inside = Path(folder.path).is_relative_to(project)
    if is_inside and not root.is_relative_to(project.resolve()):  # the path only seems to be inside
        return Scan(problems={root_name: "it leads out of the project by a link"})
    if not (root.is_file() if folder.file_name else root.is_dir()):
        return Scan(problems={root_name: f"it is no {'file' if folder.file_name else 'folder'}"})
    pending = [(root_name, root, frozenset[str]())]
    while pending:
        name, path, siblings = pending.pop()
        try:
            child_names = _add_entry(scan, name, path, siblings, is_written=folder.is_written)
        except OSError as error:
            scan.problems[name] = str(error.strerror).lower()
        except UnicodeError:
            scan.problems[name.encode(errors="replace").decode()] = "its name is not UTF-8"
        else:
            children = ((f"{name}/{child}".removeprefix("./"), child) for child in child_names)
            pending += [
                (entry_name, path / child, child_names)
                for entry_name, child in children
                if entry_name not in skipped
            ]
        if len(scan.entries) + len(pending) > MAX_ENTRIES:
            return Scan(problems={ROOT: f"it has more than {MAX_ENTRIES:,} files"})
    _drop_placeholders(scan, folder)
    if owner:
        uid, gid = owner
        scan.entries.update(
            {
                entry_name: replace(entry, uid=uid, gid=gid)
                for entry_name, entry in scan.entries.items()
            }
        )
    return scan


def _uncover_parts(
    root: Path, covered: Collection[str], parts: Collection[str]
) -> tuple[set[str], set[str]]:
    """Make the scan enter the covered folders that lead to one of the `parts`.

    A path is *covered* if another mount hides it, and the scan normally does not enter it.

    Return the paths that stay covered, and the entries of the uncovered folders that the scan must
    skip because they lead to no part.
    """
    ancestors = {ancestor for part in parts for ancestor in (ROOT, *list_parents(part))}
    ancestors -= set(parts)
    scanned_paths = ancestors.union(parts)
    skipped = set[str]()
    pending = sorted(ancestors.intersection(covered))
    while pending:
        ancestor = pending.pop()
        with contextlib.suppress(OSError):  # the scan reports it
            children = {
                f"{ancestor}/{child.name}".removeprefix("./")
                for child in (root / ancestor).iterdir()
            }
            skipped |= children - scanned_paths
            pending += children & ancestors
    return set(covered) - ancestors, skipped


def _drop_placeholders(scan: Scan, folder: Folder) -> None:
    """Drop placeholder files, such as `.gitkeep`, if the folder has no other files.

    A database refuses to initialize a directory that is not empty.
    """
    files = [name for name, entry in scan.entries.items() if not is_directory(entry)]
    if not folder.file_name and all(name.rpartition("/")[2] in PLACEHOLDERS for name in files):
        for name in files:
            del scan.entries[name], scan.changed_at[name]


def _add_entry(
    scan: Scan, name: str, path: Path, siblings: Collection[str], *, is_written: bool
) -> frozenset[str]:
    """Add one path to the scan, and return the names of its children that are to be scanned."""
    info = path.lstat()
    child_names = frozenset[str]()
    content = ""
    size = 0
    is_database = False
    if stat.S_ISDIR(info.st_mode):
        # A folder that another mount covers is only a mount point, so its children are skipped.
        children = () if name in scan.covered else path.iterdir()
        kind = EntryKind.DIRECTORY
        child_names = frozenset(child.name for child in children) - {FINDER_FILE}
        is_database = is_written and is_database_directory(child_names)
    elif stat.S_ISLNK(info.st_mode):
        kind = EntryKind.LINK
        content = os.readlink(path)  # noqa: PTH115 - a Path would normalize it
    elif stat.S_ISREG(info.st_mode) and name in scan.covered:
        # Another mount covers this file, so it is sent as an empty mount point.  Its real contents
        # would be readable in the store, although the mount is meant to hide them.
        kind = EntryKind.FILE
        content = hashlib.sha256().hexdigest()
    elif stat.S_ISREG(info.st_mode):
        with path.open("rb") as file:
            is_database = is_written and is_database_file(
                path.name, file.peek(HEAD_BYTES), siblings
            )
            content = "" if is_database else hashlib.file_digest(file, "sha256").hexdigest()
            kind = EntryKind.FILE
            size = file.tell()
    else:
        return child_names  # a socket or a pipe belongs to a process of this machine
    (name + content).encode()  # raises UnicodeError if the name or a link's target is not UTF-8
    if is_database:
        scan.databases.append(name)
        return frozenset()
    mode = 0o777 if kind is EntryKind.LINK else stat.S_IMODE(info.st_mode)
    modified_at = min(max(info.st_mtime_ns, 0), _MAX_MTIME_NS)
    scan.entries[name] = Entry(
        kind, content, mode, info.st_uid, info.st_gid, modified_at, size, scan.origin
    )
    scan.changed_at[name] = info.st_ctime_ns
    return child_names


def pack_version(version: FolderVersion, files: Mapping[Path, Entry]) -> TarStream:
    """Build the archive of a version's manifest and the contents of these files."""
    version_id, data = version.encode()
    contents = {entry.content: (path, entry) for path, entry in files.items()}

    def generate() -> Iterator[bytes]:
        for path, entry in contents.values():
            pieces = _read_unchanged(path, entry) if entry.size else iter(())
            yield from _pack_member(entry.content, entry.size, pieces)
        yield from _pack_member(VERSION_PREFIX + version_id, len(data), iter([data]))

    # The node needs room for each file in the store, and in the volume.
    size = 2 * sum(entry.size + _BLOCK_BYTES for entry in files.values()) + 3 * len(data)
    return TarStream(join_pieces(generate()), size)


def _pack_member(name: str, size: int, pieces: Iterator[bytes]) -> Iterator[bytes]:
    header = tarfile.TarInfo(name)
    header.size = size
    header.mode = 0o600
    yield header.tobuf(tarfile.GNU_FORMAT)
    yield from pieces
    yield bytes(-size % tarfile.BLOCKSIZE)  # pad to a whole block


def _read_unchanged(path: Path, entry: Entry) -> Iterator[bytes]:
    """Yield a file's contents; raise InvalidArgumentError if they changed since the scan."""
    digest = hashlib.sha256()
    with explain_errors(str(path)), path.open("rb") as file:
        while piece := file.read(min(entry.size - file.tell(), _CHUNK_BYTES)):
            digest.update(piece)
            yield piece
    if digest.hexdigest() != entry.content:
        raise describe_change(path)
