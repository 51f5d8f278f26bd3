"""Lengthens the election timeouts while leaders do not last, and shortens them when it is calm.

On slow hosts, a new leader's first work can delay its heartbeats beyond the timeout.  With a fixed
timeout, each successor would begin the same work, and be deposed for it.

Each member decides by the terms that it has seen itself.  Raft's safety depends on no timeout.
"""

from swarmd.ports import Seconds

#: A term that ends sooner than this has failed.
SHORT_TERM_S: Seconds = 10.0
#: One failed term is forgotten for each such time without a new term or a late heartbeat.
CALM_S: Seconds = 30.0
#: The factor of the timeouts, by the number of failed terms.  A split vote or a quick hand-over
#: also ends a term, so the first one changes nothing.
_FACTORS = (1, 1, 2, 4)


class Backoff:
    """Counts the recent failed terms."""

    def __init__(self, term: int) -> None:
        self._term = term
        #: the term from before this member started is not judged
        self._term_began_at: Seconds = float("-inf")
        self._calm_since: Seconds = 0.0
        #: the count at `_calm_since`
        self._failed_count = 0

    def observe(self, term: int, now: Seconds, *, is_leader_late: bool) -> None:
        """Note the member's term, and whether the plain timeout could have ended it just now."""
        if term == self._term and not is_leader_late:
            return
        self._failed_count = self._count_failed(now)
        self._calm_since = now
        if term != self._term:
            if now - self._term_began_at < SHORT_TERM_S:
                self._failed_count = min(self._failed_count + 1, len(_FACTORS) - 1)
            self._term = term
            self._term_began_at = now

    def factor(self, now: Seconds) -> int:
        """Return by how much the election timeouts are lengthened."""
        return _FACTORS[self._count_failed(now)]

    def _count_failed(self, now: Seconds) -> int:
        calm_periods = int(max(0, now - self._calm_since) / CALM_S)
        return max(0, self._failed_count - calm_periods)
