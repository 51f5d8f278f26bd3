"""Imports and exports in a simulated swarm: whatever breaks, the slot has all old data or all new."""

import asyncio
import contextlib

import pytest

from swarmd.errors import SwarmError
from swarmd.model.storage.operation import Operation, Phase
from swarmd.sim.checks.history import UnansweredError
from swarmd.sim.workloads.data import download_archive, list_imported_writes, upload_archive
from tests.unit.volumes.scene import Scene

pytestmark = pytest.mark.slow


async def begin(scene: Scene, action: str, **more: object) -> str:
    await scene.ask(action, **more)
    return (await scene.reaches(action, Phase.ONLINE)).run


async def import_(scene: Scene, *, is_complete: bool = True, **more: object) -> Operation:
    run = await begin(scene, "import", **more)
    with contextlib.suppress(SwarmError, UnansweredError):
        await upload_archive(scene.swarm.first, run, is_complete=is_complete)
    return await scene.reaches("import", Phase.DONE, Phase.FAILED)


def test_an_import_that_fails_stops_no_task_and_leaves_nothing() -> None:
    scene = Scene()

    async def story() -> None:
        before = scene.writes(scene.home)
        assert "add --replace" in (await import_(scene)).problem
        assert "make room" in (await import_(scene, Replace=True, SizeBytes=1 << 60)).problem
        assert "interrupted" in (await import_(scene, Replace=True, is_complete=False)).problem
        for action in ("import", "export"):  # the client never comes
            assert "run the command again" in (await scene.outcome(action, Replace=True)).problem
        await scene.settled()
        assert (scene.writes(scene.home), list(scene.home.engine.volumes)) == (before, ["data-1"])

    scene.play(story)


def test_replaced_data_can_be_exported_and_an_export_has_the_last_write() -> None:
    scene = Scene()

    async def story() -> None:
        before = scene.writes(scene.home)
        manager = scene.swarm.first
        done = await import_(scene, Replace=True)
        await scene.runs_on(scene.home)
        assert (imported := scene.writes(scene.home))[:-1] == list_imported_writes(done.run)
        kept = await download_archive(manager, await begin(scene, "export", slot=done.kept[0]))
        assert kept[: len(before)] == before
        await scene.reaches("export", Phase.DONE)
        assert (
            await download_archive(manager, await begin(scene, "export", Mode="live")) == imported
        )
        assert not (await scene.reaches("export", Phase.DONE)).has_stopped

        exported = await download_archive(manager, await begin(scene, "export"))
        await scene.runs_on(scene.home)
        assert exported == scene.writes(scene.home)[:-1]

    scene.play(story)


def test_the_old_copy_on_a_former_home_is_exported_without_a_stop() -> None:
    scene = Scene()

    async def story() -> None:
        with pytest.raises(SwarmError, match="has its home on h2"):
            await scene.ask("export", Node=scene.other.name)
        await scene.outcome("move")
        await scene.runs_on(scene.other)
        current = scene.writes(scene.other)
        run = await begin(scene, "export", slot="data-1", Node=scene.home.name)
        assert await download_archive(scene.swarm.first, run) == scene.writes(scene.home) != current
        await scene.reaches("export", Phase.DONE)
        assert scene.writes(scene.other) == current

    scene.play(story)


@pytest.mark.parametrize("phase", [Phase.STOPPING, Phase.SWITCHING])
def test_a_complete_import_outlasts_a_restart_of_its_node(phase: Phase) -> None:
    scene = Scene()

    async def story() -> None:
        await upload_archive(scene.swarm.first, run := await begin(scene, "import", Replace=True))
        await scene.reaches("import", phase)
        await asyncio.sleep(0.1)
        scene.world.kill(scene.home)
        await asyncio.sleep(1)
        scene.world.revive(scene.home)
        await scene.reaches("import", Phase.DONE)
        await scene.runs_on(scene.home)
        assert scene.writes(scene.home)[:-1] == list_imported_writes(run)

    scene.play(story)


def test_a_slot_that_never_ran_waits_for_its_import_and_starts_on_it() -> None:
    scene = Scene()

    async def story() -> None:
        await scene.update({}, replicas=0)
        await scene.ask("import", "db.2", Node=scene.home.name)
        await scene.update({}, replicas=2)
        await asyncio.sleep(3)
        await upload_archive(scene.swarm.first, run := scene.last("import", slot=2).run)
        containers = scene.home.engine.containers.values()
        await scene.until(lambda: any(c.name.startswith("db.2.") and c.pid for c in containers))
        assert scene.writes(scene.home, "data-2")[:3] == list_imported_writes(run)

    scene.play(story)


def test_a_request_that_could_not_work_is_refused() -> None:
    scene = Scene()

    async def story() -> None:
        new = {"slot": "shop_db", "Undeployed": True, "Volume": "shop_data"}
        for more, text in (
            ({"Volume": "/elsewhere"}, "write db.1:/d"),
            ({"Node": scene.other.name}, "has its home on h2"),
            (new | {"Volume": "data-1"}, "a service mounts volume data-1"),
            (new | {"Volume": "../data"}, "name the volume in full"),
            (new | {"slot": ""}, "name the slot"),
            (new | {"Constraints": ["node.hostname==none"]}, "name one with --node"),
        ):
            with pytest.raises(SwarmError, match=text):
                await scene.ask("import", **more)

    scene.play(story)
