"""Sends one ping per period, indirect pings if it fails, and pings on behalf of others."""

from collections.abc import Iterator

from swarmd.gossip.awareness import Awareness
from swarmd.gossip.messages import Ack, GossipMember, Nack, News, Ping, PingRequest, Status
from swarmd.gossip.outbox import Outbox
from swarmd.gossip.probing import Probe, Relay, RoundRobin, some
from swarmd.gossip.settings import GossipSettings
from swarmd.gossip.table import Table
from swarmd.ports import Address, Random, Seconds


class Prober:
    """Runs the probes of a `members.GossipCore`.  Times are own time (see `stall_clock`)."""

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
        self._robin = RoundRobin(random)
        self._probe: Probe | None = None
        #: when to begin, while there is no probe
        self._begin_at: Seconds = 0.0
        #: our sequence number → on whose behalf
        self._relays: dict[int, Relay] = {}
        self._sequence = 0
        #: node id → where its packets come from, if that is not its address: NAT is between
        self._origins: dict[str, Address] = {}

    def begin_at(self, own: Seconds) -> None:
        """Set the time of the first probe, so that nodes do not all probe at once."""
        self._begin_at = own

    def add(self, node_id: str) -> None:
        """Add a member to the current round of probes."""
        self._robin.add(node_id)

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
        """When `run` is to be called."""
        probe = self._probe
        times = [self._begin_at if probe is None else probe.ends_at]
        if probe is not None and probe.indirect_at is not None and not probe.is_answered:
            times.append(probe.indirect_at)
        relays = self._relays.values()
        return min(
            *times, *(r.ends_at if r.nack_at is None else r.nack_at for r in relays), float("inf")
        )

    def run(self, own: Seconds) -> Iterator[GossipMember]:
        """Do what is due; yields the member whose probe has failed, as it was known then."""
        probe = self._probe
        if probe is not None and not probe.is_answered:
            if probe.indirect_at is not None and own >= probe.indirect_at:
                self._ask_others(probe)
            if own >= probe.ends_at:
                asked, missing = probe.asked_count, probe.asked_count - probe.nack_count
                self._awareness.worsen(missing if asked else 1)
                yield probe.target
        if own >= (self._begin_at if probe is None else probe.ends_at):
            self._begin(own)
        self._run_relays(own)

    def receive(
        self, message: Ping | Ack | PingRequest | Nack, origin: Address, own: Seconds
    ) -> None:
        """Handle a Ping, Ack, PingRequest or Nack."""
        match message:
            case Ping(sequence=sequence, target=target):
                if target == self._table.me_id:
                    self._outbox.add(origin, Ack(sequence))
            case Ack(sequence=sequence):
                self._acked(sequence)
            case PingRequest():
                self._relay(message, origin, own)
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

    def _begin(self, own: Seconds) -> None:
        self._probe = None
        self._begin_at = own + self._settings.probe_interval_s
        node_id = self._robin.next(self._table.live_others)
        target = self._table.get(node_id) if node_id is not None else None
        if target is None:
            return
        self._probe = Probe(
            target=target,
            sequence=self._next_sequence(),
            indirect_at=own + self._awareness.scaled_s(self._settings.probe_timeout_s),
            ends_at=own + self._awareness.scaled_s(self._settings.probe_interval_s),
        )
        if target.status is Status.SUSPECT:
            # The first to know of a suspicion should be the one that can refute it (Lifeguard).
            self.tell(target)
        self._outbox.add(target.address, Ping(self._probe.sequence, target.node_id))

    def _ask_others(self, probe: Probe) -> None:
        probe.indirect_at = None
        self._ping_back(probe.target.node_id, probe.sequence)
        live = self._table.live_others
        others = some(
            live, self._settings.indirect_count, self._random, excluding=probe.target.node_id
        )
        probe.asked_count = len(others)
        request = PingRequest(probe.sequence, probe.target.node_id, probe.target.address)
        for node_id in others:
            other = self._table.get(node_id)
            assert other is not None
            self._outbox.add(other.address, request)

    def _acked(self, sequence: int) -> None:
        probe = self._probe
        if probe is not None and probe.sequence == sequence:
            if not probe.is_answered:
                self._awareness.improve()
            probe.is_answered = True
        elif (relay := self._relays.pop(sequence, None)) is not None:
            self._outbox.add(relay.origin, Ack(relay.sequence))

    def _relay(self, request: PingRequest, origin: Address, own: Seconds) -> None:
        sequence = self._next_sequence()
        self._relays[sequence] = Relay(
            origin=origin,
            sequence=request.sequence,
            nack_at=own + self._settings.probe_timeout_s,
            ends_at=own + self._settings.probe_interval_s,
        )
        self._outbox.add(request.address, Ping(sequence, request.target))
        self._ping_back(request.target, sequence)

    def _ping_back(self, node_id: str, sequence: int) -> None:
        if node_id in self._origins:
            self._outbox.add(self._origins[node_id], Ping(sequence, node_id))

    def _run_relays(self, own: Seconds) -> None:
        for sequence, relay in list(self._relays.items()):
            if relay.nack_at is not None and own >= relay.nack_at:
                relay.nack_at = None
                self._outbox.add(relay.origin, Nack(relay.sequence))
            if own >= relay.ends_at:
                del self._relays[sequence]

    def _next_sequence(self) -> int:
        self._sequence += 1
        return self._sequence
