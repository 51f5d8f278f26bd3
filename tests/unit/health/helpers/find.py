"""The helpers of `test_find` that other tests use too."""

import json

from swarmd.health.find import find
from swarmd.health.problem import Facts
from swarmd.sim.fakes.crypto import SimCrypto
from tests.unit.stacks.simulated import Shop

CREATE = "service create -d --no-resolve-image --name"


def listed(shop: Shop) -> list[str]:
    """Effects are indented."""
    found = json.loads(shop("status --json").out)
    return [f"{'  ' * bool(one['Follows'])}{one['Severity']}: {one['Title']}" for one in found]


def only(shop: Shop) -> dict[str, str]:
    (problem,) = json.loads(shop("status --json").out)
    return problem


def found(shop: Shop, later: int = 0, **facts):
    now = shop.swarm.second.daemon.now() + later
    return find(shop.view, Facts(**facts), SimCrypto(bytes), now)
