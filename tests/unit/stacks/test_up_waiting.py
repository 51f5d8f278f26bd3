"""`swarmd up` learns of each step when it happens, and tells the address before it ends."""

import pytest

from swarmd.client.http import ApiError, Client
from swarmd.model.settings import AUTOSCALE, MAX, MIN
from tests.unit.stacks.helpers.bad_up import PORT, deploy, list_running, run
from tests.unit.stacks.simulated import Shop

pytestmark = pytest.mark.slow

ADDRESS = ":8080 → 8000/tcp"
WATCHING = "Watching them"


def test_the_address_is_printed_once_when_the_tasks_are_ready(shop: Shop) -> None:
    out = deploy(shop, web=PORT).out
    assert out.rindex(ADDRESS) < out.index(WATCHING) < out.index("is deployed")
    for command in ("up", "up --detach --force-recreate"):
        out = deploy(shop, command).out
        assert (out.count(ADDRESS), WATCHING in out) == (1, False)


def test_no_address_is_printed_for_tasks_that_do_not_start(shop: Shop) -> None:
    nowhere = {"placement": {"constraints": ["node.labels.absent==yes"]}}
    ran = run(shop, "up --timeout 2s", web={**PORT, "deploy": nowhere})
    assert (ran.code, ADDRESS in ran.out) == (1, False), ran


def test_no_address_is_printed_for_a_service_without_tasks(shop: Shop) -> None:
    assert ADDRESS not in deploy(shop, "up --scale web=0", web=PORT, other={}).out
    assert ADDRESS in deploy(shop, "up --scale web=1").out
    assert ADDRESS not in deploy(shop, "up --scale web=0").out
    assert ADDRESS in deploy(shop, "up --scale web=1").out
    shop.ok("-p shop stop web")
    assert ADDRESS not in deploy(shop, "up other").out


def test_a_global_service_has_an_address(shop: Shop) -> None:
    assert ADDRESS in deploy(shop, web={**PORT, "deploy": {"mode": "global"}}).out


def test_a_sleeping_service_keeps_its_address_unless_it_is_stopped(shop: Shop) -> None:
    asleep = {"replicas": 0, "labels": {AUTOSCALE: "connections=10", MIN: "0", MAX: "2"}}
    assert ADDRESS in deploy(shop, web={**PORT, "deploy": asleep}, other={}).out
    assert len(list_running(shop)) == 1
    shop.ok("-p shop stop web")
    assert ADDRESS not in deploy(shop, "up other").out


def test_the_leader_holds_its_answer_until_something_changes(shop: Shop) -> None:
    client = Client("unix:///simulated")
    target = "/swarmd/stacks/shop/progress"

    def wait_for_change() -> tuple[bool, float]:
        index = client.get(target)["Index"]
        began = shop.swarm.loop.now
        newer = client.get(target, {"after": str(index)})["Index"]
        return newer > index, shop.swarm.loop.now - began

    deploy(shop, web={})
    assert wait_for_change() == (False, pytest.approx(0.5, abs=0.1))
    [task] = shop.view.tasks()
    [host] = (host for host in shop.swarm.world.machines if host.node_id == task.node_id)
    host.engine.missed_events = 0
    shop.swarm.loop.call_later(0.1, host.engine.exited, task.status.container.container_id, 1)
    has_changed, waited_s = wait_for_change()
    assert has_changed
    assert waited_s < 0.5
    with pytest.raises(ApiError, match="invalid after"):
        client.get(target, {"after": "soon"})
