"""No task mounts a volume that a move or a restore fills."""

import pytest

from swarmd.errors import InvalidArgumentError
from swarmd.model import settings
from swarmd.model.storage.operation import Phase
from swarmd.model.task import Task
from tests.unit.volumes.helpers.sharing import create
from tests.unit.volumes.scene import Scene

REFUSAL = "belongs to a move or a restore"


def test_a_mount_of_an_incoming_volume_is_refused() -> None:
    scene = Scene()

    def list_tasks(name: str) -> list[Task]:
        return list(scene.view.tasks_of(scene.view.service_named(name).id).values())

    async def story() -> None:
        await scene.set_node(scene.other, Labels={settings.home_label("hidden", 1): "yes"})
        scene.other.engine.copy_s = 1000
        await scene.ask("move")
        name = (await scene.reaches("move", Phase.ONLINE)).incoming("data-1")
        with pytest.raises(InvalidArgumentError, match=REFUSAL):
            await create(scene, "plain", 1, {}, name)

        await scene.until(lambda: name in scene.other.engine.volumes)
        await create(scene, "hidden", 1, {settings.STICKY: "yes"}, name + '{{""}}')
        await scene.until(lambda: any(REFUSAL in task.status.err for task in list_tasks("hidden")))
        assert not scene.other.engine.containers

        await create(scene, "alike", 1, {}, "mail-incoming-messages")
        await scene.until(lambda: any(task.is_running for task in list_tasks("alike")))

    scene.play(story)
