"""The swarm never replaces a version that works by one that has not."""

import msgspec
import pytest

from swarmd.api.writes import service as decide_service
from swarmd.dispatcher.assignments import AssignmentFeed
from swarmd.dispatcher.control.versions import last_good
from swarmd.dispatcher.statuses import first_images
from swarmd.errors import PreconditionError
from swarmd.model.assignment import FoundImage
from swarmd.model.ids import NodeID
from swarmd.model.node import Availability
from swarmd.model.service import UpdateState
from swarmd.model.settings import MIN_RUNNING
from swarmd.model.spec import (
    SECOND,
    EndpointSpec,
    Placement,
    PortConfig,
    Reservations,
    ResourceRequirements,
    UpdateOrder,
)
from swarmd.model.task import TaskState
from swarmd.store.entry import PutSpec
from tests.unit.dispatcher.cluster import GIB
from tests.unit.dispatcher.scene import ROLLBACK, START_FIRST, Scene, release

both_orders = pytest.mark.parametrize("order", UpdateOrder)


def good_image(scene: Scene) -> str | None:
    good = last_good(scene.tables, scene.service())
    return good and good.spec.image


@both_orders
@pytest.mark.parametrize("second", ["slow2", "slow3"])
def test_a_rollback_skips_releases_that_never_worked(order: UpdateOrder, second: str) -> None:
    scene = Scene(release("v1"))
    for image in ("slow2", second):
        scene.ship(release(image, action=ROLLBACK, order=order))
        scene.pass_time(2)
    assert len(scene.running()) >= 2, "the second deployment takes no further slot"
    scene.kill(next(task for task in scene.tasks() if task.state is TaskState.STARTING))
    scene.pass_time(30)
    assert (scene.images(), scene.state()) == (["v1"] * 3, UpdateState.ROLLBACK_COMPLETED)


def test_a_first_version_is_good_even_if_it_is_replaced_at_once() -> None:
    scene = Scene()
    for image in ("v1", "slow2", "bad3"):
        scene.ship(release(image, 1, action=ROLLBACK))
        scene.pass_time(1)
    scene.pass_time(30)
    assert scene.images() == ["v1"]


def test_a_first_version_that_has_crashed_is_good_only_once_a_crash_would_be_known() -> None:
    """An engine may drop the event, and the task then seems to run for half a minute."""
    scene = Scene()
    scene.ship(release("v1"))
    scene.pass_time(1)
    scene.kill(scene.running()[0])
    scene.ship(release("slow2", order=START_FIRST))
    scene.pass_time(10)
    assert good_image(scene) is None
    scene.pass_time(30)
    assert good_image(scene) == "v1"


def test_a_release_becomes_the_last_good_one_when_its_update_has_completed() -> None:
    scene = Scene(release("v1"))
    scene.ship(release("v2"))
    scene.pass_time(4)
    assert (scene.images(), good_image(scene)) == (["v2"] * 3, "v1")
    scene.pass_time(2)
    assert good_image(scene) == "v2"
    scene.scale(4)
    scene.ship(release("bad", 4, action=ROLLBACK))
    scene.pass_time(30)
    assert scene.images() == ["v2"] * 4


def test_deploying_a_broken_release_again_and_again_costs_no_further_replica() -> None:
    scene = Scene(release("v1"))
    for _ in range(4):
        scene.ship(release("bad"))
        scene.pass_time(10)
        assert (scene.images(), scene.state()) == (["v1"] * 2, UpdateState.PAUSED)


@both_orders
def test_unschedulable_replicas_do_not_block_the_update_of_others(order: UpdateOrder) -> None:
    one_each = Placement(max_replicas=1)
    scene = Scene(release("v1", 5, placement=one_each))
    for image in ("v2", "v3", "v4"):
        scene.ship(release(image, 5, order=order, placement=one_each))
        scene.pass_time(30)
        assert scene.images() == [image] * 3


def test_a_release_that_fits_on_no_node_costs_one_replica_however_often_it_is_deployed() -> None:
    scene = Scene(release("v1"))
    for image in ("v2", "v3", "v4"):
        scene.ship(release(image, placement=Placement(constraints=("node.id==nowhere",))))
        scene.pass_time(30)
        assert scene.images() == ["v1"] * 2


@pytest.mark.slow
@both_orders
@pytest.mark.parametrize("replicas", [3, None])
@pytest.mark.parametrize("loss", ["crash", "reboot"])
def test_while_an_update_is_paused_a_lost_task_comes_back_as_it_was(
    order: UpdateOrder, replicas: int | None, loss: str
) -> None:
    scene = Scene(release("v1", replicas))
    scene.ship(release("bad", replicas, order=order))
    scene.pass_time(10)
    before = scene.images()
    for task in scene.running():
        scene.kill(task, is_interrupted=loss == "reboot")
    scene.pass_time(10)
    assert scene.images() == before == ["v1"] * (3 if order is START_FIRST else 2)


@both_orders
def test_while_an_update_is_paused_tasks_move_and_are_added_in_the_good_version(
    order: UpdateOrder,
) -> None:
    scene = Scene(release("v1"))
    scene.ship(release("bad", order=order))
    scene.pass_time(10)
    count = len(scene.running())
    scene.down("n1")
    scene.change_node("n2", availability=Availability.DRAIN)
    scene.scale(5)
    scene.pass_time(30)
    assert (scene.images(), scene.state()) == (["v1"] * (count + 2), UpdateState.PAUSED)


@both_orders
def test_pending_tasks_of_a_replaced_version_never_start(order: UpdateOrder) -> None:
    scene = Scene(release("v1", after="db", order=order))
    scene.ship(release("v2", after="db", order=order), release("v1", 1, name="db"))
    scene.pass_time(30)
    assert (scene.images(), ("web", "v1") in scene.started) == (["v2"] * 3, False)


@pytest.mark.parametrize("has_run", [True, False])
def test_a_release_at_zero_replicas_is_watched_when_its_first_task_starts(has_run: bool) -> None:
    scene = Scene(release("v1", int(has_run)))
    scene.scale(0)
    scene.pass_time(30)
    scene.ship(release("bad", 0, action=ROLLBACK))
    scene.pass_time(3600)
    assert scene.state() is None
    scene.ship(release("bad", 2, action=ROLLBACK))
    scene.pass_time(30)
    assert scene.images() == (["v1"] * 2 if has_run else [])


@pytest.mark.parametrize("ran_s", [1, 30])
def test_a_rollback_does_not_go_from_tasks_that_work_to_a_version_that_never_did(
    ran_s: int,
) -> None:
    scene = Scene(release("bad", 2))
    scene.change_node("n3", availability=Availability.PAUSE)
    one_each = Placement(max_replicas=1)
    scene.ship(release("v2", action=ROLLBACK, placement=one_each))
    scene.pass_time(ran_s)
    scene.change_node("n3", availability=Availability.ACTIVE)
    scene.think()
    scene.kill(next(task for task in scene.tasks() if task.state is TaskState.ASSIGNED))
    assert (scene.images(), scene.state()) == (["v2"] * 2, UpdateState.PAUSED)
    assert "the previous spec has never worked" in scene.service().update_status.message


def test_a_failed_return_to_the_last_good_version_is_not_rolled_back_to_the_broken_one() -> None:
    good = release("v1", 1, action=ROLLBACK)
    scene = Scene(good)
    scene.pass_time(30)
    scene.ship(release("slow2", 1))
    scene.pass_time(2)
    scene.ask(good)
    while not any(task.is_wanted and task.state is TaskState.ASSIGNED for task in scene.tasks()):
        scene.agents()
        scene.think()
    scene.kill(next(task for task in scene.tasks() if task.is_wanted))
    scene.pass_time(30)
    assert (scene.images(), scene.state()) == (["v1"], UpdateState.PAUSED)
    assert "the previous spec has never worked" in scene.service().update_status.message


def test_a_user_returns_to_the_previous_spec_or_to_the_last_good_one() -> None:
    scene = Scene(release("v1"))
    with pytest.raises(PreconditionError, match="has its last good version already"):
        scene.write(decide_service.return_to_last_good("web", scene.tables.index))
    for image in ("bad2", "bad3"):
        scene.ship(release(image))
        scene.pass_time(10)
    scene.write(decide_service.roll_back("web", scene.tables.index))
    scene.pass_time(10)
    assert scene.tables.spec(scene.service()).image == "bad2"
    scene.write(decide_service.return_to_last_good("web", scene.tables.index))
    scene.pass_time(30)
    assert scene.images() == ["v1"] * 3


def test_the_good_version_keeps_the_login_for_its_registry() -> None:
    scene = Scene(release("a.example/app"))
    for image, auth in (("a.example/app", "a"), ("b.example/app", "b"), ("c.example/app", "c")):
        wanted = release(image, order=START_FIRST, after="" if auth == "a" else "db")
        scene.write(
            decide_service.update("web", scene.tables.index, wanted, auth, auth_from="spec")
        )
    lost = scene.running()[0]
    scene.kill(lost)
    (again,) = [t for t in scene.tasks() if t.is_wanted and t.takes_room and not t.is_running]
    told = AssignmentFeed(again.node_id, 1).next(scene.tables.view())
    assert (*told.registry_auth.values(), *told.registries.values()) == ("a", "a.example")
    scene.write(decide_service.return_to_last_good("web", scene.tables.index))
    assert (scene.service().registry_auth, scene.service().registry) == ("a", "a.example")


def test_a_version_remembers_each_nodes_local_image_until_the_tasks_change() -> None:
    scene = Scene(release("app"))
    ids = {NodeID(f"n{n}"): f"sha256:{n:064}" for n in (1, 2, 3)}
    for node, image_id in (*ids.items(), ("n1", f"sha256:{9:064}")):
        found = FoundImage(service_id=scene.service().id, version=1, digest="", image_id=image_id)
        scene.commit(*first_images(scene.tables, node, [found]))
    scene.scale(4)
    assert scene.tables.current(scene.service()).local_images == ids
    scene.ship(release("app", 4, force_update=1))
    assert scene.tables.current(scene.service()).local_images == {}
    assert last_good(scene.tables, scene.service()).local_images == ids


def test_after_an_upgrade_a_paused_update_has_the_version_that_runs_as_its_good_one() -> None:
    scene = Scene()
    for image in ("v1", "bad2"):
        scene.ship(release(image))
        scene.pass_time(30)
    as_stored_before = (
        msgspec.structs.replace(one, proven_at=None) for one in scene.tables.all_specs()
    )
    scene.commit(*[PutSpec(record=one) for one in as_stored_before])
    scene.think()
    scene.ship(release("bad3", action=ROLLBACK))
    scene.pass_time(30)
    assert scene.images() == ["v1"] * 3


HOST_PORT = PortConfig(target_port=80, published_port=80, protocol="tcp", publish_mode="host")
CRAMPED = {
    "one per node": {"placement": Placement(max_replicas=1)},
    "unique": {"placement": Placement(constraints=("node.id UNIQUE",))},
    "a port": {"endpoint_spec": EndpointSpec(ports=(HOST_PORT,))},
    "memory": {"resources": ResourceRequirements(reservations=Reservations(memory_bytes=5 * GIB))},
}


@pytest.mark.parametrize(
    ("limit", "replicas"), [*((name, 3) for name in CRAMPED), ("a port", None), ("memory", None)]
)
def test_start_first_stops_a_task_first_if_only_that_makes_room(
    limit: str, replicas: int | None
) -> None:
    scene = Scene(release("v1", replicas, **CRAMPED[limit]))
    scene.ship(release("v2", replicas, order=START_FIRST, **CRAMPED[limit]))
    while scene.agents():
        scene.think()
        assert len(scene.running()) >= 2
    scene.pass_time(30)
    assert (scene.images(), scene.state()) == (["v2"] * 3, UpdateState.COMPLETED)


@pytest.mark.parametrize(
    "parts",
    [
        {"placement": Placement(max_replicas=1, constraints=("node.id==nowhere",))},
        {"placement": Placement(max_replicas=1), "labels": {MIN_RUNNING: "3"}},
    ],
)
def test_start_first_keeps_a_task_whose_end_would_not_help_or_is_forbidden(parts: dict) -> None:
    scene = Scene(release("v1", placement=Placement(max_replicas=1)))
    scene.ship(release("v2", order=START_FIRST, **parts))
    scene.pass_time(600)
    assert scene.images() == ["v1"] * 3


def test_start_first_keeps_a_task_while_its_successor_only_waits_for_a_dependency() -> None:
    scene = Scene(release("v1"))
    scene.ship(release("slow2", order=START_FIRST, after="db"), release("v1", 1, name="db"))
    scene.pass_time(30)
    assert (scene.images(), ("web", "slow2") in scene.started) == (["v1"] * 3, True)


@pytest.mark.parametrize(("crashes", "image"), [(1, "v2"), (2, "v1")])
def test_a_late_crash_keeps_the_update_open_and_a_second_one_fails_it(
    crashes: int, image: str
) -> None:
    scene = Scene(release("v1"))
    update = release("v2", action=ROLLBACK)
    slowly = msgspec.structs.replace(update.update_config, delay=4 * SECOND)
    scene.ship(msgspec.structs.replace(update, update_config=slowly))
    for _ in range(crashes):
        scene.pass_time(10)
        assert (scene.state(), good_image(scene)) == (UpdateState.UPDATING, "v1")
        scene.kill(scene.running()[0])
    scene.pass_time(30)
    assert (scene.images(), good_image(scene)) == ([image] * 3, image)
