"""Implements one Raft member without I/O, from pysyncobj, the guard, the log and snapshots.

pysyncobj is the library that runs the Raft algorithm, and the *guard* filters its messages to
correct its defects.  D1, D2 and so on number those defects; `tests/unit/raft` lists them.  An
*image* is a serialized snapshot, and its *head* is its metadata.

The caller drives the core in *turns*, which are the iterations of its loop.  In each turn it passes
the incoming messages to `receive`, calls `tick`, sends the messages from `take_early`, makes the
batch from `log.take` durable, and then sends the messages from `take_late`.  Nothing may change the
core between `tick` and the log's sync.  The same core runs under asyncio (`member.py`) and in the
seeded simulator (`tests/sim/raft`).

A leader must count its own entry towards a majority only after it has synced that entry (D23).
This holds because an entry is counted in a later tick than the one that appended it.  There is one
exception: when a lone voter elects itself, pysyncobj counts the term's first entry in the same
tick.  That exception is harmless: the entry is empty, all earlier entries were read from the disk,
and no message or result leaves the member before the sync.
"""

import itertools
import logging
from collections.abc import Callable, Iterable
from functools import cache

import msgspec

from swarmd.errors import NotFoundError, PreconditionError, StateError
from swarmd.ports import Seconds
from swarmd.raft import messages as m
from swarmd.raft.backoff import Backoff
from swarmd.raft.catchup import CatchUp
from swarmd.raft.guard import Guard, Post
from swarmd.raft.interface import (
    ApplyFailedError,
    ChangeInProgressError,
    NotCaughtUpError,
    NotLeaderError,
    RaftConfig,
    RaftID,
    StateMachine,
    TooLargeError,
    Witness,
)
from swarmd.raft.membership import REGULAR, Change, Configuration
from swarmd.raft.records import Log
from swarmd.raft.snapshot import FORMAT, Head, slices
from swarmd.raft.syncobj import Done, Peer, SyncObjAdapter
from swarmd.raft.transfers import Transfers
from swarmd.raft.translate import Translator

log = logging.getLogger(__name__)

_REGULAR_TYPE_BYTE = bytes((REGULAR,))


class CoreHooks(msgspec.Struct, frozen=True):
    """The callbacks that the driver provides to a core."""

    #: returns a random number within the given bounds
    uniform: Callable[[float, float], float]
    #: returns the number of bytes queued on the connection to a peer
    unsent_bytes: Callable[[RaftID], int]


class Core:
    """A member's Raft state.  Its log must match its snapshot (`reconcile.reconcile`)."""

    def __init__(
        self,
        me: RaftID,
        log: Log,
        head: Head | None,
        machine: StateMachine,
        config: RaftConfig,
        hooks: CoreHooks,
    ) -> None:
        self.me = me
        self.log = log
        self._machine = machine
        self._config = config
        self._uniform = hooks.uniform
        #: the newest snapshot and its transfers to peers
        self.transfers = Transfers(config, head, self._can_send_bulk)
        self.guard = Guard(me, log, self.transfers, config, hooks.unsent_bytes)
        self._catch_up = CatchUp(config.election_min_s)
        #: connected peers and their role in pysyncobj: "voter", "learner", or "" for a non-member
        self._peer_roles: dict[RaftID, str] = {}
        self._synced_configuration: Configuration | None = None
        #: the size of the commands that were applied since the start
        self.applied_bytes = 0

    def start(self, now: Seconds, image: bytes | None) -> None:
        """Start from the snapshot `image`, or from an empty state if it is None."""
        self._set_clock(now)
        translator = Translator(self.guard, cache(Peer))
        self.guard.translator = translator
        self.syncobj = SyncObjAdapter(
            self.me, self.log, translator, self.transfers, self, self._config
        )
        self.guard.syncobj = self.syncobj
        self._backoff = Backoff(self.syncobj.term)
        self._ticked_at = now
        if image is not None:
            self.syncobj.start_at(self.transfers.index)
            self._machine.install(self.transfers.index, slices(image))

    def _can_send_bulk(self, peer: RaftID) -> bool:
        return self.guard.takes_bulk(peer)

    def _set_clock(self, now: Seconds) -> None:
        """Give the guard and pysyncobj this member's time and random source."""
        self.guard.now = now
        SyncObjAdapter.enter(now, self._uniform)

    @property
    def configuration(self) -> Configuration:
        """The latest configuration in the log, committed or not."""
        return self.log.membership.current

    # ---- turns ------------------------------------------------------------------------------------

    def link_up(self, now: Seconds, peer: RaftID) -> None:
        """Handle a new connection to a peer, member or not."""
        self._set_clock(now)
        self.guard.connected(peer)
        self._peer_roles[peer] = ""
        self._sync_peer_roles()

    def link_down(self, now: Seconds, peer: RaftID) -> None:
        """Handle the end of the connection to a peer."""
        self._set_clock(now)
        self.guard.disconnected(peer)
        self._report_disconnect(peer, self._peer_roles.pop(peer, ""))

    def receive(self, now: Seconds, peer: RaftID, message: m.Message) -> None:
        """Handle a message from the current connection to `peer`."""
        self._set_clock(now)
        self.guard.receive(peer, message)
        self._sync_peer_roles_if_changed()
        self.guard.restore_withheld()

    def tick(self, now: Seconds) -> None:
        """Advance the timers and process the queued proposals."""
        self._set_clock(now)
        self._adjust_timeouts(now)
        self.syncobj.tick()
        self._sync_peer_roles_if_changed()
        self.guard.restore_withheld()
        if self.syncobj.leads:
            self.guard.ask_again()  # Resend an unconfirmed read.
            for learner in self.configuration.learners:
                match = self.syncobj.match_index(learner)
                self._catch_up.observe(learner, match=match, last=self.log.last_index, now=now)

    def _adjust_timeouts(self, now: Seconds) -> None:
        # A leader's heartbeats are as late as its ticks.
        heartbeat_at = self._ticked_at if self.syncobj.leads else self.guard.leader_heard_at
        self._ticked_at = now
        is_leader_late = now - heartbeat_at >= self._config.election_min_s
        self._backoff.observe(self.syncobj.term, now, is_leader_late=is_leader_late)
        factor = self._backoff.factor(now)
        self.syncobj.set_election_timeouts(
            factor * self._config.election_min_s, factor * self._config.election_max_s
        )

    def take_early(self) -> list[Post]:
        """Take the messages that may be sent before this turn's log is durable."""
        return self.guard.take_early()

    def take_late(self) -> list[Post]:
        """Take the messages that may be sent only after this turn's log is durable."""
        return self.guard.take_late()

    def _sync_peer_roles_if_changed(self) -> None:
        if self.configuration is not self._synced_configuration:
            self._sync_peer_roles()

    def _sync_peer_roles(self) -> None:
        """Tell pysyncobj which connected peers are now voters, learners or neither."""
        configuration = self.configuration
        self._synced_configuration = configuration
        for peer, role in list(self._peer_roles.items()):
            if peer in configuration.voters:
                new_role = "voter"
            elif peer in configuration.learners:
                new_role = "learner"
            else:
                new_role = ""
            if new_role == role:
                continue
            self._report_disconnect(peer, role)
            self._peer_roles[peer] = new_role
            if new_role == "voter":
                self.syncobj.voter_up(peer)
            elif new_role == "learner":
                self.syncobj.learner_up(peer)

    def _report_disconnect(self, peer: RaftID, role: str) -> None:
        """Tell pysyncobj that the peer is no longer connected in this role."""
        if role == "voter":
            self.syncobj.voter_down(peer)
        elif role == "learner":
            self.syncobj.learner_down(peer)

    # ---- proposals --------------------------------------------------------------------------------

    def propose(self, command: bytes, done: Done) -> None:
        """Queue a command for the next tick.  Raises NotLeaderError, TooLargeError."""
        self._require_leader()
        if len(command) > self._config.max_command_bytes:
            limit = self._config.max_command_bytes
            raise TooLargeError(f"a command of {len(command)} bytes; the limit is {limit}")
        self.syncobj.propose(_REGULAR_TYPE_BYTE + command, done)

    def change(self, change: Change, done: Done) -> None:
        """Queue a membership change for the next tick.

        Raises NotLeaderError, NotFoundError, NotCaughtUpError, PreconditionError or
        ChangeInProgressError.  If another change gets ahead of this one, `done` reports the
        refusal.
        """
        self._require_leader()
        if change.verb == "add" and not self._catch_up.is_caught_up(change.member):
            raise NotCaughtUpError(f"raft member {change.member} has not caught up yet")
        if change.verb == "rem":
            self._require_removable(change.member)
        if change.verb in ("add", "rem") and not self.may_change():
            raise ChangeInProgressError("another membership change is not finished yet")
        self.syncobj.propose(change.command(), done)

    def _require_leader(self) -> None:
        if not self.syncobj.leads:
            raise NotLeaderError(self.syncobj.leader)

    def _require_removable(self, member: RaftID) -> None:
        """Raise unless `member` is another voter, and a majority stays reachable without it."""
        if member == self.me:
            raise PreconditionError("the leader cannot remove itself: transfer leadership first")
        if member not in self.configuration.voters:
            raise NotFoundError("raft member", member)
        remaining = self.configuration.after(Change("rem", member))
        reachable = [
            voter for voter in remaining.voters if voter == self.me or voter in self._peer_roles
        ]
        if not remaining.is_majority(reachable):
            raise PreconditionError(
                f"removing raft member {member} would leave {len(reachable)} of "
                f"{len(remaining.voters)} voters reachable, too few for a majority"
            )

    def successor(self, to: RaftID | None) -> RaftID:
        """Return the voter to hand leadership to.

        Raises NotLeaderError, NotFoundError, PreconditionError.
        """
        self._require_leader()
        others = [voter for voter in self.configuration.voters if voter != self.me]
        if to is not None:
            if to not in others:
                raise NotFoundError("raft voter", to)
            return to
        connected = [voter for voter in others if voter in self._peer_roles]
        if not connected:
            raise PreconditionError("no other voter is reachable")
        return max(connected, key=self.syncobj.match_index)

    def hand_over(self, to: RaftID) -> bool:
        """Ask `to` to take over leadership; return False if it still lacks entries."""
        if self.syncobj.match_index(to) != self.log.last_index:
            return False
        self.syncobj.hand_over(to)
        return True

    # ---- reads, which may also run between the steps of a turn -----------------------------------

    def hear(self, peer: RaftID, message: m.Read | m.ReadOk) -> bool:
        """Handle a Read or ReadOk message; see `Guard.hear`."""
        return self.guard.hear(peer, message)

    def start_read(self) -> int | None:
        """Start a linearizable read; return its id, or None until we have committed as leader."""
        return self.guard.start_read()

    def take_read(self, read: int) -> bool | None:
        """Poll a read: True if confirmed, False if leadership was lost, None while pending."""
        return self.guard.reads.take(
            read,
            term=self.syncobj.term if self.syncobj.leads else 0,
            applied=self.syncobj.applied,
            configuration=self.configuration,
        )

    def is_confirmed_by(self, witness: Witness) -> bool:
        """Return whether this leader and the follower that forwarded a read are a majority.

        `witness` is that follower's id and term.  If the result is True, the read may be answered
        at once.  Both members were in our term after the read began, so no later leader had been
        elected by then.
        """
        syncobj = self.syncobj
        member, term = witness
        if not syncobj.leads or term != syncobj.term:
            return False
        has_committed_in_term = syncobj.commit >= syncobj.first_own_index()
        if not has_committed_in_term or syncobj.applied < syncobj.commit:
            return False
        return self.configuration.is_majority((self.me, member))

    def drop_read(self, read: int) -> None:
        """Forget a read that no caller waits for any more."""
        self.guard.reads.drop(read)

    # ---- snapshots --------------------------------------------------------------------------------

    def unapplied(self) -> dict[int, bytes]:
        """Return the state machine's commands that are in the log but not applied, by index."""
        applied = self.syncobj.applied
        return {
            index: command[1:]
            for command, index, _ in self.log.entries
            if index > applied and command[0] == REGULAR
        }

    def begin_snapshot(self) -> tuple[Head, Iterable[bytes]] | None:
        """Return the head and slices of a new snapshot, or None if nothing new was applied."""
        index = self.syncobj.applied
        if index <= self.transfers.index or self.log.term_at(index - 1) is None:
            return None
        configuration = self.log.membership.at(index)
        head = Head(FORMAT, self.log.entry(index - 1), self.log.entry(index), configuration)
        parts = iter(self._machine.snapshot())
        # Fetch the first slice at once, so that a generator captures the current state.
        first_slice = list(itertools.islice(parts, 1))
        return head, itertools.chain(first_slice, parts)

    def finish_snapshot(self, head: Head, keep_entries: int) -> None:
        """Compact the log once a snapshot is on disk; keep `keep_entries` for slow followers."""
        if head.index <= self.transfers.index:
            return  # a newer snapshot was received meanwhile
        self.transfers.took(head)
        self.log.membership.rebase(head.index, head.configuration)
        self.log.compact(head.index, keep_entries)

    # ---- hooks that pysyncobj calls --------------------------------------------------------------

    def apply(self, index: int, command: bytes) -> object:
        """Apply a committed command.  Raises only StateError, which stops the member.

        After any other exception pysyncobj would apply the entry again, forever (D14).
        """
        self.applied_bytes += len(command)
        if command[0] != REGULAR:
            return b""
        try:
            return self._machine.apply(index, command[1:])
        except StateError:
            raise
        except Exception as error:
            log.exception(
                "internal error while applying an entry of the log", extra={"index": index}
            )
            return ApplyFailedError(f"the state machine failed at entry {index}: {error!r}")

    def may_campaign(self) -> bool:
        """Return whether the pre-vote allows an election; see `Guard.may_campaign`."""
        return self.guard.may_campaign()

    def won_election(self) -> None:
        """Reset learner rounds and snapshot transfers at the start of a leadership."""
        self._catch_up.reset()
        self.transfers.cancel_all()

    def may_change(self) -> bool:
        """Return whether the voters may be changed now (D11).

        The last change of voters must have been applied, and so must an entry of our own term.  The
        second condition is the correction of 2015 to single-server changes (Ongaro on raft-dev).
        """
        syncobj = self.syncobj
        last_change = self.log.membership.last_voter_change()
        return syncobj.applied >= max(syncobj.first_own_index(), last_change)

    def install(self) -> int:
        """Replace log, configuration and state with the received snapshot; return its index."""
        head = self.transfers.head
        image = self.transfers.unsaved
        assert head is not None
        assert image is not None
        self.log.membership.rebase(head.index, head.configuration)
        self.log.clear()
        self.log.add(*head.previous)
        self.log.add(*head.last)
        self._machine.install(head.index, slices(image))
        return head.index

    # ---- invariants ---------------------------------------------------------------------------------

    def check(self) -> None:
        """Assert the invariants; for tests and the simulator."""
        syncobj = self.syncobj
        entries = self.log.entries
        indexes = [index for _, index, _ in entries]
        assert indexes == list(range(self.log.first_index, self.log.first_index + len(entries)))
        assert syncobj.applied <= syncobj.commit <= self.log.last_index
        assert self.transfers.index <= syncobj.applied
        others = [voter for voter in self.configuration.voters if voter != self.me]
        assert syncobj.voters_but_me() == others
        assert syncobj.term >= self.log.last_term
