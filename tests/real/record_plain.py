"""The fifth recording of a version: three managers with what the `docker` command has deployed.

    ledger      a service on a named volume.  A drain has moved it, and left the row `first` behind
    shop_db     a single replica on a named volume, whose stack is protected
    wiki_db     a single replica on a named volume, which has never moved
    wiki_notes  a single replica that writes to its image's VOLUME
    wiki_files  a single replica that writes to a host folder
    wiki_peers  three replicas on one volume name, each on a host of its own

No file or command has a label of swarmd.  `tests/real/upgrade/test_upgrade_plain.py` upgrades such a
swarm.
"""

import json
from pathlib import Path

from tests.real.data.helpers.from_compose import Operator
from tests.real.pools import await_copies
from tests.real.record_projects import create_images
from tests.real.record_stack import take_snapshot
from tests.real.swarm import RealSwarm

#: The API paths that show the result.
TARGETS = (
    *("swarm", "nodes", "services", "tasks", "secrets"),
    *("swarmd/operations", "swarmd/volumes", "swarmd/problems", "swarmd/stacks"),
    *(f"swarmd/stacks/{name}/revisions" for name in ("shop", "wiki")),
    "swarmd/stacks/shop/protection",
)
#: The services, and their numbers of replicas.
REPLICAS = {
    **dict.fromkeys(("ledger", "shop_db", "wiki_db", "wiki_notes", "wiki_files"), 1),
    "wiki_peers": 3,
}
_IMAGE = "recorded.invalid/plain:1"
_IMAGE_WITH_VOLUME = "recorded.invalid/volume:1"
_SERVICE = {"image": _IMAGE, "command": "sleep 100000", "stop_signal": "SIGKILL"}


class PlainSwarm:
    """The swarm, and its user, who types on the first host."""

    def __init__(self, swarm: RealSwarm, folder: Path, engine_bin: Path) -> None:
        self.swarm = swarm
        self.folder = folder
        self._operator = Operator(swarm, folder, engine_bin)

    def run(self, command: str) -> str:
        home = f"XDG_CONFIG_HOME={self.folder}/config XDG_CACHE_HOME={self.folder}/cache"
        return self._operator.run(1, f"export {home}; {command}")

    def run_in_tasks(self, service: str, script: str) -> list[str]:
        return [
            self.swarm.engine_docker(task.place, "exec", task.container_id, "sh", "-c", script)
            for task in self.swarm.settled(service, REPLICAS[service])
        ]

    def deploy(self, stack: str, services: dict[str, dict], *volumes: str) -> None:
        """Each task writes the row `first`."""
        content = {
            "version": "3.8",
            "services": {name: _SERVICE | keys for name, keys in services.items()},
            "volumes": {name: {} for name in volumes},
        }
        file = self.folder / f"{stack}.yml"
        file.write_text(json.dumps(content))
        self.swarm.docker(1, "stack", "deploy", "--resolve-image=never", "-c", str(file), stack)
        for name in services:
            self.run_in_tasks(f"{stack}_{name}", "echo first >/data/rows")

    def list_left_data(self) -> list[str]:
        """The titles of the problems that name data which a slot has left behind."""
        problems = self.swarm.get(1, "/swarmd/problems")
        return [problem["Title"] for problem in problems if problem["Key"].startswith("left-data/")]


def use_plain(swarm: RealSwarm, folder: Path, engine_bin: Path) -> PlainSwarm:
    """Form the swarm, with the daemons' versions."""
    for path in (folder, folder / "backups", folder / "files"):
        path.mkdir()
    swarm.form(managers=3)
    user = PlainSwarm(swarm, folder, engine_bin)
    create_images(swarm, folder, {_IMAGE: "ENV PLAIN=1", _IMAGE_WITH_VOLUME: "VOLUME /data"})
    _leave_data(user)
    user.deploy("shop", {"db": {"volumes": ["data:/data"]}}, "data")
    user.run(f"swarmd protect --yes --pool-size 1G --backup-to {folder}/backups shop")
    take_snapshot(swarm)
    services = {
        "db": {"volumes": ["data:/data"]},
        "notes": {"image": _IMAGE_WITH_VOLUME},
        "files": {"volumes": [f"{folder}/files:/data"]},
        "peers": {"volumes": ["peers:/data"], "deploy": {"replicas": 3}},
    }
    user.deploy("wiki", services, "data", "peers")
    assert len({task.place for task in swarm.running("wiki_peers")}) == 3
    await_copies(swarm, 1)
    assert len(user.list_left_data()) == 1
    return user


def _leave_data(user: PlainSwarm) -> None:
    swarm = user.swarm
    create = "service create --detach --no-resolve-image --name ledger --stop-signal SIGKILL"
    flags = f"--mount source=ledger,target=/data {_IMAGE} sleep 100000"
    swarm.docker(1, *create.split(), *flags.split())
    user.run_in_tasks("ledger", "echo first >/data/rows")
    (first,) = swarm.running("ledger")
    swarm.docker(1, "node", "update", "--availability=drain", swarm.host(first.place))
    swarm.eventually("it has left its data", lambda: bool(user.list_left_data()))
    user.run_in_tasks("ledger", "echo second >>/data/rows")
    swarm.docker(1, "node", "update", "--availability=active", swarm.host(first.place))
