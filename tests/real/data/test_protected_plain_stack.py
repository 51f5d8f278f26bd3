"""A protected PostgreSQL of `docker stack deploy` has its rows, or `status` says where they are.

The tests are the steps of one story.  Each writes a row first, so that no earlier copy can pass.
"""

import pytest

from tests.real.data.helpers.plain_stack import Database
from tests.real.pools import await_copies, boot, cleaning_pools, run_on

pytestmark = [pytest.mark.real, pytest.mark.timeout(900)]

_FAILOVER_S = 180


def add_row(database):
    """Return the number of rows, and note the host that has them."""
    assert database.query("INSERT INTO orders VALUES (0)")[1] == "INSERT 0 1"
    database.home, rows = database.count_rows()
    return rows


def await_status(database, words):
    """Return what `status` prints, once it has these words."""

    def look():
        status = database.swarmd("status").stdout
        return status if words in " ".join(status.split()) else None

    return database.swarm.awaited(f"`status` says: {words}", look)


@pytest.fixture(scope="module")
def database(hosts, tmp_path_factory):
    """Three managers allow a fail-over.  The rows and their mirror are on hosts 2 and 3."""
    hosts.reset()
    hosts.form(managers=3)
    with cleaning_pools(hosts):
        for number in (2, 3):  # the default size is too much for hosts on one disk
            run_on(hosts, number, "swarmd volume pool create --size 1G")
        database = Database(hosts, tmp_path_factory.mktemp("protected"))
        database.create()
        assert "another host starts db" in run_on(hosts, 1, "swarmd protect --yes app")
        running = hosts.settled("app_db", 1)
        database.deploy()
        assert hosts.settled("app_db", 1) == running
        yield database


def test_it_has_its_rows_after_a_restart_of_docker(database):
    rows = add_row(database)
    host = database.swarm.host(database.home)
    run_on(database.swarm, database.home, "swarmd node vacate --engine")  # as systemd does
    database.swarm.lab.stop_engine(host)
    database.swarm.lab.start_engine(host)
    assert database.count_rows()[1] == rows
    await_status(database, "Nothing is wrong")


def test_it_has_its_rows_after_a_reboot(database):
    rows = add_row(database)
    database.shut_down_home()
    database.await_home_down()
    boot(database.swarm, database.home)
    assert database.count_rows()[1] == rows
    await_status(database, "Nothing is wrong")


def test_a_drain_takes_its_rows_along(database):
    rows = add_row(database)
    swarm = database.swarm
    host = swarm.host(database.home)
    swarm.docker(1, "node", "update", "--availability=drain", host)
    swarm.eventually("it runs elsewhere", database.runs_elsewhere, _FAILOVER_S)
    assert database.count_rows()[1] == rows
    swarm.docker(1, "node", "update", "--availability=active", host)
    await_status(database, "Nothing is wrong")


def test_after_a_death_another_host_has_its_rows(database):
    rows = add_row(database)
    swarm = database.swarm
    await_copies(swarm, 1)
    swarm.lab.poweroff(swarm.host(database.home))
    swarm.eventually("it runs elsewhere", database.runs_elsewhere, _FAILOVER_S)
    assert database.count_rows()[1] == rows
    await_status(database, "swarmd volume accept-loss app_db.1")
