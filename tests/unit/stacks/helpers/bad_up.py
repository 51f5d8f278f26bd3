"""The helpers of `test_bad_up` that other tests use too."""

import json
from typing import Any

from swarmd.model.deployment.rollout import PORT_WAIT
from tests.unit.cli.conftest import Ran
from tests.unit.stacks.helpers.deployments import images
from tests.unit.stacks.simulated import Shop

DATA = {"volumes": ["data:/data"]}
PORT = {"ports": ["8080:8000"], "deploy": {"labels": {PORT_WAIT: "8s"}}}


def run(shop: Shop, command: str = "up", **services: dict[str, Any]) -> Ran:
    file = shop.folder / "compose.yaml"
    if services:
        keys = {name: {"image": "app:1", **more} for name, more in services.items()}
        file.write_text(json.dumps({"services": keys, "volumes": {"data": {}}}))
    ran = shop(f"{command} -p shop -f {file}")
    shop.wait(0.5)
    return ran


def deploy(shop: Shop, command: str = "up", **services: dict[str, Any]) -> Ran:
    ran = run(shop, command, **services)
    assert ran.code == 0, ran
    return ran


def list_tags(shop: Shop) -> list[str]:
    return [image.partition("@")[0] for image in images(shop)]


def list_running(shop: Shop) -> set[str]:
    return {task.id for task in shop.view.tasks() if task.is_wanted and task.is_running}


def set_registry(shop: Shop, behaviour: str) -> None:
    for machine in shop.swarm.world.machines:
        machine.engine.pulling = behaviour
