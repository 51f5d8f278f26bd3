"""What an operation says while it waits for another."""

from swarmd.model.settings import home_label
from swarmd.model.storage.operation import Phase
from tests.unit.volumes.scene import Scene


def test_an_operation_does_not_name_the_service_that_it_waits_for() -> None:
    scene = Scene()

    async def story() -> None:
        await scene.set_node(scene.home, Labels={home_label(n, 1): "yes" for n in ("db", "shop")})
        spec = scene.spec({}).replace(b'"db', b'"shop').replace(b'"data', b'"files')
        await scene.client.write("service_create", "POST", "", spec)
        await scene.until(lambda: "files-1" in scene.home.engine.volumes)
        scene.other.engine.copy_s = 1e9
        await scene.ask("move")
        await scene.reaches("move", Phase.ONLINE)
        await scene.ask("move", "shop.1")
        await scene.until(lambda: scene.last("move", "shop").problem)
        assert scene.last("move", "shop").problem == "another operation comes first"

    scene.play(story)
