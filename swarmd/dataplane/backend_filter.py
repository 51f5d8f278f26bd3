"""Removes dead backends from the network configuration that the leader sent.  It does no I/O.

That configuration is called the *plane* (`DataPlane`).  Two sources can remove backends: another
node *withdraws* its own tasks, by announcing that they no longer serve, or the local agent sees a
container exit.  Only the leader adds backends.  So if a message is late or lost, the leader's next
plane corrects the result.

Backends on nodes that are unreachable over the overlay are skipped only if the service has other
backends.  A service never loses all its backends that way, because a probe may be wrong.  The same
rule applies to the backends that the leader marks as a fallback, and to the backends on a node
whose daemon has announced its stop.  Such a node's containers keep running, but it cannot withdraw
a container that exits.

Backends on a node that gossip reports dead are used only as a last resort.  They are not removed
altogether, because only the leader checks whether the host has died together with its daemon.
"""

from collections.abc import Collection, Iterable, Set

from swarmd.dataplane.filtered_plane import Fault, FilteredPlane
from swarmd.lib.layered import Members
from swarmd.model.ids import ID_LENGTH, NetworkID, NodeID, TaskID
from swarmd.model.networking.dataplane import Backend, DataPlane, Endpoint
from swarmd.model.networking.dataplane_diff import differing

#: A node may withdraw a task before any plane names it.  This limits such entries per node.
_MAX_UNKNOWN_WITHDRAWALS = 4096


class BackendFilter:
    """One node's newest data plane, and which of its backends no longer serve."""

    def __init__(self, node_id: NodeID) -> None:
        self._node_id = node_id
        #: The plane as the leader sent it, or None before the first one arrives.
        self.told: DataPlane | None = None
        self._dead: set[NodeID] = set()
        #: The nodes whose daemon has announced its stop.
        self._stopped_nodes: set[NodeID] = set()
        #: The nodes that `overlay.reachability` finds unreachable, over encrypted networks (key
        #: True) and over the others (key False).
        self._unreached: dict[bool, Set[NodeID]] = {False: Members(), True: Members()}
        self._encrypted: set[NetworkID] = set()
        #: The local tasks that may receive traffic, or None until the agent has listed them.
        self._serving_here: frozenset[TaskID] | None = None
        #: The local tasks whose readiness probe fails, or that are paused.
        self._unready: frozenset[TaskID] = frozenset()
        #: The (node, task) pairs for which the node has announced that the task no longer serves.
        self._withdrawn: set[tuple[NodeID, TaskID]] = set()
        #: The endpoints of each (node, task) pair, by network.
        self._endpoints: dict[tuple[NodeID, TaskID], dict[NetworkID, Endpoint]] = {}
        self._filtered_plane = FilteredPlane(self._find_fault)

    def take(self, plane: DataPlane) -> None:
        """Store the newest data plane from the leader."""
        before = self.told or DataPlane()
        self.told = plane
        self._encrypted = {network.id for network in plane.networks if network.is_encrypted}
        old = {network.id: network.endpoints for network in before.networks}
        new = {network.id: network.endpoints for network in plane.networks}
        for network_id in old | new:
            removed, added = differing(old.get(network_id, ()), new.get(network_id, ()))
            self._index(network_id, removed, added)
        # Once a task has no endpoints left, no plane will name it again.
        ended = {key for key in self._withdrawn if key not in self._endpoints}
        self._withdrawn -= ended
        self._filtered_plane.take(plane)
        self._filtered_plane.judge(task_id for _, task_id in ended)

    def addresses(self, node_id: NodeID, task_id: TaskID) -> dict[str, NetworkID]:
        """Return a task's addresses with their networks, or nothing unless it runs on `node_id`."""
        endpoints = self._endpoints.get((node_id, task_id), {})
        return {
            address: network_id
            for network_id, endpoint in endpoints.items()
            for address in endpoint.addresses
        }

    def serve(self, task_ids: Collection[TaskID]) -> tuple[TaskID, ...]:
        """Set which local tasks serve, and return those that stopped serving."""
        before = self._serving_here
        self._serving_here = frozenset(task_ids)
        if before is None:
            self._filtered_plane.judge()
            return ()
        self._filtered_plane.judge(before ^ self._serving_here)
        return tuple(sorted(before - self._serving_here))

    def suspend(self, task_ids: Collection[TaskID]) -> None:
        """Set which local tasks are not ready.  They may return, so they are not withdrawn."""
        before = self._unready
        self._unready = frozenset(task_ids)
        self._filtered_plane.judge(before ^ self._unready)

    def withdraw(self, node_id: NodeID, task_ids: Collection[TaskID]) -> None:
        """Record that these tasks no longer serve.  A node can withdraw only its own tasks."""
        accepted = {task_id for task_id in task_ids if (node_id, task_id) in self._endpoints}
        # A task that no plane has named yet is accepted too, but only up to the node's limit.
        unknown_count = sum(
            sender_id == node_id and (sender_id, task_id) not in self._endpoints
            for sender_id, task_id in self._withdrawn
        )
        room = _MAX_UNKNOWN_WITHDRAWALS - unknown_count
        unknown = [
            task_id for task_id in task_ids if task_id not in accepted and len(task_id) <= ID_LENGTH
        ]
        accepted.update(unknown[:room])
        self._withdrawn.update((node_id, task_id) for task_id in accepted)
        self._filtered_plane.judge(accepted)

    def live(self, node_id: NodeID, *, is_alive: bool) -> None:
        """Record gossip's report that a node is alive or dead."""
        was_alive = node_id not in self._dead
        if is_alive != was_alive:
            self._dead ^= {node_id}  # Add the node if it is missing, or else remove it.
            self._filtered_plane.judge_nodes([node_id])

    def leave(self, node_id: NodeID, *, has_left: bool) -> None:
        """Record whether gossip reports that a node's daemon announced its stop."""
        had_left = node_id in self._stopped_nodes
        if has_left != had_left:
            self._stopped_nodes ^= {node_id}
            self._filtered_plane.judge_nodes([node_id])

    def reach_all_but(self, node_ids: Set[NodeID], *, is_encrypted: bool = False) -> None:
        """Set the nodes with which this node cannot exchange traffic in networks of this kind."""
        before = self._unreached[is_encrypted]
        self._unreached[is_encrypted] = node_ids
        changed = (*(before - node_ids), *(node_ids - before))
        self._filtered_plane.judge_nodes(sorted(changed))

    def plane(self) -> DataPlane | None:
        """Return the data plane without dead backends, or None before the first one arrives.

        If no backend is dead, this is the same object that `take` received.
        """
        return None if self.told is None else self._filtered_plane.plane()

    def read_planes(self) -> tuple[DataPlane, DataPlane] | None:
        """Return the leader's plane and the filtered one; both have the same services and networks."""
        return None if self.told is None else (self.told, self._filtered_plane.plane())

    def _index(
        self, network_id: NetworkID, removed: Iterable[Endpoint], added: Iterable[Endpoint]
    ) -> None:
        """Update the index of the tasks' endpoints in one network.  Nodes' endpoints are skipped."""
        for endpoint in removed:
            if endpoint.task_id:
                key = (endpoint.node_id, endpoint.task_id)
                del self._endpoints[key][network_id]
                if not self._endpoints[key]:
                    del self._endpoints[key]
        for endpoint in added:
            if endpoint.task_id:
                key = (endpoint.node_id, endpoint.task_id)
                self._endpoints.setdefault(key, {})[network_id] = endpoint

    def _find_fault(self, network_id: NetworkID, backend: Backend) -> Fault | None:
        """Return why the backend should get no connections, or None if it should get them."""
        if self._is_gone(backend):
            return Fault.GONE
        has_left = backend.node_id in self._stopped_nodes
        if backend.node_id in self._dead and not has_left:
            return Fault.SILENT
        is_encrypted = network_id in self._encrypted
        is_unreached = backend.node_id in self._unreached[is_encrypted]
        return Fault.UNREACHED if is_unreached or has_left or backend.is_fallback else None

    def _is_gone(self, backend: Backend) -> bool:
        """Return whether the backend's task has stopped, is not ready, or was withdrawn."""
        # A plain backend, such as a standalone container, has DNS names but gets no service's
        # traffic.
        if backend.node_id == self._node_id and not backend.is_plain:
            has_stopped = (
                self._serving_here is not None and backend.task_id not in self._serving_here
            )
            return has_stopped or backend.task_id in self._unready
        return (backend.node_id, backend.task_id) in self._withdrawn
