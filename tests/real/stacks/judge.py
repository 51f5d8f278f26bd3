"""Runs projects under Docker Compose and under `swarmd up`, for `test_compose_judge`."""

import json
import os
import subprocess
import sys
from abc import ABC, abstractmethod
from pathlib import Path
from typing import Any
from urllib.parse import quote

from tests.real.routed import OUTSIDE
from tests.real.swarm import COMMAND_S, RealSwarm
from tools.lab.waits import stretch

PROJECT = "judged"


class Runner(ABC):
    """One way to run the project in `folder`.  Steps and observations use only these methods."""

    def __init__(
        self, swarm: RealSwarm, folder: Path, engine_bin: Path, name: str = PROJECT
    ) -> None:
        self.name = name
        self.swarm = swarm
        self.folder = folder
        self._engine_bin = engine_bin
        #: of all commands so far
        self.output = ""

    @abstractmethod
    def up(self, *flags: str) -> str:
        """Deploy the project, and return the output."""

    @abstractmethod
    def _command(self) -> list[str]: ...

    @abstractmethod
    def _labels(self, service: str) -> list[str]: ...

    def run(self, *argv: str) -> str:
        """The output of a command that both have, such as `down`."""
        variables = {
            "PATH": f"{self._engine_bin}:{os.environ['PATH']}",
            "PYTHONPATH": str(Path(__file__).parents[3]),
            "COMPOSE_PROJECT_NAME": self.name,
            "DOCKER_BUILDKIT": "0",
            "DOCKER_CONFIG": str(self.folder / ".docker"),
            "DOCKER_HOST": f"unix://{self.swarm.lab.socket_path(self.swarm.host(1))}",
        }
        done = subprocess.run(
            [*self._command(), *argv],
            cwd=self.folder,
            env=variables,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=stretch(4 * COMMAND_S),
            check=False,
        )
        self.output += f"$ {' '.join(argv)}\n{done.stdout}{done.stderr}"
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout + done.stderr

    def list_containers(self, service: str) -> list[tuple[int, str]]:
        """The host and the id of each running container."""
        target = f"/containers/json?filters={quote(json.dumps({'label': self._labels(service)}))}"
        listed: dict[int, Any] = {host: self.swarm.get(host, target) for host in self.swarm.numbers}
        return [(host, container["Id"]) for host in listed for container in listed[host]]

    def shell(self, service: str, script: str) -> str:
        """The output of a script in one of the service's containers."""
        host, container_id = self._await_container(service)
        return self.swarm.engine_docker(host, "exec", container_id, "sh", "-c", script).strip()

    def shell_in_each(self, service: str, replicas: int, script: str) -> None:
        """Run a script in all replicas, since `shell` may choose another one each time."""
        self.swarm.eventually("all run", lambda: len(self.list_containers(service)) == replicas)
        for host, container_id in self.list_containers(service):
            self.swarm.engine_docker(host, "exec", container_id, "sh", "-c", script)

    def read_labels(self, service: str) -> dict[str, str]:
        """The labels of one of its containers, as the engine's socket shows them."""
        host, container_id = self._await_container(service)
        (container,) = json.loads(self.swarm.engine_docker(host, "inspect", container_id))
        return container["Config"]["Labels"]

    def _await_container(self, service: str) -> tuple[int, str]:
        found = self.swarm.awaited(f"{service} runs", lambda: self.list_containers(service) or None)
        return found[0]

    def restart_engines(self) -> None:
        """Stop all engines that have containers, and start them again."""
        swarm = self.swarm
        hosts = [swarm.host(host) for host in swarm.numbers if swarm.get(host, "/containers/json")]
        for host in hosts:
            swarm.lab.stop_engine(host)
        for host in hosts:
            swarm.lab.start_engine(host)

    def fetch(self, port: int, host: int = 1) -> str:
        """What a client outside gets from a published port."""
        return self.swarm.asked(OUTSIDE, self.swarm.ip(host), port)

    def await_exit(self, service: str) -> None:
        """Wait until the service is known not to run."""
        self.swarm.eventually(f"{service} has exited", lambda: not self.list_containers(service))


class Compose(Runner):
    """Docker Compose, on the first host's engine."""

    def up(self, *flags: str) -> str:
        return self.run("up", "--detach", "--pull=never", *flags)

    def _command(self) -> list[str]:
        return [str(self._engine_bin / "docker-compose")]

    def _labels(self, service: str) -> list[str]:
        return [f"com.docker.compose.project={self.name}", f"com.docker.compose.service={service}"]


class Swarmd(Runner):
    """swarmd, on all hosts."""

    def up(self, *flags: str) -> str:
        return self.run("up", "--verbose", "--pull=never", "--timeout=3m", *flags)

    def await_exit(self, service: str) -> None:
        name = f"{self.name}_{service}"
        self.swarm.eventually(f"{service} has exited", lambda: not self.swarm.running(name))

    def _command(self) -> list[str]:
        return [sys.executable, "-m", "swarmd", "--host", self.swarm.daemons[1].url]

    def _labels(self, service: str) -> list[str]:
        return [f"com.docker.swarm.service.name={self.name}_{service}"]
