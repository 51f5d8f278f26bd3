"""The helpers of `test_drain` that other tests use too."""

from swarmd.model.node import Availability
from swarmd.model.spec import ServiceSpec
from tests.unit.dispatcher.cluster import Cluster


def crowded(wanted: ServiceSpec) -> Cluster:
    """All tasks run on n1, and the other nodes are open again."""
    cluster = Cluster()
    for name in ("n2", "n3"):
        cluster.change_node(name, availability=Availability.PAUSE)
    cluster.deploy(wanted)
    cluster.settle()
    assert set(cluster.nodes_of()) == {"n1"}
    for name in ("n2", "n3"):
        cluster.change_node(name, availability=Availability.ACTIVE)
    return cluster
