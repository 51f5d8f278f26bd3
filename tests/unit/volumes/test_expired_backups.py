"""An expired stack takes its own backups along, and no others."""

import json

import pytest
from msgspec.structs import replace

from swarmd.sim.workloads.client import Client
from swarmd.sim.workloads.data import set_up_backups
from tests.unit.stacks.conftest import shop  # noqa: F401
from tests.unit.stacks.simulated import Shop
from tests.unit.stacks.test_expiry import _list_volumes  # noqa: F401

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("has_outside_data", [False, True])
def test_backups_go_with_the_data(shop: Shop, has_outside_data: bool) -> None:  # noqa: F811
    world = shop.swarm.world
    shop.swarm.loop.run_until_complete(set_up_backups(Client(world), shop.swarm.first))
    labels = {"swarmd.backup": "@yearly", "swarmd.backup-mode": "live"}
    mounts = ["data:/data", *["other:/other"] * has_outside_data]
    db = {"image": "busybox", "volumes": mounts, "deploy": {"labels": labels}}
    volumes = {"data": {}, "other": {"name": "other"}} if has_outside_data else {"data": {}}
    file = shop.folder / "compose.yaml"
    file.write_text(json.dumps({"services": {"db": db}, "volumes": volumes}))
    shop.ok(f"up -d -p shop --pull never -f {file} --ttl 1h")
    shop.wait(10)
    shop.ok("volume backup shop_db")
    (location,) = (name for name in world.storage.snapshots if name.endswith("/shop_db"))
    own = list(world.storage.snapshots[location])
    earlier = replace(own[0], id="0" * 64, at=1)
    world.storage.snapshots[location].insert(0, earlier)
    shop.ok("stack ttl shop 1s")
    shop.wait(40)
    assert not shop.view.expiries()
    assert world.storage.snapshots[location] == [earlier, *own * has_outside_data]
