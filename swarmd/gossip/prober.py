"""Runs this node's direct and indirect probes, and probes on behalf of other members.

A probe is a `Ping` that expects an `Ack`.  If none comes, this node asks a few other members, the
*relays*, to ping the target.  A relay replies with a `Nack` if the target does not answer its ping.
"""

from collections.abc import Iterator

from swarmd.gossip.awareness import Awareness
from swarmd.gossip.messages import Ack, GossipMember, Nack, News, Ping, PingRequest, Status
from swarmd.gossip.outbox import Outbox
from swarmd.gossip.probing import Probe, Relay, RoundRobin, some
from swarmd.gossip.settings import GossipSettings
from swarmd.gossip.table import Table
from swarmd.ports import Address, Random, Seconds


class Prober:
    """Runs the probes of a `members.GossipCore`.

    All times, including the parameters named `own`, are *own time*: the time on a clock that pauses
    while this process is stalled (see `stall_clock`).
    """

    def __init__(
        self,
        table: Table,
        outbox: Outbox,
        awareness: Awareness,
        random: Random,
        settings: GossipSettings,
    ) -> None:
        self._table = table
        self._outbox = outbox
        self._awareness = awareness
        self._random = random
        self._settings = settings
        self._round_robin = RoundRobin(random)
        self._probe: Probe | None = None
        #: when the next probe starts, while none is in progress
        self._next_probe_at: Seconds = 0.0
        #: our sequence number → the probe that we run on behalf of another member
        self._relays: dict[int, Relay] = {}
        self._sequence = 0
        #: node id → its packets' source address, if NAT makes that differ from the advertised one
        self._origins: dict[str, Address] = {}

    def begin_at(self, own: Seconds) -> None:
        """Set the time of the first probe, so that nodes do not all probe at once."""
        self._next_probe_at = own

    def add(self, node_id: str) -> None:
        """Add a member to the current round of probes."""
        self._round_robin.add(node_id)

    def came(self, sender: str, origin: Address) -> None:
        """Record the source address of a member's packet: behind NAT, only that one reaches it."""
        member = self._table.get(sender)
        if member is None or member.address == origin:
            self.forget(sender)
        else:
            self._origins[sender] = origin

    def forget(self, node_id: str) -> None:
        """Forget the source address recorded for a member."""
        self._origins.pop(node_id, None)

    def due(self) -> Seconds:
        """Return the own time at which `run` must be called next."""
        probe = self._probe
        deadlines = [self._next_probe_at if probe is None else probe.ends_at]
        if probe is not None and probe.indirect_at is not None and not probe.is_answered:
            deadlines.append(probe.indirect_at)
        for relay in self._relays.values():
            relay_deadline = relay.ends_at if relay.nack_at is None else relay.nack_at
            deadlines.append(relay_deadline)
        return min(deadlines)

    def run(self, own: Seconds) -> Iterator[GossipMember]:
        """Advance the probes and relays, and yield the target of a probe that failed.

        The target is the member's record from when the probe began.
        """
        probe = self._probe
        if probe is not None and not probe.is_answered:
            if probe.indirect_at is not None and own >= probe.indirect_at:
                self._probe_indirectly(probe)
            if own >= probe.ends_at:
                # A relay that sent not even a Nack suggests that the fault is this node's.
                silent_relays = probe.asked_count - probe.nack_count
                self._awareness.worsen(silent_relays if probe.asked_count else 1)
                yield probe.target
        next_probe_at = self._next_probe_at if probe is None else probe.ends_at
        if own >= next_probe_at:
            self._start_probe(own)
        self._expire_relays(own)

    def receive(
        self, message: Ping | Ack | PingRequest | Nack, origin: Address, own: Seconds
    ) -> None:
        """Handle a Ping, Ack, PingRequest or Nack."""
        match message:
            case Ping(sequence=sequence, target=target):
                if target == self._table.me_id:
                    self._outbox.add(origin, Ack(sequence))
            case Ack(sequence=sequence):
                self._on_ack(sequence)
            case PingRequest():
                self._start_relay(message, origin, own)
            case Nack(sequence=sequence):
                if self._probe is not None and self._probe.sequence == sequence:
                    self._probe.nack_count += 1

    def try_again(self, member: GossipMember) -> None:
        """Ping a member considered dead; only a refutation revives it, not the Ack."""
        self._outbox.add(member.address, Ping(self._next_sequence(), member.node_id))

    def tell(self, suspect: GossipMember) -> None:
        """Notify a member that it is suspected, at its advertised and its source address."""
        news = News(suspect, self._table.me_id)
        origin = self._origins.get(suspect.node_id, suspect.address)
        for address in dict.fromkeys((suspect.address, origin)):
            self._outbox.add(address, news)

    def _start_probe(self, own_time: Seconds) -> None:
        """Ping the next member of the round, if there is one."""
        self._probe = None
        self._next_probe_at = own_time + self._settings.probe_interval_s
        node_id = self._round_robin.next(self._table.live_others)
        target = self._table.get(node_id) if node_id is not None else None
        if target is None:
            return
        self._probe = Probe(
            target=target,
            sequence=self._next_sequence(),
            indirect_at=own_time + self._awareness.scaled_s(self._settings.probe_timeout_s),
            ends_at=own_time + self._awareness.scaled_s(self._settings.probe_interval_s),
        )
        if target.status is Status.SUSPECT:
            # Only the suspect can refute the suspicion, so tell it with the ping (Lifeguard).
            self.tell(target)
        self._outbox.add(target.address, Ping(self._probe.sequence, target.node_id))

    def _probe_indirectly(self, probe: Probe) -> None:
        """Ask a few other members to ping a target that has not answered."""
        probe.indirect_at = None
        self._ping_nat_address(probe.target.node_id, probe.sequence)
        live = self._table.live_others
        relay_ids = some(
            live, self._settings.indirect_count, self._random, excluding=probe.target.node_id
        )
        probe.asked_count = len(relay_ids)
        request = PingRequest(probe.sequence, probe.target.node_id, probe.target.address)
        for node_id in relay_ids:
            relay_member = self._table.get(node_id)
            assert relay_member is not None
            self._outbox.add(relay_member.address, request)

    def _on_ack(self, sequence: int) -> None:
        """Complete our own probe, or forward the Ack to the member that requested the ping."""
        probe = self._probe
        if probe is not None and probe.sequence == sequence:
            if not probe.is_answered:
                self._awareness.improve()
            probe.is_answered = True
        elif (relay := self._relays.pop(sequence, None)) is not None:
            self._outbox.add(relay.origin, Ack(relay.sequence))

    def _start_relay(self, request: PingRequest, origin: Address, own_time: Seconds) -> None:
        """Ping a target on behalf of the member at `origin`."""
        sequence = self._next_sequence()
        self._relays[sequence] = Relay(
            origin=origin,
            sequence=request.sequence,
            nack_at=own_time + self._settings.probe_timeout_s,
            ends_at=own_time + self._settings.probe_interval_s,
        )
        self._outbox.add(request.address, Ping(sequence, request.target))
        self._ping_nat_address(request.target, sequence)

    def _ping_nat_address(self, node_id: str, sequence: int) -> None:
        """Also ping the source address of the member's packets, if it is behind NAT."""
        if node_id in self._origins:
            self._outbox.add(self._origins[node_id], Ping(sequence, node_id))

    def _expire_relays(self, own_time: Seconds) -> None:
        """Send a Nack for each relayed ping that has timed out, and drop expired relays."""
        for sequence, relay in list(self._relays.items()):
            if relay.nack_at is not None and own_time >= relay.nack_at:
                relay.nack_at = None
                self._outbox.add(relay.origin, Nack(relay.sequence))
            if own_time >= relay.ends_at:
                del self._relays[sequence]

    def _next_sequence(self) -> int:
        self._sequence += 1
        return self._sequence
