"""The helpers of `test_planes` that other tests use too."""

from swarmd.model.ids import NetworkID, NodeID
from swarmd.model.networking.dataplane import DataPlane, PlaneNetwork, PlaneService, ServiceNetwork
from swarmd.model.spec import EndpointSpec, PortConfig, ServiceSpec
from tests.unit.dispatcher.cluster import Cluster, spec
from tests.unit.dispatcher.control.helpers.allocate import attached, with_network

N1 = NodeID("n1")
N2 = NodeID("n2")
INGRESS = NetworkID("ingress")
A = NetworkID("a")


def network_of(plane: DataPlane, network_id: NetworkID = A) -> PlaneNetwork:
    [found] = [network for network in plane.networks if network.id == network_id]
    return found


def service_of(plane: DataPlane, name: str = "web") -> PlaneService:
    [found] = [service for service in plane.services if service.name == name]
    return found


def part_of(plane: DataPlane, network_id: NetworkID = A, name: str = "web") -> ServiceNetwork:
    part = service_of(plane, name).in_network(network_id)
    assert part is not None
    return part


def with_web(nodes: int = 3, replicas: int = 3) -> Cluster:
    """A service that runs in network `a`, one task on each node."""
    cluster = Cluster(nodes)
    with_network(cluster, "a", "10.9.0.0/24")
    cluster.deploy(spec(replicas, networks=attached("a")))
    cluster.settle()
    return cluster


def networked(number: int, variant: int) -> ServiceSpec:
    """A service in one network, in two, published, or in none."""
    networks = [attached("a"), attached("a", "b"), (), attached("b")][variant]
    ports = EndpointSpec(ports=(PortConfig(target_port=80),)) if number % 2 else None
    name = f"s{number % 3}"
    return spec(number, name=name, networks=networks, endpoint_spec=ports)
