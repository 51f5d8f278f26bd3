"""Limits how fast btrfs scrubs a file system."""

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

from swarmd.linux import programs

_SCRUB_BYTES_PER_S = 32 << 20


@contextlib.contextmanager
def limit_scrub_speed(in_sysfs: Path) -> Iterator[None]:
    """Most I/O schedulers ignore priorities.  Linux has this limit from 5.14 on."""
    limits = [p for p in in_sysfs.glob("devinfo/*/scrub_speed_max") if os.access(p, os.W_OK)]
    try:
        for path in limits:
            path.write_text(str(_SCRUB_BYTES_PER_S))
        yield
    finally:
        for path in limits:
            with contextlib.suppress(OSError):  # the pool was removed
                path.write_text("0")


async def find_limit_options() -> tuple[str, ...]:
    """The options of `btrfs scrub start` that keep the limit.

    From 6.13 on, it replaces the one in sysfs by its own, which is none by default.
    """
    usage: list[bytes] = []
    await programs.run(("btrfs", "scrub", "start", "--help"), stdout=usage.append)
    has_option = any(b"--limit" in line for line in usage)
    return ("--limit", str(_SCRUB_BYTES_PER_S)) if has_option else ()
