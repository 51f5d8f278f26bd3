"""An offer of an image allows one export."""

from collections.abc import AsyncIterator
from types import SimpleNamespace

import pytest

from swarmd.errors import NotPermittedError
from swarmd.images.copies import OFFER_S, Copies, Offer
from swarmd.ports.engine import EngineImage
from swarmd.wire.packed import pack

IMAGE = "sha256:" + "a" * 64


class EmptyDisk:
    async def run(self, _read: object) -> bytes:
        return b""


class Engine:
    async def inspect_image(self, reference: str) -> EngineImage:
        return EngineImage(id=reference)

    async def image_manifests(self, _digest: str) -> list[bytes]:
        return []

    async def save_image(self, _image_id: str) -> AsyncIterator[bytes]:
        yield b"archive"


@pytest.mark.parametrize(
    ("offers", "delay_s", "exports"), [(1, 0, 1), (2, 0, 2), (20, 0, 16), (1, OFFER_S, 0)]
)
async def test_each_offer_allows_one_export(offers: int, delay_s: float, exports: int) -> None:
    clock = SimpleNamespace(monotonic=lambda: 0.0)
    copies = Copies(SimpleNamespace(engine=Engine(), disk=EmptyDisk(), clock=clock))

    async def export() -> bytes:
        return [item async for item in copies.send(SimpleNamespace(node_id="n2"), pack(IMAGE))][-1]

    for _ in range(offers):
        assert await copies.offer(Offer(image=IMAGE, node_id="n2"))
    clock.monotonic = lambda: delay_s
    for _ in range(exports):
        assert await export() == b"archive"
    with pytest.raises(NotPermittedError):
        await export()
