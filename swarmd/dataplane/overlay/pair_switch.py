"""Proves the tunnel to each partner of a running swarm, before this node's traffic takes it.

The proof is an answered probe that has taken the very way of that traffic.  A handshake would not
show that the other host's firewall lets the frames in.
"""

import asyncio
from collections.abc import Callable, Sequence

from swarmd.dataplane.overlay.pairs import Pairs
from swarmd.dataplane.overlay.reachability import addresses_of
from swarmd.lib.bell import Bell
from swarmd.model.ids import NodeID
from swarmd.model.networking.dataplane import DataPlane, PlaneNode
from swarmd.model.node import EncryptionSwitch
from swarmd.ports.resolver import Probe

_PROBES_AT_ONCE = 20
#: The leader needs to know only whether there are any, and the user a few names.
_MAX_REPORTED_PEERS = 16


class PairSwitch:
    """Probes the partners that still get plain traffic, and tells the leader which are left."""

    def __init__(
        self,
        probe: Probe,
        on_proven: Callable[[Sequence[str]], None],
        on_report: Callable[[], None],
    ) -> None:
        #: Sends its packets through the tunnel.
        self._probe = probe
        #: Called with the data paths that have answered.
        self._on_proven = on_proven
        self._on_report = on_report
        #: For the node's description.  It is None unless the swarm is switching.
        self.report: EncryptionSwitch | None = None
        self._plane = DataPlane()
        self._pairs = Pairs()
        self._has_tunnel = False
        self._dead: set[NodeID] = set()
        self._wakeup = Bell()

    def follow(self, plane: DataPlane, pairs: Pairs, *, has_tunnel: bool) -> None:
        """Set what a round has applied.  Each round is followed by one probe of each partner."""
        self._plane = plane
        self._pairs = pairs
        self._has_tunnel = has_tunnel
        if pairs.partners or self.report:
            self._wakeup.ring()

    def live(self, node_id: NodeID, *, is_alive: bool) -> None:
        """Record gossip's view of a node.  A dead one does not hold up the switch."""
        if is_alive:
            self._dead.discard(node_id)
        else:
            self._dead.add(node_id)

    async def run(self) -> None:
        """Send probes until cancelled."""
        while True:
            await self._wakeup.wait(None)
            plane = self._plane
            pairs = self._pairs
            is_switching = pairs.partners and plane.encryption > plane.enforced_encryption
            if not is_switching:
                self._set_report(None)
                continue
            # A partner that shares no plain network with this node gets no plain traffic.
            addresses = addresses_of(plane)
            plain = [
                node
                for node in pairs.plain_partners
                if node.id in addresses and node.id not in self._dead
            ]
            candidates = [node for node in plain if node.can_tunnel and self._has_tunnel]
            proven = []
            for start in range(0, len(candidates), _PROBES_AT_ONCE):
                batch = candidates[start : start + _PROBES_AT_ONCE]
                proven += await self._select_answering(
                    batch, [addresses[node.id] for node in batch]
                )
            if proven:
                self._on_proven([node.data_path for node in proven])
            else:
                plain_ids = tuple(node.id for node in plain[:_MAX_REPORTED_PEERS])
                self._set_report(
                    EncryptionSwitch(encryption=plane.encryption, plain_peers=plain_ids)
                )

    async def _select_answering(
        self, nodes: Sequence[PlaneNode], addresses: Sequence[str]
    ) -> list[PlaneNode]:
        async def probe(address: str) -> bool:
            return await self._probe(address)

        async with asyncio.TaskGroup() as group:
            probes = [group.create_task(probe(address)) for address in addresses]
        return [node for node, task in zip(nodes, probes, strict=True) if task.result()]

    def _set_report(self, report: EncryptionSwitch | None) -> None:
        if report != self.report:
            self.report = report
            self._on_report()
