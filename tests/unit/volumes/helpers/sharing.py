"""The helpers of `test_sharing` that other tests use too."""

import json

from swarmd.model import settings
from swarmd.model.storage.volumes import SHARED_HOME
from tests.unit.volumes.scene import Scene

SHARING = {settings.STICKY: "yes", SHARED_HOME: "app"}


async def create(
    scene: Scene, name: str, replicas: int, labels: dict[str, str], *volumes: str
) -> None:
    mounts = [{"Type": "volume", "Source": one, "Target": f"/{one}"} for one in volumes]
    spec = {
        "Name": name,
        "Labels": labels,
        "TaskTemplate": {"ContainerSpec": {"Image": "busybox", "Mounts": mounts}},
        "Mode": {"Replicated": {"Replicas": replicas}},
    }
    await scene.client.write("service_create", "POST", "", json.dumps(spec).encode())


def nodes(scene: Scene) -> list[str]:
    """Of each running task of the two services."""
    services = filter(None, map(scene.view.service_named, ("app", "worker")))
    tasks = (task for one in services for task in scene.view.tasks_of(one.id).values())
    return [task.node_id for task in tasks if task.is_running and task.is_wanted]
