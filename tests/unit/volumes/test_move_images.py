"""A move fetches the slot's image before it stops the task."""

import json

import pytest

from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.settings import STICKY
from swarmd.model.storage.operation import Phase
from tests.unit.volumes.scene import Scene

pytestmark = pytest.mark.slow


def test_a_move_stops_nothing_until_the_new_node_has_the_image() -> None:
    scene = Scene()
    engine = scene.other.engine

    async def story() -> None:
        before = {task.id for task in scene.view.tasks() if task.is_wanted}
        usual = engine.pulling
        engine.pulling = "refuses"
        move = await scene.outcome("move")
        assert (move.phase, "could not be fetched" in move.problem) == (Phase.FAILED, True)
        assert {task.id for task in scene.view.tasks() if task.is_wanted} == before
        engine.pulling = usual
        await scene.ask("move")
        await scene.reaches("move", Phase.STOPPING)
        assert engine.images
        await scene.runs_on(scene.other)

    scene.play(story)


def test_the_new_node_copies_a_built_image_before_it_has_a_task() -> None:
    scene = Scene(managers=3)  # only they keep the image

    async def story() -> None:
        image = await scene.client.ship("shop", "db", b"layer")
        container = json.loads(scene.spec({}))["TaskTemplate"]["ContainerSpec"]
        await scene.update(
            {NAMESPACE_LABEL: "shop", STICKY: "yes"}, ContainerSpec=container | {"Image": image}
        )
        await scene.until(lambda: image in scene.home.engine.images)
        await scene.runs_on(scene.home)
        assert image not in scene.other.engine.images
        await scene.ask("move")
        await scene.reaches("move", Phase.STOPPING)
        assert image in scene.other.engine.images

    scene.play(story)
