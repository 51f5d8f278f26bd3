"""Tracks which nodes are unreachable through the cluster's networks.  It does no I/O.

A node behind NAT or a firewall may keep its session and gossip while its VXLAN port is unreachable.
So each node probes every other through the networks.  Encrypted networks take another path, which is
probed separately.

The cost per node is bounded: with more than `PERIOD_S` / `SPACING_S` peers, each is probed less
often.  A path is called open while it gets traffic, and closed while it is avoided.  One failed
probe (three queries, see `dataplane.dns.probe`) closes a path, and `_ANSWERS_TO_REOPEN` answers in
a row reopen it.  Closed paths are paced separately, so that many open paths do not delay the probes
of the closed paths.  A node that appears later gets no traffic before its first answer.  Nodes
known at the start are trusted until a probe fails.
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

#: The interval between the probes of an open path.
PERIOD_S: Seconds = 5.0
#: The pause before a closed path is probed again after a failure.
AGAIN_S: Seconds = 1.0
#: The pause before a closed path is probed again after an answer.
SOON_S: Seconds = 0.3
#: The minimum average time between any two probes of open paths, and likewise of closed ones.
SPACING_S: Seconds = 0.05
#: The time between the first probes of new nodes, which get no traffic until they answer.
FIRST_SPACING_S: Seconds = 0.005
#: The leader tells the other nodes of a new node with a delay (see `dispatcher.wakeups`).  That
#: delay is estimated as this time multiplied by the number of nodes.
KNOWN_AFTER_S: Seconds = 0.0005
_ANSWERS_TO_REOPEN = 3


class _Path(msgspec.Struct):
    """The state of the path to one other node."""

    #: The other node's address in a network that both nodes are in.
    address: str
    #: The number of answers needed to open the path, or 0 if it is open.
    answers_needed: int
    #: Paths are numbered in the order in which they appeared.
    number: int
    #: When to probe next.  It is infinite while a probe is in flight.
    probe_at: Seconds = math.inf


class Reachability:
    """The state of the paths from this node to all others.  Times are on the clock of `now`."""

    def __init__(self) -> None:
        #: The nodes that get no traffic as long as other nodes have backends.
        self.closed: Members[NodeID] = Members()
        #: The nodes in `closed` that have failed to answer a probe.
        self.silent: Members[NodeID] = Members()
        self._paths: dict[NodeID, _Path] = {}
        #: A heap of scheduled probes.  An entry is stale if its path has since been rescheduled.
        self._scheduled: list[tuple[Seconds, NodeID]] = []
        self._numbers = itertools.count()
        self._has_begun = False

    def follow(self, addresses: Mapping[NodeID, str], now: Seconds) -> None:
        """Set the nodes to probe, and their addresses."""
        gone = [node_id for node_id in self._paths if node_id not in addresses]
        for node_id in gone:
            del self._paths[node_id]
        self.closed = self.closed.edited(gone, ())
        self.silent = self.silent.edited(gone, ())
        self.add(addresses, now)

    def add(self, addresses: Mapping[NodeID, str], now: Seconds) -> None:
        """Probe these nodes as well, and update the addresses of known ones."""
        if self._has_begun:
            new = (node_id for node_id in addresses if node_id not in self._paths)
            self.closed = self.closed.edited((), new)
        # The delay lets both nodes write their forwarding entries first.
        learning_delay_s = 0 if self._has_begun else KNOWN_AFTER_S * len(addresses)
        probe_at = now + max(SOON_S, learning_delay_s)
        answers_needed = 1 if self._has_begun else 0
        for node_id, address in addresses.items():
            path = self._paths.get(node_id)
            if path is None:
                self._paths[node_id] = _Path(address, answers_needed, next(self._numbers))
                self._schedule(node_id, probe_at)
                probe_at += FIRST_SPACING_S
            else:
                path.address = address
        self._has_begun = self._has_begun or bool(addresses)

    def due(self, now: Seconds) -> list[tuple[NodeID, str]]:
        """Return the nodes to probe now, with their addresses.  Report each result with `heard`."""
        probes: list[tuple[int, NodeID, str]] = []
        while self.next_at() <= now and self._scheduled:
            _, node_id = heapq.heappop(self._scheduled)
            path = self._paths[node_id]
            path.probe_at = math.inf
            probes.append((path.number, node_id, path.address))
        return [(node_id, address) for _, node_id, address in sorted(probes)]

    def next_at(self) -> Seconds:
        """Return the time of the next probe, which is infinite if none is scheduled."""
        while self._scheduled:
            probe_at, node_id = self._scheduled[0]
            if (path := self._paths.get(node_id)) and path.probe_at == probe_at:
                return probe_at
            heapq.heappop(self._scheduled)
        return math.inf

    def heard(self, node_id: NodeID, now: Seconds, *, is_answered: bool) -> None:
        """Record a probe's result and schedule the next probe."""
        path = self._paths.get(node_id)
        if path is None:
            return
        if is_answered:
            path.answers_needed = max(0, path.answers_needed - 1)
            pause_s = SOON_S if path.answers_needed else PERIOD_S
        else:
            path.answers_needed = _ANSWERS_TO_REOPEN
            pause_s = AGAIN_S
            self.silent = _with_membership(self.silent, node_id, is_in=True)
        self.closed = _with_membership(self.closed, node_id, is_in=path.answers_needed > 0)
        if not path.answers_needed:
            self.silent = _with_membership(self.silent, node_id, is_in=False)
        similar_paths = self.closed if path.answers_needed else self._paths
        self._schedule(node_id, now + max(pause_s, len(similar_paths) * SPACING_S))

    def _schedule(self, node_id: NodeID, probe_at: Seconds) -> None:
        self._paths[node_id].probe_at = probe_at
        heapq.heappush(self._scheduled, (probe_at, node_id))


def _with_membership(nodes: Members[NodeID], node_id: NodeID, *, is_in: bool) -> Members[NodeID]:
    """Return the set with or without a node.  An unchanged set keeps its identity."""
    return nodes.edited([node_id], [node_id] if is_in else ())


def addresses_of(plane: DataPlane, *, is_encrypted: bool = False) -> Mapping[NodeID, str]:
    """Return each other node's address in a shared network of this kind.

    The address in the ingress network is preferred.
    """
    addresses: dict[NodeID, str] = {}
    for network in sorted(plane.networks, key=lambda network: not network.is_ingress):
        # Answers to a shared gateway address would stay on the other node.
        if (
            not network.gateway_mac
            and network.is_encrypted == is_encrypted
            and network.node_addresses(plane.node_id)
        ):
            for endpoint in network.endpoints:
                if endpoint.task_id == NO_TASK and endpoint.node_id != plane.node_id:
                    addresses.setdefault(endpoint.node_id, endpoint.addresses[0])
    return addresses
