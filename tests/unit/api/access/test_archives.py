"""A token imports and exports only what a service of its stack could mount."""

import pytest

from tests.unit.api.access.parts import Client

CREATE = "POST /swarmd/operations"


@pytest.mark.parametrize("action", ["import", "export"])
async def test_only_own_and_granted_volumes_on_workers_are_copied(
    root: Client, action: str
) -> None:
    shop = root.of()
    new = {
        "Action": action,
        "Slot": "shop_new",
        "Volume": "shop_x",
        "Undeployed": True,
        "Node": "n2",
    }
    for slot in ("bank_db", "bank_data", "bank_data-before-20260101T000000Z"):
        assert (await shop.ask(CREATE, {"Action": action, "Slot": slot})).status == 404
    assert (await shop.ask(CREATE, new | {"Slot": "bank_new"})).status == 404
    assert "grant volume=bank_old" in await shop.refused(CREATE, new | {"Volume": "bank_old"})
    assert "grant managers" in await shop.refused(CREATE, new | {"Node": "n1"})
    for constraint in ("node.labels.swarmd.home.bank_db.1==yes", "node.hostname NEAR bank_db"):
        assert "service=bank_db" in await shop.refused(CREATE, new | {"Constraints": [constraint]})
    await shop.ok(CREATE, new)
    await shop.ok(CREATE, {"Action": action, "Slot": "shop_db"})

    granted = new | {"Slot": "shop_pg", "Volume": "pgdata"}
    run = (await root.of(grants="volume=pgdata").ok(CREATE, granted))["ID"]
    if action == "export":
        line = f"GET /swarmd/operations/{run}/archive"
        assert "grant volume=pgdata" in await shop.refused(line)
