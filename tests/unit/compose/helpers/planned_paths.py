"""Plans random projects.  As a program it does so with whichever swarmd it finds, and prints JSON."""

import json
import sys
from collections.abc import Collection, Mapping
from pathlib import Path

from swarmd.deploy.planner.data import plan_data
from swarmd.deploy.project import Project
from swarmd.errors import SwarmError
from tests.unit.compose.helpers.labelled_swarm import LabelledSwarm


def plan_folder(
    folder: Path, services: Mapping | None = None, volumes: Collection[str] = (), engine: str = "29"
) -> dict:
    """The specs and the folders of the project there, on one node that has these."""
    texts = {"compose.yaml": (folder / "compose.yaml").read_text()}
    variables = {"HOME": str(folder.parent / "home")}
    project = Project(name="s", folder=folder, texts=texts, variables=variables)
    node = {
        "Description": {"Hostname": "n1", "Engine": {"EngineVersion": engine}},
        "Spec": {"Availability": "active", "Labels": {}},
    }
    copies = [{"Name": n, "NodeID": "n1", "State": "idle", "Driver": "local"} for n in volumes]
    swarm = LabelledSwarm(
        services=services or {},
        nodes={"n1": node},
        volumes=lambda: {"Volumes": copies, "Missing": []},
    )
    plan = plan_data(project, project.load()[0], swarm)
    specs = plan.specs(plan.files.loaded)
    folders = {f.volume: [f.file_name, f.is_written, sorted(f.covered)] for f in plan.files.folders}
    payloads = [*specs.secrets.specs.values(), *specs.configs.specs.values()]
    return {"services": specs.services, "folders": folders, "payloads": payloads}


def main() -> None:
    plans = {}
    for folder, engine in json.load(sys.stdin).items():
        try:
            first = plan_folder(Path(folder), engine=engine)
            plans[folder] = plan_folder(Path(folder), first["services"], first["folders"], engine)
        except SwarmError:
            continue
    json.dump(plans, sys.stdout)


if __name__ == "__main__":
    main()
