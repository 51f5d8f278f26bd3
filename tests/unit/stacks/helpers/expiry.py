"""The helpers of `test_expiry` that other tests use too."""

import pytest

from tests.unit.stacks import simulated
from tests.unit.stacks.simulated import Shop


@pytest.fixture(autouse=True)
def _list_volumes(shop: Shop, monkeypatch) -> None:
    serve_volumes(shop, monkeypatch)


def serve_volumes(shop: Shop, monkeypatch) -> None:
    monkeypatch.setattr(
        simulated,
        "_no_volumes",
        lambda request: shop.swarm.second.daemon.volumes.of_nodes(request),  # noqa: PLW0108 - daemons restart
    )


def list_remains(shop: Shop) -> set[str]:
    volumes = {name for host in shop.swarm.world.machines for name in host.engine.volumes}
    return (volumes | shop.state().keys()) - {"ingress"}
