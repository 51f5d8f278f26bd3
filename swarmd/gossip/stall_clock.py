"""A clock that pauses while this process is stalled.

A process that was stopped, swapped out or blocked must not declare others dead on waking: their
answers are unread in its socket.  So deadlines are kept in *own time*, which is the clock's time
minus all stalls of this process.  If the process wakes late, every deadline moves by the delay,
plus a grace period (`BREATH_S`) in which to read what has arrived.
"""

from swarmd.ports import Seconds

#: A loop that wakes less than this late is only busy, not stalled.
TOLERANCE_S: Seconds = 0.05
#: The grace period for reading the input after a stall.
BREATH_S: Seconds = 0.1


#: Consecutive stalls that get a grace period.  A process that is always late must still progress.
MOST_BREATHS = 3

_ROUNDING_S: Seconds = 1e-6


class StallClock:
    """Converts clock time to own time, which excludes stalls of this process."""

    def __init__(self) -> None:
        #: the total clock time that is excluded from own time
        self._stalled_s: Seconds = 0.0
        #: grace periods granted since the process last woke on time
        self._grace_count = 0

    def own(self, now: Seconds, due: Seconds) -> Seconds:
        """Convert the clock time `now` to own time, given the earliest deadline in own time.

        After a stall, the result is BREATH_S before `due`, which leaves time to read the input.
        After MOST_BREATHS such stalls in a row, it is `due` itself.
        """
        late_s = now - self._stalled_s - due
        if late_s > TOLERANCE_S:
            if self._grace_count < MOST_BREATHS:
                self._grace_count += 1
                self._stalled_s += late_s + BREATH_S
            else:
                self._grace_count = 0
                self._stalled_s += late_s
        elif late_s >= -_ROUNDING_S:
            self._grace_count = 0
            # Rounding may leave the result just below `due`, but a punctual caller must find it
            # due.
            return max(now - self._stalled_s, due)
        return now - self._stalled_s

    def clock(self, own: Seconds) -> Seconds:
        """Convert a future moment of own time to clock time."""
        return own + self._stalled_s
