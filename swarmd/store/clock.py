"""Keeps cluster time, with which the deadlines in the store are compared.

Cluster time is the time in the last entry applied plus this process's monotonic time since then.
Only an operator's reset sets it back.  The leader slews it towards the managers' wall clocks, as NTP
does: it lets cluster time run up to 5 % faster or slower until the offset is gone.  After all
managers have stopped, cluster time begins again at their wall clocks, or at the time of the last
entry if that is later.
"""

from collections.abc import Sequence

from swarmd.ports import Seconds, Timestamp

#: How fast the leader moves cluster time towards its wall clock.
SLEW = 0.05
#: A wall clock further off than this is worth a warning.
FAR_OFF_NS = 5_000_000_000


class ClusterTime:
    """One process's estimate of cluster time.  All `monotonic` arguments are on the same clock."""

    def __init__(self, wall: Timestamp, monotonic: Seconds) -> None:
        #: cluster time at `_since`
        self._time = wall
        self._since = monotonic
        #: nanoseconds from `_time` to the wall clock, which slewing makes up gradually
        self._offset = 0
        #: whether the time rests on more than this host's wall clock
        self.is_synchronized = False
        #: when this process began cluster time anew, since no manager had kept it; 0 if it has not
        self.cold_start_at: Timestamp = 0

    def set(self, time: Timestamp, monotonic: Seconds) -> None:
        """Step to `time`, also backwards."""
        self._time = time
        self._since = monotonic
        self._offset = 0

    def now(self, monotonic: Seconds) -> Timestamp:
        """Return cluster time.  If it is ahead it runs slower for a while, but never backwards."""
        elapsed = max(0, int((monotonic - self._since) * 1e9))
        max_correction = int(elapsed * SLEW)
        correction = max(-max_correction, min(max_correction, self._offset))
        return self._time + elapsed + correction

    def applied(self, time: Timestamp, monotonic: Seconds) -> None:
        """Advance to at least `time`, the cluster time of an applied entry."""
        if time > self.now(monotonic):
            self.set(time, monotonic)

    def slew(self, wall: Timestamp, monotonic: Seconds) -> Timestamp:
        """Start moving the leader's time towards its wall clock; return the signed offset."""
        now = self.now(monotonic)
        self._time = now
        self._since = monotonic
        self._offset = wall - now
        return self._offset


def find_median_offset(offsets: Sequence[int], managers: int) -> int:
    """Return the median offset of the managers' clocks from cluster time.

    A manager that has not answered counts as an offset of 0.  With an even number of managers, the
    result is the value closest to 0 between the two medians.
    """
    silent_managers = managers - len(offsets)
    low, high = _find_medians([*offsets, *[0] * silent_managers])
    return max(low, min(high, 0))


def find_agreed_offset(offsets: Sequence[int], managers: int) -> int | None:
    """Return the offset on which the clocks of a majority of the managers agree, or None."""
    if offsets:
        for median in _find_medians(offsets):
            agreeing = sum(abs(offset - median) <= FAR_OFF_NS for offset in offsets)
            if 2 * agreeing > managers:
                return median
    return None


def choose_start(times: Sequence[Timestamp], last_entry: Timestamp) -> Timestamp:
    """Return the median of the managers' times, as the cluster time to start from.

    An even number of times has two medians.  The earlier one is taken, since a time that is too
    early lets nothing expire.  But if it is clearly before the last entry, it must be wrong, and the
    later one is taken.
    """
    low, high = _find_medians(times)
    return low if low >= last_entry - FAR_OFF_NS else high


def _find_medians(values: Sequence[int]) -> tuple[int, int]:
    """Return the lower and the upper median."""
    ordered = sorted(values)
    return ordered[(len(values) - 1) // 2], ordered[len(values) // 2]
