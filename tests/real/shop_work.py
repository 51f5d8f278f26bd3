"""Planned work on the shop, as the manual describes it.  None of it may cause a message."""

import itertools

from tests.real.shop import Fault, Shop

_versions = itertools.count(1)


def run(shop: Shop, *argv: str, by: int = 1) -> None:
    """Run a command that must succeed."""
    done = shop.swarmd(*argv, by=by)
    assert done.returncode == 0, done.stdout


def push_next(shop: Shop, fault: Fault) -> str:
    """Push a new version, and return its name."""
    version = str(next(_versions))
    shop.push(version, fault)
    return version


def find_database_host(shop: Shop) -> int:
    (database,) = shop.swarm.settled("shop_db", 1)
    return database.place


def release(shop: Shop) -> None:
    deployed = shop.deploy(push_next(shop, "on demand"))
    assert deployed.returncode == 0, deployed.stdout


def move_database(shop: Shop) -> None:
    run(shop, "volume", "move", "shop_db.1", shop.swarm.host(find_database_host(shop) % 3 + 1))


PLANNED_WORK = (move_database,)
