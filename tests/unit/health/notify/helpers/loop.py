"""The helpers of `test_loop` that other tests use too."""

from tests.unit.stacks.simulated import Shop

CREATE = "service create -d --no-resolve-image --name"


def address(name: str) -> str:
    return f"json://user:hunter2@hooks.test/{name}"


def add(shop: Shop, name: str = "ops", flags: str = "") -> None:
    shop.ok(f"notify add {flags} {name} {address(name)}")


def got(shop: Shop, name: str = "ops"):
    return [one for _, one in shop.swarm.world.notifier.received.get(address(name), ())]


def titles(shop: Shop, name: str = "ops") -> list[str]:
    return [one.title.removeprefix("swarmd: ") for one in got(shop, name)]


def change_leader(shop: Shop) -> None:
    """The leader's swarmd is killed, and started again."""
    world = shop.swarm.world
    leader = next(one for one in world.machines if one.manager and one.manager.is_leader())
    world.kill(leader)
    shop.wait(3)
    shop.revive(leader)
    shop.wait(5)
