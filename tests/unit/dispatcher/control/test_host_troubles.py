"""A restart of an engine or a host is no success, no failed attempt and no failed update."""

import pytest

from swarmd.dispatcher.control.versions import last_good
from swarmd.dispatcher.statuses import accepted
from swarmd.explain.service import explain
from swarmd.model.assignment import StatusUpdate
from swarmd.model.service import UpdateState
from swarmd.model.settings import PROGRESS_DEADLINE, RESTART_MAX_DELAY, TIME_LIMIT
from swarmd.model.spec import SECOND, RestartCondition, UpdateOrder
from swarmd.model.task import TaskState, TaskStatus
from tests.unit.dispatcher.cluster import no_delay
from tests.unit.dispatcher.scene import ROLLBACK, Scene, migration, release


@pytest.mark.parametrize("replicas", [3, None])
def test_interruptions_use_no_attempt_and_no_restart_delay(replicas: int | None) -> None:
    policy = no_delay(condition=RestartCondition.ON_FAILURE, max_attempts=1, delay=60 * SECOND)
    labels = {RESTART_MAX_DELAY: "1h"}
    scene = Scene(release("v1", replicas, restart_policy=policy, labels=labels))
    for _ in range(4):
        scene.interrupt(*scene.running())
        scene.pass_time(1.5)
        assert len(scene.running()) == 3
    for running in (3, 2):
        scene.kill(scene.running()[0])
        scene.pass_time(61)
        assert len(scene.running()) == running


@pytest.mark.parametrize("kind", ["job", "one-shot"])
def test_interrupted_work_runs_again_even_if_it_is_never_retried(kind: str) -> None:
    never = no_delay(condition=RestartCondition.NONE)
    scene = Scene(migration("work", kind, restart_policy=never))
    for _ in range(3):
        scene.interrupt(*scene.running("migrate"))
        scene.pass_time(1)
        assert len(scene.running("migrate")) == 1
    scene.report("migrate", TaskState.COMPLETE)
    found = explain(scene.tables, scene.service("migrate"))
    assert (found.completed, found.cause) == (1, "")


@pytest.mark.parametrize("is_interrupted", [False, True])
def test_a_task_keeps_its_exit_cause_if_its_host_fails_before_saving_it(
    is_interrupted: bool,
) -> None:
    scene = Scene(release("v1", 1))
    (task,) = scene.running()
    scene.kill(task, err="the first cause", is_interrupted=is_interrupted)
    guess = TaskStatus(state=TaskState.FAILED, is_interrupted=True)
    assert not [
        *accepted(scene.tables, task.node_id, [StatusUpdate(task_id=task.id, status=guess)])
    ]


@pytest.mark.parametrize("order", UpdateOrder)
def test_an_interruption_fails_no_update_and_the_next_task_is_still_watched(
    order: UpdateOrder,
) -> None:
    scene = Scene(release("v1"))
    scene.ship(release("v2", action=ROLLBACK, order=order))
    scene.settle()
    scene.interrupt(*scene.running())
    scene.pass_time(5.5)
    assert (scene.images(), scene.state()) == (["v2"] * 3, UpdateState.UPDATING)
    scene.kill(scene.running()[0])
    assert scene.state() is UpdateState.ROLLBACK_STARTED


def test_the_time_of_a_power_cut_neither_proves_a_release_nor_fails_it() -> None:
    labels = {PROGRESS_DEADLINE: "1m"}
    scene = Scene(release("v1"))
    scene.ship(release("v2", action=ROLLBACK, labels=labels))
    scene.settle()
    scene.power_cut(3600)
    scene.pass_time(20)
    assert scene.state() is UpdateState.UPDATING
    assert last_good(scene.tables, scene.service()).spec.image == "v1"
    scene.boot("n1", "n2", "n3")
    scene.pass_time(10)
    assert (scene.images(), scene.state()) == (["v2"] * 3, UpdateState.COMPLETED)


def test_a_power_cut_does_not_count_towards_the_progress_deadline_of_a_held_update() -> None:
    scene = Scene(release("v1"))
    labels = {PROGRESS_DEADLINE: "1m", "swarmd.depends-on": "db"}
    scene.ship(release("v2", action=ROLLBACK, labels=labels))
    scene.power_cut(3600)
    scene.boot("n1", "n2", "n3")
    scene.pass_time(50)
    assert scene.state() is UpdateState.UPDATING
    scene.pass_time(20)
    assert scene.service().was_rolled_back


def test_a_power_cut_resets_the_time_limit_of_a_job() -> None:
    scene = Scene(migration("work", "job", labels={TIME_LIMIT: "1m"}))
    scene.power_cut(3600)
    scene.boot("n1", "n2", "n3")
    scene.pass_time(55)
    assert len(scene.running("migrate")) == 1
    scene.pass_time(10)
    assert not scene.running("migrate")
