"""Tasks go only to nodes whose swarmd understands all that their spec says."""

import msgspec
import pytest

from swarmd.agent.description import NodeFacts, describe
from swarmd.model.containers.private_secrets import PRIVATE_SECRETS_LABEL
from swarmd.model.features import FIRST_LEVEL, LEVEL_0_7
from swarmd.model.node import NodeDescription
from swarmd.model.spec import ContainerSpec
from tests.unit.dispatcher.cluster import Cluster, spec
from tests.unit.dispatcher.helpers.features import run_version
from tests.unit.dispatcher.scheduler.helpers.place import reasons

NEEDY = ContainerSpec(image="busybox", labels={PRIVATE_SECRETS_LABEL: "key"})


@pytest.fixture
def old() -> Cluster:
    """Three nodes of 0.6, which know nothing of private secrets."""
    cluster = Cluster(nodes=3)
    run_version(cluster, LEVEL_0_7 - 1, ["n1", "n2", "n3"])
    return cluster


def test_a_task_waits_for_a_capable_node_and_reports_why(old: Cluster) -> None:
    old.deploy(spec(2, container_spec=NEEDY))
    assert reasons(old) == {"no suitable node (swarmd too old on 3 nodes)"}
    run_version(old, LEVEL_0_7, ["n2"])
    old.settle()
    assert old.nodes_of() == ["n2", "n2"]


def test_a_global_service_runs_only_on_capable_nodes(old: Cluster) -> None:
    run_version(old, LEVEL_0_7, ["n1"])
    old.deploy(spec(None, container_spec=NEEDY))
    old.settle()
    assert old.nodes_of() == ["n1"]
    assert reasons(old) == {"swarmd too old on 1 node"}


def test_a_spec_without_new_features_runs_on_any_node(old: Cluster) -> None:
    run_version(old, LEVEL_0_7, ["n1"])
    old.deploy(spec(3))
    old.settle()
    assert old.nodes_of() == ["n1", "n2", "n3"]


def test_a_node_that_reports_no_level_has_the_first_level() -> None:
    assert msgspec.msgpack.decode(b"\x80", type=NodeDescription).feature_level == FIRST_LEVEL
    assert describe(None, NodeFacts(hostname="h", feature_level=7)).feature_level == 7
