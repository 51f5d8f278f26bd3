"""Bugs in Raft's rules; D-numbers are those of `tests.unit.raft`."""

import msgspec
import pytest

from swarmd.raft import messages as m
from swarmd.raft import syncobj as kernels
from swarmd.raft.core import Core
from swarmd.raft.guard import Guard, Post
from swarmd.raft.interface import RaftID
from swarmd.raft.prevote_readindex import Reads
from swarmd.raft.records import Log
from swarmd.raft.syncobj import Outcome, SyncObjAdapter
from swarmd.raft.transfers import Transfers
from swarmd.raft.translate import Translator
from tests.sim.planted.bug import Schedule, Transcript, breaks
from tests.sim.raft.disk import SimDisk
from tests.sim.raft.world import World
from tests.unit.raft import transcripts as t

# ---- what is on disk ------------------------------------------------------------------------------


@breaks("votes and acknowledgements are sent after the sync (D1)", Schedule(3, 2, "crash reads"))
def promises_before_the_sync(patch: pytest.MonkeyPatch) -> None:
    """And the disk is slow, so that there is something to lose."""
    early = Guard.take_early
    sync = World.sync

    def at_once(guard: Guard) -> list[Post]:
        return early(guard) + guard.take_late()

    def seldom(world: World, i: RaftID) -> None:
        if world.rng.random() < 0.1:
            sync(world, i)

    patch.setattr(Guard, "take_early", at_once)
    patch.setattr(World, "sync", seldom)


@breaks(
    "a vote is on disk before it is sent (D2)",
    Transcript(t.a_member_votes_once_in_a_term_also_after_a_restart),
)
def a_vote_forgotten(patch: pytest.MonkeyPatch) -> None:
    store = Log.setCurrentTerm

    def without_vote(log: Log, term: int, vote: str | None) -> None:
        store(log, term, None)
        log.vote = RaftID(vote or "")

    patch.setattr(Log, "setCurrentTerm", without_vote)


@breaks("a snapshot is on disk before the log is trimmed", Schedule(3, 0, "crash compact"))
def a_snapshot_not_written(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Transfers, "take_unsaved", lambda _transfers: None)
    patch.setattr(SimDisk, "store_own", lambda _disk, _head, _parts: None)


@breaks(
    "the leader counts its own entries after its sync (D23)",
    Transcript(t.a_leader_counts_its_own_entries_after_their_sync),
)
def entries_counted_before_the_sync(patch: pytest.MonkeyPatch) -> None:
    tick = SyncObjAdapter.tick

    def twice(syncobj: SyncObjAdapter) -> None:
        tick(syncobj)
        tick(syncobj)

    patch.setattr(SyncObjAdapter, "tick", twice)


# ---- votes ----------------------------------------------------------------------------------------


@breaks(
    "only members' votes count, each once (D8)",
    Transcript(t.a_vote_that_arrives_twice_counts_once),
)
def a_vote_counted_twice(patch: pytest.MonkeyPatch) -> None:
    def count(guard: Guard, peer: RaftID, message: m.Vote) -> None:
        guard.translator.deliver_vote(peer, message.term)

    patch.setattr(Guard, "_on_vote", count)


@breaks(
    "an election begins with a pre-vote (D10)",
    Transcript(t.a_member_that_is_cut_off_does_not_raise_its_term),
)
def campaigns_without_a_question(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Guard, "may_campaign", lambda _guard: True)


@breaks(
    "only a member named in its own log starts an election (D13)",
    Transcript(t.a_joiner_with_an_empty_log_does_not_campaign),
)
def a_joiner_that_campaigns(patch: pytest.MonkeyPatch) -> None:
    may = Guard.may_campaign
    patch.setattr(
        Guard, "may_campaign", lambda guard: not guard.syncobj.voters_but_me() or may(guard)
    )


# ---- the log --------------------------------------------------------------------------------------


@breaks("only a conflict deletes entries (D3)", Schedule(3, 0, "crash compact reads loose"))
def a_late_append_cuts_the_log(patch: pytest.MonkeyPatch) -> None:
    def append(guard: Guard, peer: RaftID, message: m.Append) -> None:
        if guard._accept_leader_message(peer, message.term, message.number):
            entries = m.decode_entries(message, guard._config.max_command_bytes)
            assert entries is not None
            previous = (message.prev_index, message.prev_term)
            guard.translator.deliver_entries(peer, message.term, previous, entries, message.commit)

    patch.setattr(Guard, "_on_append", append)


@breaks(
    "an acknowledgement counts in its own term only (D4)",
    Transcript(t.an_acknowledgement_of_an_earlier_term_is_not_counted),
)
def an_old_acknowledgement_counted(patch: pytest.MonkeyPatch) -> None:
    acknowledge = Guard._on_ack

    def anew(guard: Guard, peer: RaftID, message: m.Ack) -> None:
        term = max(message.term, guard.syncobj.term)
        acknowledge(guard, peer, msgspec.structs.replace(message, term=term))

    patch.setattr(Guard, "_on_ack", anew)


@breaks(
    "only entries of the current term are committed by counting (paper §5.4.2)",
    Transcript(t.an_entry_of_an_earlier_term_is_not_committed_by_counting),
)
def an_earlier_term_committed_by_counting(patch: pytest.MonkeyPatch) -> None:
    tick = SyncObjAdapter.tick

    def count(syncobj: SyncObjAdapter) -> None:
        if syncobj.leads:
            others = map(syncobj.match_index, syncobj.voters_but_me())
            held = sorted([syncobj._log.last_index, *others], reverse=True)
            most = max(syncobj.commit, held[len(held) // 2])
            syncobj._SyncObj__raftCommitIndex = most
        tick(syncobj)

    patch.setattr(SyncObjAdapter, "tick", count)


@breaks("an entry is committed once a majority has it", Schedule(3, 4, "crash reads"))
def a_commit_without_a_majority(patch: pytest.MonkeyPatch) -> None:
    tick = SyncObjAdapter.tick

    def alone(syncobj: SyncObjAdapter) -> None:
        if syncobj.leads:
            syncobj._SyncObj__raftCommitIndex = syncobj._log.last_index
        tick(syncobj)

    patch.setattr(SyncObjAdapter, "tick", alone)


@breaks("an entry is applied once, also after a restart", Schedule(3, 0, "crash compact"))
def the_last_entry_of_a_snapshot_applied_again(patch: pytest.MonkeyPatch) -> None:
    start = SyncObjAdapter.start_at
    patch.setattr(SyncObjAdapter, "start_at", lambda syncobj, index: start(syncobj, index - 1))


# ---- snapshots ------------------------------------------------------------------------------------


@breaks(
    "a snapshot does not replace a log that holds more (D6)",
    Schedule(3, 21, "crash compact reads loose"),
)
def a_snapshot_over_a_newer_log(patch: pytest.MonkeyPatch) -> None:
    """With a leader that never believes that a peer has lost entries: one that does heals the loss."""
    patch.setattr(Guard, "_log_covers_snapshot", lambda _guard, _piece: False)
    patch.setattr(
        Guard,
        "_next_index_after_reset",
        lambda guard, peer, _state, following: max(following, guard.syncobj.match_index(peer) + 1),
    )


@breaks(
    "a snapshot chunk commits none of the follower's entries (D5)",
    Schedule(5, 2, "crash compact reads"),
)
def a_snapshot_that_commits_the_tail(patch: pytest.MonkeyPatch) -> None:
    deliver = Translator.deliver_piece
    receive = Guard._on_chunk
    told: list[int] = []

    def remember(guard: Guard, peer: RaftID, message: m.Chunk) -> None:
        told[:] = [message.commit]
        receive(guard, peer, message)

    def believe(
        translator: Translator, sender: RaftID, term: int, piece: m.Piece | None, commit: int
    ) -> None:
        deliver(translator, sender, term, piece, max(commit, *told))

    patch.setattr(Guard, "_on_chunk", remember)
    patch.setattr(Translator, "deliver_piece", believe)


@breaks(
    "no late reset or snapshot removes acknowledged entries (D6)",
    Transcript(t.a_snapshot_does_not_cut_entries_that_were_acknowledged),
)
def an_old_reset_and_an_old_snapshot(patch: pytest.MonkeyPatch) -> None:
    """Together: a follower that refuses the snapshot does not need the leader to refuse the reset."""
    acknowledge = Guard._on_ack

    def forget(guard: Guard, peer: RaftID, message: m.Ack) -> None:
        with pytest.MonkeyPatch.context() as meanwhile:
            if message.reset:
                meanwhile.setattr(SyncObjAdapter, "match_index", lambda _syncobj, _member: 0)
            acknowledge(guard, peer, message)

    def holds(guard: Guard, piece: m.Piece) -> bool:
        return piece.index <= guard.syncobj.commit

    patch.setattr(Guard, "_on_ack", forget)
    patch.setattr(Guard, "_log_covers_snapshot", holds)


# ---- members --------------------------------------------------------------------------------------


@breaks(
    "one membership change at a time (D11)",
    Transcript(t.an_isolated_leader_cannot_remove_its_majority),
)
def two_changes_at_once(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Core, "may_change", lambda _core: True)


@breaks(
    "no membership change before the leader's first entry (D11)",
    Transcript(t.no_membership_change_before_the_first_entry_of_a_term),
)
def a_change_before_the_first_entry(patch: pytest.MonkeyPatch) -> None:
    def may_change(core: Core) -> bool:
        return core.syncobj.applied >= core.log.membership.last_voter_change()

    patch.setattr(Core, "may_change", may_change)


@breaks(
    "a configuration applies once it is in the log, also after a restart (D12)",
    Transcript(t.a_membership_change_in_the_log_is_in_force_after_a_restart),
)
def a_configuration_as_applied(patch: pytest.MonkeyPatch) -> None:
    start = Core.start

    def as_applied(core: Core, now: float, image: bytes | None) -> None:
        log = core.log
        if log.entries:
            known = core.transfers.index or sum(term <= 1 for _, _, term in log.entries)
            log.membership.rebase(log.last_index, log.membership.at(known))
        start(core, now, image)

    patch.setattr(Core, "start", as_applied)


# ---- answers --------------------------------------------------------------------------------------


@breaks(
    "a read is confirmed by a majority (D9)",
    Transcript(t.a_leader_that_is_cut_off_does_not_answer_reads),
)
def a_read_that_asks_nobody(patch: pytest.MonkeyPatch) -> None:
    def take(reads: Reads, read: int, *, term: int, applied: int, **_: object) -> bool:
        asked = reads._pending.pop(read)
        return asked.term == term and applied >= asked.index

    patch.setattr(Reads, "take", take)


@breaks("a forwarded read confirms only the leader of its term", Schedule(3, 334, "crash reads"))
def a_witness_of_another_term(patch: pytest.MonkeyPatch) -> None:
    confirm = Core.is_confirmed_by
    patch.setattr(Core, "is_confirmed_by", lambda core, w: confirm(core, (w[0], core.syncobj.term)))


@breaks("reads wait for the leader's first entry", Schedule(3, 1, "crash reads"))
def a_read_before_the_first_entry(patch: pytest.MonkeyPatch) -> None:
    start = Guard.start_read

    def at_once(guard: Guard) -> int | None:
        with pytest.MonkeyPatch.context() as meanwhile:
            meanwhile.setattr(SyncObjAdapter, "first_own_index", lambda _syncobj: 0)
            return start(guard)

    patch.setattr(Guard, "start_read", at_once)


@breaks(
    "an unknown outcome is reported as unknown (D22)",
    Transcript(t.a_proposal_that_a_snapshot_passed_over_is_unknown),
)
def an_unknown_outcome_told_as_refused(patch: pytest.MonkeyPatch) -> None:
    for reason, outcome in kernels._OUTCOMES.items():
        if outcome is Outcome.UNKNOWN:
            patch.setitem(kernels._OUTCOMES, reason, Outcome.REFUSED)
