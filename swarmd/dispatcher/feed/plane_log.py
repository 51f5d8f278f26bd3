"""The log of changes to the data plane of *all* nodes, as the leader derives them from its writes.

A change is encoded once, and copied once per session, whatever the cluster's size.  An unrelated
write wakes no session.  Sessions that start together share the work of encoding the whole.
"""

import itertools
from collections import deque
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from typing import TypeVar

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
from swarmd.store.entry import Kind
from swarmd.store.view import View
from swarmd.wire.packed import pack
from swarmd.wire.plane_shards import Shards

T = TypeVar("T")

#: Changes kept for slow sessions; one that lags further gets the whole plane again.
KEPT_CHANGES = 20_000
#: The same for their encodings: a node chooses how long the names of its containers are.
KEPT_BYTES = 64 << 20
#: Parts of one message: about two milliseconds.
PORTION_PARTS = 500

#: The `place_of` of the nodes.
NODES = NetworkID("")


class _Shown(msgspec.Struct, frozen=True, gc=False):
    """Where a task is in the plane."""

    service_id: ServiceID
    endpoints: tuple[NetworkID, ...] = ()
    backends: tuple[NetworkID, ...] = ()
    stack: str = ""
    canary_share: int | None = None
    is_fallback: bool = False


_NOWHERE = _Shown(ServiceID(""))


class _Change(msgspec.Struct, frozen=True, gc=False):
    """A changed part, encoded once for all sessions."""

    part: Part
    #: its `place_of`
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
        #: node → its addresses by network, and whether it and its host are down
        self._standing: dict[NodeID, tuple[Mapping[NetworkID, str], tuple[bool, bool]]] = {}
        self._networks: dict[NetworkID, NetworkPart] = {}
        self._services: dict[ServiceID, Mapping[NetworkID, ServicePart]] = {}
        #: of the services that have canaries
        self._shares: dict[ServiceID, Mapping[Version, int]] = {}
        #: the parts of each standalone container and of each task's early names, by network and kind
        self._containers: dict[
            str, dict[tuple[NetworkID, type[StandalonePart]], StandalonePart]
        ] = {}
        #: services whose tasks have early names
        self._early: set[ServiceID] = set()
        #: tasks that are anywhere in it
        self._tasks: dict[TaskID, _Shown] = {}
        #: by `place_of`
        self._wholes: dict[str, Whole] = {}
        self._pruned = 0
        self._vxlan_port = VXLAN_PORT

    # ---- following the state

    def learn(self, view: View) -> Iterator[None]:
        """Load the whole state, yielding every few hundred nodes or tasks; then call `forget`.

        If writes go on meanwhile, `view` must be the live tables.  An older record would overwrite
        what `changed` has noted.
        """
        self._cluster(view)
        self._networks = {n.id: network_part(n) for n in view.networks().values()}
        for node_ids in portions(list(view.nodes())):
            for node_id in node_ids:
                self._node(view, node_id)
            yield
        for service in filter(None, map(view.service, list(view.services()))):
            self._services[service.id] = {p.network_id: p for p in service_parts(view, service)}
            if has_early_names(view, service.id):
                self._early.add(service.id)
            self._note_shares(view, service.id)
            yield
        for service_id in list(view.services_with_tasks()):
            for portion in portions(list(view.tasks_of(service_id))):
                for task_id in portion:
                    self._task(view, task_id)
                yield
        for container_id in view.containers():
            self._container(view, container_id)
        self.forget()

    def changed(self, view: View, touched: Iterable[Touched]) -> bool:
        """Record a batch of writes; return whether the plane or its participants changed."""
        before = self.end
        objects: dict[Kind, dict[str, str]] = {}
        for one in touched:
            kind = Kind.SERVICE if one.kind is Kind.SPEC else one.kind
            objects.setdefault(kind, {})[one.service_id if kind is Kind.SERVICE else one.id] = ""
        if self.end - self._pruned > KEPT_CHANGES // 10:
            # Who began lately shares it; who begins later is better off with a newer one.
            self._pruned = self.end
            self._wholes.clear()
        if Kind.CLUSTER in objects:
            self._cluster(view)
        for network_id in objects.get(Kind.NETWORK, ()):
            self._network(view, NetworkID(network_id))
        for node_id in objects.get(Kind.NODE, ()):
            self._node(view, NodeID(node_id))
        for service_id in objects.get(Kind.SERVICE, ()):
            self._service(view, ServiceID(service_id))
        for task_id in objects.get(Kind.TASK, ()):
            self._task(view, TaskID(task_id))
        for container_id in objects.get(Kind.CONTAINER, ()):
            self._container(view, container_id)
        return self.end > before

    def _add(self, part: Part) -> None:
        encoded = msgspec.Raw(pack(part))
        self._changes.append(_Change(part, place_of(part), encoded))
        self._kept_bytes += len(encoded)
        self.end += 1
        while len(self._changes) > KEPT_CHANGES or self._kept_bytes > KEPT_BYTES:
            self._kept_bytes -= len(self._changes.popleft().encoded)

    def _cluster(self, view: View) -> None:
        port = view.cluster.data_path_port if view.cluster else VXLAN_PORT
        if port != self._vxlan_port:
            self._vxlan_port = port
            self.forget()

    def forget(self) -> None:
        """Drop the recorded changes, so that every session is sent the whole plane again."""
        self._changes.clear()
        self._kept_bytes = 0
        self._wholes.clear()
        self.end += 1

    def _network(self, view: View, network_id: NetworkID) -> None:
        network = view.network(network_id)
        part = NetworkPart(id=network_id) if network is None else network_part(network)
        if part != self._networks.get(network_id, NetworkPart(id=network_id)):
            self._add(part)
        is_new = network_id not in self._networks
        self._networks[network_id] = part
        if network is None:
            del self._networks[network_id]
            self._wholes.pop(network_id, None)
        if is_new or network is None:
            for service_id in view.services():
                self._service(view, service_id)

    def _node(self, view: View, node_id: NodeID) -> None:
        node = view.node(node_id)
        shown = plane_node(node) if node else None
        if shown != self._nodes.pop(node_id, None):
            self._add(NodePart(id=node_id, node=shown))
        if shown is not None:
            self._nodes[node_id] = shown
        holds = {a.network_id: a.address for a in node.addresses} if node else {}
        is_down = node is None or node.status.state is NodeState.DOWN
        outage = is_down, node is None or not node.may_serve
        held, last_outage = self._standing.pop(node_id, ({}, outage))
        if node is not None:
            self._standing[node_id] = (holds, outage)
        for network_id in dict.fromkeys((*held, *holds)):
            if held.get(network_id) != holds.get(network_id):
                self._add(node_part(view, node_id, network_id, holds.get(network_id)))
        if outage != last_outage:
            for task_id in view.tasks_on(node_id):
                self._task(view, task_id)
            for container in view.containers().values():
                if container.node_id == node_id:
                    self._container(view, container.id)

    def _service(self, view: View, service_id: ServiceID) -> None:
        service = view.service(service_id)
        parts = {p.network_id: p for p in service_parts(view, service)} if service else {}
        before = self._services.pop(service_id, {})
        if service is not None:
            self._services[service_id] = parts
        for network_id in dict.fromkeys((*before, *parts)):
            part = parts.get(network_id, ServicePart(id=service_id, network_id=network_id))
            if part != before.get(network_id):
                self._add(part)
        was_early, is_early = service_id in self._early, has_early_names(view, service_id)
        if was_early is not is_early:
            self._early ^= {service_id}
        has_new_shares = self._note_shares(view, service_id)
        if has_new_shares or _stacks(before) != _stacks(parts) or was_early or is_early:
            for task_id in view.tasks_of(service_id):
                self._task(view, task_id)

    def _note_shares(self, view: View, service_id: ServiceID) -> bool:
        """Returns whether the shares of the service's canaries have changed."""
        service, before = view.service(service_id), self._shares.pop(service_id, {})
        if shares := canary_shares(view, service) if service else {}:
            self._shares[service_id] = shares
        return shares != before

    def _task(self, view: View, task_id: TaskID) -> None:
        task = view.task(task_id)
        if task_id in self._containers or (task and task.service_id in self._early):
            self._put_own(task_id, early_parts(view, task) if task else ())
        before = self._tasks.pop(task_id, None)
        shown = self._shown(view, task) if task else None
        if shown is not None:
            self._tasks[task_id] = shown
        if shown == before:
            return
        known = shown or before
        assert known is not None
        old, new = before or _NOWHERE, shown or _NOWHERE
        kept = old.endpoints if old.stack == new.stack or shown is None else ()
        for network_id in _differing(kept, new.endpoints):
            self._add(endpoint_part(view, task_id, network_id, task if shown else None))
        is_same = (old.canary_share, old.is_fallback) == (new.canary_share, new.is_fallback)
        again = () if is_same else new.backends
        for network_id in dict.fromkeys((*_differing(old.backends, new.backends), *again)):
            is_in = network_id in new.backends
            self._add(
                BackendPart(
                    service_id=known.service_id,
                    network_id=network_id,
                    task_id=task_id,
                    backend=backend(view, task, network_id) if task and is_in else None,
                )
            )

    def _container(self, view: View, container_id: str) -> None:
        container = view.container(container_id)
        self._put_own(container_id, standalone_parts(view, container) if container else ())

    def _put_own(self, owner: str, found: Iterable[StandalonePart]) -> None:
        parts = {(part.network_id, type(part)): part for part in found}
        before = self._containers.pop(owner, {})
        if parts:
            self._containers[owner] = parts
        for key in dict.fromkeys((*before, *parts)):
            if parts.get(key) != before.get(key):
                self._add(parts[key] if key in parts else gone(before[key]))

    def _shown(self, view: View, task: Task) -> _Shown | None:
        if not (task.attachments and has_endpoint(task)):
            return None
        endpoints = tuple([attachment.network_id for attachment in task.attachments])
        backends: tuple[NetworkID, ...] = ()
        if is_serving(view, task):
            parts = self._services.get(task.service_id, {})
            backends = tuple([network_id for network_id in endpoints if network_id in parts])
        if backends == endpoints:
            backends = endpoints  # one tuple for both
        share = self._shares.get(task.service_id, {}).get(task.spec_version)
        is_fallback = is_serving_unattended(view, task)
        return _Shown(
            task.service_id, endpoints, backends, stack_of(view, task), share, is_fallback
        )

    # ---- reading

    def since(self, position: int) -> Sequence[Part] | None:
        """The changes since `position`; None if they are no longer kept."""
        return [one.part for one in self._from(position)] if self.reaches(position) else None

    def reaches(self, position: int) -> bool:
        """Whether all changes since `position` are kept."""
        return self.end - position <= len(self._changes)

    def is_only_nodes_since(self, position: int) -> bool:
        """Whether nothing has changed since `position` but remaining nodes and their own endpoints."""
        changes = self.since(position)
        return changes is not None and all(map(_is_of_node, changes))

    def encoded_since(self, position: int, places: Container[str]) -> list[msgspec.Raw]:
        """The changes since `position` in some networks, or in the `NODES`."""
        return [one.encoded for one in self._from(position) if one.place in places]

    def _from(self, position: int) -> Iterator[_Change]:
        return reversed(list(itertools.islice(reversed(self._changes), self.end - position)))

    def head(self, node_id: NodeID) -> PlaneChange:
        """The first message of a whole plane."""
        return PlaneChange(
            is_complete=True, has_more=True, node_id=node_id, vxlan_port=self._vxlan_port
        )

    def renew(self) -> None:
        """Drop the cached networks, so that the next whole plane is built from the current state."""
        self._wholes.clear()

    def whole(self, view: View, network_id: NetworkID) -> "Whole":
        """All parts of a network, or the `NODES`; cached while the log has all later changes."""
        known = self._wholes.get(network_id)
        if known is None or not self.reaches(known.position):
            parts = parts_of(view, network_id) if network_id else node_parts(view)
            known = self._wholes[network_id] = Whole(network_id, self.end, parts)
        return known


class Whole:
    """All parts of one place at one moment, encoded when the first session asks for them."""

    def __init__(self, place: str, position: int, parts: Iterator[Part]) -> None:
        self.place = place
        #: changes from here on are not in it
        self.position = position
        self.shards: Shards[msgspec.Raw] = Shards()
        self._rest = parts

    def fill(self) -> bool:
        """Add a portion of the parts to the shards; False once they have all."""
        portion = [msgspec.Raw(pack(part)) for part in itertools.islice(self._rest, PORTION_PARTS)]
        for encoded in portion:
            self.shards.add(self.place, digest_of(encoded), encoded)
        return len(portion) == PORTION_PARTS


def _is_of_node(part: Part) -> bool:
    if isinstance(part, NodePart):
        return part.node is not None  # the others must stop trusting a removed node at once
    return isinstance(part, EndpointPart) and not part.task_id


def _stacks(parts: Mapping[NetworkID, ServicePart]) -> dict[NetworkID, str]:
    """All that the parts of a service's tasks depend on."""
    return {network_id: part.stack for network_id, part in parts.items()}


def _differing(old: tuple[NetworkID, ...], new: tuple[NetworkID, ...]) -> list[NetworkID]:
    """In one of the two only."""
    return [i for i in dict.fromkeys((*old, *new)) if (i in old) is not (i in new)]


def portions(records: Iterable[T]) -> Iterator[Sequence[T]]:
    """As many at a time as one message holds."""
    rest = iter(records)
    while portion := tuple(itertools.islice(rest, PORTION_PARTS)):
        yield portion
