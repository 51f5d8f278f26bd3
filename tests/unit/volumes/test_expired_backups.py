"""An expired stack takes its own backups along, and no others."""

import json

import pytest
from msgspec.structs import replace

from swarmd.api.writes import ttl
from swarmd.model.deployment.stack import Expiry
from swarmd.model.spec import SECOND
from swarmd.ports.volumes import Snapshot
from swarmd.sim.workloads.client import Client
from swarmd.sim.workloads.data import set_up_backups
from tests.unit.stacks.conftest import shop  # noqa: F401
from tests.unit.stacks.helpers.expiry import _list_volumes  # noqa: F401
from tests.unit.stacks.simulated import Shop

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


def back_up(shop: Shop, flags: str = "") -> list[Snapshot]:  # noqa: F811
    """Deploy a database, and return the content of its repository after a backup."""
    world = shop.swarm.world
    shop.swarm.loop.run_until_complete(set_up_backups(Client(world), shop.swarm.first))
    labels = {"swarmd.backup": "@yearly", "swarmd.backup-mode": "live"}
    db = {"image": "busybox", "volumes": ["data:/data"], "deploy": {"labels": labels}}
    file = shop.folder / "compose.yaml"
    file.write_text(json.dumps({"services": {"db": db}, "volumes": {"data": {}}}))
    shop.ok(f"up -d -p shop --pull never -f {file} {flags}")
    shop.wait(10)
    shop.ok("volume backup shop_db")
    return list(list_snapshots(shop, "shop_db"))


def list_snapshots(shop: Shop, service: str) -> list[Snapshot]:  # noqa: F811
    repositories = shop.swarm.world.storage.snapshots
    return next(own for name, own in repositories.items() if name.endswith(f"/{service}"))


def test_a_preview_that_never_starts_spares_the_backups_of_an_earlier_stack(shop: Shop) -> None:  # noqa: F811
    saved = back_up(shop)
    shop.ok("stack rm --detach=false shop")
    shop.wait(10)
    for host in shop.swarm.world.machines:
        host.engine.volumes.clear()
    for node in shop.view.nodes().values():
        for label in node.spec.labels:
            shop.ok(f"node update --label-rm {label} {node.id}")
    # As `up --ttl` does before a build, which may fail.
    shop.call("POST", "/swarmd/stacks/shop/expiry", body={"TTL": 5 * SECOND})
    shop.wait(30)
    assert not shop.view.expiries()
    assert list_snapshots(shop, "shop_db") == saved
    assert shop.view.stacks()["shop"]


def test_a_service_outside_the_stack_keeps_its_backups(shop: Shop) -> None:  # noqa: F811
    back_up(shop, "--ttl 1h")
    flags = "--sticky --backup @yearly --backup-mode live --mount src=ledger,dst=/data"
    shop.ok(f"service create -d --name shop_ledger {flags} busybox")
    shop.wait(10)
    shop.ok("volume backup shop_ledger")
    shop.ok("service rm shop_ledger")
    shop.ok("stack ttl shop 1s")
    shop.wait(40)
    assert not shop.view.expiries()
    assert [len(list_snapshots(shop, name)) for name in ("shop_db", "shop_ledger")] == [0, 1]


def test_a_preview_without_its_time_of_creation_keeps_its_backups(shop: Shop, monkeypatch) -> None:  # noqa: F811
    with monkeypatch.context() as patch:
        patch.setattr(ttl, "Expiry", lambda **fields: Expiry(id=fields["id"]))
        saved = back_up(shop, "--ttl 1h")
    shop.ok("stack ttl shop 1s")
    shop.wait(40)
    assert not shop.view.expiries()
    assert list_snapshots(shop, "shop_db") == saved
