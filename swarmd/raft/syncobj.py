"""Adapts pysyncobj, the Raft library.  No other module imports it or uses its private names.

`SyncObjAdapter` is pysyncobj's `SyncObj` without its own journal, dumps, sockets, threads, clock or
randomness.  Eight private methods are replaced (`pinned.py` lists them and refuses any other
source), and the caller drives the rest.  Decisions are made in `SyncObjHooks`, which `core.Core`
implements.

pysyncobj looks up `monotonicTime` and `random` in its module at each call.  Both names are replaced
once, by an object that `enter` must set before every call that may read them.  So several members
in one process each have their own clock, and time stands still during a call.

pysyncobj has three traps.  `SyncObj.__init__` evaluates every attribute of the instance, including
properties.  It keeps nodes in sets, so `Peer` has a hash that does not depend on PYTHONHASHSEED.
Importing it patches the standard library's `pickle._Unpickler`, which nothing here uses.

D14, D15 and so on number the defects of pysyncobj; `tests/unit/raft` lists them.
"""
# Names of pysyncobj's methods, mangled as Python does it.
# ruff: noqa: N802

import enum
import zlib
from collections.abc import Callable, Collection, Iterable
from typing import Protocol

import pysyncobj.config
import pysyncobj.syncobj as upstream
import pysyncobj.version
from pysyncobj import FAIL_REASON, SyncObj, SyncObjConf
from pysyncobj.node import Node

from swarmd.ports import Seconds
from swarmd.raft import pinned
from swarmd.raft.interface import RaftConfig, RaftID
from swarmd.raft.membership import Change, parse_change
from swarmd.raft.records import Log
from swarmd.raft.translate import Translator

pinned.check(SyncObj, pysyncobj.config, pysyncobj.version.VERSION)

#: Disables a limit of pysyncobj: the member compacts the log and bounds its queue itself.
_UNLIMITED = 10**12


class Outcome(enum.Enum):
    """The outcome of a proposed command, as far as it is known."""

    APPLIED = "applied"
    #: certainly not applied, and never will be
    REFUSED = "refused"
    UNKNOWN = "unknown"


#: Receives a proposal's outcome and result.  It is called once, or never if the entry is lost with
#: its leader, and must not raise.
Done = Callable[[Outcome, object], None]

_OUTCOMES = {
    FAIL_REASON.SUCCESS: Outcome.APPLIED,
    FAIL_REASON.QUEUE_FULL: Outcome.REFUSED,
    FAIL_REASON.MISSING_LEADER: Outcome.REFUSED,
    FAIL_REASON.DISCARDED: Outcome.REFUSED,  # another entry was applied at its index
    FAIL_REASON.NOT_LEADER: Outcome.REFUSED,
    FAIL_REASON.REQUEST_DENIED: Outcome.REFUSED,
    FAIL_REASON.LEADER_CHANGED: Outcome.UNKNOWN,
    FAIL_REASON.UNKNOWN_OUTCOME: Outcome.UNKNOWN,
}


class _ClockAndRandom:
    """The time and random source of the adapter that is currently being driven."""

    def __init__(self) -> None:
        self.now: Seconds = 0.0
        self.uniform: Callable[[float, float], float] = lambda low, _high: low

    def time(self) -> Seconds:
        # To start an election at once, pysyncobj sets its deadline to 0.  That works only if the
        # time is later than 0, and a simulated clock may start at 0.
        return self.now + 1.0

    def random(self) -> float:
        return self.uniform(0.0, 1.0)


_environment = _ClockAndRandom()
_create_journal = upstream.createJournal
upstream.monotonicTime = _environment.time
upstream.random = _environment
upstream.createJournal = lambda journal: (
    journal if isinstance(journal, Log) else _create_journal(journal)
)


class _NoPoller:
    """A poller that does nothing, which saves a system call per tick: there are no sockets."""

    def poll(self, _timeout_s: Seconds) -> None:
        pass


class Peer(Node):  # type: ignore[misc]  # pysyncobj has no types
    """A node whose hash is the same in every process."""

    def __init__(self, id: RaftID) -> None:  # noqa: A002  pysyncobj's name
        super().__init__(id)
        self._hash = zlib.crc32(id.encode())

    def __hash__(self) -> int:
        return self._hash


class SyncObjHooks(Protocol):
    """The callbacks through which the adapter's owner makes decisions."""

    def apply(self, index: int, command: bytes) -> object:
        """Apply a committed command of any type; the result goes to its proposer."""
        ...

    def may_campaign(self) -> bool:
        """Return whether to start an election; asked at every tick after the election timeout."""
        ...

    def won_election(self) -> None:
        """Handle a won election, before the term's first entry is appended."""
        ...

    def may_change(self) -> bool:
        """Return whether a change of voters may be appended now."""
        ...

    def install(self) -> int:
        """Replace state and log with the received snapshot; return its index."""
        ...


class SnapshotPort(Protocol):
    """The snapshot interface that pysyncobj calls; `transfers.Transfers` implements it."""

    def getTransmissionData(self, node: Node) -> tuple[object, bool, bool] | None:
        """Return the next (piece, is first, is last) for a peer, or None if it has to wait."""
        ...

    def setTransmissionData(self, transmission: object) -> bool:
        """Accept a received piece; True when the snapshot is complete."""
        ...

    def cancelTransmisstion(self, node: Node) -> None:
        """Stop sending the snapshot to a peer."""
        ...


class SyncObjAdapter(SyncObj):  # type: ignore[misc]  # pysyncobj has no types
    """pysyncobj's Raft algorithm: elections, the log and commits.  It is unsafe without `Guard`."""

    _SyncObj__raftCommitIndex: int
    _SyncObj__raftLastApplied: int

    def __init__(
        self,
        me: RaftID,
        log: Log,
        translator: Translator,
        snapshots: SnapshotPort,
        hooks: SyncObjHooks,
        config: RaftConfig,
    ) -> None:
        # Set these first, because `super().__init__` evaluates every attribute of the instance.
        self._hooks = hooks
        self._log = log
        self._config = config
        self._nodes: dict[RaftID, Peer] = {me: Peer(me)}
        #: the deadline for announcing the last commit to followers; None if it was announced
        self._announce_at: Seconds | None = None
        super().__init__(
            self._nodes[me],
            [self._node(voter) for voter in log.membership.current.voters if voter != me],
            SyncObjConf(
                autoTick=False,
                journalFile=log,
                dynamicMembershipChange=True,
                commandsWaitLeader=False,
                commandsQueueSize=0,
                appendEntriesUseBatch=True,
                appendEntriesBatchSizeBytes=config.batch_bytes,
                appendEntriesPeriod=config.heartbeat_s,
                raftMinTimeout=config.election_min_s,
                raftMaxTimeout=config.election_max_s,
                leaderFallbackTimeout=config.election_max_s,
                connectionTimeout=max(3.5, config.election_max_s),
                logCompactionMinEntries=_UNLIMITED,
                logCompactionMinTime=_UNLIMITED,
                useFork=False,
            ),
            nodeClass=Peer,
            transport=translator,
        )
        self._poller = _NoPoller()
        self._SyncObj__serializer = snapshots
        self._SyncObj__needLoadDumpFile = False

    @staticmethod
    def enter(now: Seconds, uniform: Callable[[float, float], float]) -> None:
        """Set the time and the random source that pysyncobj uses from now on."""
        _environment.now = now
        _environment.uniform = uniform

    def _node(self, member: RaftID) -> Peer:
        node = self._nodes.get(member)
        if node is None:
            node = Peer(member)
            self._nodes[member] = node
        return node

    # ---- reading ----------------------------------------------------------------------------------

    @property
    def term(self) -> int:
        """The current term."""
        return int(self.raftCurrentTerm)

    @property
    def commit(self) -> int:
        """The highest index known to be committed."""
        return self._SyncObj__raftCommitIndex

    @property
    def applied(self) -> int:
        """The highest index applied on this member."""
        return self._SyncObj__raftLastApplied

    @property
    def is_behind(self) -> bool:
        """Whether committed entries are left for the next tick to apply."""
        return self.applied < self.commit

    @property
    def leads(self) -> bool:
        """Whether this member believes that it is the leader."""
        return bool(self._isLeader())

    @property
    def leader(self) -> RaftID | None:
        """The last known leader, if any."""
        node = self._getLeader()
        return None if node is None else RaftID(node.id)

    @property
    def election_min_s(self) -> Seconds:
        """The shortest election timeout now."""
        return float(self.conf.raftMinTimeout)

    @property
    def election_max_s(self) -> Seconds:
        """The longest election timeout now."""
        return float(self.conf.raftMaxTimeout)

    def voters_but_me(self) -> list[RaftID]:
        """Return the other voters, as pysyncobj counts them; sorted."""
        return sorted(RaftID(node.id) for node in self.otherNodes)

    def first_own_index(self) -> int:
        """Index of the empty entry with which our present leadership began."""
        return int(self._SyncObj__noopIDx)

    def next_index(self, member: RaftID) -> int | None:
        """Return the next index to send to `member`, or None if it is no voter or learner."""
        index: int | None = self._SyncObj__raftNextIndex.get(self._node(member))
        return index

    def match_index(self, member: RaftID) -> int:
        """Return the last index that `member` acknowledged in this term, or 0 for none."""
        return int(self._SyncObj__raftMatchIndex.get(self._node(member), 0))

    # ---- driving ----------------------------------------------------------------------------------

    def tick(self) -> None:
        """Run elections, commit and apply entries, and append and send the queued proposals.

        Followers learn of a commit with the next entries, which saves a round trip.  If none
        come, they are told after `commit_s`.
        """
        last_index_before = self._log.last_index
        commit_before = self.commit
        self.doTick(0)
        is_announcement_due = (
            self._announce_at is not None and self._announce_at <= _environment.now
        )
        if not self.leads:
            self._announce_at = None
        elif is_announcement_due or self._log.last_index != last_index_before:
            self._announce_at = None
            self._SyncObj__sendAppendEntries()  # pysyncobj alone would wait for the next heartbeat
        elif self.commit != commit_before and self._has_peers and not self.owes_commit:
            self._announce_at = _environment.now + self._config.commit_s

    @property
    def owes_commit(self) -> bool:
        """Whether we lead and have not told the followers of the last commit."""
        return self._announce_at is not None

    def announce_commit(self) -> None:
        """Tell the followers of the last commit in the next tick."""
        self._announce_at = float("-inf")

    @property
    def _has_peers(self) -> bool:
        return bool(self.otherNodes or self.readonlyNodes)

    def set_election_timeouts(self, min_s: Seconds, max_s: Seconds) -> None:
        """Set the timeouts for the next deadline.  Without a majority, a leader lasts `max_s`."""
        self.conf.raftMinTimeout = min_s
        self.conf.raftMaxTimeout = self.conf.leaderFallbackTimeout = max_s

    def set_next_index(self, member: RaftID, index: int) -> None:
        """Set the next index to send to a voter or learner."""
        self._SyncObj__raftNextIndex[self._node(member)] = index

    def forget_match(self, member: RaftID) -> None:
        """Reset the match index of a member that lost the entries it had acknowledged."""
        self._SyncObj__raftMatchIndex[self._node(member)] = 0

    def start_at(self, index: int) -> None:
        """Mark the entries up to `index` committed and applied, after loading a snapshot."""
        self._SyncObj__raftLastApplied = index
        self._SyncObj__raftCommitIndex = index

    def propose(self, command: bytes, done: Done) -> None:
        """Queue a command, type byte first, for the next tick, which refuses it if we do not lead."""

        def on_result(result: object, reason: int) -> None:
            done(_OUTCOMES[reason], result)

        self._applyCommand(command, on_result)

    def refuse_forwarded(self, request_id: int | None) -> None:
        """Fail a command that pysyncobj would forward to the leader, so its outcome is known."""
        callback = self._SyncObj__commandsWaitingReply.pop(request_id, None)
        if callback is not None:
            callback(None, FAIL_REASON.NOT_LEADER)

    def hand_over(self, member: RaftID) -> None:
        """Ask a voter to campaign at once; does nothing unless it has the whole log."""
        self.transferLeadership(self._node(member))

    # ---- links ------------------------------------------------------------------------------------

    def voter_up(self, member: RaftID) -> None:
        """Report that a voter is connected."""
        self._SyncObj__onNodeConnected(self._node(member))

    def voter_down(self, member: RaftID) -> None:
        """Report that a voter is disconnected."""
        self._SyncObj__onNodeDisconnected(self._node(member))

    def learner_up(self, member: RaftID) -> None:
        """Report that a learner is connected; to pysyncobj it is a read-only node."""
        self._SyncObj__onReadonlyNodeConnected(self._node(member))

    def learner_down(self, member: RaftID) -> None:
        """Report that a learner is disconnected or no longer a learner.

        pysyncobj then drops its next and match index.  They are restored if it has just become a
        voter.
        """
        node = self._node(member)
        is_voter = node in self.otherNodes
        next_index = self.next_index(member)
        match = self.match_index(member)
        self._SyncObj__onReadonlyNodeDisconnected(node)
        if is_voter:
            self._SyncObj__raftNextIndex[node] = next_index
            self._SyncObj__raftMatchIndex[node] = match

    def set_voters(self, voters: Iterable[RaftID]) -> None:
        """Replace pysyncobj's voters with those of a snapshot."""
        others = [self._node(voter) for voter in voters if voter != self.selfNode.id]
        self._SyncObj__updateClusterConfiguration(others)

    # ---- replaced methods ---------------------------------------------------------------------------

    def _SyncObj__doApplyCommand(self, command: bytes) -> object:
        """Apply a command through the hooks.

        This avoids pickle, code versions (D15), and exceptions, which would repeat the entry (D14).
        """
        return self._hooks.apply(self.applied + 1, command)

    def _SyncObj__applyLogEntries(self) -> bool:
        """Apply a bounded number of committed entries; pysyncobj would apply all at once."""
        commit = self.commit
        if commit <= self.applied:
            return False
        self._SyncObj__raftCommitIndex = self._apply_limit()
        try:
            return bool(super()._SyncObj__applyLogEntries())
        finally:
            self._SyncObj__raftCommitIndex = commit

    def _apply_limit(self) -> int:
        """Return the index of the last entry that this tick may apply."""
        limit = min(self.commit, self.applied + self._config.turn_entries)
        size = 0
        for index in range(self.applied + 1, limit + 1):
            command, _, _ = self._log.entry(index)
            size += len(command)
            if size >= self._config.turn_bytes:
                return index
        return limit

    def _SyncObj__connectedToAnyone(self) -> bool:
        """Return whether to campaign; pysyncobj asks this once the election deadline has passed."""
        return bool(self._SyncObj__transferInProgress) or self._hooks.may_campaign()

    def _SyncObj__onBecomeLeader(self) -> None:
        self._hooks.won_election()
        super()._SyncObj__onBecomeLeader()

    def _SyncObj__changeCluster(self, request: Collection[object]) -> bool:
        """Apply a change of voters if the hooks allow it; return whether it was applied."""
        return self._hooks.may_change() and bool(self._SyncObj__doChangeCluster(request))

    def _SyncObj__parseChangeClusterRequest(self, command: bytes) -> list[object] | None:
        """Parse a change of voters, or return None: learners count in none of its quorums."""
        change: Change | None = parse_change(command)
        if change is None or change.verb not in ("add", "rem"):
            return None
        return [change.verb, change.member, self._node(change.member)]

    def _SyncObj__tryLogCompaction(self) -> None:
        """Do nothing: the member decides when to compact (D16, D20)."""

    def _SyncObj__loadDumpFile(self, clearJournal: bool) -> None:  # noqa: ARG002, N803  pysyncobj's
        """Replace log and state with the verified snapshot from the leader (D19)."""
        index = self._hooks.install()
        self._SyncObj__raftLastApplied = index
        self._SyncObj__raftCommitIndex = max(self.commit, index)
        self.set_voters(self._log.membership.current.voters)
        waiting = self._SyncObj__commandsWaitingCommit
        # pysyncobj would never call back the proposals that the snapshot covers.
        covered_indexes = [entry_index for entry_index in waiting if entry_index <= index]
        for entry_index in covered_indexes:
            for _, callback in waiting.pop(entry_index):
                callback(None, FAIL_REASON.UNKNOWN_OUTCOME)
