"""No old image returns by itself to a project's migrated data, and every other way back warns."""

from typing import Any

import pytest

from tests.unit.stacks.helpers.bad_up import DATA, run
from tests.unit.stacks.helpers.deployments import deploy
from tests.unit.stacks.simulated import Shop

pytestmark = pytest.mark.slow

WARNING = "may have migrated"


def db(image: str, action: str = "", **more: object) -> dict[str, Any]:
    keys = {"deploy": {"update_config": {"failure_action": action}}} if action else {}
    return {"image": image, "volumes": ["/srv/db:/data"], **keys, **more}


def test_up_says_why_its_failure_action_stays_and_which_label_rolls_back(shop: Shop) -> None:
    assert run(shop, db=db("app:1", "rollback", **DATA), web={}).code == 0
    ran = run(shop, db=db("app:1", "rollback", **DATA), web={"image": "broken:1", "restart": "no"})
    assert "add the label swarmd.auto-rollback=no" in ran.err
    ran = run(shop, db=db("broken:2", "rollback", **DATA), web={})
    assert (ran.code, "not rolled back, because db has started" in ran.err) == (1, True), ran
    assert "service rollback" not in shop.ok("service explain shop_db")


@pytest.mark.parametrize("action", ["", "rollback"])
def test_an_atomic_deployment_takes_data_back_only_if_the_file_asks(shop: Shop, action) -> None:
    assert deploy(shop, {"db": db("app:1", action)}).code == 0
    ran = deploy(shop, {"db": db("broken:2", action)}, "--atomic")
    assert (ran.code, "may have migrated" in ran.err) == (1, True), ran
    assert shop.specs()["shop_db"].image == ("app:1" if action else "broken:2")


def test_each_rollback_by_hand_warns_if_it_changes_the_image(shop: Shop) -> None:
    for keys in (db("app:1"), db("app:1", command="new")):
        assert deploy(shop, {"db": keys}).code == 0
    stack = "stack rollback --no-resolve-image shop 1"
    for command in ("service rollback --dry-run shop_db", f"{stack} --dry-run"):
        assert "migrated" not in shop(command).err
    for command in ("service rollback", "service rollback --last-good", "service abort"):
        assert deploy(shop, {"db": db("broken:2")}).code == 1
        assert WARNING in shop(f"{command} shop_db").err
    assert WARNING in " ".join(shop.ok("history").split())
    assert deploy(shop, {"db": db("app:2")}).code == 0
    assert WARNING in shop(f"{stack} --dry-run").err
    shop.ok("stack rm shop")
    shop.wait(5)
    assert WARNING in shop(f"{stack} --dry-run").err
