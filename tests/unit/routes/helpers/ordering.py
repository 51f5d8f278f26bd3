"""The helpers of `test_ordering` that other tests use too."""

from tests.unit.routes.helpers.swarm import proxies
from tests.unit.stacks.simulated import Shop

ON = "swarm update --acme-directory https://ca.test/ --acme-email ops@example.com"


def shown(shop: Shop, host: str = "a.test") -> set[str]:
    """The orders whose certificates the proxies have; a number stands for the swarm's CA."""
    tables = [proxy.table for proxy in proxies(shop)]
    found = {one.pem.split()[3] for t in tables for one in t.certificates if one.host == host}
    return {one if one.startswith("order") else "swarm CA" for one in found}


def replace_leader(shop: Shop) -> None:
    world = shop.swarm.world
    (leader,) = (one for one in world.machines if one.manager and one.manager.is_leader())
    shop.swarm.loop.call_soon(lambda: world.kill(leader, power=True))
    shop.swarm.loop.call_later(5, world.revive, leader)
    shop.wait(30)
