"""Probes the other nodes through the cluster's networks, at the times that `reachability` sets.

The nodes come from the *plane* (`DataPlane`), the network configuration that the leader sends to
this node.
"""

import asyncio
import logging
import math
from collections.abc import Callable, Collection, Iterator, Set

from swarmd.dataplane.overlay.reachability import Reachability, addresses_of
from swarmd.lib.bell import Bell
from swarmd.lib.layered import Members
from swarmd.model.faults import MAX_FAULTS_PER_KIND, Fault, FaultKind
from swarmd.model.ids import NodeID
from swarmd.model.networking.dataplane import DataPlane, PlaneNode
from swarmd.model.networking.dataplane_diff import is_same_but_tasks, narrowed
from swarmd.ports.resolver import Probe

log = logging.getLogger(__name__)

_BEHIND_NAT = "If one is behind NAT, create the networks with --opt encrypted"
_BOTH_BEHIND_NAT = (
    "If both are behind NAT, forward that port on one router. If they share a router, join each "
    "with its own address as --data-path-addr"
)
_OTHER_FAMILY = (
    "One data path is IPv4 and the other IPv6: have one node leave, and join it with a "
    "--data-path-addr of the other's family"
)


class Prober:
    """Probes the network paths from this node to the others."""

    def __init__(
        self,
        probe: Probe,
        on_change: Callable[[Set[NodeID]], None],
        *,
        is_encrypted: bool = False,
    ) -> None:
        self._probe = probe
        #: Whether the encrypted networks are probed, or the others.
        self._is_encrypted = is_encrypted
        self._kind = "encrypted" if is_encrypted else "overlay"
        #: Called with the nodes to avoid, whenever that set changes.
        self._on_change = on_change
        self._reachability = Reachability()
        self._plane = DataPlane()
        #: The nodes that gossip reports dead, which are not probed.
        self._dead: set[NodeID] = set()
        #: The nodes to avoid, as last passed to `on_change`.
        self._avoided_nodes: Members[NodeID] = Members()
        #: The avoided nodes that have failed to answer a probe, as last logged.
        self._silent_nodes: Members[NodeID] = Members()
        self._wakeup = Bell()

    @property
    def warnings(self) -> tuple[str, ...]:
        """A warning about nodes that do not answer probes, if there are any."""
        return self.list_warnings(())

    def list_warnings(self, down: Collection[str]) -> tuple[str, ...]:
        """Return `warnings`, ignoring the nodes in `down`."""
        silent = (node_id for node_id in self._silent_nodes if node_id not in down)
        nodes = list(filter(None, map(self._plane.node, silent)))
        if not nodes:
            return ()
        first = min(nodes, key=lambda node: node.data_path)
        others = f" and {len(nodes) - 1} more" if len(nodes) > 1 else ""
        warning = (
            f"WARNING: no packet of the {self._kind} networks comes back from {first.data_path}{others}: "
            f"this node prefers tasks on other nodes. {self._advise(first)}"
        )
        return (warning,)

    def list_faults(self, is_behind_nat: Callable[[PlaneNode | None], bool]) -> Iterator[Fault]:
        """Yield faults for the nodes that do not answer probes, as many as a report can hold."""
        plane = self._plane
        silent = sorted(
            filter(None, map(plane.node, self._silent_nodes)),
            key=lambda node: (is_behind_nat(node), node.id),
        )
        for node in silent[:MAX_FAULTS_PER_KIND]:
            ends = (plane.node_id, node.id)
            yield Fault(
                kind=FaultKind.ENCRYPTED_PATH if self._is_encrypted else FaultKind.OVERLAY_PATH,
                subject=node.id,
                detail=self._advise(node),
                behind_nat=tuple(end for end in ends if is_behind_nat(plane.node(end))),
            )

    def _advise(self, node: PlaneNode) -> str:
        if not self._is_encrypted and node.id not in self._plane.direct_paths():
            return _OTHER_FAMILY
        own = self._plane.node(self._plane.node_id) or node
        if self._is_encrypted or self._plane.enforced_encryption.covers(
            own.data_path, node.data_path
        ):
            port = node.tunnel_port
            advice = _BOTH_BEHIND_NAT
        else:
            port = self._plane.vxlan_port
            advice = _BEHIND_NAT
        return f"Open {port}/udp between the hosts, in both directions. {advice}"

    def follow(self, plane: DataPlane) -> None:
        """Set the newest data plane."""
        before = self._plane
        self._plane = plane
        if not is_same_but_tasks(before, plane):
            planes = narrowed(before, plane)
            # If only tasks and new nodes differ, `narrowed` returns two planes with just those.
            self._follow(joined=planes[1] if planes else None)

    def live(self, node_id: NodeID, *, is_alive: bool) -> None:
        """Record gossip's view of a node.  One that comes back must answer a probe first."""
        was_alive = node_id not in self._dead
        if is_alive != was_alive:
            self._dead ^= {node_id}
            self._follow()

    def _follow(self, joined: DataPlane | None = None) -> None:
        """Probe the nodes of the plane.  If `joined` is given, only add the nodes in it."""
        addresses = addresses_of(joined or self._plane, is_encrypted=self._is_encrypted)
        live = {
            node_id: address for node_id, address in addresses.items() if node_id not in self._dead
        }
        follow = self._reachability.add if joined else self._reachability.follow
        follow(live, asyncio.get_running_loop().time())
        self._report_changes()
        self._wakeup.ring()

    async def run(self) -> None:
        """Send probes until cancelled."""
        loop = asyncio.get_running_loop()
        self._reachability = Reachability()
        self._follow()
        async with asyncio.TaskGroup() as group:
            while True:
                for node_id, address in self._reachability.due(loop.time()):
                    group.create_task(self._probe_node(node_id, address))
                next_at = self._reachability.next_at()
                await self._wakeup.wait(
                    None if next_at == math.inf else max(0.0, next_at - loop.time())
                )

    async def _probe_node(self, node_id: NodeID, address: str) -> None:
        is_answered = await self._probe(address)
        self._reachability.heard(
            node_id, asyncio.get_running_loop().time(), is_answered=is_answered
        )
        self._report_changes()
        self._wakeup.ring()

    def _report_changes(self) -> None:
        if self._reachability.silent is not self._silent_nodes:
            self._log_changes()
        before = self._avoided_nodes
        self._avoided_nodes = self._reachability.closed
        if self._avoided_nodes is not before and self._avoided_nodes != before:
            self._on_change(self._avoided_nodes)

    def _log_changes(self) -> None:
        before = self._silent_nodes
        self._silent_nodes = self._reachability.silent
        for node_id in sorted(self._silent_nodes - before):
            log.warning(
                "a node does not answer on the overlay networks: run `swarmd doctor`",
                extra={"node": node_id, "networks": self._kind},
            )
        for node_id in sorted(before - self._silent_nodes):
            log.info(
                "a silent node answers on the overlay networks again, or has left",
                extra={"node": node_id, "networks": self._kind},
            )
