"""A real application lives through releases under load, and loses no order.

The tests are the steps of one story, in this order.
"""

import contextlib
import re
import signal
from collections.abc import Iterator

import pytest

from swarmd.agent.task import REBOOTED, VACATED
from tests.real.receivers import Inbox, mail_server, webhook
from tests.real.shop import Shop, opened
from tests.real.shop_load import outside
from tests.real.swarm import RealSwarm

pytestmark = [pytest.mark.real, pytest.mark.timeout(900)]


@pytest.fixture(scope="module")
def shop(hosts: RealSwarm, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    """Version 1 on three managers, under load.  A token deploys it from outside."""
    hosts.reset()
    hosts.form(managers=3)
    with opened(hosts, tmp_path_factory.mktemp("shop")) as made:
        made.push("1")
        made.make_token()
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
    database = shop.swarm.containers("shop_db")
    since = shop.load.mark()
    shop.push("2")
    deployed = shop.deploy("2")
    assert deployed.returncode == 0, deployed.stdout
    shop.swarm.settled("shop_web", 3)
    assert {one.version for one in shop.load.next()} == {"2"}
    assert shop.load.failed(since) == []
    assert {one.version for one in shop.load.seen(since)} == {"1", "2"}
    assert shop.swarm.containers("shop_db") == database
    assert shop.lost() == []


def serves_without_a_failure(shop: Shop, since: int, version: str) -> None:
    shop.swarm.settled("shop_web", 3)
    shop.load.next()
    assert shop.load.failed(since) == []
    assert {one.version for one in shop.load.seen(since)} == {version}
    assert shop.lost() == []


@pytest.fixture
def inboxes(shop: Shop) -> Iterator[tuple[Inbox, Inbox]]:
    """A webhook with log lines and a mail server, on the host outside."""
    swarm = shop.swarm
    swarm.eventually("nothing is wrong", lambda: "Nothing is wrong" in shop.swarmd("status").stdout)
    with contextlib.ExitStack() as stack, outside(swarm) as thread:
        servers = (one(swarm.ip(swarm.numbers[-1] + 1)) for one in (webhook, mail_server))
        hook, mail = thread.map(stack.enter_context, servers)
        for argv in (("--log-lines=40", "hook", hook.address), ("mail", mail.address)):
            added = shop.swarmd("notify", "add", *argv)
            assert added.returncode == 0, added.stdout
        yield hook, mail
        shop.swarmd("notify", "rm", "hook", "mail")


def test_a_broken_release_is_rolled_back_and_the_command_and_the_receivers_say_why(
    shop: Shop, inboxes: tuple[Inbox, Inbox]
) -> None:
    web = shop.swarm.containers("shop_web")
    since = shop.load.mark()
    shop.push("3", "crash")
    deployed = shop.deploy("3")
    assert deployed.returncode == 1
    assert re.search(
        r"shop_web +failed: .*exited with \d.*rolled back to shop:2", deployed.stdout
    ), deployed.stdout
    assert "KeyError: 'DATABASE_URL'" in deployed.stdout
    assert "swarmd service explain shop_web" in deployed.stdout
    serves_without_a_failure(shop, since, "2")
    assert shop.swarm.containers("shop_web") == web

    shop.swarm.eventually("both are told", lambda: all(inbox.letters for inbox in inboxes), 90)
    (posted,), (mailed,) = (inbox.letters for inbox in inboxes)
    assert all("the update of shop_web failed" in letter.title for letter in (posted, mailed))
    assert "KeyError: 'DATABASE_URL'" in posted.body
    assert "KeyError" not in mailed.body
    assert "Next: swarmd " in mailed.body


def without_the_database(shop: Shop) -> int:
    """A host with a replica of the app that does not have the database."""
    (database,) = shop.swarm.running("shop_db")
    return next(
        task.place for task in shop.swarm.running("shop_web") if task.place != database.place
    )


def errors(shop: Shop, *services: str) -> set[str]:
    argv = ("service", "ps", "--no-trunc", "--format", "{{.Error}}", *services)
    return {line.strip('"') for line in shop.swarm.docker(1, *argv).splitlines()}


def test_a_restart_of_each_swarmd_fails_no_request(shop: Shop) -> None:
    """The app looks its database up for each request, and that has one replica."""
    swarm = shop.swarm
    since = shop.load.mark()
    containers = swarm.containers("shop_web"), swarm.containers("shop_db")
    for number in swarm.numbers:
        swarm.daemons[number].end(signal.SIGTERM)
        shop.load.next()
        swarm.start(number)
        swarm.settled("shop_web", 3, by=number)
    serves_without_a_failure(shop, since, "2")
    assert (swarm.containers("shop_web"), swarm.containers("shop_db")) == containers


def test_an_upgrade_of_an_engine_fails_no_request(shop: Shop) -> None:
    """The command is that of the package's drop-in for docker.service."""
    swarm = shop.swarm
    since = shop.load.mark()
    place = without_the_database(shop)
    vacated = shop.swarmd("node", "vacate", "--engine", by=place).stdout
    assert re.match(r"Tasks of this node: [1-4] stopped.\n", vacated)
    swarm.lab.stop_engine(swarm.host(place))
    shop.load.next()
    swarm.lab.start_engine(swarm.host(place))
    serves_without_a_failure(shop, since, "2")
    assert VACATED in errors(shop, "shop_web")


def test_a_reboot_fails_no_request_to_the_other_hosts(shop: Shop) -> None:
    """In the order in which systemd stops things."""
    swarm = shop.swarm
    since = shop.load.mark()
    place = without_the_database(shop)
    other = next(number for number in swarm.numbers if number != place)
    assert shop.swarmd("node", "vacate", by=place).returncode == 0
    swarm.daemons[place].end(signal.SIGTERM)
    swarm.lab.stop_engine(swarm.host(place))
    swarm.lab.poweroff(swarm.host(place))
    assert place not in {task.place for task in swarm.settled("shop_web", 3, by=other)}
    swarm.lab.poweron(swarm.host(place))
    swarm.start(place)
    swarm.eventually("no order fails", lambda: all(one.order for one in shop.load.next()))
    assert {one.place for one in shop.load.failed(since)} <= {place}
    assert shop.lost() == []


def takes_orders_again(shop: Shop) -> None:
    shop.swarm.settled("shop_db", 1)
    shop.swarm.settled("shop_web", 3)
    shop.swarm.eventually("no order fails", lambda: all(one.order for one in shop.load.next()))
    assert {one.version for one in shop.load.seen()[-15:]} == {"2"}
    assert shop.lost() == []


def test_after_a_power_cut_of_all_hosts_the_app_waits_for_its_database(shop: Shop) -> None:
    swarm = shop.swarm
    (database,) = swarm.running("shop_db")
    early = [number for number in swarm.numbers if number != database.place]
    swarm.lab.poweroff(*map(swarm.host, swarm.numbers))
    swarm.lab.poweron(*map(swarm.host, early))
    swarm.start(*early)
    argv = ("service", "ps", "--no-trunc", "--format", "{{.Error}}", "shop_web")
    waiting = "waiting for shop_db to be healthy"
    swarm.eventually("the app waits", lambda: waiting in swarm.docker(early[0], *argv))
    assert swarm.containers("shop_web", early) == {}
    swarm.lab.poweron(swarm.host(database.place))
    swarm.start(database.place)
    takes_orders_again(shop)
    assert REBOOTED in errors(shop, "shop_db") & errors(shop, "shop_web")


def test_the_scheduled_dump_holds_the_orders(shop: Shop) -> None:
    first = {one.row for one in shop.load.seen()[:15]}
    shop.swarm.eventually("a dump has them", lambda: first <= (shop.dumped() or set()), 120)
    assert shop.dumped() <= shop.orders()


def test_the_list_of_volumes_has_the_databases(shop: Shop) -> None:
    (database,) = shop.swarm.running("shop_db")
    listed = shop.swarmd("volume", "ls", "--format", "{{.Node}} {{.Size}} {{.State}} {{.UsedBy}}")
    host = shop.swarm.host(database.place)
    assert re.search(rf"^{host} [\d.]+MiB in use shop_db\.1$", listed.stdout, re.MULTILINE)
