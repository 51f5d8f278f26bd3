"""Standalone containers in networks of the swarm: who gets which address, and when it is free again."""

import msgspec
import pytest

from swarmd.dispatcher.standalone import (
    followed,
    forgotten,
    holder_here,
    misplaced,
)
from swarmd.errors import (
    ConflictError,
    InvalidArgumentError,
    NotFoundError,
    NotPermittedError,
    PreconditionError,
    SwarmError,
    UnsupportedError,
)
from swarmd.model.ids import NetworkID, TaskID
from swarmd.model.network import IPAMConfig, Network, NetworkSpec
from swarmd.model.networking.standalone import (
    AttachRequest,
    Misplaced,
    Reserved,
    StandaloneContainer,
    StandaloneContainers,
)
from swarmd.model.node import NodeDescription
from swarmd.model.spec import SECOND
from swarmd.model.task import Attachment
from swarmd.store.apply import restore, snapshot
from swarmd.store.entry import FEATURE_LEVEL, Delete, Kind, PutNetwork
from tests.unit.dispatcher.cluster import Cluster, spec
from tests.unit.dispatcher.control.helpers import allocate
from tests.unit.dispatcher.feed.follower import Follower, plane_of
from tests.unit.dispatcher.helpers.standalone import N1, N2, NET, OTHER, attach, places, seen, tell


@pytest.fixture
def cluster() -> Cluster:
    """Two networks that take containers, the second without a subnet yet, and one that does not."""
    made = Cluster(2)
    for network_id, subnet, is_open in (
        (NET, "10.9.0.0/28", True),
        ("closed", "10.8.0.0/24", False),
    ):
        add(made, network_id, subnet, is_open=is_open)
    made.think()
    add(made, OTHER)
    return made


def add(cluster: Cluster, name: str, subnet: str = "", *, is_open: bool = True) -> None:
    wished = (IPAMConfig(subnet=subnet),) if subnet else ()
    made = NetworkSpec(name=name, labels={}, attachable=is_open, ipam_configs=wished)
    cluster.commit(PutNetwork(record=Network(id=NetworkID(name), spec=made)))


def test_a_container_gets_an_address_and_so_does_its_node(cluster: Cluster) -> None:
    assert attach(cluster).attachments == (Attachment(network_id=NET, addresses=("10.9.0.2",)),)
    node = cluster.tables.node(N1)
    assert node is not None
    assert node.address_in(NET) == "10.9.0.3"
    assert attach(cluster).attachments[0].addresses == ("10.9.0.2",), "asked twice"


def test_a_network_that_was_created_a_moment_ago_gets_its_subnet_first(cluster: Cluster) -> None:
    assert attach(cluster, OTHER).in_network(OTHER) is not None
    network = cluster.tables.network(OTHER)
    assert network is not None
    assert network.vni
    cluster.think()


def test_a_node_that_cannot_encrypt_joins_no_encrypted_network(cluster: Cluster) -> None:
    made = NetworkSpec(name="secret", labels={}, attachable=True, options={"encrypted": ""})
    cluster.commit(PutNetwork(record=Network(id=NetworkID("secret"), spec=made)))
    cluster.change_node("n1", description=NodeDescription(feature_level=FEATURE_LEVEL))
    with pytest.raises(PreconditionError, match=r"cannot join the encrypted.*wireguard-tools"):
        attach(cluster, "secret")
    can = NodeDescription(feature_level=FEATURE_LEVEL, tunnel_key="k")
    cluster.change_node("n1", description=can)
    assert attach(cluster, "secret").in_network(NetworkID("secret")) is not None


@pytest.mark.parametrize(
    ("network", "address", "kind", "words"),
    [
        ("nope", "", NotFoundError, "network nope not found"),
        (
            "closed",
            "",
            NotPermittedError,
            "Could not attach to network closed: rpc error: code = PermissionDenied desc = ",
        ),
        ("ingress", "", NotPermittedError, "not manually attachable"),
        (NET, "10.9.0.1", ConflictError, "already in use"),
        (NET, "10.9.0.15", ConflictError, "already in use"),
        (NET, "10.7.0.9", InvalidArgumentError, "choose one of 10.9.0.0/28"),
        (NET, "x", InvalidArgumentError, "invalid address x"),
        (NET, "::1", UnsupportedError, "IPv6"),
    ],
)
def test_an_impossible_attachment_is_refused_with_a_reason(
    network: str, address: str, kind: type[SwarmError], words: str, cluster: Cluster
) -> None:
    with pytest.raises(kind) as refused:
        attach(cluster, network, address=address)
    assert words in str(refused.value)


def test_a_requested_address_is_allocated_once(cluster: Cluster) -> None:
    assert attach(cluster, address="10.9.0.9").attachments[0].addresses == ("10.9.0.9",)
    with pytest.raises(ConflictError):
        attach(cluster, id=TaskID("p2"), address="10.9.0.9")


def test_a_full_network_says_what_to_do(cluster: Cluster) -> None:
    for number in range(12):
        attach(cluster, id=TaskID(f"p{number}"))
    with pytest.raises(PreconditionError, match="no address left: give it a larger subnet"):
        attach(cluster, id=TaskID("last"))


def test_a_reported_container_takes_over_its_reservation(cluster: Cluster) -> None:
    container = attach(cluster)
    reserved = (Reserved(id=container.id, network_id=NET),)
    tell(cluster, reserved=reserved)
    assert places(cluster) == {"p1": {NET: "10.9.0.2"}}
    tell(cluster, seen("c", (NET, "10.9.0.2"), names=("db",)), reserved=reserved)
    tell(cluster, seen("c", (NET, "10.9.0.2"), names=("db",)))
    assert places(cluster) == {"c": {NET: "10.9.0.2"}}
    [record] = cluster.tables.containers().values()
    assert (record.id, record.names, record.node_id) == ("p1", ("db",), N1)


def test_the_second_network_of_a_container_is_kept_while_its_engine_connects_it(
    cluster: Cluster,
) -> None:
    attach(cluster)
    tell(cluster, seen("c", (NET, "10.9.0.2")))
    record = attach(cluster, OTHER, id=TaskID("p9"), container_id="c")
    assert record.id == "p1"
    address = record.attachments[1].addresses[0]
    tell(
        cluster, seen("c", (NET, "10.9.0.2")), reserved=(Reserved(id=record.id, network_id=OTHER),)
    )
    assert places(cluster) == {"c": {NET: "10.9.0.2", OTHER: address}}
    tell(cluster, seen("c", (NET, "10.9.0.2")))
    assert places(cluster) == {"c": {NET: "10.9.0.2"}}


def test_an_address_is_free_when_the_container_is_gone(cluster: Cluster) -> None:
    """Whoever removed it: the node tells what there is."""
    attach(cluster, address="10.9.0.9")
    tell(cluster, seen("c", (NET, "10.9.0.9")))
    tell(cluster)
    assert places(cluster) == {}
    attach(cluster, address="10.9.0.9")


def test_a_report_does_not_affect_the_containers_of_other_nodes(cluster: Cluster) -> None:
    attach(cluster)
    tell(cluster, seen("c", (NET, "10.9.0.2")))
    tell(cluster, node_id=N2)
    assert places(cluster) == {"c": {NET: "10.9.0.2"}}


def test_a_reported_address_is_accepted_unless_it_is_taken(cluster: Cluster) -> None:
    """Its records were given up while it was away: the container kept its address."""
    assert tell(cluster, seen("c", (NET, "10.9.0.7"))) == Misplaced()
    there = tell(cluster, seen("d", (NET, "10.9.0.7")), node_id=N2)
    assert there == Misplaced(places=(("d", NET),))
    assert places(cluster) == {"c": {NET: "10.9.0.7"}}


@pytest.mark.parametrize("address", ["10.7.0.1", "x", "::1", "10.9.0.07"])
def test_an_address_outside_any_network_is_not_recorded(address: str, cluster: Cluster) -> None:
    """Every node would write it into its tables."""
    tell(cluster, seen("c", (NET, address), ("closed", "10.8.0.9"), ("gone", "10.9.0.9")))
    assert places(cluster) == {}


@pytest.mark.parametrize(("hours", "is_there"), [(23, True), (25, False)])
def test_containers_of_a_dead_node_are_deleted_after_a_day(
    hours: int, is_there: bool, cluster: Cluster
) -> None:
    attach(cluster)
    cluster.down("n1")
    later = cluster.now + hours * 3600 * SECOND
    assert (not list(forgotten(cluster.tables.view(), later))) is is_there


def test_containers_of_a_removed_node_are_deleted_at_once(cluster: Cluster) -> None:
    attach(cluster)
    cluster.commit(Delete(kind=Kind.NODE, id=N1))
    cluster.commit(*forgotten(cluster.tables.view(), cluster.now))
    assert places(cluster) == {}


def test_a_waiting_task_gets_the_address_that_a_container_frees(cluster: Cluster) -> None:
    for number in range(11):
        attach(cluster, id=TaskID(f"p{number}"))
    cluster.deploy(spec(1, networks=allocate.attached(NET)))
    cluster.settle()
    assert cluster.running() == []
    tell(cluster)
    cluster.settle()
    assert len(cluster.running()) == 1


def test_a_snapshot_includes_standalone_containers(cluster: Cluster) -> None:
    record = attach(cluster)
    restored = restore(snapshot(cluster.tables.view()))
    assert restored.containers() == {record.id: record}
    assert restored.holders(NET)["10.9.0.2"] == record.id


# ---- what nodes are told


def test_all_nodes_get_the_endpoint_and_names_of_a_running_container(cluster: Cluster) -> None:
    node = Follower(cluster, N2)
    node.next()
    attach(cluster, node_id=N2, id=TaskID("p2"))
    attach(cluster)
    node.next()
    there = seen("c", (NET, "10.9.0.4"), names=("db", "c"), aliases={NET: ("store",)})
    tell(cluster, there, reserved=())
    plane = node.next()
    assert plane == plane_of(cluster, N2)
    [service] = [s for s in plane.services if s.networks[0].aliases]
    [backend] = service.networks[0].backends
    assert (backend.addresses, backend.names, backend.node_id) == (("10.9.0.4",), ("db", "c"), N1)
    assert backend.is_plain

    tell(cluster, msgspec.structs.replace(there, is_running=False))
    plane = node.next()
    assert plane == plane_of(cluster, N2)
    assert plane.services == ()
    assert "10.9.0.4" in str(plane.networks), "it may start again"

    tell(cluster)
    assert node.next() == plane_of(cluster, N2)
    assert "10.9.0.4" not in str(node.plane)


def test_names_of_containers_on_a_dead_node_do_not_resolve(cluster: Cluster) -> None:
    attach(cluster, node_id=N2, id=TaskID("p2"))
    node = Follower(cluster, N2)
    tell(cluster, seen("c", (NET, "10.9.0.9"), names=("db",)))
    plane = node.next()
    assert plane is not None
    assert len(plane.services) == 1
    cluster.down("n1")
    plane = node.next()
    assert plane is not None
    assert plane.services == ()


def test_a_node_changes_no_record_of_another_object(cluster: Cluster) -> None:
    cluster.deploy(spec(1))
    cluster.settle()
    task = cluster.running()[0]
    for taken in (attach(cluster).id, task.id, task.service_id, N1, "", "two\nlines"):
        with pytest.raises(NotPermittedError):
            attach(cluster, OTHER, N2, id=taken)


def test_the_records_of_a_node_are_limited_over_all_its_calls(cluster: Cluster) -> None:
    large = "x" * (1 << 20)
    first = attach(cluster, container_id=large)
    with pytest.raises(InvalidArgumentError, match="exceed 2 MiB"):
        attach(cluster, id="p2", container_id=large + "2")
    second = seen("c", (NET, "10.9.0.9"), names=(large,))
    with pytest.raises(InvalidArgumentError, match="exceed 2 MiB"):
        tell(cluster, second, reserved=(Reserved(id=first.id, network_id=NET),))
    attach(cluster, node_id=N2, id="p3", container_id=large)
    tell(cluster, second)
    assert len(cluster.tables.containers()) == 2


def test_the_names_of_a_container_count_in_each_of_its_networks(cluster: Cluster) -> None:
    add(cluster, "other", "10.8.0.0/24")
    other = NetworkID("other")
    names = ("x" * (1 << 20),)
    cluster.think()
    tell(cluster, seen("c", (NET, "10.9.0.9"), names=names))
    with pytest.raises(InvalidArgumentError, match="exceed 2 MiB"):
        tell(cluster, seen("c", (NET, "10.9.0.9"), (other, "10.8.0.9"), names=names))


def test_one_report_gives_no_address_twice(cluster: Cluster) -> None:
    """After one of the two had gone, the other's address would count as free."""
    first = seen("c", (NET, "10.9.0.7"))
    second = seen("d", (NET, "10.9.0.7"))
    told = StandaloneContainers(session_id="s", containers=(first, second))
    cluster.commit(*followed(cluster.tables.view(), N1, told))
    assert places(cluster) == {"c": {NET: "10.9.0.7"}}
    assert tell(cluster, first, second) == Misplaced(places=(("d", NET),))
    assert cluster.tables.holders(NET)["10.9.0.7"] in cluster.tables.containers()


def test_a_container_has_one_address_in_a_network(cluster: Cluster) -> None:
    tell(cluster, seen("c", (NET, "10.9.0.7"), (NET, "10.9.0.8")))
    (container,) = cluster.tables.containers().values()
    assert [one.addresses for one in container.attachments] == [("10.9.0.7",)]


def test_a_successor_may_be_created_with_the_address_and_has_it_once_it_runs(
    cluster: Cluster,
) -> None:
    place = (NET, "10.9.0.9")

    def holder(*containers: StandaloneContainer) -> str:
        told = StandaloneContainers(session_id="s", containers=containers, reserved=())
        cluster.commit(*followed(cluster.tables.view(), N1, told))
        assert misplaced(cluster.tables.view(), N1, told).places == ()
        view = cluster.tables.view()
        return view.container(view.holders(NET)[place[1]]).container_id

    old, new = (seen(name, place, is_running=False) for name in ("old", "new"))
    assert holder(old) == "old"
    asked = AttachRequest(id=TaskID("p2"), network=NET, address=place[1])
    assert [bool(holder_here(cluster.tables.view(), n, asked)) for n in (N1, N2)] == [True, False]
    assert holder(new, old) == "old"
    assert holder(old, msgspec.structs.replace(new, is_running=True)) == "new"
    assert holder(old) == "old"
