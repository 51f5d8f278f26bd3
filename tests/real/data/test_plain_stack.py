"""A PostgreSQL of `docker stack deploy` keeps each row that it has confirmed to a client.

Its file has no constraint and no label of swarmd, and the user types only the `docker` command.
The tests are the steps of one story, through which the client goes on writing.
"""

import time

import pytest

from tests.real.data.helpers.ledger import PUBLISHED, keep_ledger
from tests.real.data.helpers.plain_stack import ROWS, Database

pytestmark = [pytest.mark.real, pytest.mark.timeout(900)]


@pytest.fixture(scope="module")
def database(hosts, tmp_path_factory):
    """It runs on a worker.  Both other nodes could take it, and have fewer tasks."""
    hosts.reset()
    hosts.form(managers=1)
    database = Database(hosts, tmp_path_factory.mktemp("plain"))
    database.create(db=PUBLISHED)
    set_availability(hosts, 1, "active")
    at_home = f"--constraint=node.hostname=={hosts.host(database.home)}"
    create = ("service", "create", "-d", "--no-resolve-image", "--init", "--name=other", at_home)
    hosts.docker(1, *create, "busybox", "sleep", "9999")
    return database


@pytest.fixture(scope="module")
def ledger(database):
    with keep_ledger(database) as ledger:
        yield ledger


def set_availability(swarm, number, availability):
    swarm.docker(1, "node", "update", f"--availability={availability}", swarm.host(number))


def check_rows(database, ledger):
    """The database serves at its home, and has each row that was ever confirmed."""
    assert database.count_rows() == (database.home, ROWS)
    ledger.await_row()
    assert ledger.list_missing(time.perf_counter()) == set()


def await_wait(database):
    """Wait until the home is down, and the next task says that it waits for that host."""
    swarm = database.swarm
    database.await_home_down()
    errors = ("service", "ps", "--no-trunc", "--format={{.Error}}", "app_db")
    waiting = f"waiting for the node with the data of replica 1: {swarm.host(database.home)}"
    swarm.eventually("the task waits", lambda: waiting in swarm.docker(1, *errors))
    assert not database.runs_elsewhere()


def drain_home(database, ledger):
    set_availability(database.swarm, database.home, "drain")
    database.swarm.eventually("it runs elsewhere", database.runs_elsewhere)
    database.home, _ = database.count_rows()
    check_rows(database, ledger)


def test_it_keeps_its_rows_in_updates(database, ledger):
    update = ("service", "update", "--quiet", "--no-resolve-image", "--update-monitor=1s")
    database.swarm.docker(1, *update, "--env-add=TZ=UTC", "--update-order=start-first", "app_db")
    check_rows(database, ledger)
    database.swarm.docker(1, "service", "rm", "app_db")
    database.deploy()
    check_rows(database, ledger)


def test_it_takes_its_rows_along_when_each_host_is_drained_in_turn(database, ledger):
    first = database.home
    drain_home(database, ledger)
    second = database.home
    drain_home(database, ledger)
    third = database.home
    assert {first, second, third} == {1, 2, 3}

    set_availability(database.swarm, first, "active")
    drain_home(database, ledger)
    assert database.home == first  # which had an old copy
    for number in (second, third):
        set_availability(database.swarm, number, "active")


def test_it_waits_for_a_dead_host_although_the_others_have_old_copies(database, ledger):
    swarm = database.swarm
    swarm.lab.poweroff(swarm.host(database.home))
    await_wait(database)
    swarm.lab.poweron(swarm.host(database.home))
    swarm.start(database.home)
    check_rows(database, ledger)
    swarm.eventually("nothing is wrong", lambda: database.swarmd("status").returncode == 0)
