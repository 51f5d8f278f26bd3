"""Docker Compose on a simulated host.  It keeps the project's files in a folder, not in a volume."""

import json
from pathlib import Path

from swarmd.ports import Container
from swarmd.ports.compose import ComposeContainer, ComposeMount
from swarmd.sim.world import Machine
from tests.sim.commands.judge import DATA, FOLDER

_SOURCES = {"data": DATA, "files": FOLDER}
_LABELS = {"com.docker.compose.project": "blog"}


def remove(host: Machine) -> None:
    """`docker compose down`."""
    for container in host.engine.list_compose_containers("blog"):
        host.engine.lose(container.id)


def create(host: Machine) -> None:
    """`docker compose create --force-recreate`."""
    remove(host)
    engine = host.engine
    engine.projects["blog"] = []
    engine.volume(DATA, _LABELS)
    engine.directories.setdefault(FOLDER, ())
    for name, service in json.loads(Path("compose.yaml").read_text())["services"].items():
        pairs = (volume.split(":") for volume in service["volumes"])
        mounts = tuple(ComposeMount(source=_SOURCES[key], target=target) for key, target in pairs)
        image = service["image"]
        key = engine.new_id()
        names = {
            "id": key,
            "name": f"blog-{name}-1",
            "image": image,
            "image_id": engine.registry.digest(image),
        }
        engine.images.add(names["image_id"])
        engine.projects["blog"].append(ComposeContainer(**names, service=name, mounts=mounts))
        engine.containers[key] = Container(**names, labels=_LABELS, status="created")
        engine.sources[key] = tuple(mount.source for mount in mounts)
