"""A correction of cluster time, and the *logical time* that no correction turns back.

Nodes keep some times where no correction reaches them: in certificates, and with their homes and
their epoch.  Those decide what came later, so they are logical times.  Logical time equals cluster
time, but after a step back it runs on at half speed until the two meet again.
"""

from swarmd.model.base import Record
from swarmd.ports import Timestamp


class TimeReset(Record, frozen=True, kw_only=True):
    """One step of cluster time.  Its own fields are in the time from before the step."""

    at: Timestamp
    #: nanoseconds; negative for a step back
    step: int
    #: stored times up to this one count as right, and all later ones take the step
    right_until: Timestamp

    @property
    def new_time(self) -> Timestamp:
        """Cluster time right after the step."""
        return self.at + self.step

    def shift(self, time: Timestamp) -> Timestamp:
        """Correct a stored time.  0 stands for none, and stays."""
        return max(1, time + self.step) if time > self.right_until else time

    def to_logical(self, time: Timestamp) -> Timestamp:
        """Convert a corrected time, so that it compares with those that were not corrected."""
        if time > self.new_time:
            return max(time, self.at + (time - self.new_time + 1) // 2)
        return max(self.right_until, time - self.step) if time > self.right_until else time

    def from_logical(self, time: Timestamp) -> Timestamp:
        """The inverse of `to_logical`."""
        if time > self.at:
            return min(time, self.new_time + 2 * (time - self.at) - 1)
        return self.shift(time)
