"""Filters every Raft message, in both directions, to correct the defects of pysyncobj.

pysyncobj is the library that runs the Raft algorithm.  On its own, it violates Raft's guarantees
when messages are delayed, duplicated or stale, and after some restarts.  Each rule here names the
defect that it repairs (the D-numbers are those of `tests/unit/raft`) and the section that it
follows.  "paper" is Ongaro & Ousterhout, *In Search of an Understandable Consensus Algorithm*
(extended version), and "diss." is Ongaro's dissertation.

The guard does no I/O: it queues outgoing messages in `early` and `late`.  Appends (diss. §10.2.1)
and messages for reads may be sent before the local journal is synced.  All other messages, such as
votes and acknowledgements, rely on state that must survive a crash, so they wait for the sync.

An *append* is an AppendEntries message.  A *reset* is a follower's rejection of an append, which
asks the leader to resend from an earlier index.  *Bulk* data is log entries and snapshot pieces, as
opposed to heartbeats and votes.  A *turn* is one iteration of the member's loop.
"""

import logging
from collections.abc import Callable
from typing import assert_never

import msgspec

from swarmd.ports import Seconds
from swarmd.raft import messages as m
from swarmd.raft.interface import ContradictionError, RaftConfig, RaftID
from swarmd.raft.membership import Entry
from swarmd.raft.prevote_readindex import Canvass, Reads
from swarmd.raft.records import Log
from swarmd.raft.syncobj import SyncObjAdapter
from swarmd.raft.transfers import Transfers
from swarmd.raft.translate import Translator

log = logging.getLogger(__name__)

#: An outgoing message, as (recipient, message).
Post = tuple[RaftID, m.Message]


class _PeerState:
    """The sequence numbers of one connection to one peer."""

    def __init__(self) -> None:
        #: number of the peer's append that we are answering
        self.last_append_number = 0
        #: our appends up to this number were sent before we handled the peer's last reset
        self.reset_handled = 0
        #: the peer's match index when we last ignored its request for entries that it had already
        #: acknowledged, or 0; see `Guard._next_index_after_reset`
        self.ignored_reset_index = 0


class Guard:
    """Filters messages between pysyncobj and the network.

    Set `syncobj` and `translator` before use.
    """

    syncobj: SyncObjAdapter
    translator: Translator

    def __init__(
        self,
        me: RaftID,
        log: Log,
        transfers: Transfers,
        config: RaftConfig,
        unsent_bytes: Callable[[RaftID], int],
    ) -> None:
        self._me = me
        self._log = log
        self._transfers = transfers
        self._config = config
        #: the current time; the core sets it before each call
        self.now: Seconds = 0.0
        #: appends and messages for reads, which may be sent at once
        self.early: list[Post] = []
        #: votes and acknowledgements, which are sent after the journal is synced
        self.late: list[Post] = []
        #: the state of this member's pre-vote
        self.canvass = Canvass(me, config.election_min_s)
        self.reads = Reads(me)
        #: when all voters were last asked to confirm a read
        self._read_broadcast_at: Seconds = 0.0
        #: when the last message from a current leader arrived
        self.leader_heard_at: Seconds = float("-inf")
        #: the state of each peer's current connection
        self._peers: dict[RaftID, _PeerState] = {}
        #: number of the last append sent to a peer, over all connections
        self._last_sent_number: dict[RaftID, int] = {}
        #: the votes that were delivered to pysyncobj, as (term, voter)
        self._counted_votes: dict[tuple[int, RaftID], None] = {}
        #: returns how many bytes a peer's connection has queued that the kernel has not taken yet
        self.unsent_bytes = unsent_bytes
        #: bytes of entries and snapshot pieces in `early`, by peer
        self._bulk_bytes: dict[RaftID, int] = {}
        #: first entry that was held back from a peer since the last `restore_withheld`
        self._withheld: dict[RaftID, int] = {}
        #: (first index, last index, last term) of the entries in `_encoded`
        self._encoded_key = (0, 0, 0)
        #: the last encoded entries, cached for the next peer that gets the same ones
        self._encoded = m.encode_entries([])

    def connected(self, peer: RaftID) -> None:
        """Reset the peer's state for a new connection."""
        self._peers[peer] = _PeerState()

    def disconnected(self, peer: RaftID) -> None:
        """Forget the peer's state and cancel its snapshot transfer."""
        self._peers.pop(peer, None)
        self._transfers.cancel(peer)

    def _peer_state(self, peer: RaftID) -> _PeerState:
        return self._peers.setdefault(peer, _PeerState())

    # ---- outgoing messages -----------------------------------------------------------------------

    def post(self, to: RaftID, message: m.Message) -> None:
        """Queue a message that the guard itself originates, to be sent after the sync."""
        self.late.append((to, message))

    def send_entries(
        self, to: RaftID, term: int, previous: tuple[int, int], entries: list[Entry], commit: int
    ) -> None:
        """Queue entries in small appends, so that a heartbeat does not wait behind a backlog."""
        index, previous_term = previous
        for part in _split_entries(entries, self._config.piece_bytes):
            is_withheld = bool(part) and not self.takes_bulk(to)
            if is_withheld:  # keep the send queue bounded, but still send the heartbeat
                _, first_index, _ = part[0]
                self._withhold(to, first_index)
            number = self._next_append_number(to)
            raw = self._encode_cached([] if is_withheld else part)
            self.early.append((to, m.Append(term, index, previous_term, commit, number, raw)))
            if is_withheld:
                return
            if part:
                _, index, previous_term = part[-1]
                self._bulk_bytes[to] = self._bulk_bytes.get(to, 0) + len(bytes(raw))

    def _next_append_number(self, to: RaftID) -> int:
        number = self._last_sent_number.get(to, 0) + 1
        self._last_sent_number[to] = number
        return number

    def _encode_cached(self, part: list[Entry]) -> msgspec.Raw:
        """Encode entries once for all peers.

        The cache key is safe because an entry's index and term identify all entries before it.
        """
        key = (0, 0, 0)
        if part:
            _, first_index, _ = part[0]
            _, last_index, last_term = part[-1]
            key = (first_index, last_index, last_term)
        if key != self._encoded_key:
            self._encoded_key = key
            self._encoded = m.encode_entries(part)
        return self._encoded

    def takes_bulk(self, member: RaftID) -> bool:
        """Return whether more entries or snapshot pieces may be queued for the peer.

        Its send backlog is limited, so that a heartbeat behind the backlog still arrives in time.
        """
        unsent = self.unsent_bytes(member) + self._bulk_bytes.get(member, 0)
        return unsent < self._config.unsent_bytes

    def take_early(self) -> list[Post]:
        """Take the messages that may be sent before the journal is synced."""
        messages = self.early
        self.early = []
        self._bulk_bytes.clear()
        return messages

    def take_late(self) -> list[Post]:
        """Take the messages that may be sent once this turn's journal is synced."""
        messages = self.late
        self.late = []
        return messages

    def _withhold(self, to: RaftID, first_index: int) -> None:
        """Postpone the entries from `first_index` on; `restore_withheld` schedules them again.

        Until then pysyncobj must believe that they were sent, or its send loop would not end.
        """
        self._withheld[to] = min(first_index, self._withheld.get(to, first_index))
        self.syncobj.set_next_index(to, self._log.last_index + 1)

    def restore_withheld(self) -> None:
        """Rewind pysyncobj's next indexes to the entries held back, which it counts as sent."""
        for peer, first_index in self._withheld.items():
            next_index = self.syncobj.next_index(peer)
            if next_index is not None and next_index > first_index:
                self.syncobj.set_next_index(peer, first_index)
        self._withheld.clear()

    def send_piece(self, to: RaftID, term: int, piece: m.Piece | None, commit: int) -> None:
        """Queue a piece of a snapshot, numbered like an append."""
        number = self._next_append_number(to)
        self.early.append((to, m.Chunk(term, commit, number, piece)))
        if piece is not None:
            self._bulk_bytes[to] = self._bulk_bytes.get(to, 0) + len(piece.data)
            return
        next_index = self.syncobj.next_index(to)
        assert next_index is not None
        self._withhold(to, next_index)

    def send_ack(self, to: RaftID, next_index: int, *, success: bool, reset: bool) -> None:
        """Queue an acknowledgement, adding our term so that a stale one is not counted (D4)."""
        syncobj = self.syncobj
        if reset:
            # Rewind to the commit index, which must match, not by one entry per round trip (D7).
            next_index = min(next_index, syncobj.commit + 1)
        number = self._peer_state(to).last_append_number
        self.late.append((to, m.Ack(syncobj.term, number, next_index, success, reset)))

    def send_request_vote(self, to: RaftID, term: int, last: tuple[int, int]) -> None:
        """Queue the vote request unchanged."""
        self.late.append((to, m.RequestVote(term, *last)))

    def send_vote(self, to: RaftID, term: int) -> None:
        """Queue the vote unchanged."""
        self.late.append((to, m.Vote(term)))

    def send_timeout_now(self, to: RaftID, term: int) -> None:
        """Queue the request to campaign unchanged."""
        self.late.append((to, m.TimeoutNow(term)))

    def refuse_forwarded(self, request_id: int | None) -> None:
        """Refuse to forward a command: the daemon's RPC does that, and knows the outcome (D22)."""
        self.syncobj.refuse_forwarded(request_id)

    def voters_changed(self) -> None:
        """Do nothing: `core.Core` compares the voters after every call."""

    # ---- pre-votes and reads ---------------------------------------------------------------------

    def may_campaign(self) -> bool:
        """Run a pre-vote; return True once a majority has granted it.  Called every tick (D10)."""
        syncobj = self.syncobj
        configuration = self._log.membership.current
        if self._me not in configuration.voters:
            return False  # D13: we have not been added yet, or were removed
        others = syncobj.voters_but_me()
        if not others:
            return True
        term = syncobj.term + 1
        if self.canvass.is_open(term, self.now):
            return self.canvass.take(configuration)
        self.canvass.ask(term, self.now)
        for peer in others:
            self.post(peer, m.PreVote(term, self._log.last_index, self._log.last_term))
        return False

    def start_read(self) -> int | None:
        """Start a linearizable read and return its id.

        Returns None unless this member leads and has committed its first entry (D9).
        """
        syncobj = self.syncobj
        if not syncobj.leads or syncobj.commit < syncobj.first_own_index():
            return None
        read = self.reads.ask(syncobj.term, syncobj.commit)
        self._request_read_confirmation(read)
        return read

    def _request_read_confirmation(self, read: int) -> None:
        """Ask voters to confirm a read.

        All voters are asked once per heartbeat interval.  In between, only the majority that
        answered first is asked.
        """
        peers = self.syncobj.voters_but_me()
        quickest = self.reads.quickest
        if self._is_read_broadcast_due or not self._log.membership.current.is_majority(quickest):
            self._read_broadcast_at = self.now
        else:
            peers = [peer for peer in peers if peer in quickest]
        for peer in peers:
            self.early.append((peer, m.Read(self.syncobj.term, read)))

    @property
    def _is_read_broadcast_due(self) -> bool:
        return self.now - self._read_broadcast_at >= self._config.heartbeat_s

    def ask_again(self) -> None:
        """Resend the pending read: it is lost if a link drops or a voter knows no leader yet."""
        read = self.reads.newest
        if read is not None and self._is_read_broadcast_due:
            self._request_read_confirmation(read)

    # ---- incoming messages -----------------------------------------------------------------------

    def receive(self, peer: RaftID, message: m.Message) -> None:
        """Handle a message from the current connection to `peer`."""
        match message:
            case m.Append():
                self._on_append(peer, message)
            case m.Chunk():
                self._on_chunk(peer, message)
            case m.Ack():
                self._on_ack(peer, message)
            case m.RequestVote() | m.Vote() | m.TimeoutNow():
                self._on_election(peer, message)
            case m.PreVote() | m.PreVoteYes() | m.Behind():
                self._on_prevote(peer, message)
            case m.Read() | m.ReadOk():
                self.hear(peer, message)
            case _:
                assert_never(message)

    def hear(self, peer: RaftID, message: m.Read | m.ReadOk) -> bool:
        """Handle a Read or ReadOk; safe at any point in a turn, as it changes no Raft state.

        Confirming that we follow the sender's term, and voted in no later one, needs no disk write.
        Returns False if we do not follow the sender, or not yet.
        """
        if isinstance(message, m.ReadOk):
            if message.term == self.syncobj.term:
                self.reads.heard(message.id, message.term, peer)
            return True
        if message.term != self.syncobj.term or self.syncobj.leader != peer:
            return False
        self.early.append((peer, m.ReadOk(message.term, message.id)))
        return True

    def _adopt_term(self, peer: RaftID, term: int) -> None:
        """Step down to follower in a higher term that a message carried (paper §5.1).

        A vote request with an impossibly old log does exactly this in pysyncobj, and no more.
        """
        self.translator.deliver_request_vote(peer, term, (-1, -1))

    def _on_prevote(self, peer: RaftID, message: m.PreVote | m.PreVoteYes | m.Behind) -> None:
        """Handle a pre-vote message.  Grant one only to an up-to-date log, with no live leader."""
        syncobj = self.syncobj
        if isinstance(message, m.PreVoteYes):
            self.canvass.heard(message.term, peer)
        elif isinstance(message, m.Behind):
            if message.term > syncobj.term:
                self._adopt_term(peer, message.term)
        elif message.term <= syncobj.term:
            self.post(peer, m.Behind(syncobj.term))
        elif not self._has_live_leader():
            our_log_end = (self._log.last_term, self._log.last_index)
            if (message.last_term, message.last_index) >= our_log_end:
                self.post(peer, m.PreVoteYes(message.term))

    def _has_live_leader(self) -> bool:
        """Return whether we lead, or heard from a leader within the shortest election timeout."""
        return self.syncobj.leads or self.now - self.leader_heard_at < self.syncobj.election_min_s

    def _on_election(self, peer: RaftID, message: m.RequestVote | m.Vote | m.TimeoutNow) -> None:
        """Pass an election message to pysyncobj, but answer a stale candidate with our term."""
        if isinstance(message, m.TimeoutNow):
            self.translator.deliver_timeout_now(peer, message.term)
        elif isinstance(message, m.Vote):
            self._on_vote(peer, message)
        elif message.term < self.syncobj.term:
            self.post(peer, m.Behind(self.syncobj.term))
        else:
            last = (message.last_index, message.last_term)
            self.translator.deliver_request_vote(peer, message.term, last)

    def _on_vote(self, peer: RaftID, message: m.Vote) -> None:
        """Deliver each voter's vote only once: pysyncobj counts messages, not voters (D8)."""
        vote = (message.term, peer)
        if vote in self._counted_votes or peer not in self._log.membership.current.voters:
            return
        current_term = self.syncobj.term
        self._counted_votes = {
            (term, voter): None for term, voter in self._counted_votes if term >= current_term
        }
        self._counted_votes[vote] = None
        self.translator.deliver_vote(peer, message.term)

    def _accept_leader_message(self, peer: RaftID, term: int, number: int) -> bool:
        """Note an append and return True; if its term is stale, reject it and return False."""
        self._peer_state(peer).last_append_number = number
        if term < self.syncobj.term:
            self.send_ack(peer, 0, success=False, reset=False)
            return False
        self.leader_heard_at = self.now
        return True

    def _on_append(self, peer: RaftID, message: m.Append) -> None:
        """Validate an append, and deliver only the entries that the log does not have yet."""
        if not self._accept_leader_message(peer, message.term, message.number):
            return
        entries = m.decode_entries(message, self._config.max_command_bytes)
        if entries is None:
            return
        log = self._log
        previous = (message.prev_index, message.prev_term)
        if log.term_at(message.prev_index) != message.prev_term:
            # The append does not fit our log.  Pass it on, so that pysyncobj rejects it.
            self.translator.deliver_entries(peer, message.term, previous, entries, message.commit)
            return
        # pysyncobj truncates everything after prev_index, even matching entries, so a delayed
        # message would delete acknowledged ones (D3; paper §5.3: only a conflict deletes).  So skip
        # the entries that we already have.
        duplicate_count = 0
        for _, index, term in entries:
            if log.term_at(index) != term:
                break
            duplicate_count += 1
        match_index = message.prev_index + duplicate_count
        if duplicate_count == len(entries) and log.last_index > match_index:
            # Our entries after `match_index` are not known to match the leader's.
            commit = min(message.commit, match_index)
            self.translator.deliver_heartbeat(peer, message.term, commit)
            self.send_ack(peer, match_index + 1, success=True, reset=False)
            return
        if log.last_index > match_index and match_index + 1 <= self.syncobj.commit:
            raise ContradictionError(f"leader {peer} contradicts committed entry {match_index + 1}")
        matched_term = log.term_at(match_index)
        assert matched_term is not None
        self.translator.deliver_entries(
            peer,
            message.term,
            (match_index, matched_term),
            entries[duplicate_count:],
            message.commit,
        )

    def _on_chunk(self, peer: RaftID, message: m.Chunk) -> None:
        """Deliver a snapshot piece, or only acknowledge it if the log covers that snapshot."""
        if not self._accept_leader_message(peer, message.term, message.number):
            return
        piece = message.piece
        commit = self.syncobj.commit
        if piece is not None and self._log_covers_snapshot(piece):
            # Keep the entries after the snapshot: they may have been acknowledged (D6).
            known_committed = max(commit, piece.index)
            self.translator.deliver_piece(peer, message.term, None, known_committed)
            self.send_ack(peer, known_committed + 1, success=True, reset=False)
            return
        # Pass on no commit index above our own.  pysyncobj would commit the end of our log up to
        # that index, although those entries may differ from the leader's (D5).
        self.translator.deliver_piece(peer, message.term, piece, min(message.commit, commit))

    def _log_covers_snapshot(self, piece: m.Piece) -> bool:
        """Return whether the snapshot's last entry is already committed here, or in our log."""
        return piece.index <= self.syncobj.commit or self._log.term_at(piece.index) == piece.term

    def _on_ack(self, peer: RaftID, message: m.Ack) -> None:
        """Deliver an acknowledgement to pysyncobj, unless it is stale or out of range.

        An acknowledgement from a later term only makes this member adopt that term.
        """
        syncobj = self.syncobj
        if message.term > syncobj.term:
            self._adopt_term(peer, message.term)
            return
        if message.term < syncobj.term:
            return
        old_next = syncobj.next_index(peer)
        if not syncobj.leads or old_next is None or message.next_index > self._log.last_index + 1:
            return
        next_index = message.next_index
        if message.reset:
            state = self._peer_state(peer)
            if message.number <= state.reset_handled:
                return  # this answers an append from before the last reset (D7)
            state.reset_handled = self._last_sent_number.get(peer, 0)
            next_index = self._next_index_after_reset(peer, state, next_index)
        elif message.success:
            self._peer_state(peer).ignored_reset_index = 0
        self.translator.deliver_ack(peer, next_index, success=message.success, reset=message.reset)
        if message.success:
            self._on_successful_ack(peer, old_next)

    def _next_index_after_reset(self, peer: RaftID, state: _PeerState, next_index: int) -> int:
        """Return the index to resume from, for a peer that asks to rewind to `next_index`.

        A peer has what it acknowledged in this term, so a reset below that is taken for a delayed
        message (D6).  If the peer then also rejects the following entries, it has lost data: its
        disk was rolled back, for example to a virtual machine's snapshot.  It gets the entries
        again, and counts towards a majority only for those that it acknowledges again.
        """
        match_index = self.syncobj.match_index(peer)
        if next_index > match_index:
            return next_index
        if state.ignored_reset_index != match_index:
            state.ignored_reset_index = match_index
            return match_index + 1
        log.warning(
            "a manager has lost changes that it had acknowledged, sending them again: was its disk restored?",
            extra={"member": peer, "had": match_index, "asks_for": next_index},
        )
        state.ignored_reset_index = 0
        self.syncobj.forget_match(peer)
        return next_index

    def _on_successful_ack(self, peer: RaftID, old_next: int) -> None:
        """Keep the peer's next index from falling, and cancel a snapshot that it no longer needs.

        pysyncobj rewinds that index at each acknowledgement, and would resend entries in flight
        (D7).
        """
        syncobj = self.syncobj
        next_index = syncobj.next_index(peer)
        assert next_index is not None
        if old_next > next_index:
            syncobj.set_next_index(peer, old_next)
        if syncobj.match_index(peer) >= self._transfers.index:
            self._transfers.cancel(peer)


def _split_entries(entries: list[Entry], size_bytes: int) -> list[list[Entry]]:
    """Split entries into parts of about `size_bytes`; an empty list gives one empty part."""
    parts: list[list[Entry]] = [[]]
    size = 0
    for entry in entries:
        if size >= size_bytes:
            parts.append([])
            size = 0
        parts[-1].append(entry)
        command, _, _ = entry
        size += len(command)
    return parts
