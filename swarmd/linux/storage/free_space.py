"""Checks a file system's free space, for code that deletes files to make room.  It blocks."""

import contextlib
import fcntl
import os
import shutil
from pathlib import Path

#: A disk is nearly full if less than this is free, or less than a tenth of a small disk.  Images
#: leave the same reserve.
_LOW_BYTES = 2 << 30
#: linux/btrfs.h
_BTRFS_IOC_SYNC = 0x9408


def is_nearly_full(directory: str | Path) -> bool:
    """Whether the directory's disk is nearly full.  False if that cannot be measured."""
    try:
        space = shutil.disk_usage(directory)
    except OSError:
        return False
    return space.free < min(_LOW_BYTES, space.total // 10)


def commit_deletions(directory: str | Path) -> None:
    """Make deleted files count as free space now.  btrfs would wait up to 30 s for its commit."""
    with contextlib.suppress(OSError):  # Other file systems refuse the call.
        descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
        try:
            fcntl.ioctl(descriptor, _BTRFS_IOC_SYNC)
        finally:
            os.close(descriptor)
