"""Services with one `swarmd.shared-home`, on simulated hosts."""

import asyncio

import pytest

from swarmd.errors import SwarmError
from swarmd.model import settings
from swarmd.model.storage.data_labels import old_copy_label
from swarmd.model.storage.operation import Operation, Phase
from swarmd.model.storage.volumes import SHARED_HOME
from tests.unit.volumes.helpers.sharing import SHARING, create, nodes
from tests.unit.volumes.scene import Scene


@pytest.mark.slow
@pytest.mark.parametrize("seed", [1, 2])
def test_all_tasks_run_on_one_node_and_move_and_are_saved_together(seed: int) -> None:
    scene = Scene(seed=seed)

    async def ended(action: str) -> tuple[str, list[str]]:
        await scene.ask(action, slot="worker.2")
        await scene.until(lambda: (one := scene.last(action, "app")) and one.has_ended)
        found = scene.last(action, "app")
        assert found is not None
        assert found.phase is Phase.DONE, found.problem
        await scene.until(lambda: nodes(scene) == [found.node_id] * 4)
        return found.node_id, [one.name for one in found.volumes]

    async def story() -> None:
        await create(scene, "worker", 3, SHARING, "media", "queue")
        await asyncio.sleep(5)
        await create(scene, "app", 1, SHARING, "media")
        await scene.until(lambda: len(nodes(scene)) == 4)
        (first,) = set(nodes(scene))
        second, volumes = await ended("move")
        assert second != first
        assert volumes == ["media", "queue"]
        assert await ended("backup") == (second, volumes)

    scene.play(story)


def test_a_copy_that_a_move_leaves_is_marked_until_the_data_returns() -> None:
    scene = Scene()
    home = settings.home_label("app", 1)

    def marked() -> list[str]:
        found = scene.view.nodes().values()
        return [one.id for one in found if old_copy_label("media") in one.spec.labels]

    async def moved() -> Operation:
        before = nodes(scene)
        await scene.ask("move", slot="app.1")
        await scene.until(lambda: nodes(scene) not in ([], before))
        found = scene.last("move", "app")
        assert found is not None
        return found

    async def story() -> None:
        await scene.set_node(scene.other, Labels={home: "yes"})
        await create(scene, "app", 1, SHARING, "media")
        await scene.until(lambda: nodes(scene))
        await moved()
        assert marked() == [scene.other.node_id]
        second = await moved()
        assert second.source in marked()
        assert second.node_id not in marked()

    scene.play(story)


def test_a_restore_brings_back_the_volumes_of_all_that_share_a_lost_home() -> None:
    scene = Scene()

    async def done(action: str, **more: object) -> Operation:
        await scene.ask(action, slot="worker.2", **more)
        await scene.until(lambda: (one := scene.last(action, "app")) and one.has_ended)
        found = scene.last(action, "app")
        assert found is not None
        assert found.phase is Phase.DONE, found.problem
        await scene.until(lambda: nodes(scene) == [found.node_id] * 3)
        return found

    async def story() -> None:
        await scene.set_node(scene.other, Labels={settings.home_label("app", 1): "yes"})
        await create(scene, "app", 1, SHARING, "media")
        await create(scene, "worker", 2, SHARING, "media", "queue")
        await scene.until(lambda: len(nodes(scene)) == 3)
        backup = (await done("backup")).backup
        assert backup is not None
        scene.world.kill(scene.other, power=True)
        await asyncio.sleep(30)
        restore = await done("restore", Backup=backup.id, Mode=backup.mode)
        assert restore.node_id != scene.other.node_id
        assert [one.name for one in restore.volumes] == ["media", "queue"]

    scene.play(story)


def test_an_invalid_shared_home_is_refused() -> None:
    scene = Scene()

    async def story() -> None:
        for labels, volume, problem in (
            ({SHARED_HOME: "app"}, "a", "needs swarmd.sticky"),
            (SHARING | {settings.MOVE_AFTER: "1m"}, "a", "conflicts with swarmd.move-after"),
            (SHARING | {settings.BACKUP: "@daily"}, "a", "leaves backups to app"),
            (SHARING, "a-{{.Task.Slot}}", "a volume for each slot"),
        ):
            with pytest.raises(SwarmError, match=problem):
                await create(scene, "worker", 1, labels, volume)

    scene.play(story)
