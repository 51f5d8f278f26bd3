"""A command whose release another client has replaced does not report success."""

import pytest

from tests.unit.stacks.helpers.bad_up import run
from tests.unit.stacks.helpers.deployments import deploy
from tests.unit.stacks.simulated import Shop

pytestmark = pytest.mark.slow

UPDATE = "service update --no-resolve-image shop_web --image"
SUPERSEDED = "was superseded by a later change of shop_web"


def interrupt(shop: Shop, command: str) -> None:
    """Run it once, while the next command waits."""
    commands = [command]
    shop.meanwhile = lambda: commands and shop.ok(commands.pop())


def test_a_deployment_is_superseded_by_other_tasks_but_not_by_scaling(shop: Shop):
    interrupt(shop, "service scale -d shop_web=2")
    assert deploy(shop, {"web": {}}).code == 0

    interrupt(shop, f"{UPDATE} app:3 -d")
    ran = deploy(shop, {"web": {"image": "app:2"}})
    assert (ran.code, f"Revision 3 {SUPERSEDED}" in ran.err) == (1, True), ran

    shop.deploy({"web": {"image": "app:4"}})
    interrupt(shop, f"{UPDATE} app:5 -d")
    ran = deploy(shop, {"web": {"image": "app:4"}})
    assert (ran.code, f"The deployment {SUPERSEDED}" in ran.err) == (1, True), ran

    interrupt(shop, f"{UPDATE} app:7 -d")
    ran = shop(f"{UPDATE} app:6")
    assert (ran.code, SUPERSEDED in ran.err) == (1, True), ran

    interrupt(shop, "service rm shop_web")
    assert SUPERSEDED in deploy(shop, {"web": {"image": "app:8"}}).err


def test_up_is_superseded_by_an_update_of_its_service(shop: Shop):
    assert run(shop, web={}).code == 0
    interrupt(shop, f"{UPDATE} app:3 -d")
    ran = run(shop, web={"image": "app:2"})
    assert (ran.code, SUPERSEDED.replace("shop_", "") in ran.err) == (1, True), ran
    assert "superseded" in shop.history("Outcome")


@pytest.mark.parametrize("is_first", [True, False])
def test_an_overtaken_up_does_not_report_the_other_as_its_own(shop: Shop, is_first: bool):
    def overtake() -> None:
        shop.meanwhile = lambda: None
        assert run(shop, web={"image": "broken:3", "restart": "no"}).code == 1

    for machine in shop.swarm.world.machines:
        machine.engine.missed_events = 0
    assert is_first or run(shop, web={}).code == 0
    shop.meanwhile = overtake
    ran = run(shop, web={"image": "app:2"})
    assert (ran.code, "was superseded" in ran.err) == (1, True), ran
    assert not any(
        word in ran.out + ran.err for word in ("failed:", "running app:", "restart policy")
    ), ran
