"""The helpers of `test_tokens` that other tests use too."""

import http.client
import os
import ssl
import subprocess
import sys
from pathlib import Path

from tests.real.shop_load import outside
from tests.real.swarm import RealSwarm
from tools.lab.waits import stretch


class People:
    """Root on the first manager, and everybody else outside."""

    def __init__(self, swarm: RealSwarm, folder: Path) -> None:
        self.swarm = swarm
        self.folder = folder
        self.address = f"{swarm.ip(2)}:2376"
        (folder / "docker").symlink_to(swarm.docker_command(1)[0])
        self._environment = {
            "PATH": f"{folder}:{os.environ['PATH']}",
            "DOCKER_CONFIG": str(folder / "config"),
        }

    def root(self, *argv: str, given: bytes = b"") -> bytes:
        command = [sys.executable, "-m", "swarmd", "-H", self.swarm.daemons[1].url, *argv]
        done = subprocess.run(
            command, input=given, capture_output=True, check=False, timeout=stretch(60)
        )
        assert done.returncode == 0, done.stderr.decode()
        return done.stdout

    def token(self, *argv: str) -> str:
        return self.root("token", "create", *argv).decode().strip()

    def start(self, *argv: str, token: str = "", **variables: str) -> subprocess.Popen[str]:
        """`swarmd` with a token, or else `docker`."""
        program = [sys.executable, "-m", "swarmd"] if token else ["docker"]
        remote = {"SWARMD_HOST": f"https://{self.address}", "SWARMD_TOKEN": token}
        with outside(self.swarm) as thread:
            return thread.submit(
                subprocess.Popen,
                [*program, *argv],
                env=self._environment | remote | variables,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
            ).result()

    def run(self, *argv: str, given: str = "", **how: str) -> tuple[int, str]:
        process = self.start(*argv, **how)
        said, _ = process.communicate(given, timeout=stretch(90))
        return process.returncode, said

    def alice(self, *argv: str, given: str = "") -> tuple[int, str]:
        return self.run("--context", "alice", *argv, given=given)

    def status(self, line: str, token: str, **headers: str) -> int:
        """Of a request that is sent as it is."""

        def ask() -> int:
            context = ssl.create_default_context(cadata=self.root("swarm", "ca").decode())
            connection = http.client.HTTPSConnection(
                self.address, timeout=stretch(20), context=context
            )
            connection.request(
                *line.split(), headers={"Authorization": f"Bearer {token}", **headers}
            )
            status = connection.getresponse().status
            connection.close()
            return status

        with outside(self.swarm) as thread:
            return thread.submit(ask).result()
