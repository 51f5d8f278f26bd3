"""A correction of cluster time, and the *logical time* that no correction turns back.

Nodes keep some times where no correction can reach them: in certificates, and with their homes and
their epoch.  These times decide which event came later, so they are logical times.  Logical time
normally equals cluster time.  After a step back, it runs on at half speed until the two meet again.
"""

from swarmd.model.base import Record
from swarmd.ports import Timestamp


class TimeReset(Record, frozen=True, kw_only=True):
    """One step of cluster time.  Its own fields use the time from before the step."""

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
            return max(time, self.at + (time - self.new_time + 1) // 2)
        return max(self.right_until, time - self.step) if time > self.right_until else time

    def from_logical(self, time: Timestamp) -> Timestamp:
        """Convert a logical time to a corrected one.  This is the inverse of `to_logical`."""
        if time > self.at:
            return min(time, self.new_time + 2 * (time - self.at) - 1)
        return self.shift(time)
