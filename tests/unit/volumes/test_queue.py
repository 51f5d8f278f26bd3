"""How long an operation waits for another, and what it says meanwhile."""

import asyncio

import pytest

from swarmd.model.settings import home_label
from swarmd.model.storage.operation import Phase
from swarmd.sim.fakes.volumes import SimArchive
from tests.unit.volumes.scene import DUMPS, Scene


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


@pytest.mark.slow
def test_a_hanging_dump_holds_another_service_up_only_briefly(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    scene = Scene()
    save = SimArchive.save

    async def hang(archive: SimArchive, *args: object, host: str, **options: object) -> object:
        await asyncio.sleep(1e9 if host == "db.1" else 0)
        return await save(archive, *args, host=host, **options)

    async def story() -> None:
        await scene.set_node(scene.home, Labels={home_label(n, 1): "yes" for n in ("db", "shop")})
        spec = scene.spec({}).replace(b'"db', b'"shop').replace(b'"data', b'"files')
        await scene.client.write("service_create", "POST", "", spec)
        await scene.until(lambda: "files-1" in scene.home.engine.volumes)
        await scene.ask("backup")
        await scene.reaches("backup", Phase.ONLINE)
        await scene.ask("backup", "shop.1")
        await asyncio.sleep(30)
        assert scene.last("backup", "shop").problem == "another operation comes first"
        await scene.until(lambda: scene.last("backup", "shop").phase is Phase.DONE, 100)
        assert scene.last("backup").phase is Phase.ONLINE

    monkeypatch.setattr(SimArchive, "save", hang)
    scene.play(story, DUMPS)
