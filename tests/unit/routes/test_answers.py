"""What clients get from a route in a simulated swarm, and what swarmd makes of it."""

import itertools
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from swarmd.ports.traffic import Ending
from tests.unit.routes.test_swarm import proxies
from tests.unit.stacks.simulated import Shop, simulated
from tests.unit.stacks.test_deployments import deploy

pytestmark = pytest.mark.slow

WEB = {"image": "busybox:1", "deploy": {"replicas": 3, "labels": {"swarmd.route": "shop.test:80"}}}


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Shop]:
    with simulated(1, tmp_path) as made:
        assert deploy(made, {"web": WEB, "db": {"image": "busybox:1"}}).code == 0
        made.wait(5)
        yield made


class Visitor:
    """Asks the nodes in turn, from now on."""

    def __init__(self, shop: Shop, interval_s: float = 1, **options: str) -> None:
        self._shop, self._interval_s, self._options = shop, interval_s, options
        self._proxies = itertools.cycle(proxies(shop))
        self.respond: Callable[[str], int | Ending | None] = lambda _: 200
        self.statuses: list[int] = []
        shop.swarm.loop.call_soon(self._ask)

    def _ask(self) -> None:
        self.statuses.append(
            next(self._proxies).request("shop.test", self.respond, **self._options)
        )
        self._shop.swarm.loop.call_later(self._interval_s, self._ask)


def find_leader(shop: Shop):
    machines = shop.swarm.world.machines
    return next(machine for machine in machines if machine.daemon.node.manager.leading)


def test_the_leader_counts_each_request_once_and_writes_nothing(shop: Shop):
    manager, visitor = find_leader(shop).daemon.node.manager, Visitor(shop)
    writes = []
    manager.store.watch(writes.append)
    shop.wait(40)
    tasks = manager.leading.traffic.windows.sum_by_task(shop.view.service_named("shop_web").id, 0)
    assert 0 <= len(visitor.statuses) - sum(tally.successes for tally in tasks.values()) <= 3
    assert (len(tasks), writes) == (3, [])
