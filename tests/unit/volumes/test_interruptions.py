"""Whatever interrupts a move or restore, the slot ends with one writer, on one complete copy."""

import asyncio

import pytest

from swarmd.agent.task import FENCED
from swarmd.model import settings
from swarmd.model.storage.operation import Phase
from swarmd.sim.world import Machine
from tests.unit.volumes.scene import DUMPS, Scene

pytestmark = pytest.mark.slow

MOVE = (Phase.ONLINE, Phase.STOPPING, Phase.OFFLINE, Phase.SWITCHING)
RESTORE = (Phase.ONLINE, Phase.LOADING, Phase.UNLOADING, Phase.STOPPING, Phase.SWITCHING)


async def interrupt(scene: Scene, machine: Machine, fault: str) -> None:
    """The fault lasts long enough for the node to go down, unless it is a restart."""
    if fault == "cut":
        scene.cut_off(machine)
    elif fault == "engine":
        machine.engine.stop(containers_die=True)
    else:
        scene.world.kill(machine, power=fault == "power")
    await asyncio.sleep(1 if fault == "restart" else 40)
    scene.world.fabric.cut.clear()
    machine.engine.start()
    scene.world.revive(machine)


@pytest.mark.parametrize("phase", MOVE)
@pytest.mark.parametrize("fault", ["restart", "power", "cut", "engine"])
@pytest.mark.parametrize("who", ["home", "other"])
def test_a_move_whose_node_fails_leaves_the_slot_on_the_source_or_the_target(
    phase: Phase, fault: str, who: str
) -> None:
    scene = Scene()

    async def story() -> None:
        await scene.ask("move")
        await scene.reaches("move", phase)
        await asyncio.sleep(0.05)
        await interrupt(scene, getattr(scene, who), fault)
        move = await scene.reaches("move", Phase.DONE, Phase.FAILED)
        await scene.runs_on(scene.other if move.phase is Phase.DONE else scene.home)
        await scene.settled()

    scene.play(story)


@pytest.mark.parametrize("phase", MOVE)
def test_a_move_goes_on_under_a_new_leader(phase: Phase) -> None:
    scene = Scene(managers=3)

    async def story() -> None:
        await scene.ask("move")
        await scene.reaches("move", phase)
        scene.world.kill(
            next(m for m in scene.managers if m.manager and m.manager.is_leader()), power=True
        )
        await scene.reaches("move", Phase.DONE)
        await scene.runs_on(scene.other)

    scene.play(story)


@pytest.mark.parametrize("phase", [Phase.ONLINE, Phase.OFFLINE])
def test_a_full_disk_leaves_the_slot_at_home_and_frees_the_disk(phase: Phase) -> None:
    scene = Scene()

    async def story() -> None:
        await scene.ask("move")
        await scene.reaches("move", phase)
        scene.other.engine.is_full = True
        assert "No space left" in (await scene.reaches("move", Phase.FAILED)).problem
        await scene.runs_on(scene.home)
        await scene.until(lambda: not scene.other.engine.volumes)

    scene.play(story)


@pytest.mark.parametrize("phase", MOVE[:-1])
def test_a_cancelled_move_leaves_the_slot_at_home(phase: Phase) -> None:
    scene = Scene()

    async def story() -> None:
        await scene.ask("move")
        await scene.client.write(
            "operation_cancel", "DELETE", (await scene.reaches("move", phase)).run
        )
        assert "cancelled" in (await scene.reaches("move", Phase.FAILED)).problem
        await scene.runs_on(scene.home)
        await scene.settled()

    scene.play(story)


@pytest.mark.parametrize("phase", RESTORE)
@pytest.mark.parametrize("fault", ["restart", "power"])
def test_a_dump_restore_whose_node_fails_is_completed_or_undone(phase: Phase, fault: str) -> None:
    scene = Scene()

    async def story() -> None:
        backup = await scene.backed_up()
        await scene.update(DUMPS, ForceUpdate=1)
        await scene.until(lambda: len(scene.writes(scene.home)) == 3)
        await scene.ask("restore", **backup)
        await scene.reaches("restore", phase)
        await asyncio.sleep(0.1 if phase is Phase.SWITCHING else 0)
        await interrupt(scene, scene.home, fault)
        restore = await scene.reaches("restore", Phase.DONE, Phase.FAILED)
        assert restore.phase is Phase.DONE or phase is not Phase.SWITCHING
        await scene.runs_on(scene.home)
        await scene.settled()
        assert [one.name for one in scene.view.services().values()] == ["db"]
        assert [len(scene.writes(scene.home, name)) >= 3 for name in restore.kept] == [True] * (
            restore.phase is Phase.DONE
        )

    scene.play(story, DUMPS)


@pytest.mark.parametrize("restarts", [False, True])
def test_a_node_that_is_cut_off_stops_a_slot_before_it_moves(restarts: bool) -> None:
    scene = Scene()

    async def story() -> None:
        await scene.update({settings.MOVE_AFTER: "5s"})  # no new task tells the node
        await asyncio.sleep(30)
        (task,) = scene.view.tasks()
        scene.cut_off(scene.home)
        scene.checks.forget(1)
        await asyncio.sleep(10)
        if restarts:
            scene.world.kill(scene.home)
            scene.world.revive(scene.home)
            scene.cut_off(scene.home)
        assert scene.hosts() == [scene.home]
        await scene.until(lambda: scene.hosts() != [scene.home], 13)
        scene.checks.forget(1)
        assert scene.hosts() == []
        await scene.runs_on(scene.other)
        scene.world.fabric.cut.clear()
        await scene.until(lambda: scene.view.task(task.id).is_terminal)
        assert scene.view.task(task.id).status.err == FENCED

    scene.play(story)


def test_a_lease_outlasts_an_election_and_a_slot_without_one_any_outage() -> None:
    scene = Scene(managers=3)

    async def story() -> None:
        scene.world.kill(scene.managers[0], power=True)
        await asyncio.sleep(60)
        await scene.update({})
        await asyncio.sleep(1)
        scene.cut_off(scene.home)
        await asyncio.sleep(120)
        assert (scene.hosts(), len(scene.writes(scene.home))) == ([scene.home], 1)

    scene.play(story, {settings.MOVE_AFTER: "5s"})
