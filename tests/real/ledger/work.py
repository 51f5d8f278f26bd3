"""Planned work on the shop, as the manual describes it.  None of it may cause a message."""

import itertools
import signal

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


def find_other_host(shop: Shop) -> int:
    """A host with a replica of the app, and without the database."""
    places = {task.place for task in shop.swarm.settled("shop_web", 3)}
    return max(places - {find_database_host(shop)})


def start_host(shop: Shop, place: int) -> None:
    shop.swarm.lab.poweron(shop.swarm.host(place))
    shop.swarm.start(place)


def release(shop: Shop) -> None:
    deployed = shop.deploy(push_next(shop, "on demand"))
    assert deployed.returncode == 0, deployed.stdout


def move_database(shop: Shop) -> None:
    run(shop, "volume", "move", "shop_db.1", shop.swarm.host(find_database_host(shop) % 3 + 1))


def restart_each_swarmd(shop: Shop) -> None:
    for place, daemon in shop.swarm.daemons.items():
        daemon.end(signal.SIGTERM)
        shop.swarm.start(place)
        shop.swarm.settled("shop_web", 3, by=place)


def restart_engine_of_database(shop: Shop) -> None:
    """The command is that of the package's drop-in for docker.service."""
    place = find_database_host(shop)
    run(shop, "node", "vacate", "--engine", by=place)
    shop.swarm.lab.stop_engine(shop.swarm.host(place))
    shop.swarm.lab.start_engine(shop.swarm.host(place))


def drain_and_reboot(shop: Shop) -> None:
    """The steps of `node reboot`, and then those of systemd."""
    swarm = shop.swarm
    place = find_other_host(shop)
    host = swarm.host(place)
    run(shop, "node", "drain", host)
    run(shop, "node", "vacate", by=place)
    swarm.daemons[place].end(signal.SIGTERM)
    swarm.lab.stop_engine(host)
    swarm.lab.poweroff(host)
    start_host(shop, place)
    swarm.eventually("it is back", lambda: swarm.node_states(place)[host] == "Ready")
    run(shop, "node", "update", "--availability=active", host)


PLANNED_WORK = (
    release,
    restart_each_swarmd,
    restart_engine_of_database,
    move_database,
    drain_and_reboot,
)
