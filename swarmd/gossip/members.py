"""The core of SWIM with Lifeguard: tracks which nodes are alive, as far as this node can tell.

Call `handle` for each packet and `tick` at `next_timer`, and carry out what they return. Deadlines
are in *own time*, which excludes stalls (see `stall_clock`).  So a process that was paused declares
no member dead before it has read the packets that arrived meanwhile.

Three mechanisms make all tables converge, and heal partitions.  Recent updates are sent to random
members.  Two members compare hashes (digests) of their member tables, and exchange the tables' rows
if the hashes differ.  Dead members are retried and told that they count as dead, so that they can
refute it.

Invariant (`check`): exactly the members with status SUSPECT have a suspicion timer.
"""

from collections.abc import Iterator, Sequence
from typing import assert_never

import msgspec

from swarmd.errors import WireError
from swarmd.gossip import wire
from swarmd.gossip.awareness import Awareness
from swarmd.gossip.broadcast import Broadcasts
from swarmd.gossip.incarnations import believed
from swarmd.gossip.messages import (
    MOST_META_BYTES,
    MOST_REFUTED,
    Ack,
    Digest,
    GossipMember,
    Message,
    Nack,
    News,
    Ping,
    PingRequest,
    Rows,
    Status,
)
from swarmd.gossip.outbox import Outbox, Send
from swarmd.gossip.prober import Prober
from swarmd.gossip.probing import some
from swarmd.gossip.settings import DEFAULTS, GossipSettings
from swarmd.gossip.stall_clock import StallClock
from swarmd.gossip.suspects import Suspects
from swarmd.gossip.table import Table
from swarmd.ports import Address, Random, Seconds

#: How many seeds an isolated node tries at once.
_MAX_SEEDS_PER_ATTEMPT = 8
#: How many members a leaving node notifies directly.
_MAX_LEAVE_RECIPIENTS = 64


class Changed(msgspec.Struct, frozen=True):
    """A member joined, went away or changed its description.  Becoming suspect does not count."""

    member: GossipMember


class Suspected(msgspec.Struct, frozen=True):
    """A member has become suspect: it is dead unless it refutes that in time."""

    node_id: str


Output = Send | Changed | Suspected


class GossipCore:
    """This node's view of all nodes."""

    def __init__(
        self,
        me: GossipMember,
        random: Random,
        now: Seconds,
        settings: GossipSettings = DEFAULTS,
    ) -> None:
        """`me.incarnation` must exceed those of earlier runs; seconds since 1970 will do."""
        self._settings = settings
        self._random = random
        self._table = Table(me)
        self._stall_clock = StallClock()
        self._awareness = Awareness()
        self._broadcasts = Broadcasts()
        self._suspects = Suspects(self._settings)
        self._outbox = Outbox(self._table, self._broadcasts)
        self._prober = Prober(self._table, self._outbox, self._awareness, random, self._settings)
        self._prober.begin_at(now + random.uniform(0, self._settings.probe_interval_s))
        #: the addresses to contact when no live member is known at them
        self._seeds: tuple[Address, ...] = ()
        #: node id → own time at which it died or left
        self._gone_at: dict[str, Seconds] = {}
        #: node id → own time at which it was last told that it is marked dead
        self._death_notified_at: dict[str, Seconds] = {}
        #: the wall clock when the last packet arrived, in seconds since 1970
        self._wall_s = 0
        #: own time of the next gossip round
        self._gossip_at = now
        #: own time of the next table comparison
        self._sync_at = now + random.uniform(0, self._settings.sync_interval_s)
        #: own time of the next attempt to reach dead members and seeds
        self._reconnect_at = now + self._settings.reconnect_interval_s
        #: the member for the next table comparison; None picks one at random
        self._sync_with: str | None = None
        self._changes: list[Changed | Suspected] = []
        #: the number of malformed packets
        self.dropped_count = 0

    # Queries.

    @property
    def me(self) -> GossipMember:
        """This node as it describes itself."""
        return self._table.me

    def alive(self) -> tuple[str, ...]:
        """Return the sorted ids of the nodes that count as running, including this one."""
        return tuple(member.node_id for member in self._table.rows() if member.is_live)

    def member(self, node_id: str) -> GossipMember | None:
        """Return the member with this id, or None if unknown."""
        return self._table.get(node_id)

    def members(self) -> tuple[GossipMember, ...]:
        """Return all known members, sorted by id, including dead and departed ones."""
        return tuple(self._table.rows())

    def next_timer(self) -> Seconds:
        """Return when to call `tick` next, on the clock that gave `now`."""
        return self._stall_clock.clock(self._next_deadline())

    # Inputs.

    def handle(self, packet: bytes, origin: Address, now: Seconds, wall_s: int) -> list[Output]:
        """Handle a packet; a malformed one is counted and dropped.

        `wall_s` is the wall clock in seconds since 1970; incarnations are checked against it.
        """
        self._wall_s = wall_s
        own_time = self._stall_clock.own(now, self._next_deadline())
        try:
            sender, messages = wire.unpack(packet)
        except WireError:
            self.dropped_count += 1
            return []
        # Record the packet's source address, which may be the only way to reach a sender behind
        # NAT.
        self._prober.came(sender, origin)
        for message in messages:
            self._receive(message, sender, origin, own_time)
        self._notify_if_marked_dead(sender, origin, own_time)
        return self._drain_outputs()

    def tick(self, now: Seconds) -> list[Output]:
        """Run the timers that are due: probes, suspicions, sync, reconnects and gossip."""
        own_time = self._stall_clock.own(now, self._next_deadline())
        if not self._has_left:
            for silent_target in self._prober.run(own_time):
                self._on_probe_failed(silent_target, own_time)
            self._expire_members(own_time)
            self._sync(own_time)
            self._reconnect(own_time)
        self._gossip(own_time)
        return self._drain_outputs()

    def join(self, seeds: Sequence[Address], now: Seconds) -> list[Output]:
        """Sync with the seed addresses, now and whenever no live member is known at one."""
        own_time = self._stall_clock.own(now, self._next_deadline())
        self._seeds = tuple(seed for seed in seeds if seed != self.me.address)
        self._reconnect_at = own_time
        return self.tick(now)

    def describe(self, meta: bytes, now: Seconds) -> list[Output]:
        """Announce new metadata for this node, at most MOST_META_BYTES."""
        assert len(meta) <= MOST_META_BYTES, f"{len(meta)} bytes of metadata"
        own_time = self._stall_clock.own(now, self._next_deadline())
        if meta != self.me.meta and not self._has_left:
            self._announce(self.me.reborn(self.me.incarnation + 1, meta), own_time)
        return self._drain_outputs()

    def move(self, address: Address, now: Seconds) -> list[Output]:
        """Announce a new address for this node."""
        own_time = self._stall_clock.own(now, self._next_deadline())
        if address != self.me.address and not self._has_left:
            me = self.me.reborn(self.me.incarnation + 1, self.me.meta)
            self._announce(msgspec.structs.replace(me, address=address), own_time)
        return self._drain_outputs()

    def leave(self, now: Seconds) -> list[Output]:
        """Announce that this node leaves; afterwards it spreads only that news."""
        own_time = self._stall_clock.own(now, self._next_deadline())
        if not self._has_left:
            self._announce(self.me.seen_as(Status.LEFT), own_time)
            news = News(self.me, self.me.node_id)
            for node_id in some(self._table.live_others, _MAX_LEAVE_RECIPIENTS, self._random):
                self._outbox.add(self._address_of(node_id), news)
        return self._drain_outputs()

    def check(self) -> None:
        """Assert the invariants."""
        self._table.check()
        rows = self._table.rows()
        suspects = [row.node_id for row in rows if row.status is Status.SUSPECT]
        assert all(node_id in self._suspects for node_id in suspects)
        assert len(self._suspects) == len(suspects)
        gone = [row.node_id for row in rows if not row.is_live and row.node_id != self.me.node_id]
        assert gone == sorted(self._gone_at)
        assert self.me.status in {Status.ALIVE, Status.LEFT}

    # Messages.

    def _receive(self, message: Message, sender: str, origin: Address, own_time: Seconds) -> None:
        """Handle one message of a packet from `sender`."""
        match message:
            case Ping() | Ack() | PingRequest() | Nack():
                self._prober.receive(message, origin, own_time)
            case News(member=member, by=by):
                self._handle_update(member, by, own_time)
                if member.node_id == self.me.node_id and member.status is not Status.ALIVE:
                    self._outbox.add(origin, News(self.me, self.me.node_id))
            case Digest(value=value):
                if value != self._table.digest():
                    self._outbox.add_rows(origin, self._table.rows(), wants_reply=True)
            case Rows(members=members, wants_reply=wants_reply):
                for member in members:
                    self._handle_update(self._downgrade_death(member), sender, own_time)
                if wants_reply:
                    self._outbox.add_rows(origin, self._table.rows(), wants_reply=False)
            case _:
                assert_never(message)

    def _downgrade_death(self, row: GossipMember) -> GossipMember:
        """Turn a synced DEAD row into SUSPECT if we know that member as live.

        The member may have refuted its death since.  After a partition each side has marked the
        other as dead, and merging their tables must not kill all members again.
        """
        our_record = self._table.get(row.node_id)
        is_unconfirmed = row.status is Status.DEAD and our_record is not None and our_record.is_live
        return row.seen_as(Status.SUSPECT) if is_unconfirmed else row

    def _handle_update(self, member: GossipMember, reporter: str, own_time: Seconds) -> None:
        """Validate an update that `reporter` reported, and merge it; refute one about this node."""
        if not member.is_sane:
            return
        if member.node_id == self.me.node_id:
            self._refute(member, own_time)
            return
        old_record = self._table.get(member.node_id)
        # The update is corrected or rejected if its incarnation is implausibly high.
        accepted = believed(member, reporter, old_record, self._wall_s)
        if accepted is not None:
            self._merge_update(accepted, reporter, old_record, own_time)

    def _merge_update(
        self,
        member: GossipMember,
        reporter: str,
        old_record: GossipMember | None,
        own_time: Seconds,
    ) -> None:
        """Apply an update if it is newer than `old_record`, or let it confirm a suspicion."""
        if old_record is None:
            # A dead member that we never knew as alive needs no row.
            if member.is_live and len(self._table) < self._settings.most_members:
                self._apply_update(member, reporter, own_time)
        elif member.overrules(old_record):
            self._apply_update(member, reporter, own_time)
        elif member.status is Status.SUSPECT and member.incarnation == old_record.incarnation:
            self._confirm_suspicion(old_record, reporter, own_time)

    def _refute(self, member: GossipMember, own_time: Seconds) -> None:
        """Override a newer update about this node by announcing a higher incarnation."""
        if self._has_left or not member.overrules(self.me) or member.incarnation > MOST_REFUTED:
            return
        if member.status is not Status.ALIVE:
            self._awareness.worsen(1)
        self._announce(self.me.reborn(member.incarnation + 1, self.me.meta), own_time)

    def _apply_update(self, member: GossipMember, reporter: str, own_time: Seconds) -> None:
        """Store an update, start or end its suspicion, pass it on, and report the change."""
        old_record = self._table.get(member.node_id)
        self._table.put(member)
        if member.status is Status.SUSPECT:
            self._suspects.suspect(member.node_id, reporter, self._table.live_count, own_time)
            self._changes.append(Suspected(member.node_id))
        else:
            self._suspects.clear(member.node_id)
        self._broadcast(member, reporter, own_time)
        if member.is_live and (old_record is None or not old_record.is_live):
            self._on_member_up(member, own_time, is_back=old_record is not None)
        elif not member.is_live:
            self._gone_at.setdefault(member.node_id, own_time)
        if old_record is None or _visible_state(old_record) != _visible_state(member):
            self._changes.append(Changed(member))

    def _on_member_up(self, member: GossipMember, own_time: Seconds, *, is_back: bool) -> None:
        """Start probing a new or revived member; schedule a table sync with a revived one."""
        self._gone_at.pop(member.node_id, None)
        self._prober.add(member.node_id)
        if is_back:
            # A partition may have healed: sync soon, but not with all members at once.
            sync_at = own_time + self._random.uniform(0, self._settings.reconnect_interval_s / 2)
            self._sync_at = min(self._sync_at, sync_at)
            self._sync_with = member.node_id

    def _announce(self, me: GossipMember, own_time: Seconds) -> None:
        """Store and broadcast a new record of this node."""
        self._table.put(me)
        self._broadcast(me, me.node_id, own_time)

    def _broadcast(self, member: GossipMember, reporter: str, own_time: Seconds) -> None:
        """Queue an update for gossip; it is urgent unless it says that another node is alive."""
        if not self._broadcasts:
            self._gossip_at = max(self._gossip_at, own_time)
        is_urgent = member.status is not Status.ALIVE or member.node_id == self.me.node_id
        encoded = wire.encode(News(member=member, by=reporter))
        self._broadcasts.put(member.node_id, encoded, is_urgent=is_urgent)

    def _notify_if_marked_dead(self, sender: str, origin: Address, own_time: Seconds) -> None:
        """Tell a sender that we have marked it dead, so that it can refute that.

        Notices are rate-limited, because the sender's reply may fail to revive it, and would then
        trigger the next notice.
        """
        record = self._table.get(sender)
        if record is None or record.is_live or self._has_left:
            return
        told_at = self._death_notified_at.get(sender)
        if told_at is None or own_time - told_at >= self._settings.reconnect_interval_s:
            self._death_notified_at[sender] = own_time
            self._outbox.add(origin, News(member=record, by=self.me.node_id))

    # Timers.

    def _next_deadline(self) -> Seconds:
        """Return the earliest deadline, in own time."""
        gossip_at = self._gossip_at if self._broadcasts else float("inf")
        if self._has_left:
            return gossip_at
        return min(
            gossip_at,
            self._prober.due(),
            self._suspects.due(),
            self._sync_at,
            self._reconnect_at,
        )

    def _on_probe_failed(self, target: GossipMember, own_time: Seconds) -> None:
        """Suspect `target`, which is the member's record from the start of the failed probe."""
        record = self._table.get(target.node_id)
        # A later incarnation shows that it was alive meanwhile.
        if record is not None and record.is_live and record.incarnation == target.incarnation:
            self._handle_update(record.seen_as(Status.SUSPECT), self.me.node_id, own_time)

    def _confirm_suspicion(self, suspect: GossipMember, reporter: str, own_time: Seconds) -> None:
        """Record that `reporter` suspects the member too, and pass that on if it counted."""
        if suspect.status is not Status.SUSPECT:
            return
        if self._suspects.confirm(suspect.node_id, reporter, own_time):
            self._broadcast(suspect, reporter, own_time)

    def _expire_members(self, own_time: Seconds) -> None:
        """Notify suspects, declare the timed-out ones dead, and forget members long gone."""
        for node_id in self._suspects.to_call(own_time):
            suspect = self._table.get(node_id)
            assert suspect is not None
            self._prober.tell(suspect)
        for node_id in self._suspects.expired(own_time):
            suspect = self._table.get(node_id)
            assert suspect is not None
            self._apply_update(suspect.seen_as(Status.DEAD), self.me.node_id, own_time)
        for node_id, gone_at in list(self._gone_at.items()):
            if own_time - gone_at >= self._settings.forget_s:
                del self._gone_at[node_id]
                self._death_notified_at.pop(node_id, None)
                self._table.forget(node_id)
                self._prober.forget(node_id)

    def _gossip(self, own_time: Seconds) -> None:
        """Send the queued updates to a few random members, if a round is due."""
        if not self._broadcasts or own_time < self._gossip_at:
            return
        self._gossip_at = own_time + self._settings.gossip_interval_s
        for node_id in some(self._table.live_others, self._settings.gossip_count, self._random):
            self._outbox.touch(self._address_of(node_id))

    def _sync(self, own_time: Seconds) -> None:
        """Send our table's digest to one live member, if a comparison is due (anti-entropy)."""
        if own_time < self._sync_at:
            return
        self._sync_at = own_time + self._settings.sync_interval_s * self._random.uniform(0.75, 1.25)
        preferred = self._table.get(self._sync_with) if self._sync_with is not None else None
        self._sync_with = None
        others = some(self._table.live_others, 1, self._random)
        if preferred is not None and preferred.is_live:
            self._outbox.add(preferred.address, Digest(self._table.digest()))
        elif others:
            self._outbox.add(self._address_of(others[0]), Digest(self._table.digest()))

    def _reconnect(self, own_time: Seconds) -> None:
        """Retry one dead member, and seeds that have no live member, if an attempt is due."""
        if own_time < self._reconnect_at:
            return
        self._reconnect_at = own_time + self._settings.reconnect_interval_s
        for seed in self._pick_seeds_to_retry():
            self._outbox.add(seed, Digest(self._table.digest()))
        gone = [self._table.get(node_id) for node_id in sorted(self._gone_at)]
        dead = [row for row in gone if row is not None and row.status is Status.DEAD]
        if dead:
            member = dead[self._random.below(len(dead))]
            self._outbox.add(member.address, News(member=member, by=self.me.node_id))
            self._prober.try_again(member)

    def _pick_seeds_to_retry(self) -> Iterator[Address]:
        """Yield random seeds without a live member: several if this node is alone, else one."""
        live_addresses = {self._address_of(node_id) for node_id in self._table.live_others}
        silent_seeds = [seed for seed in self._seeds if seed not in live_addresses]
        count = 1 if live_addresses else _MAX_SEEDS_PER_ATTEMPT
        yield from some(silent_seeds, count, self._random)

    def _drain_outputs(self) -> list[Output]:
        """Return and clear the pending events and packets."""
        changes = self._changes
        self._changes = []
        return [*changes, *self._outbox.drain()]

    @property
    def _has_left(self) -> bool:
        return self.me.status is Status.LEFT

    def _address_of(self, node_id: str) -> Address:
        member = self._table.get(node_id)
        assert member is not None
        return member.address


def _visible_state(member: GossipMember) -> tuple[bool, Address, bytes]:
    """Return the fields whose change is reported as `Changed`."""
    return member.is_live, member.address, member.meta
