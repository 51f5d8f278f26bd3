"""Says how far a task's log was read, so that another read continues without a gap or a repeat.

An engine can only begin at a time, and times neither name a line nor always rise: the pieces of a
long line share one, stdout and stderr overtake each other, and clocks are set back.  With `since`,
the engine begins at the first line that is not older, and then sends every line.  So a position is
the highest time so far, and a count of lines from there.
Source: moby daemon/logger/copier.go, daemon/logger/loggerutils/logfile.go (forwarder).
"""

from collections.abc import Mapping
from typing import Annotated

import msgspec

from swarmd.model.base import Record
from swarmd.model.ids import TaskID
from swarmd.ports import Timestamp


class LogPosition(Record, frozen=True, kw_only=True):
    """The place in a task's log after the last line that was read."""

    #: the highest time of any line that was read
    at: Timestamp
    #: the lines read from the first one with that time on, including it
    count: int


class LogProgress(Record, frozen=True, kw_only=True):
    """What a reader already has when it comes to a leader."""

    #: the nanoseconds since the client's request
    age: Annotated[int, msgspec.Meta(ge=0, le=2**62)] = 0
    positions: Mapping[TaskID, LogPosition] = {}


class LogCursor:
    """Follows one read of a log, which begins no later than at the time of `position`."""

    def __init__(self, position: LogPosition | None = None) -> None:
        self._at = position.at if position else 0
        self._count = position.count if position else 0
        #: how many of the counted lines this read has yet to repeat
        self._repeats = self._count

    @property
    def position(self) -> LogPosition | None:
        """The position reached, or None before the first line."""
        return LogPosition(at=self._at, count=self._count) if self._count else None

    def advance(self, at: Timestamp) -> bool:
        """Pass the next line, which has this time, and return whether it is new."""
        if at > self._at:
            self._at = at
            self._count = 1
            self._repeats = 0
            return True
        if not self._repeats:
            self._count += 1
            return True
        has_reached_count = at == self._at or self._repeats < self._count
        if has_reached_count:
            self._repeats -= 1
        return False
