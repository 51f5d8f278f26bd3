"""A core that tracks which nodes are unreachable through the cluster's networks.

A node behind NAT or a firewall may keep its session and gossip while its VXLAN port is unreachable.
So each node probes every other through the networks.  Encrypted networks take another path, which is
probed separately.

The cost per node is bounded: with more than `PERIOD_S` / `SPACING_S` peers, each is probed less
often.  One failed probe (three queries, `dataplane.dns.probe`) closes a path, and `_OWED` answers in a row
reopen it.  Closed paths do not queue behind the open ones.  A node that appears later gets no traffic
before its first answer.  Nodes known at the start are trusted until a probe fails.
"""

import heapq
import itertools
import math
from collections.abc import Mapping

import msgspec

from swarmd.lib.layered import Members
from swarmd.model.ids import NodeID
from swarmd.model.networking.dataplane import NO_TASK, DataPlane
from swarmd.ports import Seconds

#: Probe interval of an open path.
PERIOD_S: Seconds = 5.0
#: Pauses before a closed path is probed again: after a failure, and after an answer.
AGAIN_S: Seconds = 1.0
SOON_S: Seconds = 0.3
#: Average time between probes of all open paths together, at least; the same for all closed ones.
SPACING_S: Seconds = 0.05
#: The same for the first probes of new nodes, which wait for traffic.
FIRST_SPACING_S: Seconds = 0.005
#: For each node of a large swarm, the others may learn of a new one that much later (`dispatcher.wakeups`).
KNOWN_AFTER_S: Seconds = 0.0005
_OWED = 3


class _Way(msgspec.Struct):
    """To one other node."""

    #: its own in a network that both are in
    address: str
    #: answers needed until the path is open; 0 = it is open
    owed: int
    #: paths are numbered in the order in which they appeared
    number: int
    #: when to ask again; infinite while an answer is awaited
    ask_at: Seconds = math.inf


class Reachability:
    """The state of the paths from this node to all others.  Times are on the clock of `now`."""

    def __init__(self) -> None:
        #: nodes that get no traffic as long as other nodes have backends
        self.closed: Members[NodeID] = Members()
        #: the `closed` nodes that failed to answer a probe
        self.silent: Members[NodeID] = Members()
        self._ways: dict[NodeID, _Way] = {}
        #: a heap of planned probes; an entry is void if its path has another time now
        self._planned: list[tuple[Seconds, NodeID]] = []
        self._numbers = itertools.count()
        self._has_begun = False

    def follow(self, addresses: Mapping[NodeID, str], now: Seconds) -> None:
        """Set the nodes to probe, and their addresses."""
        gone = [node_id for node_id in self._ways if node_id not in addresses]
        for node_id in gone:
            del self._ways[node_id]
        self.closed = self.closed.edited(gone, ())
        self.silent = self.silent.edited(gone, ())
        self.add(addresses, now)

    def add(self, addresses: Mapping[NodeID, str], now: Seconds) -> None:
        """Probe these nodes as well, or at other addresses."""
        if self._has_begun:
            self.closed = self.closed.edited((), (i for i in addresses if i not in self._ways))
        # Forwarding entries are written meanwhile, here and there.
        ask_at = now + max(SOON_S, 0 if self._has_begun else KNOWN_AFTER_S * len(addresses))
        for node_id, address in addresses.items():
            known = self._ways.get(node_id)
            if known is None:
                self._ways[node_id] = _Way(address, int(self._has_begun), next(self._numbers))
                self._plan(node_id, ask_at)
                ask_at += FIRST_SPACING_S
            else:
                known.address = address
        self._has_begun = self._has_begun or bool(addresses)

    def due(self, now: Seconds) -> list[tuple[NodeID, str]]:
        """The nodes to probe now, with their addresses.  Report each result with `heard`."""
        found: list[tuple[int, NodeID, str]] = []
        while self.next_at() <= now and self._planned:
            _, node_id = heapq.heappop(self._planned)
            way = self._ways[node_id]
            way.ask_at = math.inf
            found.append((way.number, node_id, way.address))
        return [(node_id, address) for _, node_id, address in sorted(found)]

    def next_at(self) -> Seconds:
        """The time of the next probe; infinite if none is planned."""
        while self._planned:
            ask_at, node_id = self._planned[0]
            if (way := self._ways.get(node_id)) and way.ask_at == ask_at:
                return ask_at
            heapq.heappop(self._planned)
        return math.inf

    def heard(self, node_id: NodeID, now: Seconds, *, is_answered: bool) -> None:
        """Record a probe's result and schedule the next probe."""
        way = self._ways.get(node_id)
        if way is None:
            return
        if is_answered:
            way.owed = max(0, way.owed - 1)
            pause_s = SOON_S if way.owed else PERIOD_S
        else:
            way.owed = _OWED
            pause_s = AGAIN_S
            self.silent = _having(self.silent, node_id, is_in=True)
        self.closed = _having(self.closed, node_id, is_in=way.owed > 0)
        if not way.owed:
            self.silent = _having(self.silent, node_id, is_in=False)
        alike = self.closed if way.owed else self._ways
        self._plan(node_id, now + max(pause_s, len(alike) * SPACING_S))

    def _plan(self, node_id: NodeID, ask_at: Seconds) -> None:
        self._ways[node_id].ask_at = ask_at
        heapq.heappush(self._planned, (ask_at, node_id))


def _having(nodes: Members[NodeID], node_id: NodeID, *, is_in: bool) -> Members[NodeID]:
    """The set with or without a node; the same object if that is no change."""
    return nodes.edited([node_id], [node_id] if is_in else ())


def addresses_of(plane: DataPlane, *, is_encrypted: bool = False) -> Mapping[NodeID, str]:
    """Each other node's address in a shared network of this kind, preferably the ingress network."""
    found: dict[NodeID, str] = {}
    for network in sorted(plane.networks, key=lambda network: not network.is_ingress):
        # Answers to a shared gateway address would stay on the other node.
        if (
            not network.gateway_mac
            and network.is_encrypted == is_encrypted
            and network.node_addresses(plane.node_id)
        ):
            for endpoint in network.endpoints:
                if endpoint.task_id == NO_TASK and endpoint.node_id != plane.node_id:
                    found.setdefault(endpoint.node_id, endpoint.addresses[0])
    return found
