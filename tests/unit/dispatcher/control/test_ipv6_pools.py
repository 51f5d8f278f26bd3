"""IPv6 subnets from the swarm's address pools."""

from msgspec.structs import replace

from swarmd.dispatcher.control.ipv6_pools import ipv6_subnet
from swarmd.model.ids import NetworkID
from swarmd.model.network import Network, NetworkSpec
from swarmd.store.entry import Delete, Kind, PutCluster, PutNetwork
from tests.unit.dispatcher.cluster import Cluster


def with_pool(pool: str) -> Cluster:
    cluster = Cluster()
    pools = pool, "10.0.0.0/8"
    cluster.commit(PutCluster(record=replace(cluster.tables.cluster, default_addr_pool=pools)))
    return cluster


def create(cluster: Cluster, name: str, *, has_ipv6: bool = True) -> list[str]:
    spec = NetworkSpec(name=name, labels={}, enable_ipv6=has_ipv6)
    cluster.commit(PutNetwork(record=Network(id=NetworkID(name), spec=spec)))
    cluster.think()
    return [config.subnet for config in cluster.tables.networks()[NetworkID(name)].subnets]


def test_a_removed_network_s_subnet_is_not_reused_at_once() -> None:
    cluster = with_pool("fd12::/48")
    assert create(cluster, "a") == ["10.1.0.0/24", "fd12:0:0:1::/64"]
    cluster.commit(Delete(kind=Kind.NETWORK, id="a"))
    assert create(cluster, "b") == ["10.1.1.0/24", "fd12:0:0:2::/64"]


def test_an_exhausted_pool_stops_only_dual_stack_networks() -> None:
    cluster = with_pool("fd12::/63")
    assert [create(cluster, name)[1:] for name in "ab"] == [["fd12:0:0:1::/64"], ["fd12::/64"]]
    assert create(cluster, "c") == []
    assert create(cluster, "d", has_ipv6=False) == ["10.1.2.0/24"]


def test_a_small_pool_gives_smaller_subnets_and_avoids_the_hosts() -> None:
    found = ipv6_subnet([["10.0.0.1", "fd12::1:0:0:5"]], ["fd12::/64"], [], 0)
    assert found.subnet == "fd12::2:0:0:0/80"


def test_a_node_that_claims_both_halves_of_the_pool_does_not_exhaust_it() -> None:
    hosts = ["fd12::/49", "fd12:0:0:8000::/49"], ["fd12:0:0:1::/64"]
    assert ipv6_subnet(hosts, ["fd12::/48"], [], 0).subnet == "fd12:0:0:2::/64"
    assert ipv6_subnet(hosts, ["fd12::/48", "fd13::/48"], [], 0).subnet == "fd13:0:0:1::/64"


def test_small_claims_of_one_node_do_not_exhaust_a_pool() -> None:
    hosts = [f"fd12:0:0:{n:x}::1/128" for n in range(256)], ["fd12::/62"]
    assert ipv6_subnet(hosts, ["fd12::/56"], [], 0).subnet == "fd12:0:0:4::/64"
