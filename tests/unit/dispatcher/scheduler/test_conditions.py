"""A condition is met by the release that is waited for, now."""

import pytest

from swarmd.api.extensions.job_runs import decide_run
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.service import UpdateState
from swarmd.model.settings import DEPENDS_ON
from swarmd.model.spec import FailureAction, UpdateOrder
from swarmd.model.task import TaskState
from tests.unit.dispatcher.cluster import constraints
from tests.unit.dispatcher.control.helpers.jobs import files
from tests.unit.dispatcher.scene import (
    PAUSE,
    ROLLBACK,
    START_FIRST,
    Scene,
    migration,
    release,
)

AFTER = "migrate:completed"
both_kinds = pytest.mark.parametrize("kind", ["job", "one-shot"])


@pytest.mark.slow
@both_kinds
@pytest.mark.parametrize("order", UpdateOrder)
@pytest.mark.parametrize("action", FailureAction)
def test_after_a_failed_migration_the_old_version_serves_and_heals(
    kind: str, order: UpdateOrder, action: FailureAction
) -> None:
    scene = Scene(migration("done1", kind), release("v1", after=AFTER))
    scene.ship(migration("bad2", kind), release("v2", after=AFTER, order=order, action=action))
    for _ in range(2):  # while it is retried, and after it has given up
        scene.kill(scene.running()[0])
        scene.pass_time(1.5)
        assert scene.images() == ["v1"] * 3
        scene.pass_time(30)
    assert ("web", "v2") not in scene.started
    ended = UpdateState.ROLLBACK_COMPLETED if action is ROLLBACK else UpdateState.PAUSED
    assert scene.state() is ended


@pytest.mark.parametrize("pause_s", [0, 600])
def test_a_migration_that_was_rolled_back_does_not_let_the_new_version_start(pause_s: int) -> None:
    scene = Scene(migration("done1", "one-shot"), release("v1", after=AFTER))
    scene.ship(migration("bad2", "one-shot", action=ROLLBACK, attempts=0))
    scene.pass_time(pause_s)
    scene.ship(release("v2", after=AFTER))
    scene.pass_time(30)
    for replicas in (4, 2):
        scene.scale(replicas)
        scene.pass_time(30)
        assert scene.images() == ["v1"] * replicas
    assert scene.state("migrate") is UpdateState.ROLLBACK_COMPLETED
    assert scene.service().update_status.message == "update paused because migrate was rolled back"


def test_a_held_release_goes_on_when_its_migration_is_run_again_and_completes() -> None:
    scene = Scene(migration("done1", "job"), release("v1", after=AFTER))
    scene.ship(migration("flaky", "job", attempts=1), release("v2", after=AFTER))
    scene.settle()
    assert scene.service().update_status.message == "update is waiting for migrate to complete"
    for _ in range(2):
        scene.kill(scene.running("migrate")[0])
        scene.pass_time(2)
    assert scene.state() is UpdateState.PAUSED
    scene.write(decide_run("migrate", ()))
    scene.settle()
    scene.report("migrate", TaskState.COMPLETE)
    scene.pass_time(30)
    assert (scene.images(), scene.state()) == (["v2"] * 3, UpdateState.COMPLETED)


@both_kinds
def test_deploying_the_same_file_again_retries_a_migration_that_gave_up(kind: str) -> None:
    scene = Scene(migration("done1", kind), release("v1", after=AFTER))
    for ends in ((TaskState.FAILED, TaskState.FAILED), (TaskState.COMPLETE,)):
        scene.ship(migration("flaky", kind, attempts=1), release("v2", after=AFTER))
        for state in ends:
            scene.pass_time(2)
            scene.set_status(scene.running("migrate")[0], state)
        scene.pass_time(30)
        assert not scene.running("migrate")
    assert scene.images() == ["v2"] * 3


def test_a_service_that_wakes_from_zero_after_a_failed_migration_starts_its_good_version() -> None:
    scene = Scene(migration("done1", "job"), release("v1", 1, after=AFTER))
    scene.scale(0)
    scene.ship(migration("bad2", "job"), release("v2", 0, after=AFTER))
    scene.pass_time(30)
    scene.scale(2)
    scene.pass_time(30)
    assert scene.images() == ["v1"] * 2


def test_a_deployment_that_brings_a_new_script_runs_the_job_before_its_dependents() -> None:
    scene = Scene()
    for script, image in (("one", "v1"), ("two", "v2")):
        scene.edit(script)
        scene.ship(migration("", "job", container_spec=files(script)), release(image, after=AFTER))
        scene.pass_time(30)
        (task,) = scene.running("migrate")
        assert scene.tables.spec_of(task).task_template.container_spec == files(script)
        assert ("web", image) not in scene.started
        scene.report("migrate", TaskState.COMPLETE)
        scene.pass_time(30)
        assert scene.images() == [image] * 3


@pytest.mark.parametrize("condition", ["api", "api:healthy"])
@pytest.mark.parametrize("action", [PAUSE, ROLLBACK])
def test_a_new_frontend_waits_for_the_new_backend_and_the_old_one_heals(
    condition: str, action: FailureAction
) -> None:
    scene = Scene(release("v1", name="api"), release("v1", after=condition))
    backend = release("slow2", name="api", order=START_FIRST, action=action)
    scene.ship(backend, release("v2", after=condition, order=START_FIRST))
    scene.pass_time(30)
    scene.kill(next(task for task in scene.tasks("api") if task.state is TaskState.STARTING))
    scene.kill(scene.running()[0])
    scene.pass_time(30)
    assert (scene.images(), scene.state()) == (["v1"] * 3, UpdateState.PAUSED)
    assert ("web", "v2") not in scene.started


def test_a_rollback_in_another_stack_holds_no_release() -> None:
    theirs = {"name": "db", "labels": {NAMESPACE_LABEL: "shared"}}
    scene = Scene(release("v1", **theirs))
    scene.ship(release("bad", action=ROLLBACK, **theirs))
    scene.pass_time(30)
    scene.ship(release("v1", labels={NAMESPACE_LABEL: "shop", DEPENDS_ON: "db:healthy"}))
    scene.pass_time(30)
    assert scene.images() == ["v1"] * 3


def test_after_a_power_cut_a_task_waits_for_the_host_of_its_database() -> None:
    scene = Scene(
        release("v1", 1, name="db", placement=constraints("node.id==n3")),
        release("v1", 1, after="db:healthy", placement=constraints("node.id==n1")),
    )
    scene.power_cut(60)
    scene.boot("n1", "n2")
    scene.pass_time(20)
    assert scene.errors() == {"waiting for db to be healthy"}
    scene.boot("n3")
    assert scene.errors() == {"waiting for db to be healthy"}
    scene.pass_time(2)
    assert scene.images() == ["v1"]


def test_after_a_change_of_leader_a_task_starts_once_the_databases_node_has_reported() -> None:
    scene = Scene(release("v1", 1, name="db", placement=constraints("node.id==n3")))
    scene.silent = {"n3"}
    scene.ship(release("v1", 1, after="db:healthy", placement=constraints("node.id==n1")))
    scene.pass_time(5)
    assert not scene.running()
    scene.silent = set()
    scene.work_queue.release_waiting()
    scene.settle()
    assert scene.images() == ["v1"]


def test_an_earlier_run_of_the_same_migration_meets_no_condition() -> None:
    scene = Scene(migration("long1", "one-shot"))
    scene.report("migrate", TaskState.COMPLETE)
    scene.ship(migration("done2", "one-shot"), release("v2", after=AFTER))
    scene.pass_time(30)
    scene.ship(migration("long1", "one-shot"), release("v3", after=AFTER))
    scene.pass_time(30)
    assert scene.images() == ["v2"] * 3
    scene.report("migrate", TaskState.COMPLETE)
    scene.pass_time(30)
    assert scene.images() == ["v3"] * 3
