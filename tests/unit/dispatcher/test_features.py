"""Tasks go only to nodes whose swarmd understands all that their spec says."""

import msgspec
import pytest

from swarmd.agent.description import NodeFacts, describe
from swarmd.model.containers.container_options import IPC, IPC_OF, PID_OF, POST_START, PRE_STOP
from swarmd.model.features import (
    FIRST_LEVEL,
    ISOLATION_LEVEL,
    PAYLOADS_LEVEL,
    SECRET_VARIABLES_LEVEL,
    TASK_API_LEVEL,
)
from swarmd.model.node import NodeDescription
from swarmd.model.spec import (
    ConfigReference,
    ContainerSpec,
    NetworkAttachmentConfig,
    SecretReference,
    ServiceSpec,
)
from swarmd.model.validation.needed_level import feature_level_needed
from tests.unit.dispatcher.cluster import Cluster, spec
from tests.unit.dispatcher.helpers.features import run_version
from tests.unit.dispatcher.scheduler.helpers.place import reasons

NEEDY = ContainerSpec(image="busybox", configs=(ConfigReference(config_id="c", config_name="c"),))


@pytest.fixture
def old() -> Cluster:
    """Three nodes that know nothing of configs."""
    cluster = Cluster(nodes=3)
    run_version(cluster, FIRST_LEVEL, ["n1", "n2", "n3"])
    return cluster


def test_a_task_waits_for_a_capable_node_and_reports_why(old: Cluster) -> None:
    old.deploy(spec(2, container_spec=NEEDY))
    assert reasons(old) == {"no suitable node (swarmd too old on 3 nodes)"}
    run_version(old, PAYLOADS_LEVEL, ["n2"])
    old.settle()
    assert old.nodes_of() == ["n2", "n2"]


HOOK = '[{"command": "a"}]'


@pytest.mark.parametrize(
    ("labels", "network"),
    [
        ({POST_START: HOOK}, "host"),
        ({PRE_STOP: HOOK}, "host"),
        ({IPC: "shareable"}, "host"),
        ({IPC: "none"}, "host"),
        ({PID_OF: "partner"}, "host"),
        ({IPC_OF: "partner"}, "host"),
        ({}, "none"),
    ],
)
def test_hooks_and_other_namespaces_wait_for_an_upgraded_node(
    old: Cluster, labels: dict[str, str], network: str
) -> None:
    run_version(old, ISOLATION_LEVEL - 1, ["n1", "n2", "n3"])
    old.deploy(spec(name="partner"))
    container = ContainerSpec(image="busybox", labels=labels)
    old.deploy(spec(container_spec=container, networks=(NetworkAttachmentConfig(target=network),)))
    old.settle()
    (shown,) = reasons(old)  # by `service ps`
    assert "swarmd too old on" in shown
    run_version(old, ISOLATION_LEVEL, old.nodes_of("partner"))
    old.settle()
    assert old.nodes_of() == old.nodes_of("partner")


def test_a_global_service_runs_only_on_capable_nodes(old: Cluster) -> None:
    run_version(old, PAYLOADS_LEVEL, ["n1"])
    old.deploy(spec(None, container_spec=NEEDY))
    old.settle()
    assert old.nodes_of() == ["n1"]
    assert reasons(old) == {"swarmd too old on 1 node"}


def test_a_spec_without_new_features_runs_on_any_node(old: Cluster) -> None:
    run_version(old, PAYLOADS_LEVEL, ["n1"])
    old.deploy(spec(3))
    old.settle()
    assert old.nodes_of() == ["n1", "n2", "n3"]


@pytest.mark.parametrize(
    ("wanted", "level"),
    [
        (spec(), FIRST_LEVEL),
        (spec(container_spec=None), FIRST_LEVEL),
        (spec(container_spec=NEEDY), PAYLOADS_LEVEL),
        (spec(container_spec=ContainerSpec(labels={"swarmd.api": "discover"})), TASK_API_LEVEL),
        (spec(container_spec=ContainerSpec(labels={"swarmd.api": "none"})), FIRST_LEVEL),
        (spec(container_spec=ContainerSpec(env=('A={{"a" | secret}}',))), SECRET_VARIABLES_LEVEL),
        (
            spec(container_spec=ContainerSpec(env=('A={{printf `{"a":{"b":%q}}` (secret "p")}}',))),
            SECRET_VARIABLES_LEVEL,
        ),
        (spec(container_spec=ContainerSpec(env=('A={{print "a secret"}} secret',))), FIRST_LEVEL),
        (
            spec(container_spec=ContainerSpec(image="busybox", secrets=(SecretReference(),))),
            PAYLOADS_LEVEL,
        ),
    ],
)
def test_the_required_feature_level_follows_from_the_spec(wanted: ServiceSpec, level: int) -> None:
    assert feature_level_needed(wanted) == level


def test_a_node_that_reports_no_level_has_the_first_level() -> None:
    assert msgspec.msgpack.decode(b"\x80", type=NodeDescription).feature_level == FIRST_LEVEL
    assert describe(None, NodeFacts(hostname="h", feature_level=7)).feature_level == 7
