"""What the leader does with tasks that run but are not ready."""

import msgspec
import pytest

from swarmd.dataplane.dns.zone import Zones, resolve
from swarmd.errors import InvalidArgumentError
from swarmd.explain.service import explain
from swarmd.model.containers.container_options import READY, check_options
from swarmd.model.node import Availability
from swarmd.model.service import UpdateState
from swarmd.model.settings import EARLY_NAMES, MIN_RUNNING, PROGRESS_DEADLINE
from swarmd.model.spec import ContainerSpec, EndpointSpec, FailureAction
from swarmd.model.task import Task
from tests.unit.dispatcher.cluster import spec
from tests.unit.dispatcher.control.helpers.allocate import attached
from tests.unit.dispatcher.control.helpers.drain import crowded
from tests.unit.dispatcher.control.helpers.readiness import WHY, report
from tests.unit.dispatcher.feed.follower import N1, Follower, plane_of, tell_digests
from tests.unit.dispatcher.feed.helpers.planes import part_of, with_web
from tests.unit.dispatcher.scene import Scene, migration, release

PROBED = ContainerSpec(image="busybox", labels={READY: "http://:80/up"})


def begun(scene: Scene, **parts: object) -> Task:
    """The first task of an update, which ran and lost its readiness within the delay."""
    wanted = release("v2", **parts)
    config = msgspec.structs.replace(wanted.update_config, delay=10**9)
    scene.ship(msgspec.structs.replace(wanted, update_config=config))
    scene.settle()
    report(scene, first := scene.running()[0])
    return first


def test_an_update_waits_while_a_new_task_is_not_ready() -> None:
    scene = Scene(release("v1"))
    first = begun(scene)
    scene.pass_time(600)
    assert scene.images() == ["v2", "v1", "v1"]
    report(scene, first, is_ready=True)
    scene.pass_time(30)
    assert (scene.images(), scene.state()) == (["v2"] * 3, UpdateState.COMPLETED)


def test_the_progress_deadline_rolls_back_an_update_that_never_gets_ready() -> None:
    scene = Scene(release("v1"))
    begun(scene, action=FailureAction.ROLLBACK, labels={PROGRESS_DEADLINE: "1m"})
    scene.pass_time(120)
    assert (scene.images(), scene.state()) == (["v1"] * 3, UpdateState.ROLLBACK_COMPLETED)
    assert WHY in explain(scene.tables.view(), scene.service()).rollback_cause


def test_min_running_does_not_block_replacing_unready_tasks() -> None:
    scene = Scene(release("v1", labels={MIN_RUNNING: "2"}))
    report(scene, *scene.running()[1:])
    scene.ship(release("v2", labels={MIN_RUNNING: "2"}))
    assert scene.running()[0].slot == 1, "the only ready task stays"
    scene.pass_time(60)
    assert scene.images() == ["v2"] * 3


@pytest.mark.parametrize("unready", [1, 3])
def test_a_drain_counts_only_ready_tasks_and_moves_the_others_at_once(unready: int) -> None:
    cluster = crowded(spec(3, labels={MIN_RUNNING: "2"}))
    report(cluster, *cluster.running()[-unready:])
    cluster.change_node("n1", availability=Availability.DRAIN)
    cluster.think()
    assert [task.is_ready for task in cluster.running()] == [True] * (3 - unready)
    cluster.pass_time(30)
    assert len(cluster.running()) == 3
    assert "n1" not in cluster.nodes_of()


def test_scaling_down_removes_a_task_that_is_not_ready() -> None:
    scene = Scene(release("v1"))
    report(scene, scene.running()[0])
    scene.scale(2)
    assert [task.slot for task in scene.running()] == [2, 3]


def test_a_dependent_waits_until_a_task_is_ready() -> None:
    scene = Scene(release("db", 1, name="db"))
    report(scene, *scene.running("db"))
    assert explain(scene.tables.view(), scene.service("db")).cause.endswith(WHY)
    scene.ship(release("v1", 1, after="db:healthy"))
    scene.pass_time(30)
    assert not scene.running()
    report(scene, *scene.running("db"), is_ready=True)
    scene.settle()
    assert scene.running()


@pytest.mark.parametrize(("mode", "name"), [("vip", "tasks.web"), ("dnsrr", "web")])
def test_early_names_lead_to_tasks_that_get_no_traffic(mode: str, name: str) -> None:
    cluster = with_web()
    parts = {"networks": attached("a"), "endpoint_spec": EndpointSpec(mode=mode)}
    cluster.deploy(spec(3, **parts))
    cluster.pass_time(30)
    follower = Follower(cluster, N1)
    follower.next()
    asker = next(task for task in cluster.running() if task.node_id == N1)

    def counts() -> tuple[int, int]:
        plane = follower.next() or follower.plane
        assert plane == plane_of(cluster)
        assert tell_digests(cluster, [follower]) == [1]
        assert not follower.is_wrong
        found = resolve(Zones().of(plane), asker.attachments[0].addresses[0], name)
        return len(part_of(plane).backends), len(found.answer.addresses)

    report(cluster, *cluster.running()[1:])
    assert counts() == (1, 1)
    cluster.deploy(spec(3, labels={EARLY_NAMES: "yes"}, **parts))
    assert counts() == (1, 3)
    report(cluster, *cluster.running())
    assert counts() == (0, 3)
    cluster.deploy(spec(3, **parts))
    assert counts() == (0, 0)


@pytest.mark.parametrize("kind", ["job", "one-shot"])
def test_tasks_that_run_to_completion_have_no_readiness(kind: str) -> None:
    with pytest.raises(InvalidArgumentError, match=r"remove swarmd\.ready"):
        check_options(migration("done", kind, container_spec=PROBED))
