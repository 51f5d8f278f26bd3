"""A PostgreSQL of `docker stack deploy`, whose file has no constraint and no label of swarmd."""

import json
import signal
import subprocess
import sys
from pathlib import Path

from tests.real.pools import run_on
from tests.real.s3 import Keys
from tests.real.swarm import RealSwarm
from tools.images import bases, oci

IMAGE = "postgres:17-alpine"
_STACK = f"""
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
#: `protect` waits for a move into the pool, a mirror, a backup and a trial of it.
_PROTECT_S = 400
ROWS = "700"


class Database:
    """The service `app_db`.  Host 1 is a manager that stays up."""

    def __init__(self, swarm: RealSwarm, folder: Path) -> None:
        self.swarm = swarm
        self.folder = folder
        #: the number of the host that has the rows
        self.home = 0

    def create(self, **services: object) -> None:
        """Deploy it with its rows.  Host 1 is paused for that, and stays so.

        `services` are those of a second file, which adds to the first.
        """
        self.load_image()
        (self.folder / "stack.yml").write_text(_STACK)
        (self.folder / "more.yml").write_text(json.dumps({"services": services}))
        self.swarm.docker(1, "node", "update", "--availability=pause", self.swarm.host(1))
        self.deploy()
        self.home, _ = self.query(f"CREATE TABLE orders AS SELECT generate_series(1, {ROWS})")

    def load_image(self) -> None:
        image = self.folder / "image.tar"
        image.write_bytes(oci.archive(bases.postgres(), IMAGE))
        for number in self.swarm.numbers:
            self.swarm.engine_docker(number, "load", "--input", str(image))

    def deploy(self) -> None:
        files = [f"--compose-file={self.folder / name}" for name in ("stack.yml", "more.yml")]
        self.swarm.docker(1, "stack", "deploy", "--resolve-image=never", *files, "app")

    def protect(self, location: str, keys: Keys) -> str:
        """The file for a rebuild goes to `swarmd` in the folder."""
        variables = " ".join((f"XDG_CONFIG_HOME={self.folder}", *keys.list_variables()))
        command = f"{variables} swarmd protect --yes --backup-to {location} app"
        return run_on(self.swarm, 1, command, timeout_s=_PROTECT_S)

    def query(self, statement: str) -> tuple[int, str]:
        """Wait for the server, and return its host with its answer or its error."""

        def ask() -> tuple[int, str] | None:
            (task,) = self.swarm.settled("app_db", 1)
            script = 'pg_isready -q && psql -U postgres -Atc "$0" 2>&1; true'
            answer = self.swarm.engine_docker(
                task.place, "exec", task.container_id, "sh", "-c", script, statement
            )
            return (task.place, answer.strip()) if answer else None

        return self.swarm.awaited("the database answers", ask)

    def count_rows(self) -> tuple[int, str]:
        return self.query("SELECT count(*) FROM orders")

    def runs_elsewhere(self) -> bool:
        return any(task.place != self.home for task in self.swarm.running("app_db"))

    def swarmd(self, *arguments: str, by: int = 1) -> subprocess.CompletedProcess[str]:
        host = self.swarm.daemons[by].url
        command = [sys.executable, "-m", "swarmd", "-H", host, *arguments]
        return subprocess.run(command, capture_output=True, text=True, check=False)

    def shut_down_home(self) -> None:
        """The steps are those of systemd, in its order."""
        host = self.swarm.host(self.home)
        assert self.swarmd("node", "vacate", by=self.home).returncode == 0
        self.swarm.daemons[self.home].end(signal.SIGTERM)
        self.swarm.lab.stop_engine(host)
        self.swarm.lab.poweroff(host)

    def await_home_down(self) -> None:
        name = self.swarm.host(self.home)
        self.swarm.eventually(
            "the node is down", lambda: "down" in self.swarm.node_states(1)[name].lower()
        )
