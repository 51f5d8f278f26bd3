"""The data plane after concurrent writes, which the store commits as one batch."""

from hypothesis import given, settings
from hypothesis import strategies as st

from swarmd.model.node import NodeState
from swarmd.store.entry import Delete, Kind
from tests.unit.dispatcher.cluster import Cluster
from tests.unit.dispatcher.control.helpers.allocate import with_network
from tests.unit.dispatcher.feed.follower import Follower, plane_of
from tests.unit.dispatcher.feed.helpers.planes import N1, networked, with_web


def test_a_service_is_removed_in_the_batch_in_which_its_node_returns() -> None:
    cluster = with_web()
    cluster.change_node("n2", state=NodeState.DOWN, is_host_up=True)
    follower = Follower(cluster, N1)
    follower.next()
    with cluster.batch():
        cluster.change_node("n2", state=NodeState.READY, is_host_up=False)
        cluster.commit(Delete(kind=Kind.SERVICE, id=cluster.tasks()[0].service_id))
    plane = follower.next()
    assert plane == plane_of(cluster)
    assert not plane.services


def test_a_network_that_comes_and_goes_computes_no_service(monkeypatch) -> None:
    cluster = with_web()
    follower = Follower(cluster, N1)
    follower.next()
    with monkeypatch.context() as patch:
        patch.delattr("swarmd.dispatcher.feed.plane_log.service_parts")
        with_network(cluster, "other", "10.99.0.0/24")
        cluster.commit(Delete(kind=Kind.NETWORK, id=cluster.tables.id_by_name("network", "other")))
    assert follower.next() in (None, plane_of(cluster))


#: Writes that the control loop has not yet answered: a kind, a service or node, and a variant.
_WRITES = st.tuples(
    st.sampled_from(("deploy", "remove", "hang", "die", "return")),
    st.integers(0, 2),
    st.integers(0, 3),
)


def write(cluster: Cluster, what: str, index: int, variant: int) -> None:
    wanted = networked(index, variant)
    if what == "deploy":
        cluster.deploy(wanted)
    elif what != "remove":
        state = NodeState.READY if what == "return" else NodeState.DOWN
        cluster.change_node(f"n{index + 1}", state=state, is_host_up=what == "hang")
    elif service_id := cluster.tables.id_by_name("service", wanted.name):
        cluster.commit(Delete(kind=Kind.SERVICE, id=service_id))


@given(st.lists(st.tuples(st.lists(_WRITES, min_size=1, max_size=4), st.booleans()), max_size=8))
@settings(max_examples=60)
def test_batches_of_writes_equal_a_full_rebuild(
    batches: list[tuple[list[tuple[str, int, int]], bool]],
) -> None:
    """The log sees only the state after the last write of a batch."""
    cluster = Cluster()
    for name in "ab":
        with_network(cluster, name, f"10.{ord(name)}.0.0/24")
    for index in range(3):
        cluster.deploy(networked(index, 1))
    cluster.settle()
    follower = Follower(cluster, N1)
    follower.next()
    for writes, settles in batches:
        with cluster.batch():
            for what, index, variant in writes:
                write(cluster, what, index, variant)
        follower.next()
        assert follower.plane == plane_of(cluster)
        if settles:
            cluster.settle()
