"""A core that removes dead backends from the data plane that the leader sent.

Two sources can remove backends: a node withdraws its own tasks, or the local agent sees a container
exit.  Only the leader adds backends.  So if a message is late or lost, the leader's next plane
corrects the result.

Backends on nodes that are unreachable over the overlay are skipped if others exist.  A service
never loses all backends that way, because a probe may be wrong.  The same holds for a node whose daemon
announced its stop: its containers run on, but it could not withdraw one that exits.  And for
the leader's fallbacks.  A node that gossip reports dead comes after all these: only the leader
checks whether its host has died too.
"""

from collections.abc import Collection, Iterable, Set

from swarmd.dataplane.filtered_plane import Fault, FilteredPlane
from swarmd.lib.layered import Members
from swarmd.model.ids import ID_LENGTH, NetworkID, NodeID, TaskID
from swarmd.model.networking.dataplane import Backend, DataPlane, Endpoint
from swarmd.model.networking.dataplane_diff import differing

#: A node may withdraw a task before a plane names it.  So many of those are kept for each node.
_MOST_UNKNOWN = 4096


class BackendFilter:
    """One node's newest data plane, and which of its backends no longer serve."""

    def __init__(self, node_id: NodeID) -> None:
        self._node_id = node_id
        #: as the leader sent it; None before the first
        self.told: DataPlane | None = None
        self._dead: set[NodeID] = set()
        #: those whose daemon announced its stop
        self._left: set[NodeID] = set()
        #: by `dataplane.overlay.reachability`: for encrypted networks (True), and for the others
        self._unreached: dict[bool, Set[NodeID]] = {False: Members(), True: Members()}
        self._encrypted: set[NetworkID] = set()
        #: tasks of this node that traffic may go to; None until the agent has looked
        self._here: frozenset[TaskID] | None = None
        #: those of them whose readiness probe fails
        self._unready: frozenset[TaskID] = frozenset()
        #: (node, task of it that serves no more), by the node's own word
        self._withdrawn: set[tuple[NodeID, TaskID]] = set()
        #: by node and task
        self._endpoints: dict[tuple[NodeID, TaskID], dict[NetworkID, Endpoint]] = {}
        self._filtered_plane = FilteredPlane(self._fault_of)

    def take(self, plane: DataPlane) -> None:
        """Store the newest data plane from the leader."""
        before = self.told or DataPlane()
        self.told = plane
        self._encrypted = {network.id for network in plane.networks if network.is_encrypted}
        old, new = ({n.id: n.endpoints for n in version.networks} for version in (before, plane))
        for network_id in old | new:
            gone, come = differing(old.get(network_id, ()), new.get(network_id, ()))
            self._index(network_id, gone, come)
        # Once it has no endpoint any more, no plane will name it again.
        ended = {key for key in self._withdrawn if key not in self._endpoints}
        self._withdrawn -= ended
        self._filtered_plane.take(plane)
        self._filtered_plane.judge(task_id for _, task_id in ended)

    def addresses(self, node_id: NodeID, task_id: TaskID) -> dict[str, NetworkID]:
        """The addresses of a task and their networks; none unless it runs on `node_id`."""
        endpoints = self._endpoints.get((node_id, task_id), {})
        return {address: i for i, endpoint in endpoints.items() for address in endpoint.addresses}

    def serve(self, task_ids: Collection[TaskID]) -> tuple[TaskID, ...]:
        """Set which local tasks serve, and return those that stopped serving."""
        before = self._here
        self._here = frozenset(task_ids)
        if before is None:
            self._filtered_plane.judge()
            return ()
        self._filtered_plane.judge(before ^ self._here)
        return tuple(sorted(before - self._here))

    def suspend(self, task_ids: Collection[TaskID]) -> None:
        """Set which local tasks are not ready.  They may return, so they are not withdrawn."""
        before = self._unready
        self._unready = frozenset(task_ids)
        self._filtered_plane.judge(before ^ self._unready)

    def withdraw(self, node_id: NodeID, task_ids: Collection[TaskID]) -> None:
        """Record that these tasks no longer serve.  A node can withdraw only its own tasks."""
        known = self._endpoints
        own = {task_id for task_id in task_ids if (node_id, task_id) in known}
        room = _MOST_UNKNOWN - sum(k[0] == node_id and k not in known for k in self._withdrawn)
        own.update([i for i in task_ids if i not in own and len(i) <= ID_LENGTH][:room])
        self._withdrawn.update((node_id, task_id) for task_id in own)
        self._filtered_plane.judge(own)

    def live(self, node_id: NodeID, *, is_alive: bool) -> None:
        """Record gossip's report that a node is alive or dead."""
        if is_alive is (node_id in self._dead):
            self._dead ^= {node_id}
            self._filtered_plane.judge_nodes([node_id])

    def leave(self, node_id: NodeID, *, has_left: bool) -> None:
        """Record whether gossip reports that a node's daemon announced its stop."""
        if has_left is not (node_id in self._left):
            self._left ^= {node_id}
            self._filtered_plane.judge_nodes([node_id])

    def reach_all_but(self, node_ids: Set[NodeID], *, is_encrypted: bool = False) -> None:
        """Set the nodes with which this node cannot exchange traffic in networks of this kind."""
        before = self._unreached[is_encrypted]
        self._unreached[is_encrypted] = node_ids
        self._filtered_plane.judge_nodes(sorted((*(before - node_ids), *(node_ids - before))))

    def plane(self) -> DataPlane | None:
        """The data plane without dead backends; None before the first one arrives.

        If no backend is dead, this is the same object that `take` received.
        """
        return None if self.told is None else self._filtered_plane.plane()

    def read_planes(self) -> tuple[DataPlane, DataPlane] | None:
        """`told` and `plane`, which have the same services in the same networks."""
        return None if self.told is None else (self.told, self._filtered_plane.plane())

    def _index(
        self, network_id: NetworkID, gone: Iterable[Endpoint], come: Iterable[Endpoint]
    ) -> None:
        """Update the tasks' endpoints in one network; the nodes' own are left out."""
        for key in ((endpoint.node_id, endpoint.task_id) for endpoint in gone if endpoint.task_id):
            del self._endpoints[key][network_id]
            if not self._endpoints[key]:
                del self._endpoints[key]
        for endpoint in come:
            if endpoint.task_id:
                self._endpoints.setdefault((endpoint.node_id, endpoint.task_id), {})[network_id] = (
                    endpoint
                )

    def _fault_of(self, network_id: NetworkID, backend: Backend) -> Fault | None:
        if self._is_gone(backend):
            return Fault.GONE
        has_left = backend.node_id in self._left
        if backend.node_id in self._dead and not has_left:
            return Fault.SILENT
        is_unreached = backend.node_id in self._unreached[network_id in self._encrypted]
        return Fault.UNREACHED if is_unreached or has_left or backend.is_fallback else None

    def _is_gone(self, backend: Backend) -> bool:
        if backend.node_id == self._node_id and not backend.is_plain:
            is_over = self._here is not None and backend.task_id not in self._here
            return is_over or backend.task_id in self._unready
        return (backend.node_id, backend.task_id) in self._withdrawn
