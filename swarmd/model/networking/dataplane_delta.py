"""How a manager sends a node's network configuration, and how the node assembles it.

That configuration is called the node's *data plane*, or *plane*.  It is sent as *parts*: one record
for each node, network, endpoint, service in a network, and backend.

A plane may have 100,000 endpoints, and a change of one task touches only two of its parts.  So a
manager sends all parts once, and from then on only those that have changed.  A part replaces the
one with the same key.  `PlaneMirror` assembles the parts in the order that `DataPlane` promises,
whatever order they arrived in.

Every few seconds the manager sends the expected *digest*, a checksum of all parts of the node.  If
the node computes another digest, it has missed a change and requests all parts again.
"""

import re
from bisect import bisect_left
from collections.abc import Iterator
from functools import cache
from hashlib import blake2b
from typing import assert_never

import msgspec
lazy from msgspec import inspect

from swarmd.defaults import VXLAN_PORT
from swarmd.model.base import Record
from swarmd.model.ids import NetworkID, NodeID, ServiceID, TaskID
from swarmd.model.networking.dataplane import (
    NO_TASK,
    Backend,
    DataPlane,
    Endpoint,
    PlaneNetwork,
    PlaneNode,
    PlanePort,
    PlaneService,
    ServiceNetwork,
)
from swarmd.model.networking.dataplane_diff import Revised
from swarmd.model.networking.encryption import Encryption
from swarmd.ports import Timestamp


class NodePart(Record, frozen=True, kw_only=True, tag="n", gc=False):
    """A node.  If `node` is None, the node was removed."""

    id: NodeID
    node: PlaneNode | None = None


class NetworkPart(Record, frozen=True, kw_only=True, tag="w"):
    """A network without its endpoints.  If `network` is None, all of its parts were removed."""

    id: NetworkID
    network: PlaneNetwork | None = None
    #: networks are sorted by this time
    created_at: Timestamp = 0


class EndpointPart(Record, frozen=True, kw_only=True, tag="e", gc=False):
    """A task's or a node's endpoint in a network.  If `endpoint` is None, it was removed."""

    network_id: NetworkID
    #: set only for a node's own endpoint
    node_id: NodeID = NodeID("")
    task_id: TaskID = NO_TASK
    endpoint: Endpoint | None = None


class ServicePart(Record, frozen=True, kw_only=True, tag="s"):
    """A service in one network, without its backends.  If `part` is None, it was removed."""

    id: ServiceID
    network_id: NetworkID
    name: str = ""
    stack: str = ""
    part: ServiceNetwork | None = None
    ports: tuple[PlanePort, ...] = ()
    #: the ports that are limited to some addresses
    limited_ports: tuple[PlanePort, ...] = ()
    #: the position of this network among the service's networks
    position: int = 0


class BackendPart(Record, frozen=True, kw_only=True, tag="b", gc=False):
    """A backend of a service in a network.  If `backend` is None, it was removed."""

    service_id: ServiceID
    network_id: NetworkID
    task_id: TaskID
    backend: Backend | None = None


type Part = NodePart | NetworkPart | EndpointPart | ServicePart | BackendPart


class PlaneChange(Record, frozen=True, kw_only=True):
    """One message of a data plane's stream."""

    parts: tuple[Part, ...] = ()
    #: whether this message replaces everything that was sent before
    is_complete: bool = False
    #: whether more parts follow before the plane is consistent
    has_more: bool = False
    #: these four are set in the *head*: the first message of a complete plane, or of the answer to
    #: a `PlaneRequest`
    node_id: NodeID = NodeID("")
    vxlan_port: int = VXLAN_PORT
    encryption: Encryption = Encryption.NONE
    enforced_encryption: Encryption = Encryption.NONE
    #: whether the next digest describes the plane as it was before this message
    is_marked: bool = False
    #: the expected digest of the node's parts; 0 if this message has none
    digest: int = 0
    #: the hash of the sender's schema (`form()`).  A node with another schema encodes the parts
    #: differently, and so cannot compare the digest
    form: int = 0
    #: in the first answer to a `PlaneRequest`, the checksums of the groups of parts that the node
    #: must remove first (`wire.plane_shards`)
    stale: tuple[int, ...] = ()


def place_of(part: Part) -> str:
    """Return the id of the part's network, or "" for a node."""
    match part:
        case NodePart():
            return ""
        case NetworkPart():
            return part.id
        case EndpointPart() | ServicePart() | BackendPart():
            return part.network_id
        case _:
            assert_never(part)


def gone(part: Part) -> Part:
    """Return the part that announces the removal of `part`."""
    match part:
        case NodePart():
            return NodePart(id=part.id)
        case NetworkPart():
            return NetworkPart(id=part.id)
        case EndpointPart():
            return msgspec.structs.replace(part, endpoint=None)
        case ServicePart():
            return ServicePart(id=part.id, network_id=part.network_id)
        case BackendPart():
            return msgspec.structs.replace(part, backend=None)
        case _:
            assert_never(part)


#: A digest is a number of 64 bits.  The parts' digests are added up, so their order does not
#: matter.
_DIGEST_BYTES = 8
#: The number of possible digests, which is the modulus of their sum.
DIGESTS = 1 << 8 * _DIGEST_BYTES


def digest_of(part: Part | msgspec.Raw) -> int:
    """Return the hash of one part, which may already be encoded."""
    data = msgspec.msgpack.encode(part)
    return int.from_bytes(blake2b(data, digest_size=_DIGEST_BYTES).digest(), "big")


@cache
def form() -> int:
    """Return a hash of the parts' schema, which differs between versions with other fields."""
    # Leave out the modules of the classes, because classes may move.
    fields = re.sub(r"swarmd[.\w]*\.", "", repr(inspect.type_info(Part))).encode()
    return int.from_bytes(blake2b(fields, digest_size=4).digest(), "big")


class _Digest:
    """The digest of all current parts, which is updated with each change."""

    def __init__(self) -> None:
        #: the sum for each network; that for the nodes is under an empty id
        self._sums: dict[str, int] = {}

    def replace(self, network_id: str, old: Part | None, new: Part | None) -> None:
        """Replace one part with another.  None stands for no part."""
        added = digest_of(new) if new else 0
        removed = digest_of(old) if old else 0
        self._sums[network_id] = self._sums.get(network_id, 0) + added - removed

    def drop(self, network_id: str) -> None:
        """Remove a network with all of its parts."""
        self._sums.pop(network_id, None)

    @property
    def total(self) -> int:
        """The digest of all parts together."""
        return sum(self._sums.values()) % DIGESTS


class _SortedMap[K: tuple[object, ...] | str, V]:
    """A map that gives its values as a tuple sorted by key, rebuilt only after a change."""

    def __init__(self) -> None:
        self._keys: list[K] = []
        self._values: list[V] = []
        #: the last result of `to_tuple`
        self._tuple: Revised[V] = Revised()
        #: the values that were removed since then
        self._removed: dict[K, V] = {}
        #: the values that were added since then, unsorted because a whole plane comes in any order
        self._added: dict[K, V] = {}

    def __len__(self) -> int:
        return len(self._keys) + len(self._added)

    def __iter__(self) -> Iterator[V]:
        """Yield all values, in any order."""
        yield from self._values
        yield from self._added.values()

    def set(self, key: K, value: V | None) -> V | None:
        """Set a key's value, or remove the key if `value` is None.  Return the previous value."""
        before = self._added.pop(key, None)
        index = bisect_left(self._keys, key)
        if index < len(self._keys) and self._keys[index] == key:
            del self._keys[index]
            before = self._values.pop(index)
            self._removed[key] = before
        if value is not None:
            self._added[key] = value
        return before

    def to_tuple(self) -> tuple[V, ...]:
        """Return all values, sorted by key."""
        if not (self._removed or self._added):
            return self._tuple
        # Insert in order, so that the values of a whole plane are only appended.
        for key in sorted(self._added):
            index = bisect_left(self._keys, key)
            self._keys.insert(index, key)
            self._values.insert(index, self._added[key])
        removed = tuple(self._removed[key] for key in sorted(self._removed))
        added = tuple(self._added[key] for key in sorted(self._added))
        self._tuple = self._tuple.then(self._values, (removed, added))
        self._removed = {}
        self._added = {}
        return self._tuple


class _Network:
    """The parts of one network that have arrived.  Its *header* is the part without endpoints."""

    def __init__(self, header: NetworkPart) -> None:
        self.header = header
        #: keyed by (0, node id) or (1, task id), so that the nodes' own endpoints come first
        self.endpoints: _SortedMap[tuple[int, str], Endpoint] = _SortedMap()
        self._network: PlaneNetwork | None = None

    def replace_header(self, header: NetworkPart) -> None:
        self.header = header
        self._network = None

    def set_endpoint(self, part: EndpointPart) -> EndpointPart | None:
        """Set or remove an endpoint, and return the part that it replaces."""
        key = (1, str(part.task_id)) if part.task_id else (0, str(part.node_id))
        before = self.endpoints.set(key, part.endpoint)
        self._network = None
        return msgspec.structs.replace(part, endpoint=before) if before else None

    def assemble(self) -> PlaneNetwork:
        if self._network is None:
            assert self.header.network is not None
            endpoints = self.endpoints.to_tuple()
            self._network = msgspec.structs.replace(self.header.network, endpoints=endpoints)
        return self._network


class _Service:
    """The parts of one service that have arrived.

    Backends are shown only if their network's header has arrived.
    """

    def __init__(self) -> None:
        self.headers: dict[NetworkID, ServicePart] = {}
        self.backends: dict[NetworkID, _SortedMap[str, Backend]] = {}

    def set_header(self, part: ServicePart) -> ServicePart | None:
        """Set or remove the header for one network, and return the part that it replaces."""
        before = self.headers.pop(part.network_id, None)
        if part.part is not None:
            self.headers[part.network_id] = part
        return before

    def set_backend(self, part: BackendPart) -> BackendPart | None:
        """Set or remove a backend, and return the part that it replaces."""
        backends = self.backends.setdefault(part.network_id, _SortedMap())
        before = backends.set(part.task_id, part.backend)
        return msgspec.structs.replace(part, backend=before) if before else None

    @property
    def is_empty(self) -> bool:
        return not self.headers and not any(self.backends.values())

    def drop(self, network_id: NetworkID) -> None:
        self.headers.pop(network_id, None)
        self.backends.pop(network_id, None)

    def assemble(self) -> PlaneService | None:
        """Return the service, or None if no header has arrived."""
        headers = sorted(self.headers.values(), key=lambda header: header.position)
        if not headers:
            return None
        first = headers[0]
        networks = tuple(map(self._assemble_network, headers))
        ports = first.ports + first.limited_ports
        return PlaneService(
            id=first.id, name=first.name, stack=first.stack, networks=networks, ports=ports
        )

    def _assemble_network(self, header: ServicePart) -> ServiceNetwork:
        assert header.part is not None
        backend_map = self.backends.get(header.network_id)
        backends = () if backend_map is None else backend_map.to_tuple()
        return msgspec.structs.replace(header.part, backends=backends)


class PlaneMirror:
    """Assembles a node's data plane from the leader's messages."""

    def __init__(self) -> None:
        #: the digest of the parts when the last marked message arrived
        self._marked_digest = 0
        #: whether the manager's last digest matches the parts; None if it has sent none
        self.is_right: bool | None = None
        self._reset(PlaneChange())

    def _reset(self, change: PlaneChange) -> None:
        self._digest = _Digest()
        self._head = change
        self._nodes: _SortedMap[str, PlaneNode] = _SortedMap()
        self._networks: dict[NetworkID, _Network] = {}
        self._services: dict[ServiceID, _Service] = {}
        #: the services of the last plane
        self._assembled_services: _SortedMap[str, PlaneService] = _SortedMap()
        #: the services that have changed since then
        self._changed_service_ids: set[ServiceID] = set()

    def take(self, change: PlaneChange) -> DataPlane | None:
        """Apply a message, and return the plane, or None while `change.has_more`."""
        if change.is_marked:
            self._marked_digest = self._digest.total
        if change.digest:
            # A digest from a version with another schema cannot be compared, and is accepted.
            is_comparable = change.form == form()
            self.is_right = not is_comparable or change.digest == self._marked_digest
        if change.is_complete:
            self._reset(change)
        for part in change.parts:
            self._apply_part(part)
        if change.node_id and not change.is_complete:
            self._resume(change)
        return None if change.has_more else self._assemble()

    def _resume(self, head: PlaneChange) -> None:
        """Apply the first answer to a `PlaneRequest`, which names each network that stays."""
        self._head = head
        remaining_ids = {part.id for part in head.parts if isinstance(part, NetworkPart)}
        for network_id in sorted(self._networks.keys() - remaining_ids):
            self._apply_part(NetworkPart(id=network_id))

    def parts(self) -> Iterator[Part]:
        """Yield all parts except the networks' headers, as the leader sent them."""
        for node in self._nodes:
            yield NodePart(id=node.id, node=node)
        for network_id, network in self._networks.items():
            for endpoint in network.endpoints:
                node_id = NodeID("") if endpoint.task_id else endpoint.node_id
                yield EndpointPart(
                    network_id=network_id,
                    node_id=node_id,
                    task_id=endpoint.task_id,
                    endpoint=endpoint,
                )
        for service_id, service in self._services.items():
            yield from service.headers.values()
            for network_id, backends in service.backends.items():
                for backend in backends:
                    yield BackendPart(
                        service_id=service_id,
                        network_id=network_id,
                        task_id=backend.task_id,
                        backend=backend,
                    )

    def _apply_part(self, part: Part) -> None:
        """Store or remove one part, and update the digest."""
        digest = self._digest
        match part:
            case NodePart():
                old_node = self._nodes.set(part.id, part.node)
                old_part = msgspec.structs.replace(part, node=old_node) if old_node else None
                digest.replace("", old_part, part if part.node else None)
            case NetworkPart():
                self._set_network(part)
            case EndpointPart():
                old_endpoint = self._networks[part.network_id].set_endpoint(part)
                digest.replace(part.network_id, old_endpoint, part if part.endpoint else None)
            case ServicePart():
                old_header = self._service_to_change(part.id).set_header(part)
                digest.replace(part.network_id, old_header, part if part.part else None)
                self._remove_if_empty(part.id)
            case BackendPart():
                old_backend = self._service_to_change(part.service_id).set_backend(part)
                digest.replace(part.network_id, old_backend, part if part.backend else None)
                self._remove_if_empty(part.service_id)
            case _:
                assert_never(part)

    def _set_network(self, part: NetworkPart) -> None:
        if part.network is None:
            self._remove_network(part.id)
        elif (network := self._networks.get(part.id)) is not None:
            self._digest.replace(part.id, network.header, part)
            network.replace_header(part)
        else:
            self._digest.replace(part.id, None, part)
            self._networks[part.id] = _Network(part)

    def _remove_network(self, network_id: NetworkID) -> None:
        """Remove a network with its endpoints, and with the services' parts in it."""
        self._digest.drop(network_id)
        self._networks.pop(network_id, None)
        for service_id in list(self._services):
            self._service_to_change(service_id).drop(network_id)
            self._remove_if_empty(service_id)

    def _service_to_change(self, service_id: ServiceID) -> _Service:
        self._changed_service_ids.add(service_id)
        return self._services.setdefault(service_id, _Service())

    def _remove_if_empty(self, service_id: ServiceID) -> None:
        if self._services[service_id].is_empty:
            del self._services[service_id]

    def _assemble(self) -> DataPlane:
        networks = sorted(
            self._networks.values(),
            key=lambda network: (network.header.created_at, network.header.id),
        )
        for service_id in self._changed_service_ids:
            service = self._services.get(service_id)
            self._assembled_services.set(service_id, service.assemble() if service else None)
        self._changed_service_ids = set()
        return DataPlane(
            node_id=self._head.node_id,
            nodes=self._nodes.to_tuple(),
            networks=tuple(network.assemble() for network in networks),
            services=self._assembled_services.to_tuple(),
            vxlan_port=self._head.vxlan_port,
            encryption=self._head.encryption,
            enforced_encryption=self._head.enforced_encryption,
        )
