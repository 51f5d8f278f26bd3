"""The helpers of `test_from_compose` that other tests use too."""

import os
import subprocess
import sys
from pathlib import Path

from tests.advice import find_host_commands
from tests.real.swarm import COMMAND_S, RealSwarm
from tools.lab.waits import stretch

IMAGE = "ledger.invalid/postgres:debian"
COMPOSE = f"""
name: ledger
services:
  db:
    image: {IMAGE}
    restart: always
    environment: {{POSTGRES_PASSWORD: not-a-secret}}
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck: {{test: pg_isready -h 127.0.0.1, interval: 1s, start_period: 2m, start_interval: 1s}}
volumes: {{data: }}
"""


class Operator:
    """Types commands into a shell on any host, in the project's folder, with that host's swarmd."""

    def __init__(self, swarm: RealSwarm, folder: Path, engine_bin: Path) -> None:
        self.swarm = swarm
        self._folder = folder
        self._path = f"{engine_bin}:{os.environ['PATH']}"
        (folder / "compose.yaml").write_text(COMPOSE)
        (folder / "cli-plugins").mkdir()
        (folder / "cli-plugins/docker-compose").symlink_to(engine_bin / "docker-compose")

    def run(self, number: int, command: str, status: int | None = 0) -> str:
        variables = {
            "PATH": self._path,
            "PYTHONPATH": str(self.swarm.daemons[number].source or Path(__file__).parents[4]),
            "DOCKER_CONFIG": str(self._folder),
            "DOCKER_HOST": f"unix://{self.swarm.lab.socket_path(self.swarm.host(number))}",
            "SWARMD_HOST": self.swarm.daemons[number].url,
        }
        done = subprocess.run(
            ["/bin/sh", "-c", f'swarmd() {{ "$0" -m swarmd "$@"; }}; {command}', sys.executable],
            cwd=self._folder,
            env=variables,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=stretch(2 * COMMAND_S),
            check=False,
        )
        print(f"{number}$ {command}\n{done.stdout}{done.stderr}")  # noqa: T201 - for a failure
        assert status in (None, done.returncode)
        return done.stdout + done.stderr

    def follow(self, text: str) -> None:
        """Run each command that names its host."""
        commands = find_host_commands(text)
        assert commands, text
        for command, host in commands:
            self.run(int(host.removeprefix(self.swarm.lab.prefix)), command)

    def await_status(self, words: str) -> str:
        def look() -> str | None:
            text = self.run(1, "swarmd status", status=None)
            return text if words in text else None

        return self.swarm.awaited(f"status says {words}", look)

    def query(self, statement: str) -> list[str]:
        (task,) = self.swarm.settled("ledger_db", 1)
        psql = ("psql", "-qAtU", "postgres", "-c", statement)
        return self.swarm.engine_docker(task.place, "exec", task.container_id, *psql).split()

    def check_rows(self, count: int) -> None:
        assert self.query("SELECT n FROM entries ORDER BY n") == [str(n + 1) for n in range(count)]
