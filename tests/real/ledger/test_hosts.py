"""The database's host loses its disk, engine, overlay or power, and the leader's clock steps."""

from collections.abc import Callable
from contextlib import ExitStack

import pytest

from tests.real.ledger.cases import Case, judge
from tests.real.ledger.observer import Observer
from tests.real.ledger.work import (
    find_database_host,
    find_other_host,
    run,
    start_host,
)
from tests.real.shop import Shop
from tests.real.shop_processes import find_processes, freeze
from tests.real.small_disk import SmallEngineDisk

pytestmark = [pytest.mark.real, pytest.mark.timeout(900)]

HOUR_S = 3600


def disk_fills(shop: Shop, observer: Observer, repairs: ExitStack) -> None:
    lab = shop.swarm.lab
    place = find_database_host(shop)
    host = shop.swarm.host(place)
    disk = SmallEngineDisk(lab, host)

    def change_disk(change: Callable[[], None]) -> None:
        with observer.announce():
            run(shop, "node", "vacate", "--engine", by=place)
            lab.stop_engine(host)
            change()
            lab.start_engine(host)

    disk.prepare()
    change_disk(disk.mount)
    repairs.callback(change_disk, disk.unmount)
    repairs.callback(disk.free)
    with observer.fault(f"disk of {host}", needs_person=True):
        disk.fill()


def engine_hangs(shop: Shop, observer: Observer, repairs: ExitStack) -> None:
    """The database serves although its node is down, and is not restarted afterwards."""
    place = find_database_host(shop)
    repairs.callback(check_is_kept, shop, shop.swarm.settled("shop_db", 1)[0].container_id)
    with observer.fault(shop.swarm.host(place), needs_person=True):
        for process in find_processes(shop, place, "dockerd"):
            freeze(process, repairs)
    check_serves_while_down(shop, place)

    def has_moved_replica() -> bool:
        problems = shop.swarm.get(place % 3 + 1, "/swarmd/problems")
        tasks = shop.swarm.running("shop_web", by=place % 3 + 1)
        is_lacking = any("shop_web has" in problem["Title"] for problem in problems)
        return sum(task.place != place for task in tasks) == 3 and not is_lacking

    shop.swarm.eventually("the app's new replica reaches the database", has_moved_replica)
    shop.swarm.eventually("no order fails", lambda: all(seen.order for seen in shop.load.next(45)))


def check_serves_while_down(shop: Shop, place: int) -> None:
    swarm = shop.swarm
    other = place % 3 + 1
    swarm.eventually(
        "the node is down", lambda: swarm.node_states(other)[swarm.host(place)] == "Down"
    )
    swarm.eventually(
        "no order through the other hosts fails",
        lambda: all(seen.order for seen in shop.load.next() if seen.place != place),
    )
    titles = [problem["Title"] for problem in swarm.get(other, "/swarmd/problems")]
    assert any("cannot tell whether shop_db.1" in title for title in titles), titles


def check_is_kept(shop: Shop, container_id: str) -> None:
    swarm = shop.swarm
    swarm.eventually("all nodes are back", lambda: set(swarm.node_states(1).values()) == {"Ready"})
    swarm.settled("shop_web", 3)
    assert swarm.settled("shop_db", 1)[0].container_id == container_id


def overlay_is_blocked(shop: Shop, observer: Observer, repairs: ExitStack) -> None:
    """Between the database and a replica, while Raft and gossip flow."""
    swarm = shop.swarm
    source = find_database_host(shop)
    host = swarm.host(find_other_host(shop))
    rules = (
        "add table inet wall; "
        "add chain inet wall input { type filter hook prerouting priority -400; }; "
        f"add rule inet wall input ip saddr {swarm.ip(source)} udp dport 4789 drop"
    )
    with observer.fault(" and ".join(sorted((swarm.host(source), host))), needs_person=True):
        swarm.lab.run(host, ["nft", rules])
        repairs.callback(swarm.lab.run, host, ["nft", "delete table inet wall"])
        observer.await_failure()


def host_dies_and_returns(shop: Shop, observer: Observer, repairs: ExitStack) -> None:
    place = find_database_host(shop)
    repairs.callback(start_host, shop, place)
    with observer.fault(shop.swarm.host(place), needs_person=True):
        shop.swarm.lab.poweroff(shop.swarm.host(place))
        observer.await_failure()


def clock_of_leader_steps(shop: Shop, observer: Observer, repairs: ExitStack) -> None:
    clock = shop.swarm.daemons[shop.swarm.leader(1)].clock
    repairs.callback(clock.set, 0)
    with observer.fault("clock|time"):
        clock.set(3 * HOUR_S)
        shop.load.next()
        clock.set(-3 * HOUR_S)


CASES = (
    disk_fills,
    engine_hangs,
    overlay_is_blocked,
    host_dies_and_returns,
    clock_of_leader_steps,
)


@pytest.mark.parametrize("case", CASES)
def test_the_rule_holds(shop: Shop, case: Case) -> None:
    assert judge(shop, case) == []
