"""Implements the `Clock` and `Random` interfaces on the real host.

This is the only place where the real time and randomness are read.
"""

import secrets
import time
from collections.abc import Sequence
from pathlib import Path

from swarmd.ports import Seconds, Timestamp

_BOOT = Path("/proc/sys/kernel/random/boot_id")


class SystemClock:
    """This machine's clocks."""

    def monotonic(self) -> Seconds:
        """Return CLOCK_MONOTONIC, which stands still while the machine sleeps."""
        return time.monotonic()  # noqa: TID251 - this is the port

    def wall(self) -> Timestamp:
        """Return the nanoseconds since 1970."""
        return time.time_ns()

    def boot(self) -> str:
        """Return the kernel's id of the current boot."""
        return _BOOT.read_text().strip()


class SystemRandom:
    """The kernel's randomness."""

    def __init__(self) -> None:
        self._source = secrets.SystemRandom()

    def uniform(self, low: float, high: float) -> float:
        """Return a float in [low, high)."""
        return low + (high - low) * self._source.random()

    def below(self, count: int) -> int:
        """Return an integer in [0, count)."""
        return secrets.randbelow(count)

    def shuffled[T](self, items: Sequence[T]) -> list[T]:
        """Return the items as a new list, in a random order."""
        return self._source.sample(items, len(items))

    def token(self, size_bytes: int) -> bytes:
        """Return unguessable bytes."""
        return secrets.token_bytes(size_bytes)
