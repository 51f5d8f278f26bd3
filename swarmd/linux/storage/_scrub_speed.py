"""Limits how fast btrfs scrubs a file system."""

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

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
