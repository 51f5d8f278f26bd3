"""Examines a folder of the host that a task mounts.

Other users and containers may rearrange the folder and its parents meanwhile.  So no symbolic link
is followed, and the folder is read through open directories.
"""

import hashlib
import os
import re
import stat
from collections.abc import Iterator
from pathlib import Path

from swarmd.errors import ProgramError
from swarmd.linux.confinement import list_mounts
from swarmd.linux.storage.file_systems import list_network_file_systems
from swarmd.linux.storage.staging import is_own_entry, pin
from swarmd.ports.volumes import FolderKind

#: A fingerprint covers the content of a folder up to this size, and else the times of its files.
_MAX_READ_BYTES = 64 << 20
#: Without O_NONBLOCK, a file that was swapped for a pipe would block the call.
_FILE = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK
#: The name of an entry, its open directory, its path within the folder, and its status.
_Entry = tuple[str, int, str, os.stat_result]


def inspect(path: str) -> FolderKind:
    """See `VolumeFiles.inspect_folder`."""
    folder = Path(path)
    if _is_on_network(folder):
        return FolderKind.SHARED
    if (real := folder.resolve()) != folder:
        if real.exists() and not (real.is_dir() or real.is_file()):
            return FolderKind.SPECIAL
        raise ProgramError(f"{path} leads through a link: mount {real} instead")
    if not folder.exists():
        return FolderKind.MISSING
    if not folder.is_dir():
        return FolderKind.FILE if folder.is_file() else FolderKind.SPECIAL
    if mount_points := list_mounts(folder):
        raise ProgramError(f"{mount_points[0]} is a mount inside {path}: mount the two separately")
    return FolderKind.FILLED if next(_walk(folder), None) else FolderKind.EMPTY


def _is_on_network(path: Path) -> bool:
    """Return whether the path, or its nearest parent that exists, is on a network file system."""
    existing = next(place for place in (path, *path.parents) if place.exists())
    descriptor = os.open(existing, os.O_PATH)
    try:
        info = Path(f"/proc/self/fdinfo/{descriptor}").read_text()
    finally:
        os.close(descriptor)
    (mount_id,) = re.findall(r"^mnt_id:\s*(\d+)$", info, re.MULTILINE)
    mounts = Path("/proc/self/mountinfo").read_text(errors="replace")
    kinds = re.findall(rf"^{mount_id} .* - (\S+) ", mounts, re.MULTILINE)
    return not set(kinds).isdisjoint(list_network_file_systems())


def _walk(path: Path) -> Iterator[_Entry]:
    """Yield the regular files and the links at or below the path, in a fixed order."""
    with pin(path.parent) as parent:
        status = os.lstat(parent / path.name)
        if not stat.S_ISDIR(status.st_mode):
            yield path.name, int(parent.name), "", status
            return
        for place, folders, files, directory in os.fwalk(path.name, dir_fd=int(parent.name)):
            if place == path.name:
                folders[:] = (name for name in folders if not is_own_entry(path, name))
            folders.sort()
            for name in sorted((*folders, *files)):
                try:
                    status = os.lstat(name, dir_fd=directory)
                except FileNotFoundError:
                    continue
                if stat.S_ISREG(status.st_mode) or stat.S_ISLNK(status.st_mode):
                    yield name, directory, f"{place.removeprefix(path.name)}/{name}", status


def fingerprint(path: str) -> str:
    """See `VolumeFiles.fingerprint_folder`."""
    is_small = sum(status.st_size for *_, status in _walk(Path(path))) <= _MAX_READ_BYTES
    digest = hashlib.sha256()
    for name, directory, inner_path, status in _walk(Path(path)):
        if stat.S_ISLNK(status.st_mode):
            content = f"link {os.readlink(name, dir_fd=directory)}"
        else:
            content = _hash_file(name, directory) if is_small else f"at {int(status.st_mtime)}"
        digest.update(os.fsencode(f"{inner_path}\0{status.st_size}\0{content}\0"))
    return digest.hexdigest()


def _hash_file(name: str, directory: int) -> str:
    with os.fdopen(os.open(name, _FILE, dir_fd=directory), "rb") as file:
        if not stat.S_ISREG(os.fstat(file.fileno()).st_mode):
            raise ProgramError(f"{name} was replaced while it was read: try again")
        return hashlib.sha256(file.read(_MAX_READ_BYTES)).hexdigest()
