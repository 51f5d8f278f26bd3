"""Examines a folder of the host that a task mounts.

Other users and containers may rearrange the folder and its parents meanwhile.  So no symbolic link
is followed, and the folder is read through open directories.
"""

import errno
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
_ACL_ATTRIBUTES = ("system.posix_acl_access", "system.posix_acl_default")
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
    return FolderKind.FILLED if next(_walk_files(folder), None) else FolderKind.EMPTY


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
    """Yield the path, and the directories, regular files and links below it, in a fixed order."""
    with pin(path.parent) as parent:
        status = os.lstat(parent / path.name)
        yield path.name, int(parent.name), "", status
        if not stat.S_ISDIR(status.st_mode):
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
                if stat.S_IFMT(status.st_mode) in (stat.S_IFDIR, stat.S_IFREG, stat.S_IFLNK):
                    yield name, directory, f"{place.removeprefix(path.name)}/{name}", status


def _walk_files(path: Path) -> Iterator[os.stat_result]:
    """Yield the status of each regular file and link at or below the path."""
    return (status for *_, status in _walk(path) if not stat.S_ISDIR(status.st_mode))


def fingerprint(path: str) -> str:
    """See `VolumeFiles.fingerprint_folder`."""
    is_small = sum(status.st_size for status in _walk_files(Path(path))) <= _MAX_READ_BYTES
    digest = hashlib.sha256()
    for name, directory, inner_path, status in _walk(Path(path)):
        if stat.S_ISLNK(status.st_mode):
            content = f"link {os.readlink(name, dir_fd=directory)}"
        elif stat.S_ISDIR(status.st_mode):
            content = "directory"  # its size depends on the file system
        elif is_small:
            content = _hash_file(name, directory)
        else:
            content = f"{status.st_size} bytes at {int(status.st_mtime)}"
        access = _describe_access(name, directory, status)
        digest.update(os.fsencode(f"{inner_path}\0{access}\0{content}\0"))
    return digest.hexdigest()


def _describe_access(name: str, directory: int, status: os.stat_result) -> str:
    """Return an entry's owner, group, mode and ACLs."""
    words = [f"{status.st_uid}:{status.st_gid}", f"{status.st_mode:o}"]
    for attribute in _ACL_ATTRIBUTES:
        try:
            acl = os.getxattr(f"/proc/self/fd/{directory}/{name}", attribute, follow_symlinks=False)
        except OSError as error:
            if error.errno not in (errno.ENODATA, errno.ENOTSUP):
                raise
        else:
            words.append(f"{attribute}={acl.hex()}")
    return " ".join(words)


def _hash_file(name: str, directory: int) -> str:
    with os.fdopen(os.open(name, _FILE, dir_fd=directory), "rb") as file:
        if not stat.S_ISREG(os.fstat(file.fileno()).st_mode):
            raise ProgramError(f"{name} was replaced while it was read: try again")
        return hashlib.sha256(file.read(_MAX_READ_BYTES)).hexdigest()
