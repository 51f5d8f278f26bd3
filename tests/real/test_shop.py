"""A real application lives through releases under load, and loses no order.

The tests are the steps of one story, in this order.
"""

from collections.abc import Iterator

import pytest

from tests.real.shop import Shop, opened
from tests.real.swarm import RealSwarm

pytestmark = pytest.mark.real


@pytest.fixture(scope="module")
def shop(hosts: RealSwarm, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    """Version 1 on three managers, under load."""
    hosts.reset()
    hosts.form(managers=3)
    with opened(hosts, tmp_path_factory.mktemp("shop")) as made:
        made.push("1")
        deployed = made.deploy("1")
        assert deployed.returncode == 0, deployed.stdout
        with made.load.running():
            yield made


def test_the_shop_takes_orders_on_every_host_as_soon_as_it_is_deployed(shop: Shop) -> None:
    seen = shop.load.next()
    assert shop.load.failed() == []
    assert {(one.version, one.banner) for one in seen} == {("1", "Welcome")}
    assert {one.place for one in seen} == {1, 2, 3}
    assert len(shop.swarm.running("shop_web")) == 3
    assert shop.lost() == []


def test_a_good_release_fails_no_request_and_leaves_the_database_running(shop: Shop) -> None:
    database, since = shop.swarm.containers("shop_db"), shop.load.mark()
    shop.push("2")
    deployed = shop.deploy("2")
    assert deployed.returncode == 0, deployed.stdout
    shop.swarm.settled("shop_web", 3)
    assert {one.version for one in shop.load.next()} == {"2"}
    assert shop.load.failed(since) == []
    assert {one.version for one in shop.load.seen(since)} == {"1", "2"}
    assert shop.swarm.containers("shop_db") == database
    assert shop.lost() == []


def test_the_scheduled_dump_holds_the_orders(shop: Shop) -> None:
    first = {one.row for one in shop.load.seen()[:15]}
    shop.swarm.eventually("a dump has them", lambda: first <= (shop.dumped() or set()), 120)
    assert shop.dumped() <= shop.orders()
