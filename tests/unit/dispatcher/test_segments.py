"""Which nodes and addresses an overlay with disjoint subnets accepts."""

import pytest
from msgspec.structs import replace

from swarmd.errors import PreconditionError
from swarmd.model.features import SEGMENTS_LEVEL
from swarmd.model.network import IPAMConfig, Network, NetworkSpec, segmented
from swarmd.store.entry import PutNetwork
from tests.unit.dispatcher.cluster import Cluster, spec
from tests.unit.dispatcher.control.helpers.allocate import attached
from tests.unit.dispatcher.helpers.standalone import N1, N2, NET, attach, places, seen, tell


@pytest.fixture
def cluster() -> Cluster:
    """The node n1 has an older swarmd."""
    made = Cluster(2)
    subnets = IPAMConfig(subnet="10.9.0.0/24"), IPAMConfig(subnet="172.30.0.0/24")
    wide = NetworkSpec(name=NET, labels={}, attachable=True, ipam_configs=subnets)
    made.commit(PutNetwork(record=segmented(Network(id=NET, spec=wide))))
    made.think()
    description = made.tables.nodes()[N1].description
    made.change_node(N1, description=replace(description, feature_level=SEGMENTS_LEVEL - 1))
    return made


def test_an_older_node_gets_no_task(cluster: Cluster) -> None:
    cluster.deploy(spec(2, networks=attached(NET)))
    cluster.settle()
    assert [task.node_id for task in cluster.running()] == [N2, N2]


def test_an_older_node_attaches_no_container(cluster: Cluster) -> None:
    with pytest.raises(PreconditionError, match="too old"):
        attach(cluster, node_id=N1)
    assert attach(cluster, node_id=N2).in_network(NET)


def test_no_container_gets_the_shared_gateway_address(cluster: Cluster) -> None:
    reported = seen("a", (NET, "172.30.0.1")), seen("b", (NET, "172.30.0.2"))
    assert tell(cluster, *reported, node_id=N2).places == (("a", NET),)
    assert places(cluster) == {"b": {NET: "172.30.0.2"}}
