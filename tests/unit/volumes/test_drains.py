"""A drain or a constraint takes a slot's data along, on simulated hosts."""

import asyncio
import json

import pytest

from swarmd.model.storage.operation import Phase
from swarmd.ports import DiskSpace
from swarmd.sim.world import Machine
from tests.unit.volumes.scene import Scene

pytestmark = pytest.mark.slow

GIB = 1 << 30


async def drain_slowly(scene: Scene) -> str:
    """Drain the home, and return during a long copy with the id of the running container."""
    scene.home.engine.copy_s = 1e6
    (container,) = scene.home.engine.containers.values()
    await scene.set_node(scene.home, Availability="drain")
    await scene.reaches("move", Phase.ONLINE)
    await asyncio.sleep(20)
    assert scene.last("move").phase is Phase.ONLINE
    scene.home.engine.copy_s = 0.5
    assert container.id in list_running(scene.home)
    return container.id


def list_running(machine: Machine) -> list[str]:
    return [one.id for one in machine.engine.containers.values() if one.status == "running"]


def waiting_error(scene: Scene) -> str:
    return next((task.status.err for task in scene.view.tasks() if task.is_wanted), "")


def constrain(*constraints: str) -> dict:
    return {"Placement": {"Constraints": ["node.role==worker", *constraints]}}


async def moves_while_it_runs(scene: Scene, target: Machine) -> None:
    """The task runs until the move stops it, and its successor finds its writes."""
    writes = scene.writes(scene.home)
    await scene.reaches("move", Phase.ONLINE)
    while scene.last("move").phase is Phase.ONLINE:
        assert scene.hosts() == [scene.home]
        await asyncio.sleep(0.005)
    await scene.runs_on(target)
    assert scene.last("move").phase is Phase.DONE
    assert scene.writes(target)[: len(writes)] == writes


def set_free_space(machine: Machine, free_bytes: int) -> None:
    machine.meters.disk_space = DiskSpace(total_bytes=100 * GIB, used_bytes=100 * GIB - free_bytes)


def test_a_drain_copies_the_data_while_the_task_runs() -> None:
    scene = Scene()

    async def story() -> None:
        await scene.set_node(scene.home, Availability="drain")
        await moves_while_it_runs(scene, scene.other)

    scene.play(story)


def test_a_new_constraint_takes_the_data_along_and_its_update_completes() -> None:
    scene = Scene()

    async def story() -> None:
        await scene.update({}, **constrain("node.hostname==h2"))
        await asyncio.sleep(30)
        await scene.update({}, **constrain("node.hostname==h3"))
        await moves_while_it_runs(scene, scene.other)
        await scene.until(lambda: scene.view.service_named("db").update_status.state == "completed")

    scene.play(story)


def test_a_changed_label_takes_the_data_along() -> None:
    scene = Scene()

    async def story() -> None:
        await scene.update({}, **constrain("node.labels.old!=yes"))
        await asyncio.sleep(30)
        labels = scene.view.node(scene.home.node_id).spec.labels
        await scene.set_node(scene.home, Labels={**labels, "old": "yes"})
        await moves_while_it_runs(scene, scene.other)

    scene.play(story)


def test_a_new_constraint_and_a_new_volume_in_one_update() -> None:
    scene = Scene()

    async def story() -> None:
        spec = json.loads(scene.spec({}, **constrain("node.hostname==h3")))
        more = {"Type": "volume", "Source": "more", "Target": "/more"}
        spec["TaskTemplate"]["ContainerSpec"]["Mounts"].append(more)
        version = await scene.client.version("service_inspect", "db")
        body = json.dumps(spec).encode()
        await scene.client.write("service_update", "POST", "db", body, version=version)
        await moves_while_it_runs(scene, scene.other)

    scene.play(story)


def test_the_data_of_a_slot_without_a_task_moves_too() -> None:
    scene = Scene()

    async def story() -> None:
        await scene.update({}, 0)
        await scene.set_node(scene.home, Availability="drain")
        await scene.reaches("move", Phase.DONE)
        assert scene.hosts() == []
        await scene.update({}, 1)
        await scene.runs_on(scene.other)

    scene.play(story)


def test_an_update_during_the_copy_does_not_stop_the_task() -> None:
    scene = Scene()

    async def story() -> None:
        container = await drain_slowly(scene)
        await scene.update({}, ForceUpdate=1)
        await asyncio.sleep(30)
        assert list_running(scene.home) == [container]

    scene.play(story)


def test_activating_the_node_cancels_the_move_and_a_later_drain_begins_anew() -> None:
    scene = Scene()

    async def story() -> None:
        container = await drain_slowly(scene)
        await scene.set_node(scene.home, Availability="active")
        assert (await scene.reaches("move", Phase.FAILED)).problem == "db.1 may stay on h2 now"
        await asyncio.sleep(20)
        assert list_running(scene.home) == [container]
        assert not scene.other.engine.volumes
        await scene.set_node(scene.home, Availability="drain")
        await moves_while_it_runs(scene, scene.other)

    scene.play(story)


def test_taking_the_constraint_back_cancels_the_move() -> None:
    scene = Scene()

    async def story() -> None:
        scene.home.engine.copy_s = 1e6
        before = list_running(scene.home)
        await scene.update({}, **constrain("node.hostname==h3"))
        await scene.reaches("move", Phase.ONLINE)
        await scene.update({})
        await scene.reaches("move", Phase.FAILED)
        await asyncio.sleep(30)
        assert list_running(scene.home) == before

    scene.play(story)


@pytest.mark.parametrize("phase", [Phase.STOPPING, Phase.OFFLINE, Phase.SWITCHING])
def test_an_activation_after_the_stop_starts_the_task_at_its_home(phase: Phase) -> None:
    scene = Scene()

    async def story() -> None:
        await scene.set_node(scene.home, Availability="drain")
        await scene.reaches("move", phase)
        await scene.set_node(scene.home, Availability="active")
        await scene.reaches("move", Phase.FAILED)
        await scene.runs_on(scene.home)

    scene.play(story)


@pytest.mark.parametrize("host", ["home", "other"])
@pytest.mark.parametrize("phase", [Phase.ONLINE, Phase.OFFLINE, Phase.SWITCHING])
def test_a_reboot_during_the_move_loses_nothing(host: str, phase: Phase) -> None:
    scene = Scene()

    async def story() -> None:
        writes = scene.writes(scene.home)
        await scene.set_node(scene.home, Availability="drain")
        await scene.reaches("move", phase)
        scene.world.kill(getattr(scene, host), power=True)
        await asyncio.sleep(40)
        scene.world.revive(getattr(scene, host))
        await scene.runs_on(scene.other)
        assert scene.writes(scene.other)[: len(writes)] == writes

    scene.play(story)


def test_a_restart_of_the_homes_swarmd_does_not_stop_the_task_early() -> None:
    scene = Scene()

    async def story() -> None:
        container = await drain_slowly(scene)
        scene.world.kill(scene.home, power=False)
        await asyncio.sleep(2)
        scene.world.revive(scene.home)
        await asyncio.sleep(5)
        assert list_running(scene.home) == [container]
        await moves_while_it_runs(scene, scene.other)

    scene.play(story)


def test_without_a_node_the_task_stops_and_moves_once_there_is_one() -> None:
    scene = Scene()

    async def story() -> None:
        await scene.set_node(scene.other, Availability="pause")
        await scene.set_node(scene.home, Availability="drain")
        await scene.until(lambda: not scene.hosts(), 20)
        await scene.until(lambda: "cannot move: no other node can run it" in waiting_error(scene))
        assert "h3 is paused" in scene.last("move").problem
        await scene.set_node(scene.other, Availability="active")
        await scene.until(lambda: scene.hosts() == [scene.other], 20)

    scene.play(story)


def test_a_node_keeps_a_fifth_of_its_disk_and_the_move_is_tried_again() -> None:
    scene = Scene()
    set_free_space(scene.other, 20 * GIB)

    async def story() -> None:
        await scene.set_node(scene.home, Availability="drain")
        assert "a reserve of 20GiB" in (await scene.reaches("move", Phase.FAILED)).problem
        await scene.until(lambda: not scene.hosts(), 20)
        set_free_space(scene.other, 21 * GIB)
        await scene.until(lambda: scene.hosts() == [scene.other], 140)

    scene.play(story)


@pytest.mark.parametrize("full", [0, 1])
def test_a_full_node_is_passed_over_while_the_task_runs(full: int) -> None:
    scene = Scene(spares=1)
    candidates = [scene.other, *scene.spares]
    set_free_space(candidates.pop(full), GIB)

    async def story() -> None:
        await scene.set_node(scene.home, Availability="drain")
        await scene.reaches("move", Phase.STOPPING)
        assert scene.hosts() == [scene.home]
        await scene.runs_on(candidates[0])

    scene.play(story)


def test_a_cancelled_move_stops_the_task_and_is_not_tried_again() -> None:
    scene = Scene()

    async def story() -> None:
        await drain_slowly(scene)
        await scene.client.write("operation_cancel", "DELETE", scene.last("move").run)
        await asyncio.sleep(130)
        assert (scene.hosts(), scene.last("move").phase) == ([], Phase.FAILED)
        await scene.set_node(scene.home, Availability="active")
        await scene.runs_on(scene.home)
        await scene.set_node(scene.home, Availability="drain")
        await moves_while_it_runs(scene, scene.other)

    scene.play(story)
