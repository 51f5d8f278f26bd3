"""Implements two quorum checks that change no state: PreVote and ReadIndex.

With PreVote (`Canvass`), a member asks whether it could win an election before it starts one.  With
ReadIndex (`Reads`), a leader confirms that it still leads before it answers a read.  See §9.6 and
§6.4 of Ongaro's dissertation.
"""

from collections.abc import Collection

from swarmd.ports import Seconds
from swarmd.raft.interface import RaftID
from swarmd.raft.membership import Configuration


class Canvass:
    """A pre-vote: asks whether the voters would elect us, before a campaign raises the term."""

    def __init__(self, me: RaftID, patience_s: Seconds) -> None:
        self._me = me
        self._timeout_s = patience_s
        #: the term that we would campaign in, or 0 while no pre-vote is open
        self._term = 0
        #: when the pre-vote started
        self._asked_at = 0.0
        self._granted: dict[RaftID, None] = {}

    def is_open(self, term: int, now: Seconds) -> bool:
        """Return whether a pre-vote for this term has started and not timed out."""
        return self._term == term and now - self._asked_at < self._timeout_s

    def ask(self, term: int, now: Seconds) -> None:
        """Start a new pre-vote; the caller sends the requests."""
        self._term = term
        self._asked_at = now
        self._granted = {self._me: None}

    def heard(self, term: int, member: RaftID) -> None:
        """Record that `member` granted the pre-vote for `term`."""
        if term == self._term:
            self._granted[member] = None

    def take(self, configuration: Configuration) -> bool:
        """Return whether a majority granted the pre-vote, and if so close it."""
        if not configuration.is_majority(self._granted):
            return False
        self._term = 0
        return True


class _PendingRead:
    def __init__(self, term: int, index: int, me: RaftID) -> None:
        self.term = term
        self.index = index
        self.confirmed: dict[RaftID, None] = {me: None}


class Reads:
    """Reads that wait until a majority has confirmed that we lead."""

    def __init__(self, me: RaftID) -> None:
        self._me = me
        self._last_id = 0
        self._pending: dict[int, _PendingRead] = {}
        #: the members that were the first to confirm the last read, and so made up its majority
        self.quickest: Collection[RaftID] = ()

    def ask(self, term: int, commit: int) -> int:
        """Register a read that waits for entry `commit`; return the id for the caller to send."""
        self._last_id += 1
        self._pending[self._last_id] = _PendingRead(term, commit, self._me)
        return self._last_id

    @property
    def newest(self) -> int | None:
        """The id of the newest pending read, if any."""
        return next(reversed(self._pending), None)

    def heard(self, read: int, term: int, member: RaftID) -> None:
        """Record a member's confirmation of this read and all earlier ones."""
        for pending_id, pending in self._pending.items():
            if pending_id <= read and pending.term == term:
                pending.confirmed[member] = None

    def take(
        self, read: int, *, term: int, applied: int, configuration: Configuration
    ) -> bool | None:
        """Poll a read: True if confirmed, False if it began in another term, None while pending.

        After True or False the read is forgotten.  `term` is the current term if this member leads,
        and 0 otherwise.
        """
        pending = self._pending[read]
        if pending.term != term:
            del self._pending[read]
            return False
        if applied < pending.index or not configuration.is_majority(pending.confirmed):
            return None
        self.quickest = pending.confirmed
        del self._pending[read]
        return True

    def drop(self, read: int) -> None:
        """Forget a read that no caller waits for any more."""
        self._pending.pop(read, None)
