"""Limits how fast btrfs scrubs a file system."""

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

from swarmd.linux import programs

_SCRUB_BYTES_PER_S = 32 << 20


@contextlib.contextmanager
def limit_scrub_speed(in_sysfs: Path) -> Iterator[None]:
    """Limit the speed of a scrub during the block, which Linux supports from 5.14 on.

    A low priority would not be enough, because most I/O schedulers ignore priorities.
    """
    limits = [
        limit for limit in in_sysfs.glob("devinfo/*/scrub_speed_max") if os.access(limit, os.W_OK)
    ]
    try:
        for path in limits:
            path.write_text(str(_SCRUB_BYTES_PER_S))
        yield
    finally:
        for path in limits:
            with contextlib.suppress(OSError):  # The pool may have been removed.
                path.write_text("0")


async def find_limit_options() -> tuple[str, ...]:
    """Return the options of `btrfs scrub start` that keep the limit.

    From version 6.13 on, that command replaces the limit in sysfs by its own, which is none by
    default.
    """
    usage: list[bytes] = []
    await programs.run(("btrfs", "scrub", "start", "--help"), stdout=usage.append)
    has_option = any(b"--limit" in line for line in usage)
    return ("--limit", str(_SCRUB_BYTES_PER_S)) if has_option else ()
