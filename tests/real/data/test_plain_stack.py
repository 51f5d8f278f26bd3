"""A PostgreSQL of `docker stack deploy` has its rows, or `status` says where they are.

Its file has no constraint and no label of swarmd.  The tests are the steps of one story.
"""

import pytest

from tests.advice import find_commands
from tests.real.data.helpers.plain_stack import ROWS, Database

pytestmark = [pytest.mark.real, pytest.mark.timeout(900)]


def await_wait(database):
    """Wait until the home is down, and the next task says what it waits for."""
    swarm = database.swarm
    database.await_home_down()
    errors = ("service", "ps", "--no-trunc", "--format={{.Error}}", "app_db")
    waiting = f"waiting for {swarm.host(database.home)} to return"
    swarm.eventually("the task waits", lambda: waiting in swarm.docker(1, *errors))


def await_advice(database):
    """Return the command of `status` that leads back to the rows."""
    database.swarm.eventually("it runs elsewhere", database.runs_elsewhere)
    assert "does not exist" in database.count_rows()[1]
    status = database.swarmd("status")
    assert status.returncode == 1
    assert f"without the data that it left on {database.swarm.host(database.home)}" in status.stdout
    commands = find_commands(status.stdout)
    return next(command for command in commands if " volume return " in command)


def follow(database, command):
    swarm = database.swarm
    swarm.eventually(command, lambda: database.swarmd(*command.split()[1:]).returncode == 0)
    swarm.eventually("it has left", lambda: not database.runs_elsewhere())
    assert database.count_rows() == (database.home, ROWS)
    swarm.eventually("nothing is wrong", lambda: database.swarmd("status").returncode == 0)


@pytest.fixture(scope="module")
def database(hosts, tmp_path_factory):
    """It runs on a worker.  Both other nodes could take it, and have fewer tasks."""
    hosts.reset()
    hosts.form(managers=1)
    database = Database(hosts, tmp_path_factory.mktemp("plain"))
    database.create()
    hosts.docker(1, "node", "update", "--availability=active", hosts.host(1))
    at_home = f"--constraint=node.hostname=={hosts.host(database.home)}"
    create = ("service", "create", "-d", "--no-resolve-image", "--init", "--name=other", at_home)
    hosts.docker(1, *create, "busybox", "sleep", "9999")
    return database


def test_it_keeps_its_rows_in_an_update_and_when_its_stack_is_deployed_anew(database):
    database.swarm.docker(1, "service", "update", "--force", "--quiet", "app_db")
    assert database.count_rows() == (database.home, ROWS)
    database.swarm.docker(1, "service", "rm", "app_db")
    database.deploy()
    assert database.count_rows() == (database.home, ROWS)


def test_it_waits_for_a_restart_of_docker(database):
    lab = database.swarm.lab
    host = database.swarm.host(database.home)
    lab.stop_engine(host)
    await_wait(database)
    lab.start_engine(host)
    assert database.count_rows() == (database.home, ROWS)


def test_it_waits_for_a_reboot(database):
    swarm = database.swarm
    database.shut_down_home()
    await_wait(database)
    swarm.lab.poweron(swarm.host(database.home))
    swarm.start(database.home)
    assert database.count_rows() == (database.home, ROWS)


def test_after_a_drain_it_returns_to_its_rows(database):
    host = database.swarm.host(database.home)
    database.swarm.docker(1, "node", "update", "--availability=drain", host)
    command = await_advice(database)
    database.swarm.docker(1, "node", "update", "--availability=active", host)
    follow(database, command)


def test_after_a_death_it_returns_to_its_rows(database):
    swarm = database.swarm
    swarm.lab.poweroff(swarm.host(database.home))
    command = await_advice(database)
    swarm.lab.poweron(swarm.host(database.home))
    swarm.start(database.home)
    follow(database, command)
