"""Networks, addresses, ports."""

import msgspec
import pytest

from swarmd.dispatcher.control.addresses import (
    free_addresses,
    free_subnet,
    next_vni,
    subnet_config,
)
from swarmd.explain.service import explain
from swarmd.model.ids import NetworkID, NodeID
from swarmd.model.network import VNIS, VXLAN_IDS, IPAMConfig, Network, NetworkSpec
from swarmd.model.node import Member
from swarmd.model.spec import EndpointSpec, NetworkAttachmentConfig, PortConfig
from swarmd.model.task import TaskState
from swarmd.store.entry import FEATURE_LEVEL, Delete, Kind, PutNetwork, PutNode
from tests.unit.dispatcher.cluster import Cluster, constraints, spec
from tests.unit.dispatcher.control.helpers.allocate import attached, with_network

FIRST_VNI = 1_052_672
NETWORK = Network(id=NetworkID("n"), spec=NetworkSpec(name="n", labels={}))


def subnet_of(cluster: Cluster, name: str) -> str:
    network = cluster.tables.network(name)
    assert network is not None
    return network.subnets[0].subnet


def ports(*published: int) -> EndpointSpec:
    return EndpointSpec(
        ports=tuple(
            PortConfig(protocol="tcp", target_port=80 + n, published_port=port)
            for n, port in enumerate(published)
        )
    )


def test_a_requested_vni_is_used_and_does_not_move_the_cursor() -> None:
    cluster = Cluster()
    options = {VXLAN_IDS: str(FIRST_VNI + 1)}
    for name, chosen in (("own", options), ("a", {}), ("b", {})):
        made = NetworkSpec(name=name, labels={}, options=chosen)
        cluster.commit(PutNetwork(record=Network(id=NetworkID(name), spec=made)))
        cluster.think()
    vnis = {network.id: network.vni for network in cluster.tables.networks().values()}
    assert vnis == {
        "ingress": FIRST_VNI,
        "own": FIRST_VNI + 1,
        "a": FIRST_VNI + 2,
        "b": FIRST_VNI + 3,
    }


def test_a_vni_requested_by_a_later_network_is_not_allocated_to_an_earlier_one() -> None:
    """Both were created since the leader last looked."""
    cluster = Cluster()
    for name, chosen in (("a", {}), ("own", {VXLAN_IDS: str(FIRST_VNI + 1)})):
        made = NetworkSpec(name=name, labels={}, options=chosen)
        cluster.commit(PutNetwork(record=Network(id=NetworkID(name), spec=made)))
    cluster.think()
    vnis = {network.id: network.vni for network in cluster.tables.networks().values()}
    assert vnis == {"ingress": FIRST_VNI, "a": FIRST_VNI + 2, "own": FIRST_VNI + 1}


def test_the_swarm_allocates_the_addresses_of_a_node_local_network() -> None:
    cluster = Cluster()
    subnet = IPAMConfig(subnet="10.66.0.0/24", ip_range="10.66.0.64/30", gateway="10.66.0.1")
    shared = NetworkSpec(name="lan", labels={}, driver="macvlan", ipam_configs=(subnet,))
    each = NetworkSpec(name="each", labels={}, driver="macvlan", config_from="part")
    for made, subnets in ((shared, (subnet,)), (each, ())):
        network = Network(id=NetworkID(made.name), spec=made, subnets=subnets)
        cluster.commit(PutNetwork(record=network))
    networks = tuple(
        NetworkAttachmentConfig(target=made.name, node_local=made) for made in (shared, each)
    )
    cluster.deploy(spec(5, networks=networks))
    cluster.think()
    tasks = cluster.tasks()
    given = [[a.addresses for a in task.local_attachments] for task in tasks]
    assert sorted(filter(None, given)) == [[(f"10.66.0.{n}",)] for n in range(64, 68)]
    assert not any(task.attachments for task in tasks)
    (waiting,) = [task for task in tasks if not task.local_attachments]
    assert "network lan has no address left" in waiting.status.err
    assert {cluster.tables.network(name).vni for name in ("lan", "each")} == {0}  # type: ignore[union-attr]


def test_networks_get_vnis_and_subnets_in_turn() -> None:
    cluster = Cluster()
    for name in ("a", "b"):
        with_network(cluster, name)
    with_network(cluster, "own", "192.168.9.0/24")
    found = {n.id: (n.vni, n.subnets[0].subnet) for n in cluster.tables.networks().values()}
    assert found == {
        "ingress": (FIRST_VNI, "10.0.0.0/16"),
        "a": (FIRST_VNI + 1, "10.1.0.0/24"),
        "b": (FIRST_VNI + 2, "10.1.1.0/24"),
        "own": (FIRST_VNI + 3, "192.168.9.0/24"),
    }
    own = cluster.tables.network("own")
    assert own is not None
    assert own.subnets[0].gateway == "192.168.9.1"


def test_a_recreated_network_reuses_nothing_while_old_containers_stop() -> None:
    """`stack rm` and `stack deploy` at once: both networks stand on a node for a while."""
    cluster = Cluster()
    with_network(cluster, "shop_default")
    cluster.commit(Delete(kind=Kind.NETWORK, id="shop_default"))
    with_network(cluster, "again")
    again = cluster.tables.network("again")
    assert again is not None
    assert (again.vni, again.subnets[0].subnet) == (FIRST_VNI + 2, "10.1.1.0/24")


def test_a_freed_vni_is_reused_last() -> None:
    last = msgspec.structs.replace(NETWORK, vni=VNIS[-1])
    assert next_vni([last], after=VNIS[-2]) == FIRST_VNI


@pytest.mark.parametrize(("last", "position"), [(0, 0), (4096, 1), (4100, 5), (FIRST_VNI + 4, 5)])
def test_new_vnis_avoid_dockers_also_in_a_swarm_that_has_low_ones(last: int, position: int) -> None:
    """A take-over brings Docker's VNIs, and an earlier version has counted from 4096."""
    cluster = Cluster()
    cluster.think()
    ingress = cluster.tables.network("ingress")
    assert ingress is not None
    cluster.commit(PutNetwork(record=msgspec.structs.replace(ingress, vni=4096, last_vni=last)))
    with_network(cluster, "new")
    vnis = {network.id: network.vni for network in cluster.tables.networks().values()}
    assert vnis == {"ingress": 4096, "new": FIRST_VNI + position}


def test_a_freed_subnet_is_reused_last() -> None:
    pool = ["10.0.0.0/29"]
    second = free_subnet(pool, 30, ["10.0.0.0/30"], after="10.0.0.0/30")
    assert second is not None
    assert second.subnet == "10.0.0.4/30"
    first = free_subnet(pool, 30, ["10.0.0.4/30"], after="10.0.0.4/30")
    assert first is not None
    assert first.subnet == "10.0.0.0/30"
    assert free_subnet(pool, 30, ["10.0.0.0/29"], after="") is None


@pytest.mark.parametrize(
    ("taken", "found"),
    [
        ([], "10.0.0.0/24"),
        (["10.0.0.7/32"], "10.0.1.0/24"),
        (["10.0.1.7/24", "10.0.0.0/25"], "10.0.2.0/24"),
        (["10.0.0.0/16", "10.0.3.0/24", "10.1.0.0/30"], "10.1.1.0/24"),
        (["10.255.0.0/16", "fd00::/8", "::a00:0/104"], "10.0.0.0/24"),
        (["0.0.0.0/5", "10.0.0.0/9", "10.128.0.0/10"], "10.192.0.0/24"),
        (["10.0.0.0/8"], ""),
        (["0.0.0.0/0"], ""),
    ],
)
def test_a_subnet_overlaps_nothing_that_is_taken(taken: list[str], found: str) -> None:
    free = free_subnet(["10.0.0.0/8"], 24, taken)
    assert (free.subnet if free else "") == found


def test_a_subnet_comes_from_the_first_pool_with_room() -> None:
    free = free_subnet(
        ["10.0.0.0/24", "fd00::/64", "10.9.0.0/16"], 24, ["10.0.0.0/23", "fd00::/48"]
    )
    assert free is not None
    assert free.subnet == "10.9.0.0/24"


def with_host(cluster: Cluster, node_id: str, *subnets: str) -> None:
    """The node says what its links have."""
    node = cluster.tables.node(node_id)
    assert node is not None
    assert node.description is not None
    description = msgspec.structs.replace(node.description, subnets=subnets)
    cluster.commit(PutNode(record=msgspec.structs.replace(node, description=description)))


def test_networks_avoid_the_subnets_of_the_hosts() -> None:
    """Hosts in a cloud's 10.1.0.0/16, one of them with a bridge of its own."""
    cluster = Cluster(nodes=2)
    with_host(cluster, "n1", "10.1.0.0/16")
    with_host(cluster, "n2", "10.1.0.0/16", "10.2.1.0/24")
    for name in ("a", "b"):
        with_network(cluster, name)
    assert (subnet_of(cluster, "a"), subnet_of(cluster, "b")) == ("10.2.0.0/24", "10.2.2.0/24")


def test_networks_avoid_the_address_of_a_node_without_a_description() -> None:
    cluster = Cluster(nodes=1)
    node = cluster.tables.node("n1")
    assert node is not None
    status = msgspec.structs.replace(node.status, addr="10.1.0.9")
    bare = msgspec.structs.replace(node, description=None, status=status)
    cluster.commit(PutNode(record=bare))
    with_network(cluster, "a")
    assert subnet_of(cluster, "a") == "10.1.1.0/24"


def test_a_host_subnet_that_covers_the_pool_does_not_block_allocation() -> None:
    """A road warrior's tunnel cannot be left alone; another node's link can."""
    cluster = Cluster(nodes=2)
    with_host(cluster, "n1", "10.0.0.0/8")
    with_host(cluster, "n2", "10.1.0.0/16")
    with_network(cluster, "a")
    assert subnet_of(cluster, "a") == "10.2.0.0/24"


def test_a_task_of_a_network_that_got_no_subnet_says_so() -> None:
    cluster = Cluster(nodes=1)
    with_network(cluster, "all", "10.0.0.0/8")
    with_network(cluster, "a")
    cluster.deploy(spec(1, networks=attached("a")))
    [task] = cluster.tasks()
    for words in ("network a has no subnet", "10.0.0.0/8", "--subnet"):
        assert words in task.status.err


def test_a_service_gets_a_vip_and_its_tasks_addresses_in_each_network() -> None:
    cluster = Cluster()
    with_network(cluster, "a", "10.9.0.0/24")
    service = cluster.deploy(spec(2, networks=attached("a"), endpoint_spec=ports(8080)))
    networks = [vip.network_id for vip in service.virtual_ips]
    assert networks == ["ingress", "a"]
    assert [v.address for v in service.virtual_ips][1] == "10.9.0.2"
    for task in cluster.tasks():
        assert [a.network_id for a in task.attachments] == ["ingress", "a"]


def test_a_node_gets_its_own_address_in_the_networks_of_its_tasks() -> None:
    cluster = Cluster(nodes=1)
    with_network(cluster, "a")
    node = cluster.tables.node("n1")
    assert node is not None
    assert [a.network_id for a in node.addresses] == ["ingress"]
    cluster.deploy(spec(1, networks=attached("a")))
    node = cluster.tables.node("n1")
    assert node is not None
    assert [a.network_id for a in node.addresses] == ["ingress", "a"]


def test_addresses_of_tasks_that_ended_are_free_again() -> None:
    cluster = Cluster(nodes=1)
    with_network(cluster, "small", "10.9.0.0/29")  # 5 addresses: a VIP, the node's, 3 tasks
    for _ in range(5):
        cluster.deploy(spec(3, networks=attached("small")))
        cluster.settle()
        assert len(cluster.running()) == 3
        cluster.remove("web")
        cluster.settle()


def test_a_task_without_an_address_says_so_and_gets_one_later() -> None:
    cluster = Cluster(nodes=1)
    with_network(cluster, "small", "10.9.0.0/29")
    cluster.deploy(spec(3, name="first", networks=attached("small")))
    cluster.settle()
    cluster.deploy(spec(1, networks=attached("small")))
    cluster.settle()
    [task] = cluster.tasks()
    assert task.state is TaskState.NEW
    assert "network small has no address left" in task.status.err
    assert "larger subnet" in task.status.err
    cluster.remove("first")
    cluster.settle()
    assert len(cluster.running()) == 1


@pytest.mark.parametrize(
    ("nodes", "steps", "rules", "running"),
    [
        (3, [14], (), 9),
        (3, [1, 14], (), 9),
        (3, [9], (), 9),
        (20, [14], (), 6),
        # No address is kept back for nodes that get no task.
        (3, [11], ("node.id==n1",), 11),
        (3, [14], ("node.id==n1",), 11),
        (3, [14], ("node.id!=n1",), 10),
    ],
)
def test_a_full_network_runs_the_tasks_that_fit(nodes, steps, rules, running):
    cluster = Cluster(nodes=nodes)
    with_network(cluster, "small", "10.9.0.0/28")  # 13 addresses, of which one is the VIP
    for replicas in steps:
        cluster.deploy(spec(replicas, networks=attached("small"), placement=constraints(*rules)))
        cluster.settle()
    assert len(cluster.running()) == running
    assert all(cluster.tables.node(task.node_id).address_in("small") for task in cluster.running())
    waiting = [task.status.err for task in cluster.tasks() if task.state is not TaskState.RUNNING]
    assert len(waiting) == steps[-1] - running
    assert all("network small has no address left:" in err for err in waiting), waiting


def test_tasks_that_wait_for_a_node_leave_addresses_for_it():
    cluster = Cluster(nodes=1)
    with_network(cluster, "small", "10.9.0.0/28")
    cluster.deploy(spec(14, networks=attached("small"), placement=constraints("node.labels.a==b")))
    cluster.settle()
    cluster.change_node("n1", labels={"a": "b"})
    cluster.settle()
    assert len(cluster.running()) == 11


def test_the_last_address_goes_to_a_task_on_a_node_that_has_one():
    cluster = Cluster(nodes=3)
    with_network(cluster, "small", "10.9.0.0/29")  # 5 addresses
    cluster.deploy(spec(2, networks=attached("small"), placement=constraints("node.id==n1")))
    cluster.settle()
    no_vip = EndpointSpec(mode="dnsrr")
    cluster.deploy(spec(1, name="other", networks=attached("small"), endpoint_spec=no_vip))
    cluster.settle()
    assert [task.node_id for task in cluster.running("other")] == ["n1"]


def test_a_global_service_in_a_full_network_runs_on_the_nodes_that_fit():
    cluster = Cluster(nodes=8)
    with_network(cluster, "small", "10.9.0.0/28")
    cluster.deploy(spec(None, networks=attached("small")))
    cluster.settle()
    assert len(cluster.running()) == 6
    assert all(cluster.tables.node(task.node_id).address_in("small") for task in cluster.running())


def test_a_dynamic_port_is_kept_over_updates_and_unique() -> None:
    cluster = Cluster()
    first = cluster.deploy(spec(1, name="first", endpoint_spec=ports(0)))
    assert first.ports[0].published_port == 30000
    second = cluster.deploy(spec(1, endpoint_spec=ports(0, 0)))
    assert [p.published_port for p in second.ports] == [30001, 30002]
    cluster.remove("first")
    again = cluster.deploy(spec(1, endpoint_spec=ports(0, 0), force_update=1))
    assert [p.published_port for p in again.ports] == [30001, 30002]


def test_a_dynamic_port_avoids_the_other_ports_of_its_service() -> None:
    cluster = Cluster()
    cluster.deploy(spec(1, endpoint_spec=ports(0)))
    service = cluster.deploy(spec(1, endpoint_spec=ports(0, 0, 30001)))
    assert [p.published_port for p in service.ports] == [30000, 30002, 30001]


def test_a_dynamic_port_avoids_the_ports_of_swarmd() -> None:
    cluster = Cluster()
    cluster.change_node("n1", member=Member(raft_id="r1", address="[2001:db8::1]:30000"))
    first = cluster.deploy(spec(1, name="first", endpoint_spec=ports(0)))
    assert first.ports[0].published_port == 30001
    cluster.change_node("n2", member=Member(raft_id="r2", address="10.77.0.2:2377"))
    second = cluster.deploy(spec(1, name="second", endpoint_spec=ports(0)))
    assert second.ports[0].published_port == 30000


def test_addresses_come_from_the_range_that_the_user_names() -> None:
    """The rest of the subnet is kept for machines that are no containers."""
    cluster = Cluster()
    wished = IPAMConfig(subnet="10.9.0.0/24", ip_range="10.9.0.128/30")
    made = NetworkSpec(name="back", labels={}, ipam_configs=(wished,))
    cluster.commit(PutNetwork(record=Network(id=NetworkID("back"), spec=made)))
    cluster.settle()
    network = cluster.tables.network("back")
    assert network is not None
    assert network.subnets[0].gateway == "10.9.0.128"
    assert list(free_addresses(network, {})) == ["10.9.0.129", "10.9.0.130", "10.9.0.131"]
    assert list(free_addresses(network, {"10.9.0.130": "x"})) == ["10.9.0.129", "10.9.0.131"]
    used = msgspec.structs.replace(network, last_address="10.9.0.129")
    assert next(free_addresses(used, {})) == "10.9.0.130"


def test_reserved_addresses_are_never_allocated() -> None:
    """Of a macvlan network: machines that the swarm does not know."""
    router = {"router": "10.9.0.129"}
    wished = IPAMConfig(subnet="10.9.0.0/24", ip_range="10.9.0.128/30", auxiliary=router)
    kept = subnet_config(wished)
    assert kept.auxiliary == router
    made = NetworkSpec(name="lan", labels={})
    network = Network(id=NetworkID("lan"), spec=made, subnets=(kept,))
    assert list(free_addresses(network, {})) == ["10.9.0.130", "10.9.0.131"]
    assert subnet_config(IPAMConfig(subnet="10.9.0.0/24", auxiliary=router)).auxiliary == router


def test_only_nodes_that_can_encrypt_get_tasks_of_an_encrypted_network() -> None:
    cluster = Cluster()
    with_network(cluster, "sealed")
    networks = (NetworkAttachmentConfig(target="sealed", is_encrypted=True),)
    cluster.deploy(spec(2, networks=networks))
    cluster.settle()
    assert [task.status.err for task in cluster.tasks()] == [
        "no suitable node (no encryption on 3 nodes)"
    ] * 2
    node = cluster.tables.nodes()[NodeID("n2")]
    told = msgspec.structs.replace(node.description, tunnel_key="k", feature_level=FEATURE_LEVEL)
    cluster.change_node("n2", description=told)
    cluster.settle()
    assert cluster.nodes_of() == ["n2", "n2"]


def create_encrypting_cluster() -> Cluster:
    cluster = Cluster(1)
    sealed = NetworkSpec(name="sealed", labels={}, options={"encrypted": ""})
    cluster.commit(PutNetwork(record=Network(id=NetworkID("sealed"), spec=sealed)))
    description = cluster.tables.nodes()[NodeID("n1")].description
    able = msgspec.structs.replace(description, tunnel_key="k", feature_level=FEATURE_LEVEL)
    cluster.change_node("n1", description=able)
    return cluster


def publish_tunnel_port(mode: str, replicas: int = 0):
    port = PortConfig(protocol="udp", target_port=51820, published_port=51820, publish_mode=mode)
    return spec(replicas, name="vpn", endpoint_spec=EndpointSpec(ports=(port,)))


SEALED = (NetworkAttachmentConfig(target="sealed", is_encrypted=True),)


@pytest.mark.parametrize("mode", ["host", "ingress"])
def test_an_encrypted_network_does_not_take_the_port_of_a_service_without_tasks(mode: str) -> None:
    cluster = create_encrypting_cluster()
    cluster.deploy(publish_tunnel_port(mode))
    cluster.deploy(spec(1, networks=SEALED))
    cluster.settle()
    [task] = cluster.tasks()
    assert task.status.err.startswith("no suitable node (")
    assert "port for encryption on 1 node" in task.status.err
    cluster.remove("vpn")
    cluster.settle()
    assert cluster.nodes_of() == ["n1"]


def test_an_encrypted_network_keeps_its_port_and_is_named_as_the_cause() -> None:
    cluster = create_encrypting_cluster()
    cluster.deploy(spec(1, networks=SEALED))
    cluster.settle()
    vpn = cluster.deploy(publish_tunnel_port("host", replicas=1))
    (task,) = cluster.tasks("vpn")
    error = "failed to bind host port 0.0.0.0:51820/udp: address already in use"
    cluster.set_status(task, TaskState.FAILED, err=error)
    assert "encrypted traffic has that port" in explain(cluster.tables, vpn).cause
    cluster.deploy(spec(2, networks=SEALED))
    cluster.settle()
    assert cluster.nodes_of() == ["n1", "n1"]


def test_an_ipv6_address_is_derived_from_the_ipv4_address() -> None:
    """In a subnet that the user chose, or in one that nobody else has."""
    cluster = Cluster()
    chosen = (IPAMConfig(subnet="fd00:7::/64"), IPAMConfig(subnet="10.9.0.0/24"))
    for name, configs in (("own", chosen), ("any", ())):
        made = NetworkSpec(name=name, labels={}, enable_ipv6=True, ipam_configs=configs)
        cluster.commit(PutNetwork(record=Network(id=NetworkID(name), spec=made)))
    cluster.think()
    cluster.deploy(spec(1, networks=attached("own")))
    cluster.settle()
    own, other = (cluster.tables.networks()[NetworkID(name)] for name in ("own", "any"))
    assert [config.subnet for config in own.subnets] == ["10.9.0.0/24", "fd00:7::/64"]
    (task,) = cluster.tasks()
    assert own.addresses(task.attachments[0].addresses) == ("10.9.0.3", "fd00:7::3")
    first, second = (config.subnet for config in other.subnets)
    assert (first, second[:2], second[-5:]) == ("10.1.0.0/24", "fd", "::/64")


@pytest.mark.parametrize(("driver", "supernet"), [("overlay", "10.9.0.0/28"), ("macvlan", "")])
def test_addresses_continue_in_the_next_subnet_and_wrap_around(driver: str, supernet: str) -> None:
    network = Network(
        id=NetworkID("two"),
        spec=NetworkSpec(name="two", labels={}, driver=driver),
        subnets=tuple(subnet_config(IPAMConfig(subnet=f"10.9.0.{n}/29")) for n in (0, 8)),
        supernet=supernet,
        last_address="10.9.0.4",
    )
    free = free_addresses(network, {"10.9.0.11": "task"})
    assert list(free) == [f"10.9.0.{n}" for n in (5, 6, 10, 12, 13, 14, 2, 3, 4)]


def test_only_the_first_subnet_is_used_if_they_form_no_block() -> None:
    """An engine makes a bridge with one; in the others tasks were rejected."""
    cluster = Cluster()
    configs = tuple(IPAMConfig(subnet=f"10.9.{n}.0/29") for n in (1, 2))
    made = NetworkSpec(name="two", labels={}, ipam_configs=configs)
    cluster.commit(PutNetwork(record=Network(id=NetworkID("two"), spec=made)))
    cluster.think()
    cluster.deploy(spec(6, networks=attached("two")))
    cluster.think()
    given = {a.addresses[0] for task in cluster.tasks() for a in task.attachments}
    assert given <= {f"10.9.1.{n}" for n in range(2, 7)}
    assert any("give it a larger subnet" in task.status.err for task in cluster.tasks())
