"""What becomes of a service's tasks when their node is drained."""

import pytest

from swarmd.errors import InvalidArgumentError
from swarmd.model.node import Availability
from swarmd.model.settings import MIN_RUNNING, check_settings, min_running
from swarmd.model.spec import (
    RestartCondition,
    RestartPolicy,
    UpdateConfig,
    UpdateOrder,
)
from swarmd.model.task import TaskState
from tests.unit.dispatcher.cluster import Cluster, constraints, spec
from tests.unit.dispatcher.control.helpers.data import start, with_data
from tests.unit.dispatcher.control.helpers.drain import crowded

FIRST = UpdateConfig(parallelism=1, max_failure_ratio=0.0, order=UpdateOrder.START_FIRST)


def least_while_drained(cluster: Cluster) -> int:
    """The fewest tasks that ran at any moment until the node was empty."""
    cluster.change_node("n1", availability=Availability.DRAIN)
    return _least(cluster)


def _least(cluster: Cluster) -> int:
    """The fewest that ran until the cluster was at rest."""
    cluster.think()
    least = len(cluster.running())
    while cluster.agents():
        cluster.think()
        least = min(least, len(cluster.running()))
    return least


@pytest.mark.parametrize(
    ("replicas", "order", "label", "least"),
    [
        (1, None, "", 0),
        (1, FIRST, "", 1),
        (1, None, "1", 1),
        (2, None, "", 1),
        (4, None, "", 1),
        (4, None, "0", 0),
        (4, None, "3", 3),
        (4, None, "50%", 2),
        (4, None, "51%", 3),
        (4, None, "100%", 4),
        (4, None, "9", 4),
        (4, FIRST, "", 4),
    ],
)
def test_the_minimum_keeps_running_during_a_drain(
    replicas: int, order: UpdateConfig | None, label: str, least: int
) -> None:
    labels = {MIN_RUNNING: label} if label else {}
    cluster = crowded(spec(replicas, update_config=order, labels=labels))
    assert least_while_drained(cluster) == least
    assert len(cluster.running()) == replicas
    assert "n1" not in cluster.nodes_of()
    service = cluster.tables.service("svc-web")
    assert service is not None
    assert service.update_status is None, "a move is no update"


@pytest.mark.parametrize("order", [None, FIRST], ids=["stop first", "start first"])
def test_tasks_that_find_no_other_node_are_stopped_as_in_docker(order: UpdateConfig | None) -> None:
    here = constraints("node.hostname==host-n1")
    cluster = crowded(spec(3, update_config=order, placement=here))
    cluster.change_node("n1", availability=Availability.DRAIN)
    cluster.settle()
    assert cluster.running() == []


def test_a_drain_stops_tasks_that_get_no_replacement() -> None:
    once = RestartPolicy(condition=RestartCondition.NONE)
    cluster = crowded(spec(3, restart_policy=once))
    cluster.change_node("n1", availability=Availability.DRAIN)
    cluster.settle()
    assert cluster.running() == []


def test_min_running_keeps_a_task_that_fits_on_no_other_node() -> None:
    here = constraints("node.hostname==host-n1")
    cluster = crowded(spec(3, placement=here, labels={MIN_RUNNING: "2"}))
    cluster.change_node("n1", availability=Availability.DRAIN)
    cluster.settle()
    assert len(cluster.running()) == 2
    [waiting] = [t for t in cluster.tasks() if t.is_wanted and not t.is_running]
    assert "no suitable node" in waiting.status.err


def test_a_cancelled_drain_leaves_one_task_in_each_slot() -> None:
    cluster = crowded(spec(2, update_config=FIRST))
    cluster.change_node("n1", availability=Availability.DRAIN)
    cluster.think()
    assert len([t for t in cluster.tasks() if t.is_wanted]) == 4
    cluster.change_node("n1", availability=Availability.ACTIVE)
    cluster.settle()
    assert len(cluster.running()) == 2


def test_a_new_task_that_fails_keeps_the_old_one_until_another_runs() -> None:
    cluster = crowded(spec(1, update_config=FIRST))
    cluster.change_node("n1", availability=Availability.DRAIN)
    cluster.think()
    [new] = [t for t in cluster.tasks() if t.is_wanted and t.node_id != "n1"]
    cluster.set_status(new, TaskState.REJECTED)
    cluster.settle()
    assert cluster.nodes_of() == ["n1"]
    cluster.pass_time(10)
    assert len(cluster.running()) == 1
    assert cluster.nodes_of() != ["n1"]


@pytest.mark.parametrize(
    ("replicas", "label", "least"),
    [(4, "", 0), (4, "3", 3), (4, "50%", 2), (1, "1", 1), (2, "2", 2)],
)
def test_the_minimum_keeps_running_during_a_fully_parallel_update(
    replicas: int, label: str, least: int
) -> None:
    at_once = UpdateConfig(parallelism=0, max_failure_ratio=0.0)
    labels = {MIN_RUNNING: label} if label else {}
    cluster = Cluster()
    cluster.deploy(spec(replicas, update_config=at_once, labels=labels))
    cluster.settle()
    cluster.deploy(spec(replicas, update_config=at_once, labels=labels, force_update=1))
    assert _least(cluster) == least
    cluster.pass_time(60)
    assert {task.spec_version for task in cluster.running()} == {2}
    assert len(cluster.running()) == replicas


def test_min_running_does_not_block_replacing_tasks_that_are_not_running() -> None:
    """The version before crashes: nothing would run as long as it is kept."""
    cluster = Cluster()
    cluster.deploy(spec(2, labels={MIN_RUNNING: "1"}))
    cluster.deploy(spec(2, labels={MIN_RUNNING: "1"}, force_update=1))
    cluster.pass_time(60)
    assert {task.spec_version for task in cluster.running()} == {2}


@pytest.mark.parametrize("text", ["many", "-1", "1.5", "101%", "%", "²", "9" * 99])
def test_an_invalid_label_is_rejected(text: str) -> None:
    with pytest.raises(InvalidArgumentError, match=r"label swarmd\.min-running: "):
        check_settings({MIN_RUNNING: text})
    assert min_running({MIN_RUNNING: text}, 4) is None


def test_only_the_replica_with_the_data_waits_for_a_move() -> None:
    cluster = start(with_data(image="postgres"))
    cluster.deploy(with_data(2, image="postgres"))
    cluster.settle()
    for node in ("n1", "n2"):
        cluster.change_node(node, availability=Availability.DRAIN)
    cluster.settle()
    assert cluster.nodes_of() == ["n1", "n3"]
