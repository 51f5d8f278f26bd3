"""The helpers of `test_backups` that other tests use too."""

import json
from pathlib import Path
from typing import Any

import pytest

from swarmd.sim.fakes.engine_state import volume_path
from swarmd.sim.workloads.client import Client as SimClient
from swarmd.sim.workloads.data import set_up_backups
from swarmd.sim.world import Machine
from tests.unit.advice.conftest import ROW, Site
from tests.unit.advice.helpers.daily import run

UP = "swarmd up -d --pull never --remove-orphans"


@pytest.fixture(autouse=True)
def _deploy(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    """The service `db` has its row in the volume `data` on h2, and may run on h3 too."""
    monkeypatch.chdir(site.folder)
    monkeypatch.setenv("DOCKER_CONFIG", str(site.folder))
    first, second, third = site.world.machines
    site.join(second, first, "worker")
    site.swarm.loop.run_until_complete(set_up_backups(SimClient(site.world), first))
    write(db=mount("data"))
    run(site, UP)
    site.join(third, first, "worker")
    second.engine.directories[volume_path("blog_data")] += (ROW,)


def mount(*volumes: str, **labels: str) -> dict[str, Any]:
    deploy = {
        "placement": {"constraints": ["node.role==worker"]},
        "labels": {f"swarmd.{key.replace('_', '-')}": text for key, text in labels.items()},
    }
    return {"volumes": [f"{name}:/{name}" for name in volumes], "deploy": deploy}


def write(**services: dict[str, Any]) -> None:
    project = {
        "name": "blog",
        "services": {name: {"image": "busybox", **keys} for name, keys in services.items()},
        "volumes": {"data": {}, "files": {}},
    }
    Path("compose.yaml").write_text(json.dumps(project))


def read(host: Machine, volume: str = "blog_data") -> tuple[str, ...]:
    return host.engine.directories[volume_path(volume)]


def rename(site: Site, old: str, command: str = UP, **services: dict[str, Any]) -> str:
    run(site, f"swarmd -p blog stop {old}")
    write(**services)
    return run(site, command)
