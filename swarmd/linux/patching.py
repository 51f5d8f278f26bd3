"""Brings the copies of large files up to date, by writing only the blocks that differ.

rsync would rewrite such a file, or compute checksums of both sides.  On one host, comparing is faster.
"""

import asyncio
import contextlib
import os
import stat
import threading
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor

from swarmd.linux.confinement import OldKernel, confine_thread

_BLOCK_BYTES = 256 << 10


async def patch_files(
    source: str, target: str, names: Sequence[str], old_kernel: OldKernel
) -> None:
    """Update the named files in `target` from those in `source`.

    If a file cannot be updated, its modification time still differs, so rsync copies it later.
    Raises ProgramError or OSError.
    """
    cancelled = threading.Event()
    thread = ThreadPoolExecutor(1, "confined")

    def patch_all() -> None:
        confine_thread([source, target], old_kernel)
        for name in names:
            with contextlib.suppress(OSError), contextlib.ExitStack() as stack:
                original = os.open(f"{source}/{name}", os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
                stack.callback(os.close, original)
                copy = os.open(f"{target}/{name}", os.O_RDWR | os.O_NOFOLLOW)
                stack.callback(os.close, copy)
                _patch(original, copy, cancelled)

    try:
        await asyncio.wrap_future(thread.submit(patch_all))
    finally:
        cancelled.set()
        thread.shutdown(wait=False)


def _patch(original: int, copy: int, cancelled: threading.Event) -> None:
    new = os.fstat(original)
    old = os.fstat(copy)
    is_same = (new.st_size, new.st_mtime_ns) == (old.st_size, old.st_mtime_ns)
    if is_same or not stat.S_ISREG(new.st_mode):
        return
    os.ftruncate(copy, new.st_size)
    for offset in range(0, new.st_size, _BLOCK_BYTES):
        size = min(_BLOCK_BYTES, new.st_size - offset)
        block = os.pread(original, size, offset)
        if cancelled.is_set() or len(block) < size:
            return
        if block != os.pread(copy, size, offset) and os.pwrite(copy, block, offset) < size:
            return
    os.utime(copy, ns=(new.st_atime_ns, new.st_mtime_ns))
