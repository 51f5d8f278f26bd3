"""Jobs and one-shot services are not judged like servers; crash loops may slow down."""

import itertools

import pytest

from swarmd.api.extensions.job_runs import decide_run
from swarmd.dispatcher.control.restart import given_up_task
from swarmd.dispatcher.statuses import accepted
from swarmd.model.assignment import StatusUpdate
from swarmd.model.node import Availability
from swarmd.model.service import UpdateState
from swarmd.model.settings import CATCH_UP, RESTART_MAX_DELAY, SCHEDULE, TIME_LIMIT
from swarmd.model.spec import SECOND, GlobalJob, RestartCondition, ServiceMode
from swarmd.model.task import OVERDUE, TaskState, TaskStatus
from tests.unit.dispatcher.cluster import no_delay
from tests.unit.dispatcher.scene import ROLLBACK, Scene, migration, release

ON_FAILURE = no_delay(condition=RestartCondition.ON_FAILURE)


def test_a_service_that_runs_once_is_updated_by_running_once_more() -> None:
    scene = Scene(release("done1", 1, restart_policy=ON_FAILURE))
    scene.ship(release("done2", 1, restart_policy=ON_FAILURE, action=ROLLBACK))
    scene.pass_time(30)
    assert (scene.state(), len(scene.tasks())) == (UpdateState.COMPLETED, 2)


def test_a_server_whose_release_exits_with_0_has_still_failed() -> None:
    scene = Scene(release("v1", restart_policy=ON_FAILURE))
    for _ in range(2):
        scene.ship(release("done2", restart_policy=ON_FAILURE, action=ROLLBACK))
        scene.pass_time(30)
        assert scene.images() == ["v1"] * 3


@pytest.mark.parametrize(
    ("ends", "state"),
    [
        ((TaskState.COMPLETE,), UpdateState.COMPLETED),
        ((TaskState.FAILED, TaskState.COMPLETE), UpdateState.COMPLETED),
        ((TaskState.FAILED, TaskState.FAILED), UpdateState.PAUSED),
    ],
)
def test_the_update_of_a_one_shot_service_lasts_as_long_as_its_attempts(
    ends: tuple[TaskState, ...], state: UpdateState
) -> None:
    scene = Scene(migration("done1", "one-shot"))
    scene.ship(migration("long", "one-shot", attempts=1))
    for end in ends:
        scene.pass_time(600)
        assert scene.state("migrate") is UpdateState.UPDATING
        scene.report("migrate", end)
    assert scene.state("migrate") is state


@pytest.mark.parametrize(("catch_up", "runs"), [("no", 2), ("yes", 3)])
@pytest.mark.parametrize(("image", "later_s"), [("done", 5), ("long", 3600)])
def test_a_scheduled_global_job_starts_tasks_only_near_its_due_time(
    catch_up: str, runs: int, image: str, later_s: int
) -> None:
    labels = {SCHEDULE: "0 3 29 2 *", CATCH_UP: catch_up}
    scene = Scene(migration(image, "job", mode=ServiceMode(global_job=GlobalJob()), labels=labels))
    scene.change_node("n3", availability=Availability.PAUSE)
    scene.write(decide_run("migrate", ()))
    scene.pass_time(later_s)
    scene.change_node("n3", availability=Availability.ACTIVE)
    scene.pass_time(30)
    assert len(scene.tasks("migrate")) == runs


def test_a_job_that_outlasts_its_time_limit_is_stopped_and_has_failed() -> None:
    scene = Scene(migration("long", "job", attempts=0, labels={TIME_LIMIT: "1m"}))
    (task,) = scene.running("migrate")
    scene.now += 31 * SECOND
    scene.think()
    stopped = StatusUpdate(task_id=task.id, status=TaskStatus(state=TaskState.SHUTDOWN))
    scene.commit(*accepted(scene.tables, task.node_id, [stopped]))
    scene.pass_time(600)
    (ended,) = scene.tasks("migrate")
    assert (ended.state, ended.status.err) == (TaskState.FAILED, OVERDUE)
    assert given_up_task(scene.tables, scene.service("migrate")) == ended


@pytest.mark.slow
def test_the_time_limit_covers_all_attempts_and_frees_the_next_scheduled_run() -> None:
    labels = {TIME_LIMIT: "1m", SCHEDULE: "*/10 * * * *"}
    scene = Scene(migration("bad", "job", attempts=0, labels=labels))
    for run in (1, 2):
        scene.pass_time(600)
        assert scene.service("migrate").job.iteration == run
        assert not any(task.is_wanted for task in scene.tasks("migrate"))


def delays(scene: Scene, lives_s: list[int]) -> list[float]:
    found = []
    for life_s in lives_s:
        scene.pass_time(life_s)
        scene.kill(scene.running()[0])
        new = scene.tasks()[0]
        found.append((new.not_before - new.created_at) / SECOND)
        scene.pass_time(found[-1] + 0.01)
    return found


@pytest.mark.parametrize(
    ("first_s", "expected"), [(5, [5, 10, 20, 40, 60, 60, 5, 10]), (0, [0, 1, 2, 4, 8, 16, 0, 1])]
)
def test_the_restart_delay_doubles_until_a_task_outlives_the_maximum(
    first_s: int, expected: list[int]
) -> None:
    policy = no_delay(delay=first_s * SECOND)
    labels = {RESTART_MAX_DELAY: "1m"}
    scene = Scene(release("v1", 1, restart_policy=policy, labels=labels))
    assert delays(scene, [*itertools.repeat(10, 6), 61, 10]) == expected
