"""`swarmd up` and `swarmd status` agree on whether a service crashes again and again."""

import pytest

from swarmd.health.problem import Problem, Topic
from swarmd.health.services import Examiner
from swarmd.manager.following.updates import _describe_unready_service
from swarmd.model.deployment.branch import BranchSpec, Commit, CommitState, FollowedBranch
from swarmd.model.spec import SECOND
from swarmd.model.task import TaskState
from swarmd.stacks.commits import judge_commit
from swarmd.stacks.progress import Judge, State
from tests.unit.dispatcher.cluster import no_delay
from tests.unit.dispatcher.scene import Scene, release
from tests.unit.stacks.helpers.bad_up import deploy, list_running, run
from tests.unit.stacks.helpers.progress import progress
from tests.unit.stacks.simulated import Shop

WEB = release("v1", 1)


def crash(scene: Scene, *lifetimes: int, state: TaskState = TaskState.FAILED) -> None:
    """End a task after each of these seconds.  The next one has then just started."""
    for seconds in lifetimes:
        scene.pass_time(seconds)
        scene.set_status(scene.running()[0], state, err="task: non-zero exit (3)")
        scene.think()
        scene.pass_time(1)


def judge(scene: Scene) -> tuple[State, bool]:
    """The state of the deployment, and whether the list of problems has a crash loop."""
    findings = Examiner(Judge(scene.tables, scene.now)).server(scene.service())
    topics = [finding.topic for finding in findings if isinstance(finding, Problem)]
    return progress(scene).state, Topic.CRASH_LOOP in topics


@pytest.mark.parametrize(("lifetime", "crashes"), [(1, 32), (8, 7), (100, 1)])
def test_an_unchanged_deployment_fails_if_the_loop_goes_on(lifetime: int, crashes: int) -> None:
    scene = Scene(WEB)
    crash(scene, *[lifetime] * 3)
    scene.ship(WEB)
    for _ in range(crashes - 1):
        assert judge(scene) in ((State.WORKING, True), (State.FAILED, True))
        assert not progress(scene).has_started
        crash(scene, lifetime)
    crash(scene, lifetime)
    assert judge(scene) == (State.FAILED, True)
    assert progress(scene).cause == "its task exited with 3, again and again"


@pytest.mark.parametrize(
    ("lifetimes", "needed"), [((1, 1, 1), 5), ((400, 1, 1), 5), ((8, 8, 8), 16), ((1, 40, 1), 80)]
)
def test_a_deployment_warns_of_an_outlived_loop_while_it_is_listed(lifetimes, needed: int) -> None:
    scene = Scene(WEB)
    crash(scene, *lifetimes)
    scene.ship(WEB)
    scene.pass_time(needed - 1)
    assert judge(scene) == (State.WORKING, True)
    assert progress(scene).text.endswith(f"the next must run for {needed} s")
    scene.pass_time(2)
    is_listed = needed < 80
    assert judge(scene) == (State.DONE, is_listed)
    assert ("again and again" in progress(scene).warning) is is_listed
    scene.pass_time(max(60, 2 * (30 + max(lifetimes))))
    assert (judge(scene), progress(scene).warning) == ((State.DONE, False), "")


def test_an_irregular_loop_stays_listed() -> None:
    scene = Scene(WEB)
    crash(scene, 1, 1, 1)
    for lifetime in (1, 1, 50, 1, 1, 1, 90):
        scene.pass_time(lifetime)
        assert judge(scene)[1]
        crash(scene, 0)


def test_a_new_version_need_not_outlive_the_loop() -> None:
    scene = Scene(WEB)
    crash(scene, 100, 100, 100)
    scene.ship(release("v2", 1))
    scene.pass_time(7)
    assert judge(scene) == (State.DONE, False)


@pytest.mark.parametrize(
    ("lifetime", "state"),
    [(1, State.WORKING), (8, State.DONE), (61, State.DONE), (500, State.DONE)],
)
def test_exits_with_0_are_listed_but_hold_up_no_worker(lifetime: int, state: State) -> None:
    scene = Scene(WEB)
    crash(scene, *[lifetime] * 6, state=TaskState.COMPLETE)
    scene.ship(WEB)
    assert judge(scene) == (state, True)
    assert "again and again" in progress(scene).warning


def test_an_unchanged_deployment_renews_the_restart_attempts() -> None:
    limited = release("v1", 1, restart_policy=no_delay(delay=SECOND, max_attempts=2))
    scene = Scene(limited)
    crash(scene, 1)
    scene.ship(limited)
    crash(scene, 1, 1, 1)
    assert scene.running()
    crash(scene, 1)
    assert not scene.running()


@pytest.mark.slow
def test_up_and_status_agree_before_and_after_the_cure(shop: Shop) -> None:
    def end_old_tasks() -> None:
        for task in map(shop.view.task, list_running(shop)):
            [host] = (host for host in shop.swarm.world.machines if host.node_id == task.node_id)
            if shop.swarm.loop.now - seen.setdefault(task.id, shop.swarm.loop.now) >= 7:
                host.engine.missed_events = 0
                host.engine.exited(task.status.container.container_id, 3)

    seen: dict[str, float] = {}
    deploy(shop, web={"restart": "always"})
    shop.meanwhile = end_old_tasks
    while len(seen) < 4:
        shop.sleep(1)
    ran = run(shop, "up -d")
    assert (ran.code, shop("status").code) == (1, 1), ran
    assert "its task exited with 3, again and again" in ran.err
    shop.meanwhile = lambda: None
    assert "again and again" in deploy(shop).err
    shop.wait(60)
    assert (deploy(shop).err, shop("status").code) == ("", 0)


def crash_slowly(shop: Shop, name: str) -> None:
    for _ in range(3):
        shop.wait(40)
        tasks = shop.view.tasks_of(shop.view.service_named(name).id).values()
        [task] = (task for task in tasks if task.is_running)
        [host] = (host for host in shop.swarm.world.machines if host.node_id == task.node_id)
        host.engine.missed_events = 0
        host.engine.exited(task.status.container.container_id, 3)
    shop.wait(10)


@pytest.mark.slow
@pytest.mark.parametrize("change", [{}, {"labels": {"release": "2"}}, {"replicas": 2}])
def test_an_old_loop_does_not_decide_the_release_of_another_service(shop: Shop, change) -> None:
    shop.deploy({"web": {}, "worker": {}})
    crash_slowly(shop, "shop_worker")
    files = shop.write({"web": {"image": "app:2"}, "worker": {"deploy": change}})
    ran = shop(f"stack deploy --atomic --timeout 30s {files}")
    assert (ran.code, shop("status").code) == (0, 1), ran
    assert "shop_worker: its task exited with 3, again and again" in ran.err


@pytest.mark.slow
def test_a_first_deployment_shows_the_log_of_a_crash_while_it_waits(shop: Shop) -> None:
    for machine in shop.swarm.world.machines:
        machine.engine.missed_events = 0
    ran = run(shop, "up --timeout 15s", web={"image": "broken:1"})
    assert ran.err.count("web.1 | it is broken") == 1, ran
    assert "web: its task exited with 1. Retrying for up to 60 s" in ran.err
    assert "--timeout 15s has passed" in ran.err


def test_a_new_service_may_crash_until_its_database_is_up() -> None:
    scene = Scene()
    scene.ship(WEB)
    for _ in range(20):
        crash(scene, 1)
        assert (progress(scene).state, bool(progress(scene).retry)) == (State.WORKING, True)
    scene.pass_time(6)
    assert judge(scene) == (State.DONE, False)
    assert (progress(scene).retry, progress(scene).warning) == ("", "")


@pytest.mark.slow
@pytest.mark.parametrize(("base", "state"), [(0, CommitState.FAILED), (1, CommitState.DEPLOYED)])
def test_a_commit_fails_only_for_its_own_loop(shop: Shop, base: int, state: CommitState) -> None:
    shop.deploy({"worker": {}})
    crash_slowly(shop, "shop_worker")
    commit = Commit(id="a", base_revision=base, state=CommitState.SENT)
    branch = FollowedBranch(stack="shop", spec=BranchSpec(url="", branch="main"), commit=commit)
    now = max(task.observed_at for task in shop.view.tasks())
    assert judge_commit(shop.view, branch, now).commit.state is state


def test_a_loop_does_not_keep_out_the_followed_image_that_may_end_it() -> None:
    scene = Scene(WEB)
    crash(scene, 100, 100, 100)
    assert not _describe_unready_service(scene.tables, scene.service(), scene.now)
