"""A secret or config stays while an unfinished update needs it."""

import pytest

from swarmd.api.writes import payload as decide_payload
from swarmd.api.writes import service as decide_service
from swarmd.errors import InvalidArgumentError
from swarmd.model.service import UpdateState
from swarmd.model.spec import (
    ConfigReference,
    ContainerSpec,
    FileTarget,
)
from swarmd.store.entry import Kind
from tests.unit.dispatcher.scene import ROLLBACK, Scene, release


def using(name, image, replicas=2, **parts):
    file = ConfigReference(config_id=name, config_name=name, file=FileTarget(name="/site"))
    made = ContainerSpec(image=image, configs=(file,))
    return release(image, replicas, container_spec=made, **parts)


def start_with_old(replicas=2):
    scene = Scene()
    for name in ("old", "new"):
        scene.edit(name, name)
    scene.ship(using("old", "v1", replicas))
    scene.pass_time(30)
    return scene


def remove(scene, name):
    scene.write(decide_payload.remove(Kind.CONFIG, name))


def check_stays(scene, name):
    with pytest.raises(InvalidArgumentError, match=r"(?s)unfinished update.*service explain web"):
        remove(scene, name)


def test_a_cleanup_right_after_a_bad_release_leaves_the_way_back():
    scene = start_with_old()
    bad = using("new", "bad", action=ROLLBACK)
    decide = decide_service.update("web", scene.tables.index, bad, "", auth_from="spec")
    scene.commit(*decide(scene.tables.view(), scene.now))
    check_stays(scene, "old")  # the leader has not begun the update yet
    scene.think()
    check_stays(scene, "old")
    scene.pass_time(30)
    assert (scene.state(), scene.images()) == (UpdateState.ROLLBACK_COMPLETED, ["v1", "v1"])
    remove(scene, "new")


def test_the_last_good_version_keeps_its_config_through_several_failed_updates():
    scene = start_with_old(replicas=1)
    for image in ("bad1", "bad2"):
        scene.ship(using("new", image, 1))
        scene.pass_time(30)
        assert scene.state() is UpdateState.PAUSED
        check_stays(scene, "old")
    scene.remove("web")  # as `docker stack rm` does first
    remove(scene, "old")


@pytest.mark.parametrize("replicas", [0, 2, None])
def test_the_old_config_goes_once_a_rotation_has_completed(replicas):
    scene = start_with_old(replicas)
    scene.ship(using("new", "v1", replicas))
    scene.pass_time(6)
    remove(scene, "old")
