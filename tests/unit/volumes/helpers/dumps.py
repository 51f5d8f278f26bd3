"""The helpers of `test_dumps` that other tests use too."""

from swarmd.model.storage.operation import Operation, Phase
from swarmd.sim.fakes.engine_state import volume_path
from tests.unit.volumes.scene import Scene


def write(scene: Scene, volume: str, *content: str) -> None:
    scene.other.engine.directories[volume_path(volume)] = content


async def run(scene: Scene, action: str, expected: Phase = Phase.DONE, **more: object) -> Operation:
    if action == "restore":
        more |= {"Backup": scene.last("backup", "app").backup.id, "Mode": "dump"}
    await scene.ask(action, slot="app.1", **more)
    await scene.until(lambda: scene.last(action, "app").has_ended)
    operation = scene.last(action, "app")
    assert operation.phase is expected, operation.problem
    return operation
