"""What a node asks of another that offers a built image, and when it exports one."""

import asyncio
from types import SimpleNamespace

import msgspec
import pytest

from swarmd.engine.built import chains
from swarmd.errors import PreconditionError
from swarmd.images.arrivals import Arrivals
from swarmd.images.built import BuiltImages
from swarmd.images.sources import Source
from swarmd.model.names import built_name
from swarmd.net.rpc import decode_question
from swarmd.ports import Peer
from swarmd.ports.engine import EngineImage
from tests.unit.net.pipe import Pipe, pipe

OLD = EngineImage(id="sha256:" + "a" * 64, layers=tuple(f"sha256:{n:064}" for n in range(20)))
OLD_NAME = built_name("shop", "web", "amd64", OLD.id)
NEW_NAME = built_name("shop", "web", "amd64", "b" * 64)


class Host:
    """The engine and the peers of a node that has the old image."""

    def __init__(self) -> None:
        self.near, self.far = pipe(client=Peer(), server=Peer())

    async def image_names(self, _prefix: str) -> list[str]:
        return [OLD_NAME]

    async def inspect_image(self, reference: str) -> EngineImage | None:
        return OLD if reference == OLD_NAME else None

    async def dial(self, *_: object, **_named: object) -> Pipe:
        return self.near


async def test_a_node_names_the_layers_that_it_has_in_a_fixed_order(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The order of a set follows PYTHONHASHSEED, so the simulator's seeds would not replay."""

    async def load(_images: BuiltImages, _image: str, _known: object, chunks) -> None:
        await anext(chunks)

    monkeypatch.setattr(BuiltImages, "_load", load)
    host = Host()
    images = BuiltImages(SimpleNamespace(engine=host), host, None, Arrivals())
    async with asyncio.TaskGroup() as group:
        source = Source(node_id="n2", hostname="n2", address="10.0.0.2:2377")
        copying = group.create_task(images.copy(NEW_NAME, source))
        call = decode_question(await host.far.receive())
        copying.cancel()
    assert msgspec.msgpack.decode(call.payload)["chains"] == chains(OLD.layers)


class FullHost:
    """Its disk has room for 250 bytes beside the reserve."""

    info_calls = disk_calls = 0

    async def inspect_image(self, _reference: str) -> EngineImage:
        return EngineImage(id=OLD.id, size_bytes=300)

    async def info(self) -> SimpleNamespace:
        self.info_calls += 1
        return SimpleNamespace(image_dir="/")

    async def disk(self, _path: str) -> SimpleNamespace:
        self.disk_calls += 1
        return SimpleNamespace(total_bytes=1000, used_bytes=650)


async def test_an_export_from_the_classic_store_does_not_fill_the_disk() -> None:
    ports = SimpleNamespace(engine=FullHost(), meters=FullHost())
    with pytest.raises(PreconditionError, match=r"free 50 ?B"):
        await anext(BuiltImages(ports, None, None, Arrivals()).export(OLD_NAME))


async def test_the_disk_is_measured_each_time_and_the_engine_asked_once_per_start() -> None:
    host = FullHost()
    images = BuiltImages(SimpleNamespace(engine=host, meters=host), None, None, Arrivals())
    for _start in range(2):
        images.on_engine()
        assert [await images._measure_room() for _ in range(3)] == [250] * 3
    assert (host.info_calls, host.disk_calls) == (2, 6)
