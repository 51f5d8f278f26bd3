"""Keeps a log of the changes to the network configuration of all nodes.

That configuration is called the *data plane* (or *plane*), and each of its entries a *part*: one
node, network, service, endpoint or backend (see `build`).  A part's *place* is the id of its
network, or `NODES`.  The leader derives the changes from its writes, and each node's session reads
the log.

A change is encoded once, and copied once per session, whatever the cluster's size.  An unrelated
write wakes no session.  Sessions that start together share one encoded snapshot of each network.
"""

import itertools
from collections import deque
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence

import msgspec

from swarmd.defaults import VXLAN_PORT
from swarmd.dispatcher.control.spared import is_serving_unattended
from swarmd.dispatcher.control.versions import canary_shares
from swarmd.dispatcher.feed.build import (
    StandalonePart,
    backend,
    early_parts,
    endpoint_part,
    has_early_names,
    has_endpoint,
    is_abandoned,
    is_confined,
    is_serving,
    network_part,
    node_part,
    node_parts,
    parts_of,
    plane_node,
    service_parts,
    stack_of,
    standalone_parts,
)
from swarmd.model.ids import NetworkID, NodeID, ServiceID, TaskID, Version
from swarmd.model.networking.dataplane import PlaneNode
from swarmd.model.networking.dataplane_delta import (
    BackendPart,
    EndpointPart,
    NetworkPart,
    NodePart,
    Part,
    PlaneChange,
    ServicePart,
    digest_of,
    gone,
    place_of,
)
from swarmd.model.node import NodeState
from swarmd.model.task import Task
from swarmd.store.apply import Touched
from swarmd.store.encryption import get_encryption, get_enforced
from swarmd.store.entry import Kind
from swarmd.store.view import View
from swarmd.wire.packed import pack
from swarmd.wire.plane_shards import Shards

#: The number of changes kept for slow sessions.  One that lags further gets the whole plane again.
KEPT_CHANGES = 20_000
#: The limit on the encoded size of those changes.  It is needed because a node chooses how long the
#: names of its containers are.
KEPT_BYTES = 64 << 20
#: The number of parts in a message, which is about two milliseconds of work.
PORTION_PARTS = 500

#: The value of `place_of` for the parts of nodes, which belong to no network.
NODES = NetworkID("")


class _TaskEntry(msgspec.Struct, frozen=True, gc=False):
    """The networks in which a task is an endpoint or a backend, as last logged."""

    service_id: ServiceID
    endpoints: tuple[NetworkID, ...] = ()
    backends: tuple[NetworkID, ...] = ()
    stack: str = ""
    canary_share: int | None = None
    is_fallback: bool = False
    is_abandoned: bool = False
    is_confined: bool = False


_ABSENT = _TaskEntry(ServiceID(""))


class _Change(msgspec.Struct, frozen=True, gc=False):
    """A changed part, encoded once for all sessions."""

    part: Part
    #: the part's network, or `NODES` (see `place_of`)
    place: str
    encoded: msgspec.Raw


class PlaneLog:
    """An ordered log of data plane changes; it must be notified of every write."""

    def __init__(self) -> None:
        #: position of the next change
        self.end = 0
        self._changes: deque[_Change] = deque()
        self._kept_bytes = 0
        self._nodes: dict[NodeID, PlaneNode] = {}
        #: node → its addresses by network, and a pair: whether it is down, and whether it may not
        #: serve traffic
        self._node_states: dict[NodeID, tuple[Mapping[NetworkID, str], tuple[bool, bool]]] = {}
        #: the nodes that are down while their hosts answer; `is_abandoned` reads their homes
        self._unattended_nodes: dict[NodeID, None] = {}
        self._networks: dict[NetworkID, NetworkPart] = {}
        self._services: dict[ServiceID, Mapping[NetworkID, ServicePart]] = {}
        #: the traffic shares of the services that have canaries
        self._shares: dict[ServiceID, Mapping[Version, int]] = {}
        #: the parts of each standalone container and of each task's early names, by network and kind
        self._containers: dict[
            str, dict[tuple[NetworkID, type[StandalonePart]], StandalonePart]
        ] = {}
        #: services whose tasks have early names
        self._early_name_services: set[ServiceID] = set()
        #: the tasks that are in the data plane
        self._tasks: dict[TaskID, _TaskEntry] = {}
        #: cached results of `whole`, by `place_of`
        self._snapshots: dict[str, Whole] = {}
        #: the log position at which those cached results were last pruned
        self._pruned_at = 0
        #: the swarm's settings, as the first message of a whole plane has them
        self._head = PlaneChange(is_complete=True, has_more=True)

    # ---- following the state

    def learn(self, view: View) -> Iterator[None]:
        """Load the whole state, yielding every few hundred nodes or tasks; then call `forget`.

        If writes go on meanwhile, `view` must be the live tables.  With a snapshot, an outdated
        record would overwrite a newer one that `changed` has already logged.
        """
        self._sync_cluster(view)
        self._networks = {network.id: network_part(network) for network in view.networks().values()}
        for node_ids in portions(list(view.nodes())):
            for node_id in node_ids:
                self._sync_node(view, node_id)
            yield
        for service in filter(None, map(view.service, list(view.services()))):
            self._services[service.id] = {
                part.network_id: part for part in service_parts(view, service)
            }
            if has_early_names(view, service.id):
                self._early_name_services.add(service.id)
            self._sync_shares(view, service.id)
            yield
        for service_id in list(view.services_with_tasks()):
            for batch in portions(list(view.tasks_of(service_id))):
                for task_id in batch:
                    self._sync_task(view, task_id)
                yield
        for container_id in view.containers():
            self._sync_container(view, container_id)
        self.forget()

    def changed(self, view: View, touched: Iterable[Touched]) -> bool:
        """Record a batch of writes; return whether the plane or its participants changed."""
        previous_end = self.end
        # The ids of each kind are the keys of a dict, which keeps their order.
        ids_by_kind: dict[Kind, dict[str, None]] = {}
        for change in touched:
            kind = Kind.SERVICE if change.kind is Kind.SPEC else change.kind
            object_id = change.service_id if kind is Kind.SERVICE else change.id
            ids_by_kind.setdefault(kind, {})[object_id] = None
        if self.end - self._pruned_at > KEPT_CHANGES // 10:
            # Sessions that start together share a snapshot.  For later ones a new snapshot is
            # cheaper than an old one with all changes since.
            self._pruned_at = self.end
            self._snapshots.clear()
        if Kind.CLUSTER in ids_by_kind:
            self._sync_cluster(view)
        for network_id in ids_by_kind.get(Kind.NETWORK, ()):
            self._sync_network(view, NetworkID(network_id))
        for node_id in ids_by_kind.get(Kind.NODE, ()):
            self._sync_node(view, NodeID(node_id))
        for service_id in ids_by_kind.get(Kind.SERVICE, ()):
            self._sync_service(view, ServiceID(service_id))
        for task_id in ids_by_kind.get(Kind.TASK, ()):
            self._sync_task(view, TaskID(task_id))
        for container_id in ids_by_kind.get(Kind.CONTAINER, ()):
            self._sync_container(view, container_id)
        return self.end > previous_end

    def _append(self, part: Part) -> None:
        encoded = msgspec.Raw(pack(part))
        self._changes.append(_Change(part, place_of(part), encoded))
        self._kept_bytes += len(encoded)
        self.end += 1
        while len(self._changes) > KEPT_CHANGES or self._kept_bytes > KEPT_BYTES:
            self._kept_bytes -= len(self._changes.popleft().encoded)

    def _sync_cluster(self, view: View) -> None:
        head = msgspec.structs.replace(
            self._head,
            vxlan_port=view.cluster.data_path_port if view.cluster else VXLAN_PORT,
            encryption=get_encryption(view.cluster),
            enforced_encryption=get_enforced(view.cluster),
        )
        if head != self._head:
            self._head = head
            self.forget()

    def forget(self) -> None:
        """Drop the recorded changes, so that every session is sent the whole plane again."""
        self._changes.clear()
        self._kept_bytes = 0
        self._snapshots.clear()
        self.end += 1

    def _sync_network(self, view: View, network_id: NetworkID) -> None:
        network = view.network(network_id)
        part = NetworkPart(id=network_id) if network is None else network_part(network)
        if part != self._networks.get(network_id, NetworkPart(id=network_id)):
            self._append(part)
        is_new = network_id not in self._networks
        self._networks[network_id] = part
        if network is None:
            del self._networks[network_id]
            self._snapshots.pop(network_id, None)
            # A network can be removed while its tasks stop.
            confined = [task_id for task_id, entry in self._tasks.items() if entry.is_confined]
            for task_id in confined:
                self._sync_task(view, task_id)
            members = [key for key, parts in self._services.items() if network_id in parts]
            for service_id in members:
                self._sync_service(view, service_id)
        elif is_new and network.is_ingress:  # no service is older than a network that it names
            for service_id in view.services():
                self._sync_service(view, service_id)

    def _sync_node(self, view: View, node_id: NodeID) -> None:
        node = view.node(node_id)
        entry = plane_node(node) if node else None
        if entry != self._nodes.pop(node_id, None):
            self._append(NodePart(id=node_id, node=entry))
        if entry is not None:
            self._nodes[node_id] = entry
        addresses = (
            {address.network_id: address.address for address in node.addresses} if node else {}
        )
        is_down = node is None or node.status.state is NodeState.DOWN
        outage_flags = (is_down, node is None or not node.may_serve)
        old_addresses, old_outage_flags = self._node_states.pop(node_id, ({}, outage_flags))
        if node is not None:
            self._node_states[node_id] = (addresses, outage_flags)
        for network_id in dict.fromkeys((*old_addresses, *addresses)):
            if old_addresses.get(network_id) != addresses.get(network_id):
                self._append(node_part(view, node_id, network_id, addresses.get(network_id)))
        self._unattended_nodes.pop(node_id, None)
        if node is not None and node.status.is_host_up:
            self._unattended_nodes[node_id] = None
        if outage_flags != old_outage_flags or node_id in self._unattended_nodes:
            self._sync_containers_on(view, node_id)

    def _sync_containers_on(self, view: View, node_id: NodeID) -> None:
        for task_id in view.tasks_on(node_id):
            self._sync_task(view, task_id)
        for container in view.containers().values():
            if container.node_id == node_id:
                self._sync_container(view, container.id)

    def _sync_service(self, view: View, service_id: ServiceID) -> None:
        service = view.service(service_id)
        parts = {part.network_id: part for part in service_parts(view, service)} if service else {}
        old_parts = self._services.pop(service_id, {})
        if service is not None:
            self._services[service_id] = parts
        for network_id in dict.fromkeys((*old_parts, *parts)):
            part = parts.get(network_id, ServicePart(id=service_id, network_id=network_id))
            if part != old_parts.get(network_id):
                self._append(part)
        was_early = service_id in self._early_name_services
        is_early = has_early_names(view, service_id)
        if is_early:
            self._early_name_services.add(service_id)
        else:
            self._early_name_services.discard(service_id)
        has_new_shares = self._sync_shares(view, service_id)
        if has_new_shares or _stacks(old_parts) != _stacks(parts) or was_early or is_early:
            for task_id in view.tasks_of(service_id):
                self._sync_task(view, task_id)
        for node_id in self._unattended_nodes:
            for task in view.tasks_on(node_id).values():
                if task.service_id == service_id:
                    self._sync_task(view, task.id)

    def _sync_shares(self, view: View, service_id: ServiceID) -> bool:
        """Record the shares of the service's canaries, and return whether they changed."""
        service = view.service(service_id)
        before = self._shares.pop(service_id, {})
        shares = canary_shares(view, service) if service else {}
        if shares:
            self._shares[service_id] = shares
        return shares != before

    def _sync_task(self, view: View, task_id: TaskID) -> None:
        """Log the changes to a task's endpoints, backends and early names."""
        task = view.task(task_id)
        if task_id in self._containers or (task and task.service_id in self._early_name_services):
            self._sync_standalone_parts(task_id, early_parts(view, task) if task else ())
        old_entry = self._tasks.pop(task_id, None)
        entry = self._build_task_entry(view, task) if task else None
        if entry is not None:
            self._tasks[task_id] = entry
        if entry == old_entry:
            return
        latest_entry = entry or old_entry
        assert latest_entry is not None
        old = old_entry or _ABSENT
        new = entry or _ABSENT
        # If an endpoint's attributes have changed, it is sent again in all its networks.
        is_same_endpoint = (
            old.stack == new.stack
            and old.is_abandoned == new.is_abandoned
            and old.is_confined == new.is_confined
        )
        still_valid = old.endpoints if is_same_endpoint or entry is None else ()
        for network_id in _symmetric_difference(still_valid, new.endpoints):
            self._append(endpoint_part(view, task_id, network_id, task if entry else None))
        # The same holds for a backend.
        is_same_backend = (
            old.canary_share == new.canary_share and old.is_fallback == new.is_fallback
        )
        backends_to_resend = () if is_same_backend else new.backends
        added_or_removed = _symmetric_difference(old.backends, new.backends)
        for network_id in dict.fromkeys((*added_or_removed, *backends_to_resend)):
            is_backend = network_id in new.backends
            self._append(
                BackendPart(
                    service_id=latest_entry.service_id,
                    network_id=network_id,
                    task_id=task_id,
                    backend=backend(view, task, network_id) if task and is_backend else None,
                )
            )

    def _sync_container(self, view: View, container_id: str) -> None:
        container = view.container(container_id)
        self._sync_standalone_parts(
            container_id, standalone_parts(view, container) if container else ()
        )

    def _sync_standalone_parts(self, owner: str, new_parts: Iterable[StandalonePart]) -> None:
        parts = {(part.network_id, type(part)): part for part in new_parts}
        before = self._containers.pop(owner, {})
        if parts:
            self._containers[owner] = parts
        for key in dict.fromkeys((*before, *parts)):
            if parts.get(key) != before.get(key):
                self._append(parts[key] if key in parts else gone(before[key]))

    def _build_task_entry(self, view: View, task: Task) -> _TaskEntry | None:
        if not (task.attachments and has_endpoint(task)):
            return None
        endpoints = tuple([attachment.network_id for attachment in task.attachments])
        backends: tuple[NetworkID, ...] = ()
        if is_serving(view, task):
            parts = self._services.get(task.service_id, {})
            backends = tuple([network_id for network_id in endpoints if network_id in parts])
        if backends == endpoints:
            backends = endpoints  # sharing the tuple saves memory
        share = self._shares.get(task.service_id, {}).get(task.spec_version)
        is_fallback = is_serving_unattended(view, task)
        return _TaskEntry(
            task.service_id,
            endpoints,
            backends,
            stack_of(view, task),
            share,
            is_fallback,
            is_abandoned(view, task),
            is_confined(view, task),
        )

    # ---- reading

    def since(self, position: int) -> Sequence[Part] | None:
        """Return the changes since `position`, or None if they are no longer kept."""
        if not self.reaches(position):
            return None
        return [change.part for change in self._changes_since(position)]

    def reaches(self, position: int) -> bool:
        """Return whether all changes since `position` are kept."""
        return self.end - position <= len(self._changes)

    def is_only_nodes_since(self, position: int) -> bool:
        """Return whether only nodes and their endpoints changed since then, and no node is gone."""
        changes = self.since(position)
        return changes is not None and all(map(_is_node_update, changes))

    def encoded_since(self, position: int, places: Container[str]) -> list[msgspec.Raw]:
        """Return the encoded changes since `position` in `places`: network ids, or `NODES`."""
        return [
            change.encoded for change in self._changes_since(position) if change.place in places
        ]

    def _changes_since(self, position: int) -> Iterator[_Change]:
        # Read from the newest end, so that the cost does not grow with the length of the log.
        newest_first = list(itertools.islice(reversed(self._changes), self.end - position))
        return reversed(newest_first)

    def head(self, node_id: NodeID) -> PlaneChange:
        """Return the first message of a whole plane."""
        return msgspec.structs.replace(self._head, node_id=node_id)

    def renew(self) -> None:
        """Drop the cached networks, so that the next whole plane is built from the current state."""
        self._snapshots.clear()

    def whole(self, view: View, network_id: NetworkID) -> Whole:
        """Return a snapshot of all parts of a network, or of the nodes for `NODES`.

        The snapshot is cached for as long as the log has all later changes.
        """
        cached = self._snapshots.get(network_id)
        if cached is None or not self.reaches(cached.position):
            parts = parts_of(view, network_id) if network_id else node_parts(view)
            cached = self._snapshots[network_id] = Whole(network_id, self.end, parts)
        return cached


class Whole:
    """A snapshot of one network's parts, or of the nodes', encoded when first requested."""

    def __init__(self, place: str, position: int, parts: Iterator[Part]) -> None:
        self.place = place
        #: the log position of the first change that the snapshot lacks
        self.position = position
        self.shards: Shards[msgspec.Raw] = Shards()
        self._remaining = parts

    def fill(self) -> bool:
        """Add a batch of parts to the shards, and return whether more may remain."""
        batch = [
            msgspec.Raw(pack(part)) for part in itertools.islice(self._remaining, PORTION_PARTS)
        ]
        for encoded in batch:
            self.shards.add(self.place, digest_of(encoded), encoded)
        return len(batch) == PORTION_PARTS


def _is_node_update(part: Part) -> bool:
    """Return whether the part only adds or changes a node, or changes a node's own endpoint."""
    if isinstance(part, NodePart):
        return part.node is not None  # the others must stop trusting a removed node at once
    return isinstance(part, EndpointPart) and not part.task_id


def _stacks(parts: Mapping[NetworkID, ServicePart]) -> dict[NetworkID, str]:
    """Return the stack in each of a service's parts, by network.

    The stack is the only field that the parts of the service's tasks take from the service's parts.
    """
    return {network_id: part.stack for network_id, part in parts.items()}


def _symmetric_difference(
    old: tuple[NetworkID, ...], new: tuple[NetworkID, ...]
) -> list[NetworkID]:
    """Return the ids that are in exactly one of the two tuples, in order."""
    return [
        network_id
        for network_id in dict.fromkeys((*old, *new))
        if (network_id in old) is not (network_id in new)
    ]


def portions[T](records: Iterable[T]) -> Iterator[Sequence[T]]:
    """Split the records into batches of at most PORTION_PARTS."""
    rest = iter(records)
    while batch := tuple(itertools.islice(rest, PORTION_PARTS)):
        yield batch
