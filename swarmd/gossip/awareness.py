"""This node's estimate of its own health (Lifeguard, §IV-A: local health).

A node whose probes fail, whose helpers in indirect probes send not even a negative answer (Nack),
or that has to refute suspicions is probably at fault itself.  It uses longer timeouts and probes
less often until its probes succeed.
"""

from swarmd.ports import Seconds

#: Timeouts grow to at most four times their normal length (memberlist allows eight).  An isolated
#: node reaches this score at once, and must still detect all others as dead, one probe at a time.
WORST_SCORE = 3


class Awareness:
    """This node's local health score; 0 is healthy."""

    def __init__(self) -> None:
        #: from 0 (healthy) to WORST_SCORE
        self.score = 0

    def improve(self) -> None:
        """Lower the score after a successful probe."""
        self.score = max(0, self.score - 1)

    def worsen(self, by: int) -> None:
        """Raise the score after a failure that may be this node's fault."""
        self.score = min(WORST_SCORE, self.score + by)

    def scaled_s(self, duration_s: Seconds) -> Seconds:
        """Return the duration multiplied by score + 1: an unhealthy node waits longer."""
        return duration_s * (self.score + 1)
