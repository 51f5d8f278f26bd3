"""A real application lives through releases under load, and loses no order.

The tests are the steps of one story, in this order.
"""

import contextlib
import re
import signal
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from swarmd.agent.task import REBOOTED, STOPPED, VACATED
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


def test_a_broken_release_is_rolled_back_and_the_command_says_why(shop: Shop) -> None:
    web = shop.swarm.containers("shop_web")
    since = shop.load.mark()
    shop.push("3", "crash")
    deployed = shop.deploy("3")
    assert deployed.returncode == 1
    assert re.search(
        r"shop_web +failed: its new task exited with \d; rolled back to shop:2, 3/3 running\n",
        deployed.stdout,
    ), deployed.stdout
    assert "    web.1 | " in deployed.stdout
    assert deployed.stdout.endswith("Revision 3 failed.  More: swarmd service explain shop_web\n")
    assert "KeyError: 'DATABASE_URL'" in deployed.stdout
    serves_without_a_failure(shop, since, "2")
    assert shop.swarm.containers("shop_web") == web


def test_the_broken_release_twice_in_a_row_still_returns_to_the_one_that_works(shop: Shop) -> None:
    web = shop.swarm.containers("shop_web")
    since = shop.load.mark()
    assert shop.deploy("3", "--detach").returncode == 0
    deployed = shop.deploy("3")
    assert deployed.returncode == 1
    assert "rolled back to shop:2, 3/3" in deployed.stdout, deployed.stdout
    serves_without_a_failure(shop, since, "2")
    assert shop.swarm.containers("shop_web") == web


def test_a_failed_migration_ends_the_deployment_and_a_killed_replica_heals(shop: Shop) -> None:
    swarm = shop.swarm
    since = shop.load.mark()
    victim = swarm.running("shop_web")[0]
    shop.push("4", "migration")
    with ThreadPoolExecutor(1) as pipeline:
        deploying = pipeline.submit(shop.deploy, "4", "--atomic", "-m", "a typo")
        inspect = ("service", "inspect", "--format", "{{json .UpdateStatus}}", "shop_web")
        swarm.eventually("it is held", lambda: "shop_migrate" in swarm.docker(1, *inspect))
        killed_at = shop.load.mark()
        swarm.engine_docker(victim.place, "kill", victim.container_id)
        deployed = deploying.result()
    assert deployed.returncode == 1
    assert re.search(r"shop_migrate +failed: its task exited with 1, 3 times\n", deployed.stdout), (
        deployed.stdout
    )
    assert 'relation "misspelt" does not exist' in deployed.stdout
    assert "Stack shop is back at revision" in deployed.stdout
    assert victim not in swarm.settled("shop_web", 3)
    assert {one.version for one in shop.load.seen(since)} - {""} == {"2"}
    # Only orders that reached the killed replica before all nodes knew of its end.
    failed = shop.load.failed(since)
    assert len(failed) <= 5
    assert all(one.number >= killed_at - 1 for one in failed)
    assert shop.lost() == []
    assert re.search(
        r"failed: shop_migrate: .* shop:4 +a typo", shop.swarmd("stack", "history", "shop").stdout
    )


def test_a_canary_that_takes_no_order_is_taken_back_by_itself(shop: Shop) -> None:
    web = shop.swarm.containers("shop_web")
    since = shop.load.mark()
    file = shop.files / "stack.yml"
    plain = file.read_text()
    labels = "swarmd.canary: 60%\n        swarmd.canary-verdict: 10m"
    file.write_text(plain.replace("swarmd.route:", f"{labels}\n        swarmd.route:"))
    shop.push("5", "orders")
    deployed = shop.deploy("5", "--atomic")
    file.write_text(plain)
    assert deployed.returncode == 1
    assert re.search(r"shop_web +failed: the canaries failed more", deployed.stdout), (
        deployed.stdout
    )
    assert {one.version for one in shop.load.failed(since)} == {"5"}
    shop.swarm.eventually("the canaries are gone", lambda: shop.swarm.containers("shop_web") == web)
    serves_without_a_failure(shop, shop.load.mark(), "2")


def test_an_edited_config_reaches_the_app_without_a_failed_request(shop: Shop) -> None:
    since = shop.load.mark()
    shop.set_banner("Sale")
    deployed = shop.deploy("2")
    assert deployed.returncode == 0, deployed.stdout
    serves_without_a_failure(shop, since, "2")
    assert {one.banner for one in shop.load.next()} == {"Sale"}


def without_the_database(shop: Shop) -> int:
    """A host with a replica of the app that does not have the database."""
    (database,) = shop.swarm.running("shop_db")
    return next(
        task.place for task in shop.swarm.running("shop_web") if task.place != database.place
    )


def test_a_drain_fails_no_request(shop: Shop) -> None:
    swarm = shop.swarm
    since = shop.load.mark()
    place = without_the_database(shop)
    swarm.docker(1, "node", "update", "--availability", "drain", swarm.host(place))
    swarm.eventually("the host is empty", lambda: not swarm.containers("shop_web", [place]))
    serves_without_a_failure(shop, since, "2")
    swarm.docker(1, "node", "update", "--availability", "active", swarm.host(place))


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


def test_after_the_databases_engine_has_restarted_everything_is_back(shop: Shop) -> None:
    swarm = shop.swarm
    (database,) = swarm.running("shop_db")
    swarm.lab.stop_engine(swarm.host(database.place))
    swarm.lab.start_engine(swarm.host(database.place))
    takes_orders_again(shop)
    assert STOPPED in errors(shop, "shop_db")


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


@pytest.fixture(scope="module")
def inboxes(shop: Shop) -> Iterator[tuple[Inbox, Inbox]]:
    """A webhook with log lines and a mail server, on the host outside."""
    swarm = shop.swarm
    # A route's errors stay on the list for a while after the power cut.
    swarm.eventually("nothing is wrong", lambda: "Nothing is wrong" in shop.swarmd("status").stdout)
    with contextlib.ExitStack() as stack, outside(swarm) as thread:
        servers = (one(swarm.ip(swarm.numbers[-1] + 1)) for one in (webhook, mail_server))
        hook, mail = thread.map(stack.enter_context, servers)
        for argv in (("--log-lines=40", "hook", hook.address), ("mail", mail.address)):
            added = shop.swarmd("notify", "add", *argv)
            assert added.returncode == 0, added.stdout
        yield hook, mail
        shop.swarmd("notify", "rm", "hook", "mail")


def told(shop: Shop, inboxes: tuple[Inbox, Inbox], *titles: str) -> None:
    shop.swarm.eventually(
        f"{titles} are told", lambda: all(len(one.letters) >= len(titles) for one in inboxes), 90
    )
    assert [one.titles() for one in inboxes] == [list(titles)] * 2

    def is_stored() -> bool:
        """Until then, a new leader would send it again."""
        return not any(one["Waiting"] for one in shop.swarm.get(1, "/swarmd/receivers"))

    shop.swarm.eventually("the leader knows that it has arrived", is_stored)


def spare_host(shop: Shop) -> int:
    """It has neither the database nor the test's commands."""
    (database,) = shop.swarm.running("shop_db")
    return max({2, 3} - {database.place})


def kill_the_leader(shop: Shop) -> None:
    leader = shop.swarm.leader(1)
    shop.swarm.daemons[leader].end(signal.SIGKILL)
    shop.swarm.start(leader)
    shop.swarm.eventually("a manager leads", lambda: bool(shop.swarm.leader(1)))
    if "SWARMD_TOKEN" in shop.environment:  # the port opens up to a second after the socket
        listeners = ("ss", "--no-header", "--listening", "--tcp", "sport = 2376")
        host = shop.swarm.host(leader)
        shop.swarm.eventually(
            "the remote API is open", lambda: ":2376" in shop.swarm.lab.run(host, listeners)
        )


def test_four_incidents_give_one_message_each_across_leaders(
    shop: Shop, inboxes: tuple[Inbox, Inbox]
) -> None:
    swarm = shop.swarm
    (hook, mail) = inboxes
    place = spare_host(shop)
    titles = [
        "the update of shop_web failed, and is rolled back",
        "the job shop_dump failed",
        "next crashes again and again",
        f"{swarm.host(place)} is down",
    ]
    shop.push("3", "crash")
    assert shop.deploy("3").returncode == 1
    told(shop, inboxes, *titles[:1])
    assert "KeyError: 'DATABASE_URL'" in hook.letters[0].body
    assert "KeyError" not in mail.letters[0].body
    shop.swarmd("service", "update", "-d", "--env-add=PGPASSWORD=wrong", "shop_dump")
    shop.swarmd("service", "run", "-d", "shop_dump")
    told(shop, inboxes, *titles[:2])
    assert "password authentication failed" in hook.letters[1].body
    kill_the_leader(shop)
    flags = ("-d", "--name=next", "--restart-delay=1s", "--with-registry-auth")
    assert shop.swarmd("service", "create", *flags, f"{shop.registry}/shop:3").returncode == 0
    told(shop, inboxes, *titles[:3])
    swarm.lab.poweroff(swarm.host(place))
    told(shop, inboxes, *titles)
    assert all("\nNext: swarmd " in f"\n{one.body}" for one in mail.letters)


def test_each_incident_gives_one_all_clear_from_another_leader(
    shop: Shop, inboxes: tuple[Inbox, Inbox]
) -> None:
    swarm = shop.swarm
    (hook, mail) = inboxes
    place = spare_host(shop)
    titles = hook.titles()
    swarm.lab.poweron(swarm.host(place))
    swarm.start(place)
    kill_the_leader(shop)
    assert shop.swarmd("service", "rm", "next").returncode == 0
    assert shop.deploy("2").returncode == 0
    shop.swarmd("service", "run", "-d", "shop_dump")

    def rest(inbox: Inbox) -> list[str]:
        """A message with several notices has their titles in its text."""
        return sorted(
            title
            for one, subject in list(zip(inbox.letters, inbox.titles(), strict=False))[4:]
            for title in re.findall(r"(?m)^(.+?)\r?\n(?:It ended|.*\nNext:)", one.body) or [subject]
        )

    swarm.eventually("all is clear", lambda: all(len(rest(one)) >= 4 for one in inboxes), 150)
    ends = ("resolved", "resolved", "service removed", "resolved")
    assert rest(hook) == rest(mail) == sorted(map("{}: {}".format, ends, titles))
    assert shop.lost() == []
