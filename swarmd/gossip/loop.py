"""Connects the gossip protocol's logic (`members.GossipCore`) to a UDP socket and a clock.

Each datagram is handled in the callback that receives it.  One task, `run`, waits for the core's
next timer.  Callers query `alive`, or get a callback at every change.
"""

import asyncio
import logging
import math
from collections.abc import Callable, Sequence

import msgspec

from swarmd.errors import WireError
from swarmd.gossip import wire
from swarmd.gossip.keyring import Keyring
from swarmd.gossip.members import Changed, GossipCore, Output, Suspected
from swarmd.gossip.messages import GossipMember
from swarmd.gossip.outbox import Send
from swarmd.gossip.settings import DEFAULTS, GossipSettings
from swarmd.ports import Address, Clock, Crypto, Datagrams, Network, Random, Seconds

log = logging.getLogger(__name__)

#: A leaving node spreads that news for this many gossip intervals before its process may end.
_LEAVE_ROUNDS = 3


class GossipPorts(msgspec.Struct, frozen=True, kw_only=True):
    """The I/O dependencies of gossip."""

    network: Network
    clock: Clock
    random: Random
    crypto: Crypto


class Gossip:
    """Runs the gossip protocol for one node.

    `me.address` is where the others reach it, `listen` where it binds.  `changed` is called for
    every other member that joins, goes away or changes its description.
    """

    def __init__(
        self,
        ports: GossipPorts,
        me: GossipMember,
        listen: Address,
        keyring: Keyring,
        changed: Callable[[GossipMember], None],
        settings: GossipSettings = DEFAULTS,
    ) -> None:
        self._ports = ports
        self._listen = listen
        self._keyring = keyring
        self._on_change = changed
        #: called with the id of a member that has become suspect
        self.on_suspicion: Callable[[str], None] = lambda _: None
        self._settings = settings
        self._core = GossipCore(me, ports.random, ports.clock.monotonic(), settings)
        #: the addresses to contact in order to discover members
        self._seeds: Sequence[Address] = ()
        #: the socket, while `run` is running
        self._datagrams: Datagrams | None = None
        #: the time until which `run` sleeps
        self._sleeps_until: Seconds = -math.inf
        #: wakes `run` before that time
        self._wake = asyncio.Event()
        #: how many datagrams could not be decrypted with any key
        self.unopened_count = 0

    def alive(self) -> tuple[str, ...]:
        """Return the sorted ids of the nodes that count as running, including this one."""
        return self._core.alive()

    def member(self, node_id: str) -> GossipMember | None:
        """Return the member with this id, or None if unknown."""
        return self._core.member(node_id)

    def members(self) -> tuple[GossipMember, ...]:
        """Return all known members, sorted by id, including dead ones that are still retried."""
        return self._core.members()

    def use_keys(self, keyring: Keyring) -> None:
        """Encrypt and decrypt with these keys from now on."""
        self._keyring = keyring

    def join(self, seeds: Sequence[Address]) -> None:
        """Contact the seed addresses, now and whenever no live member is known at one.

        Replaces earlier seeds.  If called before `run`, it takes effect when `run` starts.
        """
        self._seeds = tuple(seeds)
        if self._datagrams is not None:
            self._dispatch(self._core.join(self._seeds, self._now()))

    def describe(self, meta: bytes) -> None:
        """Announce new metadata for this node, at most MOST_META_BYTES."""
        self._dispatch(self._core.describe(meta, self._now()))

    def move(self, address: Address, listen: Address) -> None:
        """Advertise `address` and bind `listen` from now on."""
        self._listen = listen
        self._dispatch(self._core.move(address, self._now()))
        self._wake.set()

    async def run(self) -> None:
        """Run the protocol until cancelled.  Raises OSError if the address cannot be bound."""
        while True:
            bound = self._listen
            self._datagrams = await self._ports.network.open_datagrams(bound, self._on_datagram)
            try:
                self._dispatch(self._core.join(self._seeds, self._now()))
                while self._listen == bound:
                    await self._wait_for_timer()
                    self._dispatch(self._core.tick(self._now()))
            finally:
                self._datagrams.close()
                self._datagrams = None

    async def leave(self) -> None:
        """Announce that this node leaves, and wait for the news to spread.

        `run` keeps running, and the caller may cancel it afterwards.
        """
        self._dispatch(self._core.leave(self._now()))
        await asyncio.sleep(_LEAVE_ROUNDS * self._settings.gossip_interval_s)

    def _on_datagram(self, datagram: bytes, origin: Address) -> None:
        """Decrypt a datagram and pass it to the core; drop it if no key fits."""
        try:
            packet = wire.unseal(datagram, self._keyring, self._ports.crypto)
        except WireError:
            # Count these instead of logging them: an outsider could flood the log.
            self.unopened_count += 1
            return
        wall_s = self._ports.clock.wall() // 10**9
        self._dispatch(self._core.handle(packet, origin, self._now(), wall_s))

    def _dispatch(self, outputs: Sequence[Output]) -> None:
        """Send the core's packets, report its events, and wake `run` if a timer is due sooner."""
        for output in outputs:
            match output:
                case Send():
                    self._send(output)
                case Changed(member=member):
                    self._report_change(member)
                case Suspected(node_id=node_id):
                    self.on_suspicion(node_id)
        if self._core.next_timer() < self._sleeps_until:
            self._wake.set()

    def _send(self, send: Send) -> None:
        if self._datagrams is not None:
            ports = self._ports
            datagram = wire.seal(send.packet, self._keyring, ports.crypto, ports.random)
            self._datagrams.send(datagram, send.to)

    def _report_change(self, member: GossipMember) -> None:
        status = member.status.name.lower()
        log.info(
            "a node's state in gossip changed", extra={"node": member.node_id, "status": status}
        )
        self._on_change(member)

    async def _wait_for_timer(self) -> None:
        """Sleep until the core's next timer, or until woken."""
        self._wake.clear()
        self._sleeps_until = self._core.next_timer()
        timeout_s = None if self._sleeps_until == math.inf else self._sleeps_until - self._now()
        try:
            async with asyncio.timeout(timeout_s):
                await self._wake.wait()
        except TimeoutError:
            return
        finally:
            self._sleeps_until = -math.inf

    def _now(self) -> Seconds:
        return self._ports.clock.monotonic()
