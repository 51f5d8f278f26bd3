"""The *data plane* of a node: the record with its whole network configuration.

From this record the node sets up its overlay networks, routing mesh, virtual IPs and DNS resolver.
The leader computes the record from the committed state, and sends it to the node.  The node only
removes backends that it knows to be dead (`dataplane.backend_filter`).  A node that reaches no
manager keeps its last data plane.

Addresses are text without prefix length, in tuples with at most one per family.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Container, Iterable, Iterator, Mapping
from operator import attrgetter
from typing import Any

from swarmd.defaults import TUNNEL_PORT, VXLAN_PORT
from swarmd.lib.memo import Memo
from swarmd.model.base import Record
from swarmd.model.features import LEVEL_0_7
from swarmd.model.ids import NetworkID, NodeID, ServiceID, TaskID
from swarmd.model.network import Segment, with_ipv6
from swarmd.model.networking.devices import tunnel_address
from swarmd.model.networking.encryption import Encryption

#: The task id of a node's own endpoint.
NO_TASK = TaskID("")


class Ordered[T](tuple[T, ...]):
    """A sorted tuple: nodes by their id, or endpoints by their task's and then node's id."""


def _find[T](records: tuple[T, ...], key_of: Callable[[T], Any], key: Any) -> T | None:
    """Return the record with this key, by binary search if the records are `Ordered`."""
    if isinstance(records, Ordered):
        index = bisect_left(records, key, key=key_of)
        records = records[index : index + 1]
    return next((record for record in records if key_of(record) == key), None)


class TunnelEnd(Record, frozen=True, kw_only=True):
    """A WireGuard link, as its peers know it."""

    public_key: str
    address: str
    port: int

    @property
    def endpoint(self) -> str:
        """The address with the port, as `wg` writes them."""
        return (
            f"[{self.address}]:{self.port}"
            if ":" in self.address
            else f"{self.address}:{self.port}"
        )


class PlaneNode(Record, frozen=True, kw_only=True, gc=False):
    """One node of the cluster, this one included."""

    id: NodeID
    #: its VXLAN address, for sending and receiving
    data_path: str
    #: the addresses at which the managers see the node
    addresses: tuple[str, ...] = ()
    #: its public WireGuard key; empty if it cannot encrypt
    tunnel_key: str = ""
    tunnel_port: int = TUNNEL_PORT
    #: its TCP port for calls from other nodes; 0 if it has not reported yet
    port: int = 0
    #: more addresses of its host, from which its own connections may come
    other_addresses: tuple[str, ...] = ()
    #: the feature level of its swarmd; 0 if it has not reported yet, if it is down and older than
    #: `LEVEL_0_7`, or if the leader is
    feature_level: int = 0

    @property
    def is_plain_only(self) -> bool:
        """Whether its swarmd is known to use the tunnel only for encrypted networks."""
        return 0 < self.feature_level < LEVEL_0_7

    @property
    def can_tunnel(self) -> bool:
        """Whether the frames of all networks can reach it through the tunnel."""
        return bool(self.tunnel_key) and not self.is_plain_only

    @property
    def tunnel_end(self) -> TunnelEnd:
        """Its WireGuard link, as it has announced it."""
        return TunnelEnd(public_key=self.tunnel_key, address=self.data_path, port=self.tunnel_port)


class Endpoint(Record, frozen=True, kw_only=True, gc=False):
    """An endpoint in a network: a task's, or a node's own, for its gateway and resolver."""

    addresses: tuple[str, ...]
    node_id: NodeID
    task_id: TaskID = NO_TASK
    #: the task's stack, whose services it may call by their short names
    stack: str = ""
    #: whether the task might never close its connections, because its host does not answer or its
    #: replica has moved to another node
    is_abandoned: bool = False
    #: in the ingress network, whether all of the task's own networks are internal
    is_confined: bool = False


class PlaneNetwork(Record, frozen=True, kw_only=True, weakref=True):
    """A cluster network in which this node takes part."""

    id: NetworkID
    name: str
    vni: int
    #: CIDR, one per family
    subnets: tuple[str, ...]
    #: every endpoint of every node that takes part, those of this node too
    endpoints: tuple[Endpoint, ...]
    is_internal: bool = False
    is_ingress: bool = False
    #: whether standalone containers may join
    is_attachable: bool = False
    #: if 0, the MTU is derived from the network between the nodes
    mtu: int = 0
    driver: str = "overlay"
    is_encrypted: bool = False
    #: empty if the network has a single bridge (`model.networking.segments`)
    segments: tuple[Segment, ...] = ()
    #: the gateway's MAC address; set only by `segments.split`, for a segment in which this node has
    #: the gateway address that all nodes share
    gateway_mac: str = ""
    #: the user's bridge that this network extends (`model.networking.extensions`)
    bridge: str = ""
    #: the node that has this bridge
    bridge_node_id: str = ""

    @property
    def has_ipv6(self) -> bool:
        """Whether the network is dual-stack."""
        return any(":" in subnet for subnet in self.subnets)

    @property
    def is_guarded(self) -> bool:
        """Whether swarmd's rules may isolate the network on their own, without the engine's.

        All containers in such a network are tasks, so none starts before swarmd has written these
        rules.
        """
        return not (self.is_attachable or self.is_internal or self.segments)

    def virtual_ips(self, part: ServiceNetwork) -> tuple[str, ...]:
        """Return a service's virtual addresses in this network, at most one per family.

        Each node derives the IPv6 address, which the leader does not send.
        """
        if not part.has_ipv6_vip:
            return part.virtual_ips
        return with_ipv6(part.virtual_ips, self.subnets, self.segments)

    def task_endpoints(self) -> tuple[Endpoint, ...]:
        """Return all endpoints except the nodes' own."""
        if isinstance(self.endpoints, Ordered):
            # The nodes' own endpoints have an empty task id, so they sort first.
            first_task = bisect_right(self.endpoints, NO_TASK, key=attrgetter("task_id"))
            return self.endpoints[first_task:]
        return tuple(endpoint for endpoint in self.endpoints if endpoint.task_id)

    def node_endpoint(self, node_id: NodeID) -> Endpoint | None:
        """Return a node's own endpoint, or None if the node does not take part."""
        return _find(self.endpoints, attrgetter("task_id", "node_id"), (NO_TASK, node_id))

    def node_endpoints(self, node_ids: Iterable[NodeID]) -> Iterator[Endpoint]:
        """Return each node's own endpoint.  Nodes that are not in this network are skipped."""
        if isinstance(self.endpoints, Ordered):
            return filter(None, map(self.node_endpoint, node_ids))
        by_node = {
            endpoint.node_id: endpoint for endpoint in self.endpoints if not endpoint.task_id
        }
        return filter(None, map(by_node.get, node_ids))

    def node_addresses(self, node_id: NodeID) -> tuple[str, ...]:
        """Return a node's own addresses in this network, if it takes part."""
        endpoint = self.node_endpoint(node_id)
        return endpoint.addresses if endpoint else ()


class Backend(Record, frozen=True, kw_only=True, gc=False):
    """A task that new connections may go to: running, healthy, ready and not asked to stop."""

    addresses: tuple[str, ...]
    node_id: NodeID
    task_id: TaskID
    #: the names that resolve to it in this network: its container's name and its hostname
    names: tuple[str, ...] = ()
    #: whether its names resolve although it gets no traffic of a service.  That holds for a
    #: standalone container, and for a task with `swarmd.early-names` that is not ready yet
    is_plain: bool = False
    #: for a canary, the percentage of new connections that its service's canaries get together
    canary_share: int | None = None
    #: the version of its spec, from which routes learn its port; set only in the ingress network
    version: int = 0
    #: whether it gets connections only if no other backend can, because its node is down although
    #: the host answers
    is_fallback: bool = False


class ServiceNetwork(Record, frozen=True, kw_only=True):
    """A service in one network."""

    network_id: NetworkID
    #: names besides the service's own
    aliases: tuple[str, ...] = ()
    #: IPv4 only, see `PlaneNetwork.virtual_ips`; empty: names resolve to the tasks (mode dnsrr)
    virtual_ips: tuple[str, ...] = ()
    #: in the order of their task ids
    backends: tuple[Backend, ...] = ()
    #: whether the clients' nodes count the traffic to the virtual addresses, for the autoscaler
    is_counted: bool = False
    #: like `PlanePort.wakes`, but for the virtual addresses
    wakes: bool = False
    #: (protocol, port of the virtual addresses, port of the backends) where the two differ
    port_map: tuple[tuple[str, int, int], ...] = ()
    #: (name, protocol, port of the backends) for SRV records; none in the ingress network
    named_ports: tuple[tuple[str, str, int], ...] = ()
    #: whether the service also has a virtual IPv6 address, if the network is dual-stack
    has_ipv6_vip: bool = False
    #: ports of the backends to which the nodes' proxies send requests; only in the ingress network
    routed_ports: tuple[int, ...] = ()
    #: whether a replica is started elsewhere when its node is lost, without the old task being cut
    #: off by its host's kernel.  A backend whose daemon is silent may then already have a successor
    has_lease: bool = False
    #: backends that this node avoids, and whose own names still resolve; the leader sends none
    avoided: tuple[Backend, ...] = ()


class PlanePort(Record, frozen=True, kw_only=True, gc=False):
    """A port that every node answers on."""

    #: "tcp" | "udp" | "sctp"
    protocol: str
    published_port: int
    target_port: int
    #: whether first packets are counted and dropped while there is no backend, so that the service
    #: scales up and the client retries
    wakes: bool = False
    #: a node answers only on those of its addresses that match one of these; empty for all
    addresses: tuple[str, ...] = ()


class PlaneService(Record, frozen=True, kw_only=True):
    """A service in those of its networks in which this node takes part.

    A running standalone container is a service too.  It is named by its id, and is its own backend.
    """

    id: ServiceID
    name: str
    #: the service's stack, or empty
    stack: str = ""
    networks: tuple[ServiceNetwork, ...] = ()
    #: the published ports, which the service's backends in the ingress network answer
    ports: tuple[PlanePort, ...] = ()

    @property
    def routed_ports(self) -> tuple[int, ...]:
        """The ports of its tasks that routes lead to."""
        return tuple(port for part in self.networks for port in part.routed_ports)

    @property
    def wakes(self) -> bool:
        """Whether clients of a published port or a route start the service when it is at zero."""
        routed = (part for part in self.networks if part.routed_ports)
        return any(port.wakes for port in self.ports) or any(part.wakes for part in routed)

    def in_network(self, network_id: NetworkID) -> ServiceNetwork | None:
        """Return the service's entry for a network, or None if it is not in that network."""
        for part in self.networks:
            if part.network_id == network_id:
                return part
        return None


class DataPlane(Record, frozen=True, kw_only=True, weakref=True):
    """Everything that one node must know of networks.  It is empty if the node is in none."""

    node_id: NodeID = NodeID("")
    nodes: tuple[PlaneNode, ...] = ()
    networks: tuple[PlaneNetwork, ...] = ()
    services: tuple[PlaneService, ...] = ()
    vxlan_port: int = VXLAN_PORT
    #: the pairs of nodes that are to encrypt
    encryption: Encryption = Encryption.NONE
    #: those of them that must, even if their tunnel does not work
    enforced_encryption: Encryption = Encryption.NONE

    @property
    def ingress(self) -> PlaneNetwork | None:
        """The network of published ports, if this node takes part in it."""
        return next((network for network in self.networks if network.is_ingress), None)

    def node(self, node_id: NodeID) -> PlaneNode | None:
        """Return a node, or None if its address is not known."""
        return _find(self.nodes, attrgetter("id"), node_id)

    def is_confined(self, task_id: TaskID) -> bool:
        """Whether a task of this node may use the ingress network only to answer its clients."""
        endpoints = self.ingress.endpoints if self.ingress else ()
        endpoint = _find(endpoints, attrgetter("task_id", "node_id"), (task_id, self.node_id))
        return endpoint is not None and endpoint.is_confined

    def takes_clients(self, service_ids: Container[ServiceID]) -> bool:
        """Whether any of these services has a task that serves, or is started by its clients."""
        services = [service for service in self.services if service.id in service_ids]
        parts = [part for service in services for part in service.networks]
        wakes = any(service.wakes for service in services) or any(part.wakes for part in parts)
        return wakes or any(not backend.is_plain for part in parts for backend in part.backends)

    def own_addresses(self) -> list[str]:
        """Return this node's addresses in cluster networks, which only containers reach."""
        return [
            address for network in self.networks for address in network.node_addresses(self.node_id)
        ]

    def data_paths(self) -> Mapping[NodeID, str]:
        """Return the address to which VXLAN traffic for each node is sent."""
        return {node.id: node.data_path for node in self.nodes}

    def paths(self, network: PlaneNetwork) -> Mapping[NodeID, str]:
        """Return each node's VXLAN address for a network.

        An encrypted network uses the nodes' addresses in the tunnel.
        """
        if network.is_encrypted:
            return {node.id: tunnel_address(node.id) for node in self.nodes if node.tunnel_key}
        return self.direct_paths()

    def direct_paths(self) -> Mapping[NodeID, str]:
        """Return the data paths in this node's address family.

        A VXLAN device refuses entries of the other family.
        """
        return _direct_paths(self)


@Memo
def _direct_paths(plane: DataPlane) -> Mapping[NodeID, str]:
    paths = plane.data_paths()
    is_ipv6 = ":" in paths.get(plane.node_id, "")
    return {node_id: path for node_id, path in paths.items() if (":" in path) == is_ipv6}


class LocalTask(Record, frozen=True, kw_only=True, gc=False):
    """A task whose container runs on this node, or a standalone container."""

    task_id: TaskID
    service_id: ServiceID
    container_id: str
    #: a process in its network namespace
    pid: int
    #: its addresses by network
    addresses: Mapping[NetworkID, tuple[str, ...]]
    #: (protocol, container port) for each port that its engine publishes (mode=host)
    host_ports: tuple[tuple[str, int], ...] = ()
    #: swarmd's resolver, if the engine would not ask it for all of the swarm's names; else empty
    resolver: str = ""
    #: for a task with `swarmd.compose`, the address of its host name; else empty
    main_address: str = ""
    #: the routing mesh's ports, according to the task's own version of the spec
    mesh_ports: tuple[PlanePort, ...] = ()
    #: the ports of routes, according to the same version
    routed_ports: tuple[int, ...] = ()
    #: names that its engine answers in spite of `resolver`, in lower case
    engine_names: frozenset[str] = frozenset()
    #: (a vacant address that the task may remember, the current address of the same service)
    forwards: tuple[tuple[str, str], ...] = ()
