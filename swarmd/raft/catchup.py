"""Decides whether a learner has caught up with the leader (Ongaro's dissertation, §4.2.1).

A learner is a member that receives the log, but has no vote yet.  Replication to a learner is cut
into rounds: each round carries the log as it was at the round's start.  A learner has caught up if
its last round took less than an election timeout.  Making it a voter then delays commits by no more
than an election would.
"""

from swarmd.ports import Seconds
from swarmd.raft.interface import RaftID


class _Round:
    """One replication round, which ends when the learner has entry `target`."""

    def __init__(self, target: int, began_at: Seconds) -> None:
        self.target = target
        self.began_at = began_at
        #: whether the previous round was faster than the timeout, and this one is not overdue
        self.is_quick = False


class CatchUp:
    """The leader's record of each learner's replication rounds."""

    def __init__(self, patience_s: Seconds) -> None:
        self._round_timeout_s = patience_s
        self._rounds: dict[RaftID, _Round] = {}

    def reset(self) -> None:
        """Forget all rounds; called when leadership changes."""
        self._rounds.clear()

    def observe(self, learner: RaftID, *, match: int, last: int, now: Seconds) -> None:
        """Record a learner's match index and the leader's last index; called every turn."""
        current = self._rounds.get(learner)
        if current is None:
            self._rounds[learner] = _Round(last, now)
        elif match >= current.target:
            next_round = _Round(last, now)
            next_round.is_quick = now - current.began_at < self._round_timeout_s
            self._rounds[learner] = next_round
        elif now - current.began_at >= self._round_timeout_s:
            current.is_quick = False

    def is_caught_up(self, learner: RaftID) -> bool:
        """Return whether the learner's last round was quick and its current one is not overdue."""
        current = self._rounds.get(learner)
        return current is not None and current.is_quick
