"""The helpers of `test_swarm` that other tests use too."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from swarmd.ports.proxy import ProxyRoute
from swarmd.sim.fakes.proxy import ProxyState
from tests.unit.stacks.simulated import Shop, simulated

USER = "ann:$2y$05$" + "a" * 53


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Shop]:
    with simulated(1, tmp_path) as made:
        yield made


def proxies(shop: Shop) -> list[ProxyState]:
    return [machine.host.proxy for machine in shop.swarm.world.machines]


def routes(shop: Shop) -> dict[str, ProxyRoute]:
    return {route.key[1]: route for route in proxies(shop)[0].table.routes}


def do(shop: Shop, *lines: str, wait_s: float = 5) -> None:
    for line in lines:
        shop.ok(line)
    shop.wait(wait_s)


def create(name: str, options: str) -> str:
    return f"service create -d --no-resolve-image --name {name} {options} busybox"


def tasks(shop: Shop) -> set[str]:
    return {task.id for task in shop.view.tasks() if task.is_running and task.is_wanted}
