"""The daily commands from a laptop that has a token and no docker.  Docker Compose is the judge.

The same project runs under both.  The tests are steps of one story.
"""

import os
import pty
import random
import shlex
import subprocess
import sys
import termios
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real.api.test_tokens import People
from tests.real.shop_load import outside
from tests.real.swarm import RealSwarm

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
        self.people, self.swarm = people, people.swarm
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
                output, errors = process.communicate(given, timeout=90)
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


@pytest.mark.parametrize("verb", ["exec"])
def test_a_terminal_is_lent_and_given_back(laptop: Laptop, verb: str) -> None:
    master, slave = pty.openpty()
    termios.tcsetwinsize(slave, (31, 97))
    before = termios.tcgetattr(slave)
    script = 'read code; until [ "$(stty size)" = "31 97" ]; do sleep 0.1; done; exit $code'
    with laptop.start(f"swarmd {verb} web sh -c '{script}'", terminal=slave) as process:
        os.write(master, b"5\n")
        try:
            assert process.wait(60) == 5, process.stderr.read()
        finally:
            process.kill()
    assert termios.tcgetattr(slave) == before
    os.close(master)
    os.close(slave)


def test_a_reader_may_only_look(laptop: Laptop) -> None:
    token = laptop.people.token("--role=read", "--stack=daily", "reader")
    assert b"daily_db.1" in laptop.run("swarmd ps", token=token)[1]
    assert b"db-1  | up" in laptop.run("swarmd logs db", token=token)[1]
    for line in ("exec db true",):
        status, _, errors = laptop.run(f"swarmd {line}", token=token)
        assert (status, "needs the role" in errors) == (1, True)
