"""The daily commands from a laptop that has a token and no docker.  Docker Compose is the judge.

The same project runs under both.  The tests are steps of one story.
"""

import os
import pty
import random
import shlex
import socket
import subprocess
import sys
import termios
from collections.abc import Iterator
from pathlib import Path

import pytest

from swarmd.client.http import Client
from tests.advice import find_commands
from tests.real.api.helpers.tokens import People
from tests.real.shop_load import outside
from tests.real.swarm import SLEEP, RealSwarm
from tools.lab.waits import stretch

pytestmark = pytest.mark.real

COMPOSE = """
x-base: &base {image: busybox, stop_signal: SIGKILL, pull_policy: never}
services:
  db:
    <<: *base
    command: sh -c 'echo up | tee -a /data/index.html; nc -ll -p 7 -e cat & httpd -f -h /data'
    volumes: [data:/data, /unnamed]
  web:
    <<: *base
    command: sh -c 'echo serving >&2; sleep 1000'
    environment: {MODE: file}
    depends_on: [db]
    deploy: {replicas: 2}
volumes: {data: }
"""
BLOB = random.Random(1).randbytes(3 << 20)


class Laptop:
    """Runs a line with swarmd or with Compose."""

    def __init__(self, people: People, engine_bin: Path) -> None:
        self.people = people
        self.swarm = people.swarm
        self._compose = [str(engine_bin / "docker-compose"), "-p", "judge", "-f", "compose.yaml"]
        self.token = people.token("--role=deploy", "--stack=daily", "laptop")

    def start(
        self, line: str, token: str = "", terminal: int = subprocess.PIPE
    ) -> subprocess.Popen:
        program, *argv = shlex.split(line)
        variables = {
            "PATH": "/nowhere",
            "PYTHONPATH": str(Path(__file__).parents[3]),
            "DOCKER_CONFIG": str(self.people.folder / "config"),
            "DOCKER_HOST": f"unix://{self.swarm.lab.socket_path(self.swarm.host(1))}",
            "SWARMD_HOST": f"https://{self.people.address}",
            "SWARMD_TOKEN": token or self.token,
            "COMPOSE_PROJECT_NAME": "daily",
        }
        argv[:0] = self._compose if program == "compose" else [sys.executable, "-m", "swarmd"]
        files = {"stdin": terminal, "stdout": terminal, "stderr": subprocess.PIPE}
        with outside(self.swarm) as thread:
            folder = self.people.folder
            return thread.submit(
                subprocess.Popen, argv, env=variables, cwd=folder, **files
            ).result()

    def run(self, line: str, given: bytes = b"", token: str = "") -> tuple[int, bytes, str]:
        with self.start(line, token) as process:
            try:
                output, errors = process.communicate(given, timeout=stretch(90))
            finally:
                process.kill()
        print(f"$ {line}\n{output[:2000]!r}\n{errors.decode()}")  # noqa: T201 - for a failure
        return process.returncode, output, errors.decode()

    def both(self, line: str) -> None:
        assert [self.run(f"{program} {line}")[0] for program in ("compose", "swarmd")] == [0, 0]

    def compare(self, line: str, given: bytes = b"") -> tuple[int, list[str]]:
        """The status and the sorted lines of the output, on which both must agree."""
        results = [self.run(f"{program} {line}", given) for program in ("compose", "swarmd")]
        theirs, ours = (
            (code, sorted(filter(None, out.decode().splitlines()))) for code, out, _ in results
        )
        assert ours == theirs
        return ours


@pytest.fixture(scope="module")
def laptop(
    formed: RealSwarm, engine_bin: Path, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Laptop]:
    people = People(formed, tmp_path_factory.mktemp("daily"))
    (people.folder / "compose.yaml").write_text(COMPOSE)
    people.root("swarm", "update", "--api-listen", ":2376")
    made = Laptop(people, engine_bin)
    formed.eventually("it listens", lambda: made.run("swarmd ps")[0] == 0)
    yield made
    made.run("compose down --volumes --remove-orphans")
    formed.empty()


def test_run_works_before_the_first_up(laptop: Laptop) -> None:
    line = "run --rm --pull never -e A=b -u 7 -w /tmp web sh -c 'echo $A $MODE $(id -u) $PWD $(cat); exit 3'"
    assert laptop.compare("run --rm --pull never db sh -c 'echo seed > /data/index.html'") == (
        0,
        [],
    )
    assert laptop.compare(line, b"typed") == (3, ["b file 7 /tmp typed"])
    assert laptop.compare("ps --all --services") == (0, ["db"])


def test_ps_and_logs_show_what_compose_shows(laptop: Laptop) -> None:
    laptop.both("-f compose.yaml up -d --pull never")
    shown = laptop.compare("ps --format '{{.Service}} {{.State}}'")
    assert shown == (0, ["db running", "web running", "web running"])
    assert laptop.compare("ps --services web") == (0, ["web"])
    assert "no such service" in laptop.run("swarmd ps nothing")[2]  # Compose lists nothing
    assert laptop.compare("-f compose.yaml logs --index 2 web") == (0, ["web-2  | serving"])
    assert laptop.compare("logs --no-log-prefix") == (0, ["serving", "serving", "up"])


def test_exec_has_the_flags_the_input_and_the_status(laptop: Laptop) -> None:
    line = (
        "exec -e A=b -u 7 -w /tmp --index 2 web sh -c 'echo $A $MODE $(id -u) $PWD $(cat); exit 3'"
    )
    assert laptop.compare(line, b"typed") == (3, ["b file 7 /tmp typed"])
    assert laptop.compare("exec --index 3 web true")[0] == 1
    assert laptop.compare("exec -d db sleep 100") == (0, [])
    assert laptop.run("swarmd exec -T db cat", BLOB) == (0, BLOB, "")
    assert laptop.run("swarmd exec daily_db.1 cat", b"only with -i") == (0, b"", "")


@pytest.mark.parametrize("verb", ["exec", "run --rm --no-deps"])
def test_a_terminal_is_lent_and_given_back(laptop: Laptop, verb: str) -> None:
    master, slave = pty.openpty()
    termios.tcsetwinsize(slave, (31, 97))
    before = termios.tcgetattr(slave)
    script = 'read code; until [ "$(stty size)" = "31 97" ]; do sleep 0.1; done; exit $code'
    with laptop.start(f"swarmd {verb} web sh -c '{script}'", terminal=slave) as process:
        os.write(master, b"5\n")
        try:
            assert process.wait(stretch(60)) == 5, process.stderr.read()
        finally:
            process.kill()
    assert termios.tcgetattr(slave) == before
    os.close(master)
    os.close(slave)


def test_run_shares_named_volumes_and_passes_every_byte(laptop: Laptop) -> None:
    laptop.both("exec db touch /unnamed/row")
    line = "run --entrypoint 'sh -c' db 'ls /unnamed; cat /data/index.html; wget -qO- db'"
    assert laptop.compare(line) == (0, ["seed", "seed", "up", "up"])
    assert laptop.compare("ps -a --format {{.State}} db") == (0, ["exited", "running"])
    assert laptop.run("swarmd run --rm db cat", BLOB)[:2] == (0, BLOB)
    status, _, errors = laptop.run("swarmd run --rm db nothing")
    assert (status, "executable file not found" in errors) == (1, True)


def test_run_mounts_a_volume_of_the_project_and_a_local_file(laptop: Laptop) -> None:
    (laptop.people.folder / "note").write_text("local\n")
    line = "run --rm --no-deps -v data:/d -v ./note:/note:ro web cat /d/index.html /note"
    assert laptop.compare(line) == (0, ["local", "seed", "up"])


def test_stop_start_and_restart_keep_the_data(laptop: Laptop) -> None:
    laptop.both("stop")
    assert laptop.compare("ps -a --format {{.State}} web") == (0, ["exited", "exited"])
    assert laptop.compare("exec db true")[0] == 1
    assert laptop.run("swarmd logs db")[1] == b"db-1  | up\n"
    laptop.both("start web")
    laptop.both("restart db")
    kept = laptop.compare("exec db sh -c 'ls /unnamed; cat /data/index.html'")
    assert kept == (0, ["row", "seed", "up", "up", "up"])
    laptop.both("stop web")
    laptop.both("up -d --pull never")
    assert laptop.compare("ps --format {{.Service}}") == (0, ["db", "web", "web"])


def test_forward_reaches_a_port_that_is_not_published(laptop: Laptop) -> None:
    assert "connection refused" in laptop.run("swarmd forward db 0:81")[2]
    with laptop.start("swarmd forward db 0:7") as process, outside(laptop.swarm) as thread:
        try:
            address = "127.0.0.1", int(process.stdout.readline().split()[1].split(b":")[1])
            with thread.submit(socket.create_connection, address, 30).result() as connection:
                thread.submit(
                    lambda: (connection.sendall(BLOB), connection.shutdown(socket.SHUT_WR))
                )
                assert b"".join(iter(lambda: connection.recv(1 << 16), b"")) == BLOB
        finally:
            process.kill()


def test_a_token_enters_only_the_tasks_that_it_could_deploy(laptop: Laptop) -> None:
    people = laptop.people
    flags = ("--name=ops_net", "--label=com.docker.stack.namespace=ops", "--mount=dst=/unnamed")
    people.root("service", "create", "-d", "--no-resolve-image", *flags, *SLEEP)
    laptop.swarm.settled("ops_net", 1)
    task = people.root("service", "ps", "-q", "--no-trunc", "ops_net").decode().strip()
    token = people.token("--role=deploy", "--stack=ops", "ops")  # it lacks `managers`
    for call in ("attach", "resize", "forward?port=80"):
        line = f"POST /swarmd/tasks/{task}/{call}"
        assert (people.status(line, laptop.token), people.status(line, token)) == (404, 403)
    assert "would lose the data" in laptop.run("swarmd -p ops restart", token=token)[2]
    assert laptop.run("swarmd -p ops restart -V", token=token)[0] == 0


def test_a_token_learns_of_all_missing_grants_at_once(laptop: Laptop) -> None:
    (laptop.people.folder / "Dockerfile").write_text("FROM busybox\n")
    more = "services: {a: {build: ., ports: ['8471:80']}, b: {image: busybox, cap_add: [SYS_TIME]}}"
    (laptop.people.folder / "more.yaml").write_text(more)
    line = "swarmd -f more.yaml up --dry-run --pull never"
    advice = shlex.split(find_commands(laptop.run(line)[2])[-1])
    assert advice.count("--grant-add") == 3
    laptop.people.root(*advice[1:])
    assert laptop.run(line)[0] == 2


def test_a_reader_may_only_look(laptop: Laptop) -> None:
    token = laptop.people.token("--role=read", "--stack=daily", "reader")
    assert b"daily_db.1" in laptop.run("swarmd ps", token=token)[1]
    assert b"db-1  | up" in laptop.run("swarmd logs db", token=token)[1]
    for line in ("exec db true", "stop web", "forward db 0:80"):
        status, _, errors = laptop.run(f"swarmd {line}", token=token)
        assert (status, "needs the role" in errors) == (1, True)


def test_root_builds_runs_and_forwards_on_its_own_node(
    laptop: Laptop, monkeypatch: pytest.MonkeyPatch
) -> None:
    people = laptop.people
    swarm = laptop.swarm
    folder = people.folder / "near"
    folder.mkdir()
    (folder / "Dockerfile").write_text("FROM busybox\nENV MADE=here\n")
    placement = f"{{placement: {{constraints: [node.hostname=={swarm.host(1)}]}}}}"
    (folder / "compose.yaml").write_text(
        f"services: {{app: {{build: ., stop_signal: SIGKILL, deploy: {placement}}}}}"
    )
    monkeypatch.chdir(folder)
    monkeypatch.setenv("PATH", f"{people.folder}:{os.environ['PATH']}")
    monkeypatch.setenv("DOCKER_HOST", f"unix://{swarm.lab.socket_path(swarm.host(1))}")
    server = ("app", "nc", "-ll", "-p", "7", "-e", "echo", "hello")
    assert people.root("run", "-d", "--name=greeter", "-p", "8474:7", *server) == b"near_greeter\n"
    assert b"8474->7/tcp" in people.root("ps", "-a")
    assert (
        people.root("exec", "greeter", "sh", "-c", "echo $MADE $(cat)", given=b"too")
        == b"here too\n"
    )
    client = Client(swarm.daemons[1].url)
    task = people.root("service", "ps", "-q", "--no-trunc", "near_greeter").decode().strip()
    with client.upgrade(f"/swarmd/tasks/{task}/forward", {"port": "7"}) as (_, output):
        assert b"".join(output) == b"hello\n"  # the server speaks first
