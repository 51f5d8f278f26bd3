"""A PostgreSQL of `docker stack deploy` has its rows, or `status` says where they are.

Its file has no constraint and no label of swarmd.  The tests are the steps of one story.
"""

import signal
import subprocess
import sys

import pytest

from tests.advice import find_commands
from tools.images import bases, oci

pytestmark = [pytest.mark.real, pytest.mark.timeout(900)]

IMAGE = "postgres:17-alpine"
STACK = f"""
services:
  db:
    image: {IMAGE}
    environment:
      POSTGRES_PASSWORD: secret
    volumes:
      - data:/var/lib/postgresql/data
volumes:
  data:
"""
ROWS = "700"


class Database:
    def __init__(self, swarm, file):
        self.swarm = swarm
        self.file = file
        self.home = 0

    def deploy(self):
        self.swarm.docker(1, "stack", "deploy", "--resolve-image=never", "-c", self.file, "app")

    def query(self, statement):
        """Wait for the server, and return its host with its answer or its error."""

        def ask():
            (task,) = self.swarm.settled("app_db", 1)
            script = 'pg_isready -q && psql -U postgres -Atc "$0" 2>&1; true'
            answer = self.swarm.engine_docker(
                task.place, "exec", task.container_id, "sh", "-c", script, statement
            )
            return (task.place, answer.strip()) if answer else None

        return self.swarm.awaited("the database answers", ask)

    def count_rows(self):
        return self.query("SELECT count(*) FROM orders")

    def swarmd(self, *arguments, by=1):
        host = self.swarm.daemons[by].url
        command = [sys.executable, "-m", "swarmd", "-H", host, *arguments]
        return subprocess.run(command, capture_output=True, text=True, check=False)

    def await_wait(self):
        """Wait until the home is down, and the next task says what it waits for."""
        name = self.swarm.host(self.home)
        self.swarm.eventually(
            "the node is down", lambda: "down" in self.swarm.node_states(1)[name].lower()
        )
        errors = ("service", "ps", "--no-trunc", "--format={{.Error}}", "app_db")
        waiting = f"waiting for {name} to return"
        self.swarm.eventually("the task waits", lambda: waiting in self.swarm.docker(1, *errors))

    def await_advice(self):
        """Return the command of `status` that leads back to the rows."""
        self.swarm.eventually("it runs elsewhere", self._runs_elsewhere)
        assert "does not exist" in self.count_rows()[1]
        status = self.swarmd("status")
        assert status.returncode == 1
        assert f"without the data that it left on {self.swarm.host(self.home)}" in status.stdout
        commands = find_commands(" ".join(status.stdout.split()))
        return next(command for command in commands if " volume return " in command)

    def _runs_elsewhere(self):
        return any(task.place != self.home for task in self.swarm.running("app_db"))

    def follow(self, command):
        self.swarm.eventually(command, lambda: self.swarmd(*command.split()[1:]).returncode == 0)
        self.swarm.eventually("it has left", lambda: not self._runs_elsewhere())
        assert self.count_rows() == (self.home, ROWS)
        self.swarm.eventually("nothing is wrong", lambda: self.swarmd("status").returncode == 0)


@pytest.fixture(scope="module")
def database(hosts, tmp_path_factory):
    """It runs on a worker.  Both other nodes could take it, and have fewer tasks."""
    hosts.reset()
    hosts.form(managers=1)
    folder = tmp_path_factory.mktemp("plain")
    (folder / "stack.yml").write_text(STACK)
    (folder / "image.tar").write_bytes(oci.archive(bases.postgres(), IMAGE))
    for number in hosts.numbers:
        hosts.engine_docker(number, "load", "--input", str(folder / "image.tar"))
    database = Database(hosts, str(folder / "stack.yml"))
    hosts.docker(1, "node", "update", "--availability=pause", hosts.host(1))
    database.deploy()
    database.home, _ = database.query(f"CREATE TABLE orders AS SELECT generate_series(1, {ROWS})")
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
    database.await_wait()
    lab.start_engine(host)
    assert database.count_rows() == (database.home, ROWS)


def test_it_waits_for_a_reboot(database):
    """The steps are those of systemd, in its order."""
    swarm = database.swarm
    host = swarm.host(database.home)
    assert database.swarmd("node", "vacate", by=database.home).returncode == 0
    swarm.daemons[database.home].end(signal.SIGTERM)
    swarm.lab.stop_engine(host)
    swarm.lab.poweroff(host)
    database.await_wait()
    swarm.lab.poweron(host)
    swarm.start(database.home)
    assert database.count_rows() == (database.home, ROWS)


def test_after_a_drain_it_returns_to_its_rows(database):
    host = database.swarm.host(database.home)
    database.swarm.docker(1, "node", "update", "--availability=drain", host)
    command = database.await_advice()
    database.swarm.docker(1, "node", "update", "--availability=active", host)
    database.follow(command)


def test_after_a_death_it_returns_to_its_rows(database):
    swarm = database.swarm
    swarm.lab.poweroff(swarm.host(database.home))
    command = database.await_advice()
    swarm.lab.poweron(swarm.host(database.home))
    swarm.start(database.home)
    database.follow(command)
