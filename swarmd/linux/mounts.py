"""Mounts, recognises and unmounts file systems that are never swapped to disk.

tmpfs is swapped like any memory of a program, unless it is mounted with `noswap` (Linux 6.4).  Older
kernels have ramfs, which is never swapped and has no limit in size.
"""

import ctypes
import errno
import os
from pathlib import Path

#: noexec is not set, because a config may be a script, and from version 25 on the engine keeps
#: these flags on a bind mount.
_FLAGS = 2 | 4  # nosuid, nodev
_DETACH = 2
#: Every container may read files with this SELinux label, so the files' modes decide who does.
_LABEL = "system_u:object_r:container_file_t:s0"
#: Writing a label to this file succeeds if SELinux's policy knows the label.
_SELINUX = Path("/sys/fs/selinux/context")

_libc = ctypes.CDLL(None, use_errno=True)


def mount_memory(folder: Path) -> None:
    """Mount a file system that is never swapped on `folder`.

    Other users may traverse it, but not list it.  Raises OSError.
    """
    options = "mode=0711" + (f',context="{_LABEL}"' if _has_labels() else "")
    try:
        _mount("tmpfs", folder, f"noswap,{options}")
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
        _mount("ramfs", folder, options)


def unmount(folder: Path) -> None:
    """Detach the newest mount on `folder`; processes that use it keep it until they end."""
    if _libc.umount2(os.fsencode(folder), _DETACH):
        raise _make_os_error(folder)


def is_memory(descriptor: int) -> bool:
    """Whether an open folder lies in a file system that never leaves memory.

    It reads the table of mounts, because statfs does not report `noswap`.
    """
    lines = Path(f"/proc/self/fdinfo/{descriptor}").read_text().splitlines()
    mount_id = next(line.split()[1] for line in lines if line.startswith("mnt_id:"))
    with Path("/proc/self/mountinfo").open() as mounts:
        mount_line = next((line for line in mounts if line.startswith(f"{mount_id} ")), "")
    # The line ends with ` - TYPE SOURCE OPTIONS`.
    kind, _, options = mount_line.rpartition(" - ")[2].strip().partition(" ")
    is_noswap = "noswap" in options.rpartition(" ")[2].split(",")
    return kind == "ramfs" or (kind == "tmpfs" and is_noswap)


def label_for_containers(file: Path) -> None:
    """Let containers use a file on a disk, if SELinux is present."""
    if _has_labels():
        os.setxattr(file, "security.selinux", _LABEL.encode())


def _has_labels() -> bool:
    """Whether SELinux is present and knows the containers' label.  It refuses unknown labels."""
    try:
        _SELINUX.write_text(_LABEL)
    except OSError as error:
        return error.errno not in {errno.ENOENT, errno.EINVAL}
    return True


def _mount(kind: str, folder: Path, options: str) -> None:
    target = os.fsencode(folder)
    if _libc.mount(b"swarmd", target, kind.encode(), ctypes.c_ulong(_FLAGS), options.encode()):
        raise _make_os_error(folder)


def _make_os_error(folder: Path) -> OSError:
    number = ctypes.get_errno()
    return OSError(number, os.strerror(number), str(folder))
