"""How long `swarmd up` waits, and what its dry run says of an image that is not built."""

import json

import pytest

from tests.unit.cli.conftest import Ran
from tests.unit.stacks.helpers.deployments import images
from tests.unit.stacks.simulated import Shop

pytestmark = pytest.mark.slow

DEPLOY = {"replicas": 2, "update_config": {"failure_action": "rollback", "monitor": "20s"}}


def up(shop: Shop, flags: str = "", **web: object) -> Ran:
    file = shop.folder / "compose.yaml"
    file.write_text(json.dumps({"services": {"web": {"deploy": DEPLOY, **web}}}))
    return shop(f"up -p shop --pull never -f {file} {flags}")


@pytest.fixture
def running(shop: Shop) -> Shop:
    assert up(shop, image="busybox:1").code == 0
    return shop


@pytest.mark.parametrize("flags", ["", "--detach --wait"])
def test_up_waits_for_the_monitor_period(running: Shop, flags: str) -> None:
    began = running.swarm.loop.now
    assert "Revision 2 is deployed." in up(running, flags, image="busybox:2").out
    assert running.swarm.loop.now - began > 20


def test_a_detached_up_ends_when_all_new_tasks_run_and_the_leader_watches_on(running: Shop) -> None:
    began = running.swarm.loop.now
    ran = up(running, "--detach", image="busybox:2")
    view = running.swarm.first.daemon.view()  # the leader's: a follower learns of a commit later
    tasks = [one for one in view.tasks() if one.is_wanted and one.is_running]
    assert (ran.code, [view.spec_of(one).image for one in tasks]) == (0, ["busybox:2"] * 2)
    assert "Revision 2 has started" in ran.out
    assert "still watches" in ran.out
    assert running.swarm.loop.now - began < 20
    task = tasks[0]
    [host] = (one for one in running.swarm.world.machines if one.node_id == task.node_id)
    host.engine.exited(task.status.container.container_id, 1)
    running.wait(20)
    assert images(running) == ["busybox:1"] * 2


def test_a_detached_up_reports_a_failure_that_comes_before_all_tasks_run(running: Shop) -> None:
    ran = up(running, "--detach", image="broken:2")
    assert (ran.code, "rolled back to busybox:1, 2/2 running" in ran.err) == (1, True)


def test_a_dry_run_says_that_a_new_image_is_not_built_yet(shop: Shop) -> None:
    (shop.folder / "Dockerfile").write_text("FROM busybox")
    assert "+ service web: built here, 2 replicas" in up(shop, "--dry-run", build=".").out
    assert (
        "+ image: swarmd.invalid/shop/web (not built yet)\n"
        in up(shop, "--dry-run --verbose", build=".").out
    )
