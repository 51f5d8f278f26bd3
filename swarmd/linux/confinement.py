"""Keeps a program that walks a volume as root from being led out of it.

A container can swap a directory for a symbolic link, or a file for a device, between two system
calls of that program.  So the program gets a mount namespace in which the kernel follows no link
of the volume, and opens none of its devices.  The program can still read and create links and
device files.

A chroot would not do.  It would have to contain the backup repository and root's key for ssh, and a
link could lead to those.

Before Linux 5.10 the kernel cannot refuse to follow links.  `OldKernel` lists the alternatives.
"""

import contextlib
import ctypes
import logging
import os
import re
import shutil
import stat
import subprocess
from collections.abc import Mapping, Sequence
from enum import Enum, auto
from pathlib import Path

from swarmd.errors import ProgramError

log = logging.getLogger(__name__)

_CLONE_NEWNS = 0x20000
_MS_RDONLY = 0x1
_MS_NOSUID = 0x2
_MS_NODEV = 0x4
_MS_NOEXEC = 0x8
_MS_REMOUNT = 0x20
_MS_NOSYMFOLLOW = 0x100
_MS_BIND = 0x1000
_MS_REC = 0x4000
_MS_SLAVE = 0x80000
_RESTRICTIONS = _MS_NOSYMFOLLOW | _MS_NODEV | _MS_NOSUID | _MS_NOEXEC
_ST_NOSYMFOLLOW = 0x2000
_MNT_DETACH = 0x2
#: This directory lies beside a volume's own, where no container reaches it and where the engine
#: removes it with the volume.
_LINK_TREE = "swarmd-links"
_UPGRADE = "upgrade to Linux 5.10 or later"

_libc = ctypes.CDLL(None, use_errno=True)


class OldKernelError(ProgramError):
    """A program was not started, because the kernel cannot refuse links."""


class OldKernel(Enum):
    """What to do with a program if the kernel cannot refuse to follow links."""

    #: Do not start the program.
    REFUSE = auto()
    #: Run it anyway, because it has a chroot, walks by descriptors, or no container has the volume.
    RUN = auto()
    #: Let it read a tree of hard links to the volume's files, which no container can rearrange.
    READ_LINK_TREE = auto()


def confine_thread(
    volumes: Sequence[str],
    old_kernel: OldKernel = OldKernel.REFUSE,
    binds: Mapping[str, str] | None = None,
) -> None:
    """Restrict these directories for the calling thread and its children, for as long as they live.

    Each key of `binds` is an empty directory, at which they first get the directory of its value.
    Raises ProgramError or OSError.  After READ_LINK_TREE, call `remove_link_trees` even on failure.
    """
    if _libc.unshare(_CLONE_NEWNS):
        raise ProgramError(
            f"swarmd cannot create a mount namespace ({os.strerror(ctypes.get_errno())}): run it "
            "as root, with CAP_SYS_ADMIN and without RestrictNamespaces"
        )
    # The host's mounts and unmounts still propagate here, but this thread's do not reach the host.
    _mount(Path("/"), _MS_REC | _MS_SLAVE)
    for target, source in (binds or {}).items():
        # A path below `/proc/self/fd` leads to a mount of another namespace, and cannot be bound.
        _mount(Path(target), _MS_BIND | _MS_REC, source=Path(source).resolve())
        if not Path(target).samefile(source):
            raise ProgramError(f"{Path(source).resolve()} was replaced meanwhile")
    for volume in (Path(path).resolve() for path in volumes):
        _mount(volume, _MS_BIND | _MS_REC)
        for mount_point in (volume, *list_mounts(volume)):
            _restrict(mount_point)
        # An older kernel ignores the flag.
        if os.statvfs(volume).f_flag & _ST_NOSYMFOLLOW or old_kernel is OldKernel.RUN:
            continue
        if old_kernel is OldKernel.REFUSE:
            raise OldKernelError(f"this kernel cannot keep a copy inside its volume: {_UPGRADE}")
        if os.access(volume, os.W_OK):  # A read-only snapshot cannot be rearranged.
            _mount_link_tree(volume)


def remove_link_trees(volumes: Sequence[str]) -> None:
    """Remove the trees that READ_LINK_TREE has created, even before a crash.  Raises OSError."""
    for tree in (Path(path).resolve().with_name(_LINK_TREE) for path in volumes):
        # `shutil.rmtree` fails on a deep tree.
        if tree.exists() and subprocess.run(["rm", "-rf", tree], check=False).returncode:
            raise OSError(f"could not remove {tree}")


def _mount_link_tree(volume: Path) -> None:
    log.info("this kernel cannot refuse links, so a backup reads a tree of hard links")
    remove_link_trees([str(volume)])
    tree = volume.with_name(_LINK_TREE) / volume.name
    tree.parent.mkdir(0o700)
    # A hard link cannot cross a mount.
    if _libc.umount2(bytes(volume), _MNT_DETACH):
        raise _make_os_error(volume)
    try:
        _link_directory(str(volume), None, tree)
    except (OSError, RecursionError) as error:
        raise ProgramError(
            f"on this kernel a backup needs hard links to the volume's files ({error}): {_UPGRADE}"
        ) from error
    _mount(volume, _MS_BIND, source=tree)
    _restrict(volume)


def _link_directory(name: str, parent: int | None, target: Path) -> None:
    """Recreate a directory at `target`, with hard links to its files.

    Each system call names one entry of an open directory, so no symbolic link is followed.
    """
    directory = os.open(name, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=parent)
    try:
        target.mkdir()
        for entry in os.listdir(directory):  # noqa: PTH208 - a descriptor
            with contextlib.suppress(FileNotFoundError):  # The entry may have been deleted since.
                if stat.S_ISDIR(os.lstat(entry, dir_fd=directory).st_mode):
                    _link_directory(entry, directory, target / entry)
                else:
                    os.link(entry, target / entry, src_dir_fd=directory, follow_symlinks=False)
        status = os.fstat(directory)
        os.chown(target, status.st_uid, status.st_gid)
        shutil.copystat(f"/proc/self/fd/{directory}", target)
    finally:
        os.close(directory)


def _restrict(mount_point: Path) -> None:
    read_only = _MS_RDONLY if os.statvfs(mount_point).f_flag & os.ST_RDONLY else 0
    _mount(mount_point, _MS_REMOUNT | _MS_BIND | _RESTRICTIONS | read_only)


def enter_directory(path: str) -> None:
    """Change a confined thread's working directory to `path`.  Raises ProgramError or OSError.

    A path below `/proc/self/fd` would bypass the thread's mounts, so it is resolved first.
    """
    os.chdir(Path(path).resolve())
    if not Path().samefile(path):
        raise ProgramError(f"{Path.cwd()} was replaced meanwhile")


def list_mounts(directory: Path) -> list[Path]:
    """Return the mount points below the directory.  Parents come before their children."""
    lines = Path("/proc/thread-self/mountinfo").read_bytes().split(b"\n")
    # Column 4 is the mount point, in which special characters are escaped in octal.
    paths = {_unescape(line.split(b" ")[4]) for line in lines if line}
    return sorted(Path(path) for path in paths if directory in Path(path).parents)


def _unescape(field: bytes) -> str:
    return os.fsdecode(re.sub(rb"\\([0-7]{3})", lambda match: bytes([int(match[1], 8)]), field))


def _mount(path: Path, flags: int, source: Path | None = None) -> None:
    if _libc.mount(bytes(source or path), bytes(path), None, ctypes.c_ulong(flags), None):
        raise _make_os_error(path)


def _make_os_error(path: Path) -> OSError:
    number = ctypes.get_errno()
    return OSError(number, os.strerror(number), str(path))
