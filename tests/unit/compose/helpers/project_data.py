"""The helpers of `test_project_data` that other tests use too."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from swarmd.api.writes.rehearsal import rehearse
from swarmd.compose.project.data import Swarm
from swarmd.compose.selection import chosen
from swarmd.deploy.planner.data import DataPlan, plan_data
from swarmd.deploy.project import Project
from tests.unit.compose.helpers.labelled_swarm import LabelledSwarm

TOP = """
volumes:
  one:
  two:
  old: {external: true}
  older: {external: true}
  nfs: {driver_opts: {type: nfs, o: addr=a, device: ":/a"}}
"""


def swarm(
    copies: str = "", homes: str = "", silent: str = "", services: Mapping[str, Any] | None = None
) -> Swarm:
    """Three nodes.  `copies` are `volume@node[:state]`, and `homes` are `service@node`.

    The state `left` is that of a copy that a move has marked.
    """
    parts = [f"{one}:orphan".replace("@", ":").split(":") for one in copies.split()]
    homed = (one.split("@") for one in homes.split())
    labels = [(f"swarmd.home.s_{name}.1", at) for name, at in homed]
    labels += [(f"swarmd.old-copy.{name}", at) for name, at, state, *_ in parts if state == "left"]
    nodes = {
        key: {
            "Description": {"Hostname": key, "Platform": {"OS": "linux", "Architecture": "x86_64"}},
            "Spec": {
                "Availability": "active",
                "Labels": {label: "yes" for label, at in labels if at == key},
            },
        }
        for key in ("n1", "n2", "n3")
    }
    listed = {
        "Volumes": [
            {"Name": name, "NodeID": node, "State": state.replace("-", " "), "Driver": "local"}
            for name, node, state, *_ in parts
            if node not in silent
        ],
        "Missing": [
            {"NodeID": key, "Hostname": key, "Error": "it is down"} for key in silent.split()
        ],
    }
    return LabelledSwarm(services=services or {}, nodes=nodes, volumes=lambda: listed)


def planned(folder: Path, there: Swarm | None = None, asked: str = "", **services: str) -> DataPlan:
    """`asked` are the arguments of `up`."""
    lines = "".join(f"  {name}: {{image: a, {body}}}\n" for name, body in services.items())
    texts = {"c.yml": f"services:\n{lines}{TOP}"}
    project = Project(
        name="s", folder=folder, texts=texts, variables={"HOME": f"{folder.parent}/home"}
    )
    names = asked.removeprefix("--no-deps").split()
    there = there or swarm()
    loaded = project.load(named=names)[0]
    wanted = chosen(loaded, names, with_dependencies="--no-deps" not in asked)
    plan = plan_data(project, loaded, there, wanted)
    rehearse(plan.specs(plan.files.loaded))
    return plan


def specs_of(plan: DataPlan) -> Mapping[str, Any]:
    return plan.specs(plan.files.loaded).services


def container(plan: DataPlan, name: str = "s_a") -> Any:
    return specs_of(plan)[name]["TaskTemplate"]["ContainerSpec"]


def fill(folder: Path, files: Mapping[str, bytes]) -> None:
    for name, data in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(data)
        (folder / name).chmod(0o600 if name.endswith(".key") else 0o644)
