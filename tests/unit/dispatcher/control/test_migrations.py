"""Whether a failed update goes back to data that its image has run on."""

import pytest
from msgspec.structs import replace

from swarmd.api.writes.verdict import weigh
from swarmd.dispatcher.control.rollback import judge_rollback
from swarmd.model.deployment.project import COMPOSE
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.routing.routes import CANARY_VERDICT, ROUTE
from swarmd.model.service import Figures, UpdateState
from swarmd.model.settings import CANARY, DEPENDS_ON
from swarmd.model.spec import ContainerSpec, FailureAction, Mount, ServiceSpec
from tests.unit.dispatcher.control.helpers.data import ANONYMOUS, start, with_data
from tests.unit.dispatcher.scene import PAUSE, ROLLBACK, Scene, release

DATA = Mount(type="bind", source="/srv/data", target="/data")
PROJECT = {COMPOSE: "yes"}
RISK = "may have migrated"


def make(
    image: str, labels: dict[str, str], action: FailureAction = ROLLBACK, *, has_data: bool = True
) -> ServiceSpec:
    container = ContainerSpec(image=image, mounts=(DATA,) if has_data else ())
    return release(image, 1, action=action, container_spec=container, labels=labels)


@pytest.mark.parametrize(
    ("labels", "has_data", "images", "is_told"),
    [({}, True, ["app"], True), (PROJECT, True, [], True), (PROJECT, False, ["app"], False)],
)
def test_a_failure_action_spares_only_a_projects_data(labels, has_data, images, is_told):
    scene = Scene(make("app", labels, has_data=has_data))
    scene.ship(make("bad", labels, has_data=has_data))
    scene.pass_time(30)
    status = scene.service().update_status
    assert (scene.images(), status.state.is_paused) == (images, not images)
    assert (RISK in status.message, RISK in status.failure.cause) == (is_told, is_told)


@pytest.mark.parametrize("is_guarded", [False, True])
def test_nothing_brings_the_old_image_to_a_service_that_does_not_ask(is_guarded):
    scene = Scene(make("app", {}, PAUSE))
    scene.started.clear()
    scene.ship(make("bad", {}, PAUSE))
    scene.pass_time(60)
    ruling = judge_rollback(scene.tables, scene.service(), is_guarded=is_guarded)
    assert (ruling.to, RISK in ruling.objection) == (None, True)
    assert scene.started == {("web", "bad")}


@pytest.mark.parametrize(
    ("image", "other_image", "stays"),
    [("new", "cache", False), ("new", "cache:2", True), ("app", "cache:2", False)],
)
def test_another_writer_counts_only_if_both_change_their_image(image, other_image, stays):
    labels = PROJECT | {NAMESPACE_LABEL: "shop"}
    scene = Scene(make("app", labels), replace(make("cache", labels), name="other"))
    scene.ship(replace(make(other_image, labels), name="other"))
    scene.pass_time(30)
    container = ContainerSpec(image=image, mounts=(DATA,), env=("A=1",))
    waiting = labels | {DEPENDS_ON: "missing"}  # so that it does not start
    scene.ship(release(image, 1, container_spec=container, labels=waiting))
    ruling = judge_rollback(scene.tables, scene.service(), is_guarded=False)
    assert ("other has started" in ruling.objection, ruling.to is None) == (stays, stays)


def test_no_new_slot_of_a_project_gets_the_old_image_either():
    scene = Scene(make("app", PROJECT))
    scene.ship(make("bad", PROJECT))
    scene.pass_time(10)
    scene.started.clear()
    scene.scale(2)
    scene.pass_time(10)
    assert scene.started == {("web", "bad")}


@pytest.mark.parametrize(
    ("labels", "state"), [({}, UpdateState.ROLLBACK_STARTED), (PROJECT, UpdateState.PAUSED)]
)
def test_the_verdict_on_a_canary_follows_the_same_rule(labels, state):
    labels = labels | {ROUTE: "a.test:80", CANARY: "50%", CANARY_VERDICT: "5s"}
    scene = Scene(make("app", labels))
    scene.ship(make("new", labels))
    scene.pass_time(30)
    grown = {
        address: Figures(requests=100, errors=100 if task.spec_version > 1 else 0)
        for task in scene.running("web")
        for attachment in task.attachments
        for address in attachment.addresses
    }
    [change] = weigh(scene.tables, scene.service(), grown, scene.now)
    status = change.record.update_status
    assert (status.state, RISK in status.message) == (state, True)
    assert CANARY_VERDICT in status.message


def test_an_images_volume_that_the_service_keeps_counts_as_its_data():
    cluster = start(with_data(1, ANONYMOUS, image="app:1"))
    cluster.deploy(with_data(1, ANONYMOUS, image="app:2"))
    cluster.pass_time(1)
    cluster.crash()
    cluster.pass_time(1)
    view = cluster.tables.view()
    assert RISK in judge_rollback(view, view.service_named("web"), is_guarded=True).objection
    assert [view.spec_of(task).image for task in cluster.running()] == ["app:2"]
