"""When the leader enforces encryption, what `status` says until then, and who may join."""

from itertools import permutations

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from swarmd.ca.tokens import join_token
from swarmd.dispatcher.feed.build import plane_node
from swarmd.dispatcher.scheduler.port_claims import has_tunnel
from swarmd.errors import ErrorCode, InvalidArgumentError, PreconditionError
from swarmd.health.encryption import find_plain_traffic
from swarmd.manager import join_tunnels
from swarmd.model.networking.encryption import Encryption
from swarmd.model.node import EncryptionSwitch, NodeState
from swarmd.model.receiver import Severity
from swarmd.model.settings import ENCRYPT_DATA
from swarmd.store.encryption import (
    enforce_encryption,
    get_encryption,
    get_enforced,
    is_paired,
    list_living,
    list_paired,
)
from swarmd.store.entry import PutCluster
from tests.unit.dispatcher.cluster import Cluster

NONE, PUBLIC, ALL = Encryption
DONE = EncryptionSwitch(encryption=PUBLIC)
STUCK = EncryptionSwitch(encryption=PUBLIC, plain_peers=("n1",))


def make_swarm(third_address="198.51.100.7", **third):
    """Three nodes that were upgraded.  The first two are private, and have switched."""
    swarm = Cluster()
    for name in ("n1", "n2", "n3"):
        parts = {"tunnel_key": name, "encryption_switch": DONE} | (third if name == "n3" else {})
        swarm.change_node(name, description=replace(swarm.tables.node(name).description, **parts))
    swarm.change_node("n3", addr=third_address)
    return swarm


def set_label(swarm, value):
    cluster = swarm.tables.cluster
    spec = replace(cluster.spec, labels={ENCRYPT_DATA: value})
    swarm.commit(PutCluster(record=replace(cluster, spec=spec)))


def settle(swarm):
    swarm.commit(*enforce_encryption(swarm.tables))
    return get_enforced(swarm.tables.cluster)


OBSTACLES = {
    "host-n3 is not encrypted": {"feature_level": 11, "encryption_switch": None},
    "wireguard-tools": {"tunnel_key": "", "encryption_switch": STUCK},
    "51820/udp": {"encryption_switch": STUCK},
}


@pytest.mark.parametrize(("words", "third"), OBSTACLES.items(), ids=OBSTACLES)
def test_one_plain_pair_is_critical_and_holds_up_the_enforcement(words, third):
    swarm = make_swarm(**third)
    assert settle(swarm) is NONE
    (problem,) = find_plain_traffic(swarm.tables)
    assert problem.severity is Severity.CRITICAL
    assert words in f"{problem.title} {problem.advice}"


def test_the_node_that_is_in_all_plain_pairs_is_named_alone():
    swarm = make_swarm(encryption_switch=replace(STUCK, plain_peers=("n1", "n2")))
    (problem,) = find_plain_traffic(swarm.tables)
    assert "with host-n3 is" in problem.title


def test_an_outage_does_not_enforce_a_tunnel_that_is_known_to_fail():
    swarm = make_swarm(encryption_switch=STUCK)
    swarm.down("n3")
    assert settle(swarm) is NONE
    (problem,) = find_plain_traffic(swarm.tables)
    assert "host-n3 again, or remove it" in str(problem.advice)


def test_a_slow_restart_of_the_last_older_daemon_does_not_cut_off_its_tasks():
    swarm = make_swarm(feature_level=11, encryption_switch=None)
    swarm.change_node("n3", state=NodeState.DOWN, is_host_up=True)
    assert settle(swarm) is NONE
    swarm.change_node("n3", is_host_up=False)
    assert settle(swarm) is PUBLIC


def test_an_older_node_that_is_down_keeps_no_plain_traffic_open():
    swarm = make_swarm(feature_level=11, encryption_switch=None)
    assert plane_node(swarm.tables.node("n3")).is_plain_only
    swarm.down("n3")
    assert settle(swarm) is PUBLIC
    assert not plane_node(swarm.tables.node("n3")).is_plain_only


@pytest.mark.parametrize("third", OBSTACLES.values(), ids=OBSTACLES)
def test_private_nodes_need_nothing(third):
    swarm = make_swarm("100.64.0.3", **third)
    assert not list(find_plain_traffic(swarm.tables))
    assert settle(swarm) is PUBLIC


def test_each_widening_needs_its_own_proof():
    swarm = make_swarm()
    assert settle(swarm) is PUBLIC
    set_label(swarm, "yes")
    assert settle(swarm) is PUBLIC
    assert list(find_plain_traffic(swarm.tables)), "before any node has reported"
    set_label(swarm, "no")
    assert settle(swarm) is NONE
    assert swarm.tables.cluster.enforced_encryption is NONE


def test_a_node_with_a_partner_has_the_tunnels_port():
    for address, is_open in (("198.51.100.7", True), ("10.0.0.3", False)):
        view = make_swarm(address).tables
        assert has_tunnel(view, view.node("n1")) is is_open


NODES = st.sampled_from(["n1", "n2", "n3"])
ADDRESSES = ["10.0.0.9", "100.64.0.9", "198.51.100.9", "fd00::9", "2001:db8::9"]
EVENTS = st.one_of(
    st.tuples(st.just("label"), st.sampled_from(["yes", "no", ""])),
    st.tuples(st.just("address"), NODES, st.sampled_from(ADDRESSES)),
    st.tuples(st.just("state"), NODES, st.sampled_from([NodeState.READY, NodeState.DOWN])),
    st.tuples(st.just("report"), NODES, st.sampled_from(Encryption), st.sets(NODES)),
)


def let_happen(swarm, event):
    match event:
        case "label", value:
            set_label(swarm, value)
        case "address", name, address:
            swarm.change_node(name, addr=address)
        case "state", name, state:
            swarm.change_node(name, state=state)
        case "report", name, encryption, peers:
            report = EncryptionSwitch(encryption=encryption, plain_peers=tuple(peers - {name}))
            description = replace(swarm.tables.node(name).description, encryption_switch=report)
            swarm.change_node(name, description=description)


@given(st.lists(EVENTS, max_size=12))
def test_pairs_are_enforced_only_with_their_proof_and_are_reported_until_then(events):
    swarm = make_swarm()
    for event in events:
        let_happen(swarm, event)
        view = swarm.tables
        wanted = get_encryption(view.cluster)
        pairs = permutations(list_living(view), 2)
        paired = {a.id for a, b in pairs if wanted.covers(a.data_path, b.data_path)}
        assert {node.id for node in list_paired(view, wanted)} == paired
        assert {
            node.id for node in view.nodes().values() if is_paired(view, wanted, node)
        } == paired
        before = get_enforced(view.cluster)
        if settle(swarm) > before:
            reports = {view.node(name).description.encryption_switch for name in paired}
            assert reports <= {EncryptionSwitch(encryption=wanted)}
        is_open = bool(paired) and get_enforced(swarm.tables.cluster) is not wanted
        assert bool(list(find_plain_traffic(swarm.tables))) is is_open


def check_host(swarm, address, *, has_token=True):
    token = join_token(swarm.tables.cluster.root_certificate, "w" if has_token else "guessed")
    join_tunnels.check_untried_host(swarm.tables, token, address)


def test_a_host_tries_its_tunnel_only_if_it_gets_a_partner():
    check_host(make_swarm("10.0.0.3"), "10.0.0.4")
    for swarm, address in ((make_swarm(), "10.0.0.4"), (make_swarm("10.0.0.3"), "192.0.2.4")):
        with pytest.raises(PreconditionError) as refusal:
            check_host(swarm, address)
        assert refusal.value.code is ErrorCode.TUNNEL_NEEDED
        set_label(swarm, "no")
        check_host(swarm, address)


def test_a_node_without_wireguard_is_named_only_to_a_host_with_a_token():
    swarm = make_swarm(tunnel_key="")
    with pytest.raises(PreconditionError, match=r"host-n3 cannot encrypt.*wireguard-tools"):
        check_host(swarm, "10.0.0.4")
    with pytest.raises(InvalidArgumentError, match="join token"):
        check_host(swarm, "10.0.0.4", has_token=False)
