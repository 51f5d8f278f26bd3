"""A move fetches the slot's image before it stops the task."""

import pytest

from swarmd.model.storage.operation import Phase
from tests.unit.volumes.scene import Scene

pytestmark = pytest.mark.slow


def test_a_move_stops_nothing_until_the_new_node_has_the_image() -> None:
    scene = Scene()
    engine = scene.other.engine

    async def story() -> None:
        before = {task.id for task in scene.view.tasks() if task.is_wanted}
        usual, engine.pulling = engine.pulling, "refuses"
        move = await scene.outcome("move")
        assert (move.phase, "could not be fetched" in move.problem) == (Phase.FAILED, True)
        assert {task.id for task in scene.view.tasks() if task.is_wanted} == before
        engine.pulling = usual
        await scene.ask("move")
        await scene.reaches("move", Phase.STOPPING)
        assert engine.images
        await scene.runs_on(scene.other)

    scene.play(story)
