"""A correction of cluster time, and the *logical time* that no correction turns back.

*Cluster time* is the managers' common clock.  A correction steps that clock, and shifts the times
in the store.  But it cannot reach the times that nodes keep themselves: in certificates, and in
their records of where data is and of the swarm's last restore.  These times decide which event came
later, so they are logical times.  Logical time normally equals cluster time.  After a step back, it
runs on at half speed until the two meet again.
"""

from swarmd.model.base import Record
from swarmd.ports import Timestamp


class TimeReset(Record, frozen=True, kw_only=True):
    """One step of cluster time.  `at` and `right_until` are read off the clock before the step."""

    at: Timestamp
    #: nanoseconds; negative for a step back
    step: int
    #: stored times up to this one count as correct, and all later ones are shifted by the step
    right_until: Timestamp

    @property
    def new_time(self) -> Timestamp:
        """Cluster time right after the step."""
        return self.at + self.step

    def shift(self, time: Timestamp) -> Timestamp:
        """Correct a stored time.  The value 0 means "no time", and is not changed."""
        return max(1, time + self.step) if time > self.right_until else time

    def to_logical(self, time: Timestamp) -> Timestamp:
        """Convert a corrected time, so that it can be compared with uncorrected ones."""
        if time > self.new_time:
            # Logical time runs on from `at` at half speed, until cluster time has caught up.
            half_elapsed = (time - self.new_time + 1) // 2
            return max(time, self.at + half_elapsed)
        if time > self.right_until:
            # This time is from before the step, and was shifted.  Undo that.
            return max(self.right_until, time - self.step)
        return time

    def from_logical(self, time: Timestamp) -> Timestamp:
        """Convert a logical time to a corrected one.  This is the inverse of `to_logical`."""
        if time > self.at:
            elapsed = 2 * (time - self.at) - 1  # `to_logical` has halved it, and rounded up
            return min(time, self.new_time + elapsed)
        return self.shift(time)
