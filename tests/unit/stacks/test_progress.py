"""Whether a service's release is on its way, has arrived, or will never arrive."""

import re

import pytest

from swarmd.model.deployment.rollout import PULL_POLICY
from swarmd.model.names import built_name
from swarmd.model.node import Availability
from swarmd.model.settings import PRE_PULL, PROGRESS_DEADLINE, SCHEDULE
from swarmd.model.spec import GlobalJob, RestartCondition, ServiceMode, ServiceSpec
from swarmd.model.task import Task, TaskState
from swarmd.stacks.progress import State
from tests.unit.dispatcher.cluster import constraints, no_delay
from tests.unit.dispatcher.scene import ROLLBACK, Scene, migration, release
from tests.unit.stacks.helpers.progress import progress

EVERYWHERE = ServiceMode(global_job=GlobalJob())
NOWHERE = constraints("node.id==nowhere")


def job(image: str, **parts: object) -> ServiceSpec:
    return migration(image, "job", name="web", **parts)


@pytest.mark.parametrize(
    ("wanted", "text"),
    [
        (release("v1"), "3/3 running v1"),
        (release("registry.example:5000/team/app:4", None), "3/3 running app:4"),
        (release("v1", 0), "no task to run.*watched"),
        (release("v1", None, placement=NOWHERE), "no task to run.*watched"),
        (job("done"), "completed in 1 s"),
        (job("done", mode=EVERYWHERE), "completed in 1 s"),
        (job("bad", labels={SCHEDULE: "@yearly"}), "scheduled"),
        (
            release("done", restart_policy=no_delay(condition=RestartCondition.NONE)),
            "completed in 1 s",
        ),
    ],
)
def test_a_service_is_done_when_it_runs_or_has_done_its_work(
    wanted: ServiceSpec, text: str
) -> None:
    found = progress(Scene(wanted))
    assert found.state is State.DONE
    assert re.fullmatch(text, found.text)


@pytest.mark.parametrize(
    ("image", "policy", "text"),
    [
        ("v2", "missing", "pulling v2"),
        ("v2", "never", "looking for v2"),
        (built_name("shop", "web", "amd64", f"sha256:{'a' * 64}"), "missing", "copying web:"),
    ],
)
def test_only_an_image_from_a_registry_is_said_to_be_pulled(image, policy, text) -> None:
    scene = Scene(release("v1"))
    scene.ship(release(image, labels={PRE_PULL: "5m", PULL_POLICY: policy}))
    assert progress(scene).text.startswith(text)


def test_a_new_service_is_verified_before_it_is_done() -> None:
    scene = Scene()
    scene.ship(release("v1"))
    scene.pass_time(4)
    assert progress(scene).text == "verifying, 3/3 running"
    scene.kill(scene.running()[0], err="task: non-zero exit (137): out of memory")
    assert progress(scene).text == "starting, 2/3 running; a task exited with 137 (out of memory)"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("wanted", "cause"),
    [
        (release("bad"), "its task exited with 1, again and again"),
        (release("bad", None), "its task exited with 1, again and again"),
        (release("done"), "its task exited with 0, again and again"),
        (job("bad", attempts=0), "its task exited with 1, again and again"),
        (job("bad", attempts=0, mode=EVERYWHERE), "its task exited with 1, again and again"),
        (release("v1", placement=NOWHERE), "no suitable node (scheduling constraints not"),
        (release("v1", after="other"), "waiting for other to be created"),
    ],
)
def test_what_could_be_retried_for_ever_has_failed_after_a_minute(
    wanted: ServiceSpec, cause: str
) -> None:
    scene = Scene(wanted, release("v1", name="next", after="web:healthy"))
    assert {progress(scene, name).state for name in ("web", "next")} == {State.WORKING}
    scene.pass_time(33)
    assert (progress(scene).state, progress(scene).cause[: len(cause)]) == (State.FAILED, cause)
    assert progress(scene, "next").cause == "web failed"


def test_a_deployment_gives_a_crash_loop_its_time_anew() -> None:
    wanted = release("bad", 1, labels={PROGRESS_DEADLINE: "20s"})
    scene = Scene(wanted)
    assert progress(scene).state is State.FAILED
    scene.ship(wanted)
    for seconds, state in ((0, State.WORKING), (15, State.WORKING), (10, State.FAILED)):
        scene.pass_time(seconds)
        assert progress(scene).state is state


def test_a_crash_loop_is_over_once_a_task_has_lasted() -> None:
    scene = Scene(release("slow", 2, labels={PROGRESS_DEADLINE: "20s"}))

    def start_task() -> Task:
        [task] = (task for task in scene.tasks() if task.slot == 1 and task.is_wanted)
        scene.set_status(task, TaskState.RUNNING)
        return scene.tables.task(task.id)

    for _ in range(13):
        scene.kill(start_task(), err="task: non-zero exit (1)")
        scene.pass_time(2)
    start_task()
    assert progress(scene).state is State.FAILED
    scene.pass_time(6)
    assert progress(scene).state is State.WORKING


def test_a_progress_deadline_replaces_that_minute() -> None:
    scene = Scene(release("bad", 1, labels={PROGRESS_DEADLINE: "2m"}))
    scene.pass_time(80)
    assert progress(scene).state is State.WORKING
    scene.pass_time(15)
    assert progress(scene).state is State.FAILED


@pytest.mark.parametrize("first", [migration("long", "job"), release("slow", name="migrate")])
def test_nothing_has_failed_while_what_it_waits_for_is_at_work(first: ServiceSpec) -> None:
    condition = "completed" if first.runs_to_completion else "healthy"
    scene = Scene(first, release("v1", after=f"migrate:{condition}"))
    scene.pass_time(86_400)
    assert progress(scene).state is State.WORKING
    scene.set_status(
        scene.tasks("migrate")[0],
        TaskState.COMPLETE if first.runs_to_completion else TaskState.RUNNING,
    )
    assert progress(scene).state is State.WORKING, "nor before the leader has reacted"


def test_a_rollback_that_fails_too_ends_the_release_with_both_causes() -> None:
    scene = Scene(release("v1", 1))
    scene.ship(release("slow", 1, action=ROLLBACK))
    scene.settle()
    scene.kill(scene.tasks()[0], err="task: non-zero exit (3)")
    assert (progress(scene).state, progress(scene).text) == (
        State.RECOVERING,
        "rolling back to v1",
    )
    scene.pass_time(2)
    scene.kill(scene.running()[0], err="task: non-zero exit (4)")
    assert (progress(scene).state, progress(scene).cause) == (
        State.FAILED,
        "its new task exited with 3; in the rollback, its new task exited with 4",
    )


def test_a_service_that_lost_a_task_and_never_restarts_it_has_failed() -> None:
    scene = Scene(release("v1", restart_policy=no_delay(condition=RestartCondition.NONE)))
    scene.down("n1")
    scene.pass_time(61)
    assert re.search(r"node is down.*restart policy", progress(scene).cause)
    scene.change_node("n1", availability=Availability.DRAIN)
    scene.pass_time(61)
    assert "restart policy" in progress(scene).cause
    assert "down" not in progress(scene).cause


@pytest.mark.parametrize("wanted", [release("v2"), release("v1", 5), release("v1", name="new")])
def test_the_restart_policy_is_not_blamed_before_the_leader_has_reacted(wanted, monkeypatch):
    scene = Scene(release("v1"))
    monkeypatch.setattr(scene, "think", lambda: None)
    scene.ship(wanted)
    assert progress(scene, wanted.name).text.startswith("starting, ")
