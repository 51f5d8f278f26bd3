"""Raft's public interface: commands, results and errors.

Raft replicates bytes and does not know the data model.  A command has three possible outcomes.  If
it was applied, its result is returned.  If it will certainly never be applied, `RefusedError` or a
subclass is raised.  If that is not known, `OutcomeUnknownError` is raised, and a retry must carry
the same request id.

A higher layer provides the state machine, which is driven from one task.  `apply` is called once
per entry, in the order of the log.  After a restart, `install` is called with the last snapshot,
and then `apply` with the entries that follow it.

In citations, "diss." is Ongaro's dissertation on Raft.
"""

from collections.abc import Callable, Collection, Iterable
from typing import NewType, Protocol

import msgspec

from swarmd.errors import InvalidArgumentError, SwarmError, UnavailableError
from swarmd.errors import StateError as _StateError
from swarmd.ports import Connection, Peer, Seconds

#: Identifies a member until its disk is wiped: a random 63-bit number in decimal, never reused.
RaftID = NewType("RaftID", str)

MIB = 1 << 20

#: Returns whether the node at the other end of a connection is currently allowed to be a member.
Believes = Callable[[Peer], bool]


class RefusedError(UnavailableError):
    """The command will never be applied: it was not appended, or another entry replaced it."""


class NotLeaderError(RefusedError):
    """This member is not the leader; ask the leader, if one is known.

    Attributes:
        leader: The leader at the time of the error, or None if no leader was known.
    """

    def __init__(self, leader: RaftID | None) -> None:
        super().__init__(f"raft member {leader} leads" if leader else "no raft member leads")
        self.leader = leader


class QueueFullError(RefusedError):
    """The proposal queue is full; try again later."""


class DiskFullError(QueueFullError):
    """The disk has no space for the journal; the member retries every second."""


class TooLargeError(RefusedError, InvalidArgumentError):
    """The command exceeds `RaftConfig.max_command_bytes`."""


class ChangeInProgressError(RefusedError):
    """Another membership change (diss. §4.1), or the leader's first entry, is not applied yet."""


class NotCaughtUpError(RefusedError):
    """The learner still lags the leader by more than an election timeout (diss. §4.2.1)."""


class ApplyFailedError(SwarmError):
    """The state machine raised: the entry counts as applied, on every member, and had no result."""


class JournalError(_StateError):
    """A journal operation failed on the disk; the member stops, as it can persist nothing."""


class CorruptError(JournalError):
    """Synced records are damaged: the member must not vote, and has to rejoin with a new id."""


class ContradictionError(_StateError):
    """A leader contradicts a committed entry: Raft's safety was violated somewhere."""


class StateMachine(Protocol):
    """The replicated state.  The member's loop makes all calls; none may await or take long."""

    def apply(self, index: int, command: bytes) -> bytes:
        """Apply a command deterministically.

        Return failures as results, because exceptions are only logged.  Raise StateError only for a
        command that this member cannot apply but others can, because a newer version wrote it.  The
        member then stops before that entry, and retries it at the next start.
        """
        ...

    def snapshot(self) -> Iterable[bytes]:
        """Return the current state as lazily encoded slices, each taking under a millisecond.

        The caller fetches the first slice at once, so a generator may copy what it needs before its
        first `yield`.  Commands are applied while the other slices are fetched, and must not affect
        them.
        """
        ...

    def install(self, index: int, chunks: Iterable[bytes]) -> None:
        """Replace the whole state with one from `snapshot`, as of entry `index`."""
        ...


#: A member's id, and the term that the member was in at some moment after a read began.  A follower
#: sends this with a read that it forwards.  If the term is the leader's, it counts as that
#: follower's confirmation of the leadership, which can save the leader a round trip.
Witness = tuple[RaftID, int]


class RaftConfig(msgspec.Struct, frozen=True, kw_only=True):
    """Limits and timeouts, equal on all members.  For slow links, scale all times by one factor."""

    #: interval of the leader's heartbeats
    heartbeat_s: Seconds = 0.1
    #: the shortest election timeout, which must exceed three heartbeats; a follower without a
    #: leader campaigns after a random time between this and `election_max_s`.  `backoff` may
    #: lengthen both
    election_min_s: Seconds = 0.5
    #: the longest election timeout; a leader also steps down after this long without contact with a
    #: majority
    election_max_s: Seconds = 1.0
    #: the pause between two turns, the iterations of a member's loop, while a timer may be due
    turn_s: Seconds = 0.03
    #: how long the leader waits for another entry to send along with a new commit index
    commit_s: Seconds = 0.005
    #: timeout of `propose`; the outcome is then unknown
    proposal_s: Seconds = 10.0
    #: the most entries applied per turn, so that peers are answered while a long log is replayed
    turn_entries: int = 100
    #: the most bytes applied per turn; at least one entry is applied, however large
    turn_bytes: int = 64 << 10
    #: a snapshot is due when this many entries have been applied since the last one
    snapshot_interval: int = 10_000
    #: entries kept before a snapshot, for followers that lag
    keep_entries: int = 500
    #: older snapshots kept for the operator; the member never reads them
    old_snapshots: int = 0
    max_command_bytes: int = 3 * MIB // 2
    #: the size limit of one append before it is split; it must be larger than any command, because
    #: pysyncobj splits a single large entry wrongly (D17 in `tests/unit/raft`)
    batch_bytes: int = 2 * MIB
    #: entries and snapshots are split into frames of about this size, so as not to delay heartbeats
    piece_bytes: int = 256 << 10
    #: a peer with this many unsent bytes gets no more entries or snapshot pieces
    unsent_bytes: int = MIB
    #: reading pauses while this many received frames wait for the loop
    inbox_frames: int = 10_000
    #: reading also pauses while the waiting frames have this total size
    inbox_bytes: int = 64 * MIB
    #: the most proposals that may wait for the loop; another one raises QueueFullError
    queued_proposals: int = 10_000
    #: the limit on the total size of the waiting proposals
    queued_bytes: int = 64 * MIB
    #: the journal is preallocated with zeros in steps of this size
    journal_step_bytes: int = 4 * MIB
    #: the journal starts a new segment at this size
    segment_bytes: int = 64 * MIB
    #: a follower refuses a snapshot that is larger than this
    max_snapshot_bytes: int = 1 << 30
    #: timeout for connecting to a peer
    dial_s: Seconds = 5.0

    def __post_init__(self) -> None:
        """Raise ValueError for values that pysyncobj would mishandle."""
        if not 3 * self.heartbeat_s < self.election_min_s < self.election_max_s:
            raise ValueError("election times: 3 heartbeats < minimum < maximum")
        if self.max_command_bytes + 1 >= self.batch_bytes:
            raise ValueError("batch_bytes must exceed max_command_bytes")


class MemberStatus(msgspec.Struct, frozen=True, kw_only=True):
    """What the local member knows about one member."""

    id: RaftID
    is_voter: bool
    is_connected: bool
    #: the last entry that the member is known to hold, or 0; only the leader tracks other members
    match_index: int


class Status(msgspec.Struct, frozen=True, kw_only=True):
    """This member's current local knowledge of itself and the others."""

    id: RaftID
    #: the known leader; None if there is none, and while this member's disk is full
    leader: RaftID | None
    is_leader: bool
    #: False for a learner, and for a joining member that its own log does not name yet
    is_voter: bool
    term: int
    commit: int
    applied: int
    last_index: int
    snapshot_index: int
    #: sorted by id
    members: tuple[MemberStatus, ...]
    #: whether the last change of voters may be uncommitted, so that the previous voters may count
    is_changing: bool = False


class Raft(Protocol):
    """The operations that a member offers to higher layers."""

    async def propose(self, command: bytes) -> bytes:
        """Replicate a command and return the state machine's result.

        Raises RefusedError or OutcomeUnknownError, the latter also after `RaftConfig.proposal_s`.
        """
        ...

    async def retain_keys(self, names: Collection[str]) -> None:
        """Destroy this member's keys (`keys`) except `names` and those of unapplied entries.

        `names` are the keys that the state machine needs at this moment.  Raises OSError, and
        UnavailableError while the member does not run.
        """
        ...

    async def barrier(self) -> int:
        """Wait until a local read is linearizable, and return the applied index.

        Raises NotLeaderError, or NoQuorumError when no majority confirms in time.
        """
        ...

    async def add_learner(self, member: RaftID) -> None:
        """Add a member that receives the log but has no vote; the leader dials it.

        Raises as `propose`.
        """
        ...

    async def promote(self, member: RaftID) -> None:
        """Give a learner a vote.  Raises NotCaughtUpError, ChangeInProgressError, or as `propose`."""
        ...

    async def remove(self, member: RaftID) -> None:
        """Remove a voter or learner.

        Raises PreconditionError for the leader itself and if too few of the rest are reachable,
        ChangeInProgressError, or as `propose`.
        """
        ...

    async def transfer(self, to: RaftID | None = None) -> None:
        """Transfer leadership to a voter, by default the most up-to-date one.  Best effort.

        Proposals are refused meanwhile.  Raises NotLeaderError, and UnavailableError if we still lead.
        """
        ...

    def status(self) -> Status:
        """This member's current status."""
        ...

    def subscribe(self, callback: Callable[[], None]) -> Callable[[], None]:
        """Call back after a turn in which leader, term, applied index or membership changed.

        The callback must not raise.  Returns a function that unsubscribes.
        """
        ...

    async def attach(self, member: RaftID, connection: Connection) -> None:
        """Serve a connection that the caller authenticated as `member`, until it ends."""
        ...
