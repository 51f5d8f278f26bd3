"""Decides where the read of a task's log begins.  It does no I/O.

A follower's `tail` cuts only what was written before its request.  The engine applies `tail` when
it is asked, which is much later for a new task, or on a node that was away.  `since` has no such
gap, but makes the engine go through the whole log, so it is used only where it is needed.
"""

import msgspec

from swarmd.model.assignment import LogOptions
from swarmd.model.spec import SECOND
from swarmd.ports import Timestamp

#: A read that begins within this time counts as beginning with the request.
_PROMPT = SECOND


class TaskContainer(msgspec.Struct, frozen=True, kw_only=True):
    """The container that has a task's log."""

    id: str
    #: 0 if it is not known
    started_at: Timestamp


class LogStart(msgspec.Struct, frozen=True, kw_only=True):
    """The engine's parameters for a read."""

    tail: str = "all"
    since: str = ""
    #: The tail must reach back before this time, or it lacks lines.  None if any tail will do.
    must_cover: Timestamp | None = None

    def revise(self, first_line_at: Timestamp) -> LogStart | None:
        """Return an earlier start, if the read's first line shows that this one is too late."""
        if self.must_cover is None or first_line_at < self.must_cover:
            return None
        return _start_at(self.must_cover)


def choose_start(
    options: LogOptions,
    container: TaskContainer,
    *,
    resume_at: Timestamp | None,
    asked_at: Timestamp,
    now: Timestamp,
) -> LogStart:
    """Return where to begin.  `resume_at` is the time of the reader's position, if it has one."""
    if resume_at is not None:
        return _start_at(resume_at)
    if not options.follow or options.tail == "all":
        return LogStart(tail=options.tail, since=options.since)
    begins_later = float(options.since or 0) * SECOND >= asked_at
    if begins_later or container.started_at >= asked_at:
        return LogStart(since=options.since)
    if now - asked_at <= _PROMPT:
        return LogStart(tail=options.tail, since=options.since)
    if not options.tail.strip("0"):
        return _start_at(asked_at)
    return LogStart(tail=options.tail, since=options.since, must_cover=asked_at)


def _start_at(at: Timestamp) -> LogStart:
    seconds, nanoseconds = divmod(at, SECOND)
    return LogStart(since=f"{seconds}.{nanoseconds:09}")
