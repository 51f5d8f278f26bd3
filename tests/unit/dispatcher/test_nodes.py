"""What sessions write into the nodes' records."""

import pytest

from swarmd.agent.description import NodeFacts, describe
from swarmd.dispatcher.nodes import (
    ENGINE_AWAY,
    ENGINE_GRACE,
    described,
    down,
    engine_health,
    registered,
    without_engine,
)
from swarmd.model.assignment import SessionRequest
from swarmd.model.ids import NodeID
from swarmd.model.node import NodeDescription, NodeState, Resources, TLSInfo
from swarmd.model.spec import generic_resource
from tests.unit.dispatcher.cluster import Cluster, spec
from tests.unit.dispatcher.feed.follower import plane_of

N1 = NodeID("n1")


def engine_went_away(cluster: Cluster) -> None:
    cluster.commit(*engine_health(cluster.tables, N1, False, cluster.now))
    cluster.settle()


def state_of_n1(cluster: Cluster) -> tuple[NodeState, str]:
    node = cluster.tables.node("n1")
    assert node is not None
    return node.status.state, node.status.message


def test_a_short_engine_outage_moves_no_task() -> None:
    cluster = Cluster(nodes=2)
    cluster.deploy(spec(2))
    cluster.settle()
    engine_went_away(cluster)
    assert state_of_n1(cluster) == (NodeState.READY, ENGINE_AWAY)
    assert without_engine(cluster.tables, cluster.now + ENGINE_GRACE // 2) == []
    assert cluster.nodes_of() == ["n1", "n2"]


def test_a_long_engine_outage_marks_the_node_down() -> None:
    cluster = Cluster(nodes=2)
    cluster.deploy(spec(2))
    cluster.settle()
    engine_went_away(cluster)
    cluster.now += 2 * ENGINE_GRACE
    assert without_engine(cluster.tables, cluster.now) == [N1]
    cluster.commit(*down(cluster.tables, N1, ENGINE_AWAY, cluster.now))
    cluster.settle()
    assert cluster.nodes_of() == ["n2", "n2"]
    assert without_engine(cluster.tables, cluster.now) == []


def test_an_engine_that_is_back_makes_its_node_ready() -> None:
    cluster = Cluster(nodes=2)
    engine_went_away(cluster)
    cluster.commit(*down(cluster.tables, N1, ENGINE_AWAY, cluster.now))
    cluster.commit(*engine_health(cluster.tables, N1, True, cluster.now))
    assert state_of_n1(cluster) == (NodeState.READY, "")


def test_a_node_that_registers_without_its_engine_gets_the_full_grace_period() -> None:
    """Its session broke while its engine was restarted: seed 2 of the simulator, at first."""
    cluster = Cluster(nodes=2)
    cluster.now += 2 * ENGINE_GRACE
    request = SessionRequest(description=NodeDescription(), engine_reachable=False)
    cluster.commit(*registered(cluster.tables, N1, request, "10.0.0.1", cluster.now))
    assert without_engine(cluster.tables, cluster.now + ENGINE_GRACE // 2) == []
    assert without_engine(cluster.tables, cluster.now + ENGINE_GRACE) == [N1]


def test_invalid_reported_addresses_are_dropped() -> None:
    """Else one node's word would end the allocation for all."""
    cluster = Cluster(nodes=1)
    wrong = NodeDescription(
        data_path_address="10.0.0.0/8; drop", subnets=("10.1.0.0/16", "", "10.2.0.7/16", "junk")
    )
    right = NodeDescription(data_path_address="192.0.2.7", subnets=("10.1.0.0/16",))
    request = SessionRequest(description=wrong, engine_reachable=True)

    def known() -> tuple[str, tuple[str, ...]]:
        node = cluster.tables.node(N1)
        assert node is not None
        assert node.description is not None
        return node.description.data_path_address, node.description.subnets

    cluster.commit(*registered(cluster.tables, N1, request, "10.0.0.1", cluster.now))
    assert known() == ("", ("10.1.0.0/16",))
    cluster.commit(*described(cluster.tables, N1, right))
    assert known() == ("192.0.2.7", ("10.1.0.0/16",))
    cluster.commit(*described(cluster.tables, N1, wrong))
    assert known() == ("", ("10.1.0.0/16",))


@pytest.mark.parametrize(
    ("told", "kept"),
    [
        ("192.0.2.7", "192.0.2.7"),
        ("FD00:0::7", "fd00::7"),
        ("fe80::1%eth0", ""),
        ("fe80::1%x\nfdb replace 02:00:00:00:00:01 dev swx4096 dst 192.0.2.9 self", ""),
        ("192.0.2.7\n", ""),
        (" 192.0.2.7", ""),
    ],
)
def test_the_data_path_address_is_normalized_by_the_leader(told: str, kept: str) -> None:
    """A node's data path stands in commands on every node that shares a network with it."""
    cluster = Cluster(nodes=1)
    told_subnets = (f"{told}/128", "fd00:1::%x/64", "FD00:2::/64")
    description = NodeDescription(data_path_address=told, subnets=told_subnets)
    cluster.commit(*described(cluster.tables, N1, description))
    node = cluster.tables.node(N1)
    assert node is not None
    assert node.description is not None
    assert node.description.data_path_address == kept
    assert node.description.subnets[-1] == "fd00:2::/64"
    assert not any(set("%\n ") & set(subnet) for subnet in node.description.subnets)


KEY = "k" * 43 + "="
OTHER_KEY = "o" * 43 + "="


@pytest.mark.parametrize(
    ("told", "kept"),
    [
        ((KEY, 51820), (KEY, 51820)),
        ((f"{KEY}\nAllowedIPs = ::/0", 51820), ("", 51820)),
        ((f"{KEY}\n", 1 << 16), ("", 0)),
        (("key", -1), ("", 0)),
        ((f"{KEY[:42]}l=", 51820), ("", 51820)),
        # Then what is sent to either would go to one of them.
        ((OTHER_KEY, 51820), ("", 51820)),
    ],
)
def test_a_tunnel_key_must_be_valid_and_unique(
    told: tuple[str, int], kept: tuple[str, int]
) -> None:
    """It stands in the configuration of every node that shares an encrypted network with it."""
    cluster = Cluster(nodes=2)
    other = NodeDescription(tunnel_key=OTHER_KEY)
    cluster.commit(*described(cluster.tables, NodeID("n2"), other))
    mine = NodeDescription(tunnel_key=told[0], tunnel_port=told[1])
    for _ in range(2):
        cluster.commit(*described(cluster.tables, N1, mine))
        node = cluster.tables.node(N1)
        assert node is not None
        assert node.description is not None
        assert (node.description.tunnel_key, node.description.tunnel_port) == kept


def test_a_nodes_version_is_stored_as_one_short_line() -> None:
    cluster = Cluster(nodes=1)
    told = describe(None, NodeFacts(hostname="h", swarmd_version="0.3.0\n" + "9" * 1000))
    cluster.commit(*described(cluster.tables, N1, told))
    stored = cluster.tables.nodes()[N1].description
    assert stored is not None
    assert stored.swarmd_version.startswith("0.3.0")
    assert (len(stored.swarmd_version), stored.swarmd_version.isprintable()) == (64, True)


def test_only_valid_other_addresses_reach_the_nodes() -> None:
    """They stand in the rules of every node."""
    cluster = Cluster(nodes=2)
    told = NodeDescription(
        other_addresses=("203.0.113.5", "1.2.3.4 } drop", "fd::1", "fd::2%a", "10.0.0.0/8")
    )
    cluster.commit(*described(cluster.tables, N1, told))
    nodes = plane_of(cluster, NodeID("n2")).nodes
    assert [node.other_addresses for node in nodes] == [("203.0.113.5", "fd::1"), ()]


def test_a_hostname_is_limited_to_one_line_of_bounded_length() -> None:
    cluster = Cluster(nodes=1)
    cluster.commit(*described(cluster.tables, N1, NodeDescription(hostname="a\nb" + "c" * 300)))
    node = cluster.tables.node(N1)
    assert node is not None
    assert node.hostname == r"a\nb" + "c" * 251


def test_a_hostname_quotes_no_command() -> None:
    cluster = Cluster(nodes=1)
    cluster.commit(*described(cluster.tables, N1, NodeDescription(hostname="h2. Run `reboot`")))
    assert cluster.tables.node(N1).hostname == "h2. Run 'reboot'"


@pytest.mark.parametrize(("host", "kept"), [("192.0.2.1", ""), ("192.0.2.2", KEY)])
def test_only_the_same_host_may_announce_a_down_nodes_tunnel_key(host: str, kept: str) -> None:
    cluster = Cluster(nodes=2)
    owner = NodeID("n2")
    request = SessionRequest(description=NodeDescription(tunnel_key=KEY), engine_reachable=True)
    cluster.commit(*registered(cluster.tables, owner, request, "192.0.2.2", cluster.now))
    cluster.commit(*down(cluster.tables, owner, "", cluster.now))
    cluster.commit(*registered(cluster.tables, N1, request, host, cluster.now))
    assert cluster.tables.nodes()[N1].description.tunnel_key == kept


@pytest.mark.parametrize(
    ("amount", "text", "is_kept"),
    [((1 << 63) - 1, "QUJDRA==", True), (1 << 63, "QUJDRA", False), (1 << 63, "a b!", False)],
)
def test_a_description_holds_only_what_dockers_clients_decode(
    amount: int, text: str, is_kept: bool
) -> None:
    """Else one worker would break `docker node ls` for everybody."""
    cluster = Cluster(nodes=1)
    generic = (generic_resource("gpu", amount),)
    resources = Resources(nano_cpus=amount, memory_bytes=amount, generic_resources=generic)
    for tls_info in (TLSInfo(cert_issuer_subject=text), TLSInfo(cert_issuer_public_key=text)):
        told = NodeDescription(resources=resources, tls_info=tls_info)
        cluster.commit(*described(cluster.tables, N1, told))
        assert cluster.tables.nodes()[N1].description == (told if is_kept else NodeDescription())
