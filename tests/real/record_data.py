"""The third recording of a version: a manager and two workers with pools.

    db     is mirrored.  Its first home has lost power, and has an old copy with a write that db lacks
    files  was moved, and has left an old copy
    wiki   is an app, with a generated password and a parameter
    site   follows a branch, and runs its second commit

`tests/real/upgrade/test_upgrade_data.py` upgrades such a swarm.
"""

import contextlib
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tests import repository
from tests.real.pools import await_copies, boot
from tests.real.record_stack import take_snapshot
from tests.real.registry import ADDRESS, PASSWORD, USER, registry
from tests.real.swarm import SLEEP, RealSwarm

#: The API paths that show the result.
TARGETS = (
    *("swarm", "nodes", "services", "tasks", "secrets", "configs"),
    *("swarmd/operations", "swarmd/volumes", "swarmd/problems", "swarmd/tokens", "swarmd/stacks"),
    *(f"swarmd/stacks/{path}" for path in ("site/branch", "site/revisions", "wiki/revisions")),
)
#: The hosts that are the first and the last home of `db` and of `files`.
OLD_HOME = 2
NEW_HOME = 3
GIT_URL = "git://127.0.0.1/site"
_COMMAND_S = 300
_PROJECT = """
services:
  web:
    image: {image}
    command: sleep 100000
    stop_signal: SIGKILL
    environment: {environment}
    deploy: {{update_config: {{monitor: 1s}}, placement: {{constraints: [node.role==worker]}}}}
"""
_TEMPLATE = """
[variables]
password = "${password:32}"
title = "Wiki"

[config.env]
PASSWORD = "${password}"
TITLE = "${title}"
"""


class DataSwarm:
    """The swarm, and its user, whose command has the version of the manager."""

    def __init__(self, swarm: RealSwarm, folder: Path, image: str) -> None:
        self.swarm = swarm
        self.folder = folder
        self.image = image

    def run(self, line: str, *argv: str, stdin: str = "", status: int = 0) -> str:
        daemon = self.swarm.daemons[1]
        done = subprocess.run(
            [sys.executable, "-m", "swarmd", "-H", daemon.url, *line.split(), *argv],
            cwd=daemon.source or self.folder,
            env=os.environ | {"XDG_CACHE_HOME": str(self.folder / "cache")},
            input=stdin,
            capture_output=True,
            text=True,
            timeout=_COMMAND_S,
            check=False,
        )
        assert done.returncode == status, done.stdout + done.stderr
        return done.stdout + done.stderr

    def get(self, path: str) -> Any:
        return self.swarm.daemons[1].get(f"/swarmd/{path}")

    def run_in_task(self, service: str, script: str) -> str:
        (task,) = self.swarm.settled(service, 1)
        return self.swarm.engine_docker(task.place, "exec", task.container_id, "sh", "-c", script)

    def commit(self, release: int) -> str:
        project = _PROJECT.format(image=self.image, environment=f"[RELEASE={release}]")
        return repository.commit(self.folder / "site", {"compose.yaml": project})

    def deploy_commit(self, release: int) -> None:
        commit = self.commit(release)

        def is_deployed() -> bool:
            branch = self.get("stacks/site/branch")
            return (branch["Commit"], branch["State"]) == (commit, "deployed")

        self.swarm.eventually("the commit is deployed", is_deployed, 120)

    def write_template(self, release: int) -> None:
        environment = f"[RELEASE={release}, 'PASSWORD=${{PASSWORD}}', 'TITLE=${{TITLE}}']"
        project = _PROJECT.format(image=self.image, environment=environment)
        files: dict[str, str | Path] = {
            "wiki/docker-compose.yml": project,
            "wiki/template.toml": _TEMPLATE,
        }
        repository.commit(self.folder / "catalogue", files)

    def await_fence(self) -> None:
        def could_fail_over() -> bool:
            explanation = self.run("service explain db")
            return "fails over once" in explanation and "could not fail over" not in explanation

        self.swarm.eventually("db could fail over", could_fail_over, 180)

    def lose_host(self, number: int, other: int) -> None:
        """Cut it off, write a last row there, and bring it back after the fail-over."""
        swarm = self.swarm
        self.await_fence()
        await_copies(swarm, 1)
        (task,) = swarm.settled("db", 1)  # only now, because a move into the pool replaces it
        swarm.lab.run(swarm.host(number), ["ip", "link", "set", "eth0", "down"])
        write = "echo lost >>/data/rows; sync /data/rows"
        swarm.engine_docker(number, "exec", task.container_id, "sh", "-c", write)
        swarm.lab.poweroff(swarm.host(number))
        swarm.eventually(
            "db fails over", lambda: [task.place for task in swarm.running("db")] == [other], 300
        )
        boot(swarm, number)
        self.await_fence()
        await_copies(swarm, 1)


@contextlib.contextmanager
def use_data(swarm: RealSwarm, folder: Path) -> Iterator[DataSwarm]:
    """Form the swarm, with the daemons' versions.  The registry and git answer meanwhile."""
    _create_pools(swarm)
    swarm.form(managers=1)
    user = DataSwarm(swarm, folder, f"{ADDRESS}/busybox")
    _use_volumes(user)  # first, because a host's registry ends with its power
    with registry(swarm, folder) as address, _serve_git(swarm, folder):
        login = f"login -u {USER} -p {PASSWORD} {address}"
        for line in (login, f"tag busybox {user.image}", f"push -q {user.image}"):
            swarm.engine_docker(1, "--config", str(folder / "docker"), *line.split())
        user.run(f"registry login -u {USER} --password-stdin {address}", stdin=PASSWORD)
        user.write_template(1)
        catalogue = f"--catalogue=file://{folder}/catalogue"
        user.run(f"app install wiki {catalogue} --set title=Notes --allow image={user.image}")
        user.commit(1)
        follow = "--follow-branch main --follow-interval 2s"
        user.run(f"up --git {GIT_URL} {follow} --grant image={user.image}")
        take_snapshot(swarm)
        user.deploy_commit(2)
        yield user


def _create_pools(swarm: RealSwarm) -> None:
    """Before the daemons start: 0.4.0 notices a new pool late, and then stops `db` for a move."""
    for number in (OLD_HOME, NEW_HOME):
        source = swarm.daemons[number].source
        create = ("-m", "swarmd", "-H", "unix:///run/docker.sock", "volume", "pool", "create")
        argv = ["env", f"PYTHONPATH={source}", sys.executable, "-P", *create, "--size=1G"]
        swarm.lab.run(swarm.host(number), argv)


def _use_volumes(user: DataSwarm) -> None:
    swarm = user.swarm
    for name, flags in (("files", ""), ("db", "--mirror=5s --failover-max-loss=5m")):
        home = f"--label-add=swarmd.home.{name}.1=yes"
        swarm.docker(1, "node", "update", home, swarm.host(OLD_HOME))
        mount = f"--mount=source={name},target=/data,per=slot --constraint=node.role==worker"
        user.run(f"service create -d --no-resolve-image --name {name} {mount} {flags}", *SLEEP)
        user.run_in_task(name, "echo first >/data/rows")
    user.run(f"volume move files.1 {swarm.host(NEW_HOME)}")
    user.lose_host(OLD_HOME, NEW_HOME)


@contextlib.contextmanager
def _serve_git(swarm: RealSwarm, folder: Path) -> Iterator[None]:
    argv = ["git", "daemon", "--listen=127.0.0.1", "--export-all", f"--base-path={folder}"]
    with (folder / "git.log").open("w") as log:
        server = swarm.lab.popen(swarm.host(1), argv, output=log.fileno())
        try:
            yield
        finally:
            server.terminate()
            server.wait()
