"""The fourth recording of a version: three managers with projects of `swarmd up`.

    shop   is protected.  Its release has saved the row `first`, and then written the row `second`
    notes  was taken over from Docker Compose, and has written a row since
    diary  was taken over, has written a row, and was handed back

`tests/real/upgrade/test_upgrade_protected.py` upgrades such a swarm.
"""

import json
from collections.abc import Mapping
from pathlib import Path

from tests.real.data.helpers.from_compose import Operator
from tests.real.pools import await_copies
from tests.real.record_stack import take_snapshot
from tests.real.swarm import RealSwarm

#: The API paths that show the result.
TARGETS = (
    *("swarm", "nodes", "services", "tasks", "secrets"),
    *("swarmd/operations", "swarmd/volumes", "swarmd/problems", "swarmd/stacks"),
    *(f"swarmd/stacks/{name}/revisions" for name in ("shop", "notes", "diary")),
    *(f"swarmd/stacks/{name}/handover" for name in ("notes", "diary")),
    "swarmd/stacks/shop/protection",
    "swarmd/stacks/notes/hand-back",
)


def name_image(release: int) -> str:
    return f"recorded.invalid/app:{release}"


class Projects:
    """The user of the projects, who types on the first host."""

    def __init__(self, swarm: RealSwarm, folder: Path, engine_bin: Path) -> None:
        self.swarm = swarm
        self.folder = folder
        self._operator = Operator(swarm, folder, engine_bin)

    def run(self, project: str, command: str, status: int | None = 0) -> str:
        """Run a command in the project's folder."""
        home = f"XDG_CONFIG_HOME={self.folder}/config XDG_CACHE_HOME={self.folder}/cache"
        return self._operator.run(1, f"export {home}; cd {project} && {command}", status)

    def write_file(self, project: str, release: int) -> None:
        service = {
            "image": name_image(release),
            "restart": "always",
            "command": "sleep 100000",
            "stop_signal": "SIGKILL",
            "volumes": ["data:/data"],
            "deploy": {"update_config": {"monitor": "1s"}},
        }
        (self.folder / project).mkdir(exist_ok=True)
        content = {"services": {"db": service}, "volumes": {"data": {}}}
        (self.folder / project / "compose.yaml").write_text(json.dumps(content))

    def run_in_task(self, project: str, script: str) -> str:
        (task,) = self.swarm.settled(f"{project}_db", 1)
        return self.swarm.engine_docker(task.place, "exec", task.container_id, "sh", "-c", script)

    def run_under_compose(self, project: str, script: str) -> str:
        return self.swarm.engine_docker(1, "exec", f"{project}-db-1", "sh", "-c", script)


def use_projects(swarm: RealSwarm, folder: Path, engine_bin: Path) -> Projects:
    """Form the swarm, with the daemons' versions."""
    folder.mkdir()
    swarm.form(managers=3)
    user = Projects(swarm, folder, engine_bin)
    create_images(swarm, folder, {name_image(number): f"ENV RELEASE={number}" for number in (1, 2)})
    _protect(user)
    _take_over(user, "notes")
    take_snapshot(swarm)
    _take_over(user, "diary")
    user.run("diary", "swarmd down --hand-back --yes")
    user.write_file("shop", 2)
    user.run("shop", "swarmd up")
    user.run_in_task("shop", "echo second >>/data/rows")
    await_copies(swarm, 1)
    return user


def create_images(swarm: RealSwarm, folder: Path, changes: Mapping[str, str]) -> None:
    """Give all hosts these images, each of which is busybox with one line of a Dockerfile."""
    plain = swarm.engine_docker(1, "create", "busybox").strip()
    for name, change in changes.items():
        swarm.engine_docker(1, "commit", f"--change={change}", plain, name)
    swarm.engine_docker(1, "rm", plain)
    archive = folder / "images.tar"
    swarm.engine_docker(1, "save", f"--output={archive}", *changes)
    for number in swarm.numbers[1:]:
        swarm.engine_docker(number, "load", f"--input={archive}")


def _protect(user: Projects) -> None:
    repository = user.folder / "backups"
    repository.mkdir()
    user.write_file("shop", 1)
    user.run("shop", "swarmd up")
    user.run_in_task("shop", "echo first >/data/rows")
    user.run("shop", f"swarmd protect --yes --pool-size 1G --backup-to {repository}")


def _take_over(user: Projects, project: str) -> None:
    user.write_file(project, 1)
    user.run(project, "docker compose up --detach")
    user.run_under_compose(project, "echo compose >/data/rows")
    user.run(project, "swarmd up --take-over")
    user.run_in_task(project, "echo swarm >>/data/rows")
