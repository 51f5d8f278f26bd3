"""A digest of a run's events: delivered frames, engine actions, applied entries and faults.

Two runs of a seed have the same digest, unless something outside the ports affected them, such as
the order of a set, a memory address or a real clock.
"""

import hashlib
from collections.abc import Callable

import msgspec

from swarmd.ports import Seconds

_ENCODER = msgspec.msgpack.Encoder()


class Trace:
    """Hashes the events of a run, in order and with their times."""

    def __init__(self, now: Callable[[], Seconds]) -> None:
        self._now = now
        self._digest = hashlib.sha256()
        #: called with every event; for debugging a violation
        self.listener: Callable[[Seconds, tuple[object, ...]], None] | None = None

    def __call__(self, *parts: object) -> None:
        """Record an event.  Its parts must be strings, numbers or bytes."""
        now = self._now()
        self._digest.update(_ENCODER.encode((now, parts)))
        if self.listener is not None:
            self.listener(now, parts)

    @property
    def digest(self) -> str:
        """The hex digest of all events so far."""
        return self._digest.hexdigest()
