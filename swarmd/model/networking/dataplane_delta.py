"""A data plane in parts: what a manager sends of it, and how a node makes it whole again.

A plane may have 100,000 endpoints, and one task's change touches two of its parts.  So a manager
sends all parts once, and from then on those that changed; a part replaces the one of the same key.
`PlaneMirror` puts them together in the order that `DataPlane` promises, whatever order they came in.

Every few seconds the manager sends the expected *digest* of a node's parts.  If the node's digest
differs, it has missed a change and requests all parts again.
"""

import re
from bisect import bisect_left
from collections.abc import Iterator
from functools import cache
from hashlib import blake2b
from typing import Generic, TypeAlias, TypeVar, assert_never

import msgspec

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
from swarmd.ports import Timestamp

K = TypeVar("K", bound=tuple[object, ...] | str)
V = TypeVar("V")


class NodePart(Record, frozen=True, kw_only=True, tag="n", gc=False):
    """A node; None: it is gone."""

    id: NodeID
    node: PlaneNode | None = None


class NetworkPart(Record, frozen=True, kw_only=True, tag="w"):
    """A network without its endpoints; None: all of its parts are gone."""

    id: NetworkID
    network: PlaneNetwork | None = None
    #: networks are in the order in which they were created
    created_at: Timestamp = 0


class EndpointPart(Record, frozen=True, kw_only=True, tag="e", gc=False):
    """A task's endpoint in a network, or, without a task, a node's; None: it is gone."""

    network_id: NetworkID
    #: of the node if it is the node's own
    node_id: NodeID = NodeID("")
    task_id: TaskID = NO_TASK
    endpoint: Endpoint | None = None


class ServicePart(Record, frozen=True, kw_only=True, tag="s"):
    """A service in one network without its backends; None: it is not in it any more."""

    id: ServiceID
    network_id: NetworkID
    name: str = ""
    stack: str = ""
    part: ServiceNetwork | None = None
    ports: tuple[PlanePort, ...] = ()
    #: those with addresses; an older node does not see this field, and so does not publish them
    limited_ports: tuple[PlanePort, ...] = ()
    #: place among the service's networks
    position: int = 0


class BackendPart(Record, frozen=True, kw_only=True, tag="b", gc=False):
    """A backend of a service in a network; None: it is gone."""

    service_id: ServiceID
    network_id: NetworkID
    task_id: TaskID
    backend: Backend | None = None


Part: TypeAlias = NodePart | NetworkPart | EndpointPart | ServicePart | BackendPart


class PlaneChange(Record, frozen=True, kw_only=True):
    """One message of a data plane's stream."""

    parts: tuple[Part, ...] = ()
    #: replaces everything that was sent before
    is_complete: bool = False
    #: more parts follow before the plane is consistent
    has_more: bool = False
    #: of the first message of a complete plane, or of the answer to a `PlaneRequest`
    node_id: NodeID = NodeID("")
    vxlan_port: int = VXLAN_PORT
    #: the next digest is of the plane as it was before this message
    is_marked: bool = False
    #: 0 = no digest in this message
    digest: int = 0
    #: format of the parts in the digest; a node with another format cannot compare
    form: int = 0
    #: of the first answer to a `PlaneRequest`: the shards that the node is to remove first
    stale: tuple[int, ...] = ()


def place_of(part: Part) -> str:
    """The id of the part's network; empty for a node."""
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
    """The part that announces the removal of `part`."""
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


#: Digests are numbers of 64 bits.  Those of parts are added up, so their order does not matter.
_DIGEST_BYTES = 8
DIGESTS = 1 << 8 * _DIGEST_BYTES


def digest_of(part: Part | msgspec.Raw) -> int:
    """The hash of one part, which may be encoded already."""
    data = msgspec.msgpack.encode(part)
    return int.from_bytes(blake2b(data, digest_size=_DIGEST_BYTES).digest(), "big")


@cache
def form() -> int:
    """A hash of the parts' schema, which differs between swarmd versions with other fields."""
    from msgspec import inspect  # noqa: PLC0415 - whoever compares no planes does without

    # Without the modules of the classes, which may move.
    fields = re.sub(r"swarmd[.\w]*\.", "", repr(inspect.type_info(Part))).encode()
    return int.from_bytes(blake2b(fields, digest_size=4).digest(), "big")


class _Digest:
    """Of all parts that are there."""

    def __init__(self) -> None:
        #: of each network, and, under an empty id, of the nodes
        self._sums: dict[str, int] = {}

    def replace(self, network_id: str, before: Part | None, now: Part | None) -> None:
        """One part takes the place of another, or of none."""
        added = digest_of(now) if now else 0
        taken = digest_of(before) if before else 0
        self._sums[network_id] = self._sums.get(network_id, 0) + added - taken

    def drop(self, network_id: str) -> None:
        """A network is gone with all of its parts."""
        self._sums.pop(network_id, None)

    @property
    def total(self) -> int:
        """The digest."""
        return sum(self._sums.values()) % DIGESTS


class _Sorted(Generic[K, V]):
    """Values in the order of their keys, put together anew only after a change."""

    def __init__(self) -> None:
        self._keys: list[K] = []
        self._values: list[V] = []
        self._whole: Revised[V] = Revised()
        #: what was removed from `_whole` since
        self._gone: dict[K, V] = {}
        #: not in their places yet: a whole plane comes in any order
        self._new: dict[K, V] = {}

    def __len__(self) -> int:
        return len(self._keys) + len(self._new)

    def __iter__(self) -> Iterator[V]:
        """All values, in any order."""
        yield from self._values
        yield from self._new.values()

    def set(self, key: K, value: V | None) -> V | None:
        """Replace; None removes.  Returns what was there."""
        before = self._new.pop(key, None)
        place = bisect_left(self._keys, key)
        if self._keys[place : place + 1] == [key]:
            del self._keys[place]
            before = self._gone[key] = self._values.pop(place)
        if value is not None:
            self._new[key] = value
        return before

    def whole(self) -> tuple[V, ...]:
        """All values."""
        if not (self._gone or self._new):
            return self._whole
        # In order, so that a whole plane is only appended.
        for key in sorted(self._new):
            place = bisect_left(self._keys, key)
            self._keys.insert(place, key)
            self._values.insert(place, self._new[key])
        left, come = (
            tuple(table[key] for key in sorted(table)) for table in (self._gone, self._new)
        )
        self._whole = self._whole.then(self._values, (left, come))
        self._gone = {}
        self._new = {}
        return self._whole


class _Network:
    """One network as far as it is known."""

    def __init__(self, header: NetworkPart) -> None:
        self.header = header
        #: the nodes' own first: (1 if it is a task's, id)
        self.endpoints: _Sorted[tuple[int, str], Endpoint] = _Sorted()
        self._network: PlaneNetwork | None = None

    def replace_header(self, header: NetworkPart) -> None:
        self.header = header
        self._network = None

    def set_endpoint(self, part: EndpointPart) -> EndpointPart | None:
        """Returns the one that was there."""
        key = (1, str(part.task_id)) if part.task_id else (0, str(part.node_id))
        before = self.endpoints.set(key, part.endpoint)
        self._network = None
        return msgspec.structs.replace(part, endpoint=before) if before else None

    def whole(self) -> PlaneNetwork:
        if self._network is None:
            assert self.header.network is not None
            endpoints = self.endpoints.whole()
            self._network = msgspec.structs.replace(self.header.network, endpoints=endpoints)
        return self._network


class _Service:
    """One service as far as it is known: a network's part is shown only with its header."""

    def __init__(self) -> None:
        self.headers: dict[NetworkID, ServicePart] = {}
        self.backends: dict[NetworkID, _Sorted[str, Backend]] = {}

    def set_header(self, part: ServicePart) -> ServicePart | None:
        """Returns the one that was there."""
        before = self.headers.pop(part.network_id, None)
        if part.part is not None:
            self.headers[part.network_id] = part
        return before

    def set_backend(self, part: BackendPart) -> BackendPart | None:
        """Returns the one that was there."""
        backends = self.backends.setdefault(part.network_id, _Sorted())
        before = backends.set(part.task_id, part.backend)
        return msgspec.structs.replace(part, backend=before) if before else None

    @property
    def is_empty(self) -> bool:
        return not self.headers and not any(self.backends.values())

    def drop(self, network_id: NetworkID) -> None:
        self.headers.pop(network_id, None)
        self.backends.pop(network_id, None)

    def whole(self) -> PlaneService | None:
        """None without a header."""
        headers = sorted(self.headers.values(), key=lambda header: header.position)
        if not headers:
            return None
        first = headers[0]
        networks = tuple(map(self._part, headers))
        ports = first.ports + first.limited_ports
        return PlaneService(
            id=first.id, name=first.name, stack=first.stack, networks=networks, ports=ports
        )

    def _part(self, header: ServicePart) -> ServiceNetwork:
        assert header.part is not None
        known = self.backends.get(header.network_id)
        return msgspec.structs.replace(header.part, backends=() if known is None else known.whole())


class PlaneMirror:
    """Assembles a node's data plane from the leader's messages."""

    def __init__(self) -> None:
        #: as of the last mark
        self._marked = 0
        #: whether the manager's last digest matches the parts; None = it sent none
        self.is_right: bool | None = None
        self._begin(PlaneChange())

    def _begin(self, change: PlaneChange) -> None:
        self._digest = _Digest()
        self._node_id = change.node_id
        self._vxlan_port = change.vxlan_port
        self._nodes: _Sorted[str, PlaneNode] = _Sorted()
        self._networks: dict[NetworkID, _Network] = {}
        self._services: dict[ServiceID, _Service] = {}
        #: as of the last plane, and the ids of those that changed since
        self._shown: _Sorted[str, PlaneService] = _Sorted()
        self._changed: set[ServiceID] = set()

    def take(self, change: PlaneChange) -> DataPlane | None:
        """Apply a message and return the plane; None while `change.has_more`."""
        if change.is_marked:
            self._marked = self._digest.total
        if change.digest:
            self.is_right = change.form != form() or change.digest == self._marked
        if change.is_complete:
            self._begin(change)
        for part in change.parts:
            self._set(part)
        if change.node_id and not change.is_complete:
            self._resume(change)
        return None if change.has_more else self._whole()

    def _resume(self, head: PlaneChange) -> None:
        """The first answer to a `PlaneRequest` has the header of each network that stays."""
        self._node_id = head.node_id
        self._vxlan_port = head.vxlan_port
        named = {part.id for part in head.parts if isinstance(part, NetworkPart)}
        for network_id in sorted(self._networks.keys() - named):
            self._set(NetworkPart(id=network_id))

    def parts(self) -> Iterator[Part]:
        """All that it has but the networks' headers, as the leader sent them."""
        for node in self._nodes:
            yield NodePart(id=node.id, node=node)
        for i, network in self._networks.items():
            for endpoint in network.endpoints:
                node_id = NodeID("") if endpoint.task_id else endpoint.node_id
                yield EndpointPart(
                    network_id=i, node_id=node_id, task_id=endpoint.task_id, endpoint=endpoint
                )
        for service_id, service in self._services.items():
            yield from service.headers.values()
            for i, backends in service.backends.items():
                for backend in backends:
                    yield BackendPart(
                        service_id=service_id,
                        network_id=i,
                        task_id=backend.task_id,
                        backend=backend,
                    )

    def _set(self, part: Part) -> None:
        replace = self._digest.replace
        match part:
            case NodePart():
                node = self._nodes.set(part.id, part.node)
                before = msgspec.structs.replace(part, node=node) if node else None
                replace("", before, part if part.node else None)
            case NetworkPart():
                self._set_network(part)
            case EndpointPart():
                endpoint = self._networks[part.network_id].set_endpoint(part)
                replace(part.network_id, endpoint, part if part.endpoint else None)
            case ServicePart():
                header = self._changing(part.id).set_header(part)
                replace(part.network_id, header, part if part.part else None)
                self._prune(part.id)
            case BackendPart():
                backend = self._changing(part.service_id).set_backend(part)
                replace(part.network_id, backend, part if part.backend else None)
                self._prune(part.service_id)
            case _:
                assert_never(part)

    def _set_network(self, part: NetworkPart) -> None:
        known = self._networks.get(part.id)
        if part.network is None:
            self._digest.drop(part.id)
        else:
            self._digest.replace(part.id, known.header if known else None, part)
        if part.network is None:
            self._networks.pop(part.id, None)
            for service_id in list(self._services):
                self._changing(service_id).drop(part.id)
                self._prune(service_id)
        elif known is not None:
            known.replace_header(part)
        else:
            self._networks[part.id] = _Network(part)

    def _changing(self, service_id: ServiceID) -> _Service:
        self._changed.add(service_id)
        return self._services.setdefault(service_id, _Service())

    def _prune(self, service_id: ServiceID) -> None:
        if self._services[service_id].is_empty:
            del self._services[service_id]

    def _whole(self) -> DataPlane:
        networks = sorted(self._networks.values(), key=lambda n: (n.header.created_at, n.header.id))
        for service_id in self._changed:
            service = self._services.get(service_id)
            self._shown.set(service_id, service.whole() if service else None)
        self._changed = set()
        return DataPlane(
            node_id=self._node_id,
            nodes=self._nodes.whole(),
            networks=tuple(network.whole() for network in networks),
            services=self._shown.whole(),
            vxlan_port=self._vxlan_port,
        )
