"""Keeps a program that walks a volume as root from being led out of it.

A container can swap a directory for a symbolic link, or a file for a device, between two system
calls of that program.  So the program gets a mount namespace in which the kernel follows no link
of the volume, and opens none of its devices.  It can still read and create both.

A chroot would have to hold the repository and root's key for ssh, and a link could lead to those.
"""

import ctypes
import os
import re
from collections.abc import Sequence
from pathlib import Path

from swarmd.errors import ProgramError

_CLONE_NEWNS = 0x20000
_MS_RDONLY, _MS_NOSUID, _MS_NODEV, _MS_NOEXEC, _MS_REMOUNT = 0x1, 0x2, 0x4, 0x8, 0x20
_MS_NOSYMFOLLOW, _MS_BIND, _MS_REC, _MS_SLAVE = 0x100, 0x1000, 0x4000, 0x80000
_RESTRICTIONS = _MS_NOSYMFOLLOW | _MS_NODEV | _MS_NOSUID | _MS_NOEXEC
_ST_NOSYMFOLLOW = 0x2000

_libc = ctypes.CDLL(None, use_errno=True)


def confine_thread(volumes: Sequence[str]) -> None:
    """Restrict these directories for the calling thread and its children, for as long as they live.

    Raises ProgramError or OSError.
    """
    if _libc.unshare(_CLONE_NEWNS):
        raise ProgramError(
            f"swarmd cannot create a mount namespace ({os.strerror(ctypes.get_errno())}): run it "
            "as root, with CAP_SYS_ADMIN and without RestrictNamespaces"
        )
    # The host's mounts and unmounts still arrive here, and none of these reaches the host.
    _mount(Path("/"), _MS_REC | _MS_SLAVE)
    for volume in (Path(path).resolve() for path in volumes):
        _mount(volume, _MS_BIND | _MS_REC)
        for mount_point in (volume, *_list_mounts_below(volume)):
            _restrict(mount_point)


def _restrict(mount_point: Path) -> None:
    read_only = _MS_RDONLY if os.statvfs(mount_point).f_flag & os.ST_RDONLY else 0
    _mount(mount_point, _MS_REMOUNT | _MS_BIND | _RESTRICTIONS | read_only)
    # An older kernel ignores the flag.
    if not os.statvfs(mount_point).f_flag & _ST_NOSYMFOLLOW:
        raise ProgramError(
            "this kernel cannot keep a copy inside its volume: upgrade to Linux 5.10 or later"
        )


def _list_mounts_below(directory: Path) -> list[Path]:
    """Parents come before their children."""
    lines = Path("/proc/thread-self/mountinfo").read_bytes().split(b"\n")
    paths = {_unescape(line.split(b" ")[4]) for line in lines if line}
    return sorted(Path(path) for path in paths if path.startswith(f"{directory}/"))


def _unescape(field: bytes) -> str:
    return os.fsdecode(re.sub(rb"\\([0-7]{3})", lambda match: bytes([int(match[1], 8)]), field))


def _mount(path: Path, flags: int) -> None:
    if _libc.mount(bytes(path), bytes(path), None, ctypes.c_ulong(flags), None):
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number), str(path))
