"""A lost quorum, and a witness, in a simulated swarm."""

from functools import partial
from types import SimpleNamespace

import pytest

from swarmd.images.keeping import Keeping
from swarmd.model.node import Role
from tests.unit.daemon.swarm import Swarm
from tests.unit.health.notify.helpers.loop import CREATE, add, got, titles
from tests.unit.stacks.simulated import Shop, simulated

pytestmark = pytest.mark.slow

LOST = "h2 has lost the quorum: it reaches 1 of 3 managers"


@pytest.fixture
def shop(tmp_path):
    with simulated(1, tmp_path) as shop:
        add(shop)
        yield shop


def find_leader(shop: Shop):
    machines = shop.swarm.world.machines
    return next((one for one in machines if one.manager and one.manager.is_leader()), None)


def test_a_lone_manager_tells_once_across_its_restarts_and_says_when_it_is_over(shop):
    world = shop.swarm.world
    (first, second, third) = shop.swarm.world.machines
    add(shop, "team", "--stack other")
    add(shop, "muted")
    shop.ok("notify mute --for 1h muted")
    shop.ok(f"{CREATE} db --sticky --move-after 30s --stop-grace-period 1s busybox")
    shop.wait(10)
    for machine in (first, second, third):
        world.kill(machine, power=machine is not second)
    for _ in range(2):  # after a restart, its store lacks the receivers
        shop.revive(second)
        shop.wait(100)
        world.kill(second)
    (message,) = got(shop)
    assert (titles(shop), message.kind) == ([LOST], "failure")
    assert "it does not reach h1, h3" in message.body
    assert "Because of it: db.1 on h" in message.body
    for machine in (first, second, third):
        shop.revive(machine)
    shop.wait(200)
    assert titles(shop) == [LOST, f"resolved: {LOST}"]
    assert (got(shop, "team"), got(shop, "muted")) == ([], [])
    assert "Nothing is wrong" in shop.ok("status")


def test_of_two_remaining_managers_one_tells(tmp_path, monkeypatch):
    monkeypatch.setattr("tests.unit.stacks.simulated.Swarm", partial(Swarm, hosts=5))
    with simulated(1, tmp_path) as shop:
        add(shop)
        world = shop.swarm.world
        for machine in world.machines[3:]:
            world.loop.run_until_complete(shop.swarm.join(machine, Role.MANAGER))
        shop.wait(10)
        for machine in world.machines[2:]:
            world.kill(machine, power=True)
        shop.wait(130)
        (title,) = titles(shop)
        assert title.endswith("has lost the quorum: it reaches 2 of 5 managers")
        for machine in world.machines[2:]:
            shop.revive(machine)
        shop.wait(100)
        assert titles(shop) == [title, f"resolved: {title}"]


def test_a_manager_that_lacks_only_the_leader_leaves_the_report_to_it(shop):
    leader = find_leader(shop)
    other = next(machine for machine in shop.swarm.world.machines if machine is not leader)
    shop.swarm.world.fabric.cut |= {(leader.name, other.name), (other.name, leader.name)}
    shop.wait(100)
    assert [title for title in titles(shop) if "reaches" in title] == []


def test_a_short_loss_is_not_told(shop):
    world = shop.swarm.world
    (first, _, third) = shop.swarm.world.machines
    for machine in (first, third):
        world.kill(machine)
    shop.wait(15)
    for machine in (first, third):
        shop.revive(machine)
    shop.wait(120)
    assert titles(shop) == []


def make_witness(shop: Shop, machine) -> None:
    shop.ok(f"node update --availability drain --label-add swarmd.witness=yes {machine.name}")
    shop.wait(5)


def test_a_witness_leads_only_until_another_manager_can(shop):
    witness = find_leader(shop)
    make_witness(shop, witness)
    for _ in range(4):
        leader = find_leader(shop)
        assert leader not in (None, witness)
        shop.swarm.world.kill(leader)
        shop.wait(5)
        assert find_leader(shop) not in (None, witness)
        shop.revive(leader)
        shop.wait(5)
    assert witness.name not in shop.ok("swarm transfer-leadership")


def test_a_witness_is_missed_like_a_node_that_is_not_drained(shop):
    make_witness(shop, shop.swarm.third)
    assert "Nothing is wrong" in shop.ok("status")
    shop.swarm.world.kill(shop.swarm.third, power=True)
    shop.wait(45)
    assert [(one.title, one.kind) for one in got(shop)] == [("swarmd: h3 is down", "failure")]


@pytest.mark.parametrize(("uploaded_to", "kept_on"), [("h1", "h1 h2"), ("h3", "h1 h2 h3")])
def test_a_witness_gets_no_built_image_but_passes_an_upload_on(shop, uploaded_to, kept_on):
    class Copying(Keeping):
        async def _list_on_nodes(self, _view, nodes, only):
            return {node.id: {only} if node.hostname == uploaded_to else set() for node in nodes}

        async def _copy(self, *_):
            return ""

    make_witness(shop, shop.swarm.third)
    own = SimpleNamespace(node_id=shop.swarm.first.node_id)
    spreading = Copying(None, lambda: own, None, None).spread(shop.view, ["image"])
    assert shop.swarm.loop.run_until_complete(spreading)["image"].nodes == kept_on.split()
