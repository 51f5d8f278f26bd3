"""A cluster of three nodes with an ingress and a stack's network, as node 1 must know it."""

from collections.abc import Callable, Collection

from msgspec.structs import replace

from swarmd.ingress.ipv6_relay.rules import RelayRules
from swarmd.ingress.published import NO_PORTS, NONE_TAKEN
from swarmd.ingress.rules import HostRules
from swarmd.model.features import LEVEL_0_7
from swarmd.model.ids import NetworkID, NodeID, ServiceID, TaskID
from swarmd.model.networking.dataplane import (
    Backend,
    DataPlane,
    Endpoint,
    PlaneNetwork,
    PlaneNode,
    PlanePort,
    PlaneService,
    ServiceNetwork,
)

INGRESS = NetworkID("ingress0")
STACK = NetworkID("stacknet")
NODES = [NodeID(f"node{index}") for index in (1, 2, 3)]
WEB_1 = TaskID("web1")
WEB_2 = TaskID("web2")
CLIENT_3 = TaskID("client3")


def plane(node: int = 1) -> DataPlane:
    """What node `node` must know: web on nodes 1 and 2, published on 8080, a client on node 3."""
    tasks = {INGRESS: {WEB_1: 1, WEB_2: 2}, STACK: {WEB_1: 1, WEB_2: 2, CLIENT_3: 3}}
    address = {INGRESS: "10.0.0.{}", STACK: "10.0.1.{}"}
    host = {WEB_1: 101, WEB_2: 102, CLIENT_3: 113}

    def endpoints(network: NetworkID) -> tuple[Endpoint, ...]:
        own = [
            Endpoint(addresses=(address[network].format(index),), node_id=NODES[index - 1])
            for index in (1, 2, 3)
        ]
        of_tasks = [
            Endpoint(
                addresses=(address[network].format(host[task]),),
                node_id=NODES[index - 1],
                task_id=task,
            )
            for task, index in tasks[network].items()
        ]
        return (*own, *of_tasks)

    def backends(network: NetworkID) -> tuple[Backend, ...]:
        return tuple(
            Backend(
                addresses=(address[network].format(host[task]),),
                node_id=NODES[index - 1],
                task_id=task,
                names=(f"web.{index}.{task}",),
            )
            for task, index in ((WEB_1, 1), (WEB_2, 2))
        )

    return DataPlane(
        node_id=NODES[node - 1],
        nodes=tuple(
            PlaneNode(id=NODES[index - 1], data_path=f"192.0.2.{index}", feature_level=LEVEL_0_7)
            for index in (1, 2, 3)
        ),
        networks=(
            PlaneNetwork(
                id=INGRESS,
                name="ingress",
                vni=4096,
                subnets=("10.0.0.0/24",),
                is_ingress=True,
                endpoints=endpoints(INGRESS),
            ),
            PlaneNetwork(
                id=STACK,
                name="shop_default",
                vni=4097,
                subnets=("10.0.1.0/24",),
                endpoints=endpoints(STACK),
            ),
        ),
        services=(
            PlaneService(
                id=ServiceID("webservice"),
                name="shop_web",
                networks=(
                    ServiceNetwork(network_id=INGRESS, backends=backends(INGRESS)),
                    ServiceNetwork(
                        network_id=STACK,
                        aliases=("web",),
                        virtual_ips=("10.0.1.200",),
                        backends=backends(STACK),
                    ),
                ),
                ports=(PlanePort(protocol="tcp", published_port=8080, target_port=80),),
            ),
        ),
    )


def with_replicas(plane: DataPlane, numbers: Collection[int]) -> DataPlane:
    """With these backends of web instead: `replicaN` on node 2, whose addresses end in N."""

    def part(old: ServiceNetwork) -> ServiceNetwork:
        start = "10.0.0" if old.network_id == INGRESS else "10.0.1"
        backends = tuple(
            Backend(addresses=(f"{start}.{n}",), node_id=NODES[1], task_id=TaskID(f"replica{n}"))
            for n in numbers
        )
        return replace(old, backends=backends)

    (web,) = plane.services
    return replace(plane, services=(replace(web, networks=tuple(map(part, web.networks))),))


def backends_at(addresses: Collection[str]) -> tuple[Backend, ...]:
    """One on node 2 for each address."""
    return tuple(Backend(addresses=(a,), node_id=NODES[1], task_id=TaskID(a)) for a in addresses)


def without_tasks(plane: DataPlane, withdrawn: Collection[TaskID]) -> DataPlane:
    """With no backends among these tasks."""
    return without(plane, lambda backend: backend.task_id in withdrawn)


def without(plane: DataPlane, is_gone: Callable[[Backend], bool]) -> DataPlane:
    """Without the backends that are gone; their endpoints stay."""
    return keeping(plane, lambda part: tuple(b for b in part.backends if not is_gone(b)))


def keeping(plane: DataPlane, kept: Callable[[ServiceNetwork], tuple[Backend, ...]]) -> DataPlane:
    """With only these backends of each service in each network."""
    services = (
        replace(one, networks=tuple(replace(part, backends=kept(part)) for part in one.networks))
        for one in plane.services
    )
    return replace(plane, services=tuple(services))


class HostTables:
    """The tables of a host that follows its planes."""

    def __init__(self, found=None):
        self._ports = NO_PORTS
        self._rules = HostRules(found)
        self._six = RelayRules()

    def of(self, plane, taken=NONE_TAKEN):
        """Those for IPv4 and for bridges."""
        self._ports = self._ports.following(plane)
        return self._rules.of(self._ports, taken)

    def ipv6(self, plane, taken=NONE_TAKEN):
        self._ports = self._ports.following(plane)
        return self._six.of(self._ports, taken)
