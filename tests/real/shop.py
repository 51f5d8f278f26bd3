"""The shop of compose-examples on a real swarm: its releases, its deployment and its data.

with opened(swarm, folder) as shop:
    shop.push("1")
    assert shop.deploy("1").returncode == 0
    with shop.load.running():
        ...
    assert shop.lost() == []
"""

import contextlib
import http.client
import os
import re
import secrets
import shutil
import ssl
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Literal

from tests.real.registry import PASSWORD, USER, outside_registry
from tests.real.shop_load import PORT, SITE, Load, ask, outside, street_of
from tests.real.swarm import RealSwarm
from tools.images import bases, oci
from tools.lab.waits import stretch

ROOT = Path(__file__).parents[2]
EXAMPLE = ROOT / "compose-examples" / "shop"
#: The first deployment pulls the images and sets up the database.
_COMMAND_S = 300.0

#: "crash": the web app ends at its start with a KeyError.  "migration": the migration fails.
#: "on demand": see `shop_switches`.
Fault = Literal["", "crash", "migration", "on demand"]
_APPS = {"on demand": "switches:application"}
_ENV = {"crash": ("env", "-u", "DATABASE_URL")}


@contextlib.contextmanager
def opened(swarm: RealSwarm, folder: Path) -> Iterator[Shop]:
    """A registry with PostgreSQL, and a login to it; nothing is deployed yet.

    At the end the hosts must be on, and the first a manager.  They lose the shop's volumes and images.
    """
    with outside_registry(swarm, folder) as registry:
        shop = Shop(swarm, folder, registry)
        try:
            yield shop
        finally:
            swarm.empty()
            swarm.eventually("the engines have forgotten the shop", lambda: _tidy(swarm, registry))


def _tidy(swarm: RealSwarm, registry: str) -> bool:
    for number in swarm.numbers:
        if volumes := swarm.engine_docker(number, "volume", "ls", "-qf", "name=shop_").split():
            swarm.docker(number, "volume", "rm", *volumes)
        if images := set(swarm.engine_docker(number, "images", "-q", f"{registry}/*").split()):
            swarm.engine_docker(number, "rmi", "--force", *images)
    return True


class Shop:
    """The stack `shop`, deployed from a copy of the example in `folder`.  It dumps each minute."""

    def __init__(self, swarm: RealSwarm, folder: Path, registry: str) -> None:
        self.swarm = swarm
        self.registry = registry
        self.load = Load(street_of(swarm))
        #: stack.yml, settings.toml and db_password, for a test to edit
        self.files = Path(shutil.copytree(EXAMPLE, folder / "shop"))
        (self.files / "db_password").write_text(secrets.token_hex(16) + "\n")
        self._trust = ssl.create_default_context(cafile=folder / "ca.crt")
        #: of every command
        self.environment = {
            "PATH": os.environ["PATH"],
            "DOCKER_CONFIG": str(folder / "docker"),
            "REGISTRY": registry,
            "POSTGRES_IMAGE": f"{registry}/postgres:debian",
            "PORT": str(PORT),
            "DUMP_SCHEDULE": "* * * * *",
        }
        self.push_image(bases.postgres(), "postgres:debian")
        login = swarm.docker_command(1, "login", "-u", USER, "--password-stdin", registry)
        subprocess.run(
            login, input=PASSWORD.encode(), env=self.environment, capture_output=True, check=True
        )

    # -- what its developers do

    def push(self, version: str, fault: Fault = "") -> None:
        """Build `shop:VERSION` as the Dockerfile does, with a migration of its own, and push it."""
        app = EXAMPLE / "app"
        sources = [*app.glob("*.py"), *app.glob("migrations/*.sql")]
        files = {f"/app/{file.relative_to(app)}": file.read_text() for file in sorted(sources)}
        table = "misspelt" if fault == "migration" else "orders"
        change = f'ALTER TABLE {table} ADD COLUMN "since_{version}" text;\n'
        files[f"/app/migrations/002_{version}.sql"] = change
        if fault in _APPS:
            files["/app/switches.py"] = Path(__file__).with_name("shop_switches.py").read_text()
        image = bases.python().derived(
            files,
            Env=[f"VERSION={version}"],
            WorkingDir="/app",
            User="nobody",
            Cmd=[*_ENV.get(fault, ()), "gunicorn", _APPS.get(fault, "web:application")],
        )
        self.push_image(image, f"shop:{version}")

    def push_image(self, image: oci.Image, name: str) -> None:
        """Upload any image as `REPOSITORY:TAG`."""
        connection = http.client.HTTPSConnection(
            self.registry, timeout=stretch(60), context=self._trust
        )
        with contextlib.closing(connection), outside(self.swarm) as thread:
            thread.submit(oci.push, image, name, connection, f"{USER}:{PASSWORD}").result()

    # -- what its operators do

    def make_token(self) -> None:
        """From now on, `deploy` runs on the host outside, with the rights of a CI job."""
        assert self.swarmd("swarm", "update", "--api-listen", ":2376").returncode == 0
        grants = (f"--grant={one}" for one in (f"port={PORT}", f"host={SITE}", "managers"))
        rights = ("--role=deploy", "--stack=shop", *grants)
        self.environment["SWARMD_TOKEN"] = self.swarmd("token", "create", *rights, "ci").stdout
        self.swarm.eventually("the API listens", lambda: not self._as_ci("node", "ls").returncode)

    def deploy(self, version: str, *flags: str, by: int = 1) -> subprocess.CompletedProcess[str]:
        """Deploy a version that was pushed, and wait for the outcome.  See `swarmd`."""
        how = ("--detach=false", "--with-registry-auth", "-c", str(self.files / "stack.yml"))
        run = self._as_ci if "SWARMD_TOKEN" in self.environment else self.swarmd
        return run("stack", "deploy", *how, *flags, "shop", version=version, by=by)

    def _as_ci(
        self, *argv: str, version: str = "", by: int = 1
    ) -> subprocess.CompletedProcess[str]:
        host = f"https://{self.swarm.ip(by)}:2376"
        with outside(self.swarm) as thread:
            return thread.submit(self.swarmd, *argv, version=version, host=host).result()

    def swarmd(
        self, *argv: str, version: str = "", by: int = 1, host: str = ""
    ) -> subprocess.CompletedProcess[str]:
        """How a command ended.  `stdout` has both streams, as a CI's log has."""
        return subprocess.run(
            [sys.executable, "-m", "swarmd", "--host", host or self.swarm.daemons[by].url, *argv],
            cwd=ROOT,
            env={**self.environment, "VERSION": version},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=stretch(_COMMAND_S),
            check=False,
        )

    # -- its data

    def orders(self, by: int = 1) -> set[tuple[int, str]]:
        """Id and item of each order in the database; waits until the shop answers."""

        def look() -> set[tuple[int, str]] | None:
            status, body = thread.submit(ask, self.swarm.ip(by), "GET").result()
            return {(one["id"], one["item"]) for one in body["orders"]} if status == 200 else None

        with outside(self.swarm) as thread:
            return self.swarm.awaited("the shop lists its orders", look)

    def lost(self, by: int = 1) -> list[tuple[int | None, str]]:
        """The orders that were confirmed to the load, and that the database lacks."""
        confirmed = [one.row for one in self.load.seen() if one.order is not None]
        stored = self.orders(by)
        return [row for row in confirmed if row not in stored]

    def dumped(self, by: int = 1) -> set[tuple[int, str]] | None:
        """Id and item of each order in the newest dump; None if there is no dump yet."""
        (database,) = self.swarm.settled("shop_db", 1, by=by)
        script = "ls /dumps/*.sql | tail -1 | xargs -r cat"
        argv = ("run", "--rm", "--network=none", "-v", "shop_dumps:/dumps", "busybox", "sh", "-c")
        text = self.swarm.engine_docker(database.place, *argv, script)
        if "PostgreSQL database dump complete" not in text:
            return None
        rows = re.findall(r"^(\d+)\t(item-\d+)\t", text, re.MULTILINE)
        return {(int(number), item) for number, item in rows}
