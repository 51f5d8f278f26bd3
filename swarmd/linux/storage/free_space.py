"""A file system's free space, for those who delete until there is enough.  The functions block."""

import contextlib
import fcntl
import os
import shutil
from pathlib import Path

#: As much as images leave free, or a tenth of a small disk.
_LOW_BYTES = 2 << 30
#: linux/btrfs.h
_BTRFS_IOC_SYNC = 0x9408


def is_nearly_full(directory: str | Path) -> bool:
    """False if it cannot be measured."""
    try:
        space = shutil.disk_usage(directory)
    except OSError:
        return False
    return space.free < min(_LOW_BYTES, space.total // 10)


def commit_deletions(directory: str | Path) -> None:
    """Have deleted files count as free space.  btrfs would wait for its next commit, up to 30 s."""
    with contextlib.suppress(OSError):  # another file system
        descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
        try:
            fcntl.ioctl(descriptor, _BTRFS_IOC_SYNC)
        finally:
            os.close(descriptor)
