"""An expired stack takes the copies of its mirrors along."""

import asyncio
import json

import pytest

from swarmd.volumes.mirrors.retention import Retention
from tests.unit.stacks.conftest import shop  # noqa: F401
from tests.unit.stacks.helpers.expiry import _list_volumes, list_remains  # noqa: F401
from tests.unit.stacks.simulated import Shop

pytestmark = pytest.mark.slow


def test_a_mirrored_preview_leaves_nothing(shop: Shop, monkeypatch) -> None:  # noqa: F811
    """The mirror's node is slow to turn its last snapshot into a volume."""

    async def end_late(retention: Retention, superseded: list[str]) -> None:
        await asyncio.sleep(20)
        await end(retention, superseded)

    end = Retention.end
    machines = shop.swarm.world.machines
    monkeypatch.setattr(Retention, "end", end_late)
    for host in machines:
        host.engine.has_pool = True
    shop.wait(10)
    labels = {"swarmd.mirror": "10s", "swarmd.failover-max-loss": "1m"}
    db = {"image": "busybox", "volumes": ["data:/data"], "deploy": {"labels": labels}}
    file = shop.folder / "compose.yaml"
    file.write_text(json.dumps({"services": {"db": db}, "volumes": {"data": {}}}))
    command = f"up -d -p shop --pull never -f {file} --ttl 1h"
    shop.ok(command)
    shop.wait(12)
    assert [bool(mirror.copy) for mirror in shop.view.mirrors().values()] == [True]
    shop.ok("stack ttl shop 1s")
    shop.wait(60)
    view = shop.view
    assert list_remains(shop) == set()
    assert not any((view.expiries(), view.mirrors(), view.failovers(), view.volumes()))
    assert not any(node.spec.labels for node in view.nodes().values())
    assert not any("shop" in path for host in machines for path in host.engine.directories)
    shop.ok(command)
