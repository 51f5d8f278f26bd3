"""Rolling updates."""

import msgspec
import pytest

from swarmd.model.node import Availability, NodeState
from swarmd.model.service import UpdateState
from swarmd.model.settings import PROGRESS_DEADLINE
from swarmd.model.spec import (
    SECOND,
    ContainerSpec,
    FailureAction,
    RestartCondition,
    RestartPolicy,
    UpdateOrder,
)
from swarmd.model.task import TaskState
from tests.unit.dispatcher.cluster import Cluster, constraints, no_delay, spec
from tests.unit.dispatcher.control.helpers.update import (
    config,
    deployed,
    image_of,
    images,
    status_of,
    version,
)


def test_an_update_replaces_every_slot_and_completes_after_the_monitor() -> None:
    cluster = deployed()
    cluster.deploy(version("v2"))
    cluster.settle()
    assert images(cluster) == ["v2"] * 3
    assert status_of(cluster) is UpdateState.UPDATING
    cluster.pass_time(1.1)
    assert status_of(cluster) is UpdateState.COMPLETED


def test_slots_are_updated_in_sequence_with_the_delay_between() -> None:
    cluster = deployed()
    cluster.deploy(version("v2", update_config=config(delay=10 * SECOND)))
    cluster.settle()
    assert sorted(images(cluster)) == ["v1", "v1", "v2"]
    cluster.pass_time(10.1)
    assert sorted(images(cluster)) == ["v1", "v2", "v2"]
    cluster.pass_time(10.1)
    assert images(cluster) == ["v2"] * 3


def test_parallelism_zero_replaces_all_at_once() -> None:
    cluster = deployed()
    cluster.deploy(version("v2", update_config=config(parallelism=0)))
    cluster.think()
    assert sum(t.desired_state is TaskState.READY for t in cluster.tasks()) == 3


def test_stop_first_starts_the_new_task_only_when_the_old_has_stopped() -> None:
    cluster = deployed(replicas=1)
    cluster.deploy(version("v2", 1))
    cluster.think()
    new, old = cluster.tasks()
    assert (old.desired_state, new.desired_state) == (TaskState.SHUTDOWN, TaskState.READY)
    cluster.set_status(old, TaskState.SHUTDOWN)
    cluster.think()
    assert cluster.tasks()[0].desired_state is TaskState.RUNNING


@pytest.mark.parametrize("images", [("b",), ("b", "c"), ("b", "c", "d")])
def test_the_last_of_several_updates_waits_for_the_task_that_still_runs(
    images: tuple[str, ...],
) -> None:
    """Those between have never started: their end says nothing of the first one's."""
    cluster = Cluster()
    cluster.deploy(spec(replicas=1))
    cluster.settle()
    [first] = cluster.running()
    for image in images:
        cluster.deploy(spec(replicas=1, container_spec=ContainerSpec(image=image)))
        for task in cluster.tasks():
            if task.id != first.id and not task.is_wanted:
                cluster.set_status(task, TaskState.SHUTDOWN)
        cluster.think()
        newest = next(task for task in cluster.tasks() if task.is_wanted)
        assert (newest.desired_state, newest.replaces) == (TaskState.READY, first.id)
    cluster.set_status(first, TaskState.SHUTDOWN)
    cluster.settle()
    assert [task.id for task in cluster.running()] == [newest.id]


def test_start_first_keeps_the_old_task_until_the_new_one_runs() -> None:
    cluster = deployed(replicas=1)
    order = config(order=UpdateOrder.START_FIRST)
    cluster.deploy(version("v2", 1, update_config=order))
    cluster.think()
    new, old = cluster.tasks()
    assert (old.desired_state, new.desired_state) == (TaskState.RUNNING, TaskState.RUNNING)
    cluster.set_status(new, TaskState.RUNNING)
    cluster.think()
    assert cluster.tasks()[1].desired_state is TaskState.SHUTDOWN


def test_start_first_leaves_the_old_task_running_when_the_new_one_fails() -> None:
    cluster = deployed(replicas=1)
    order = config(order=UpdateOrder.START_FIRST)
    cluster.deploy(version("v2", 1, update_config=order))
    cluster.think()
    new, old = cluster.tasks()
    cluster.set_status(new, TaskState.FAILED)
    cluster.think()
    assert status_of(cluster) is UpdateState.PAUSED
    still = cluster.tables.task(old.id)
    assert still is not None
    assert still.is_wanted


def test_a_failing_update_pauses_with_docker_s_message_until_the_spec_changes() -> None:
    cluster = deployed()
    cluster.deploy(version("v2"))
    cluster.think()
    new = next(t for t in cluster.tasks() if image_of(cluster, t) == "v2")
    cluster.set_status(cluster.tables.task(new.replaces or "") or new, TaskState.SHUTDOWN)
    cluster.think()
    cluster.set_status(new, TaskState.FAILED, err="task: non-zero exit (1)")
    cluster.think()
    service = cluster.tables.service("svc-web")
    assert service is not None
    assert service.update_status is not None
    assert service.update_status.state is UpdateState.PAUSED
    assert service.update_status.message == (
        f"update paused due to failure or early termination of task {new.id}"
    )
    cluster.pass_time(300)
    assert sorted(images(cluster)) == ["v1", "v1", "v2"]  # the failed slot is restarted, no other
    cluster.deploy(version("v3"))
    cluster.pass_time(10)
    assert images(cluster) == ["v3"] * 3


def test_a_task_that_dies_within_the_monitor_counts_as_failed() -> None:
    cluster = deployed()
    cluster.deploy(version("v2", update_config=config(monitor=5 * SECOND, delay=3 * SECOND)))
    cluster.settle()
    new = next(t for t in cluster.running() if image_of(cluster, t) == "v2")
    cluster.pass_time(2)
    cluster.set_status(new, TaskState.FAILED)
    cluster.think()
    assert status_of(cluster) is UpdateState.PAUSED


@pytest.mark.parametrize(
    ("ran_for", "state"),
    [(SECOND, UpdateState.PAUSED), (6 * SECOND, UpdateState.UPDATING), (0, UpdateState.UPDATING)],
)
def test_a_failure_reported_late_is_judged_by_the_run_time_on_its_node(ran_for, state):
    cluster = deployed()
    cluster.deploy(version("v2", update_config=config(monitor=5 * SECOND, delay=3 * SECOND)))
    cluster.settle()
    new = next(t for t in cluster.running() if image_of(cluster, t) == "v2")
    cluster.now += 30 * SECOND  # without a leader
    cluster.set_status(new, TaskState.FAILED, ran_for=ran_for)
    cluster.think()
    assert status_of(cluster) is state


def test_a_task_that_dies_in_the_delay_after_it_has_failed_however_short_the_monitor() -> None:
    """Otherwise each slot in turn would get a version that crashes after some seconds."""
    cluster = deployed()
    cluster.deploy(version("v2", update_config=config(monitor=SECOND, delay=30 * SECOND)))
    cluster.settle()
    cluster.pass_time(20)
    new = next(t for t in cluster.running() if image_of(cluster, t) == "v2")
    cluster.set_status(new, TaskState.FAILED)
    cluster.pass_time(60)
    assert status_of(cluster) is UpdateState.PAUSED


def test_a_slot_whose_old_task_ends_waits_for_its_turn_and_is_watched_like_the_others() -> None:
    cluster = deployed(replicas=2)
    cluster.deploy(version("v2", 2, update_config=config(monitor=5 * SECOND, delay=10 * SECOND)))
    cluster.settle()
    (old,) = [task for task in cluster.running() if image_of(cluster, task) == "v1"]
    cluster.set_status(old, TaskState.FAILED)
    cluster.pass_time(6)
    assert images(cluster) == ["v2", "v1"]
    cluster.pass_time(6)
    assert images(cluster) == ["v2", "v2"]
    cluster.set_status(cluster.running()[1], TaskState.FAILED)
    cluster.think()
    assert status_of(cluster) is UpdateState.PAUSED


def test_failures_up_to_the_ratio_are_tolerated() -> None:
    cluster = deployed(replicas=4)
    cluster.deploy(version("v2", 4, update_config=config(max_failure_ratio=0.25)))
    cluster.settle()
    new = next(t for t in cluster.running() if image_of(cluster, t) == "v2")
    cluster.set_status(new, TaskState.FAILED)
    cluster.think()
    assert status_of(cluster) is UpdateState.UPDATING


def test_an_update_continues_when_the_node_of_a_new_task_dies() -> None:
    """What it was doing there is done elsewhere: nobody waits for the dead."""
    cluster = deployed()
    cluster.deploy(version("v2"))
    cluster.think()
    new = next(t for t in cluster.tasks() if image_of(cluster, t) == "v2")
    cluster.down(new.node_id)
    cluster.pass_time(60)
    assert images(cluster) == ["v2"] * 3
    assert status_of(cluster) is UpdateState.COMPLETED


def test_continue_never_pauses() -> None:
    cluster = deployed(restart_policy=no_delay())
    go_on = config(failure_action=FailureAction.CONTINUE)
    cluster.deploy(version("v2", update_config=go_on, restart_policy=no_delay()))
    for _ in range(3):
        cluster.settle()
        new = next((t for t in cluster.running() if image_of(cluster, t) == "v2"), None)
        if new is not None:
            cluster.set_status(new, TaskState.FAILED)
        cluster.pass_time(0.1)
    cluster.pass_time(30)
    assert images(cluster) == ["v2"] * 3
    assert status_of(cluster) is UpdateState.COMPLETED


def test_a_changed_placement_moves_only_tasks_that_no_longer_fit() -> None:
    cluster = deployed(replicas=3)
    stay = {task.id for task in cluster.running() if task.node_id != "n2"}
    cluster.deploy(version("v1", placement=constraints("node.id!=n2")))
    cluster.settle()
    assert stay < {task.id for task in cluster.running()}
    assert len(cluster.running()) == 3
    assert "n2" not in cluster.nodes_of()


def test_a_constraint_that_no_node_meets_stops_one_task_and_not_all() -> None:
    cluster = deployed(replicas=3)
    cluster.deploy(version("v1", placement=constraints("node.labels.disk==sdd")))
    cluster.pass_time(60)
    assert len(cluster.running()) == 2


def test_tasks_that_an_update_left_where_they_were_follow_a_later_change_of_labels() -> None:
    cluster = deployed(replicas=3)
    for node in ("n1", "n2", "n3"):
        cluster.change_node(node, labels={"disk": "ssd"})
    cluster.deploy(version("v1", placement=constraints("node.labels.disk==ssd")))
    cluster.pass_time(60)
    cluster.change_node("n2", labels={})
    cluster.pass_time(60)
    assert len(cluster.running()) == 3
    assert "n2" not in cluster.nodes_of()


def test_an_update_of_a_global_service_goes_node_by_node() -> None:
    cluster = Cluster()
    cluster.deploy(version("v1", None))
    cluster.pass_time(1)
    cluster.deploy(version("v2", None))
    cluster.pass_time(10)
    assert images(cluster) == ["v2"] * 3
    assert cluster.nodes_of() == ["n1", "n2", "n3"]


@pytest.mark.parametrize("order", UpdateOrder)
@pytest.mark.parametrize("condition", RestartCondition)
@pytest.mark.parametrize(
    "away",
    [
        {"state": NodeState.DOWN},
        {"availability": Availability.DRAIN},
        {"availability": Availability.PAUSE},
    ],
)
def test_a_global_update_does_not_wait_for_unavailable_nodes(
    away: dict[str, object], condition: RestartCondition, order: UpdateOrder
) -> None:
    """Nor does it fail for one; the node is brought in line when it is back."""
    cluster = Cluster()
    policy = RestartPolicy(condition=condition)
    cluster.deploy(version("v1", None, restart_policy=policy))
    cluster.pass_time(30)
    cluster.change_node("n1", **away)
    cluster.pass_time(10)
    back = config(order=order, failure_action=FailureAction.ROLLBACK)
    v2 = version("v2", None, restart_policy=policy, update_config=back)
    cluster.deploy(msgspec.structs.replace(v2, labels={PROGRESS_DEADLINE: "30s"}))
    cluster.pass_time(120)
    assert status_of(cluster) is UpdateState.COMPLETED
    cluster.change_node("n1", state=NodeState.READY, availability=Availability.ACTIVE)
    cluster.pass_time(120)
    assert images(cluster) == ["v2"] * 3


@pytest.mark.parametrize("replicas", [3, None])
def test_a_reboot_does_not_fail_an_update(replicas: int | None) -> None:
    """A replica was replaced before anybody heard how it ended.  A global task was spared."""
    cluster = Cluster()
    cluster.deploy(version("v1", replicas))
    cluster.pass_time(30)
    back = config(failure_action=FailureAction.ROLLBACK, monitor=120 * SECOND)
    cluster.deploy(version("v2", replicas, update_config=back))
    cluster.pass_time(10)
    lost = cluster.running()[0]
    cluster.down(lost.node_id)
    cluster.pass_time(20)
    cluster.change_node(lost.node_id, state=NodeState.READY)
    cluster.think()
    cluster.set_status(lost, TaskState.FAILED, is_interrupted=replicas is None)
    cluster.pass_time(300)
    assert status_of(cluster) is UpdateState.COMPLETED
    assert images(cluster) == ["v2"] * 3


@pytest.mark.parametrize("is_host_up", [False, True])
def test_the_update_of_a_global_service_does_not_wait_for_a_spared_task(is_host_up: bool) -> None:
    cluster = Cluster()
    cluster.deploy(version("v1", None))
    cluster.pass_time(30)
    cluster.deploy(version("v2", None, update_config=config(monitor=120 * SECOND)))
    cluster.pass_time(10)
    cluster.change_node("n1", state=NodeState.DOWN, since=cluster.now, is_host_up=is_host_up)
    cluster.pass_time(300)
    assert status_of(cluster) is UpdateState.COMPLETED


@pytest.mark.parametrize(
    "policy", [no_delay(max_attempts=2), no_delay(condition=RestartCondition.NONE)]
)
@pytest.mark.parametrize("replicas", [3, None])
def test_a_new_task_without_retries_left_keeps_the_old_one_and_is_not_recreated(
    replicas: int | None, policy: RestartPolicy
) -> None:
    """Where the order is start-first and failures are borne."""
    cluster = Cluster()
    cluster.deploy(version("v1", replicas))
    cluster.pass_time(30)
    go_on = config(order=UpdateOrder.START_FIRST, failure_action=FailureAction.CONTINUE)
    cluster.deploy(version("bad", replicas, update_config=go_on, restart_policy=policy))
    made = 0
    for _ in range(40):
        for task in cluster.tasks():
            if image_of(cluster, task) == "bad" and task.state is TaskState.ASSIGNED:
                cluster.set_status(task, TaskState.REJECTED)
                made += 1
        cluster.now += SECOND
        cluster.think()
    assert made == 3 * (1 + (policy.max_attempts or 0))
    assert images(cluster) == ["v1"] * 3
    assert status_of(cluster) is UpdateState.COMPLETED
    cluster.deploy(version("v3", replicas))
    cluster.pass_time(30)
    assert images(cluster) == ["v3"] * 3
