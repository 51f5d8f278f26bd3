"""What a node makes of the leader's stream, whatever is lost on the way."""

import asyncio
from collections.abc import AsyncGenerator

import pytest

from swarmd.dataplane.stream import PlaneStream
from swarmd.lib.repairs import Repairs
from swarmd.model.ids import NodeID
from swarmd.model.networking.dataplane import DataPlane, PlaneNode
from swarmd.model.networking.dataplane_delta import NodePart, PlaneChange, digest_of, form
from swarmd.wire.packed import pack
from tests.beside import beside

pytestmark = pytest.mark.slow

N1, N2 = (
    NodePart(id=NodeID(name), node=PlaneNode(id=NodeID(name), data_path=f"192.0.2.{name[1:]}"))
    for name in ("n1", "n2")
)


class Leader:
    """It loses the second node in the first streams, and knows of it when it tells the digest."""

    def __init__(self, *, losses: int) -> None:
        self._losses = losses
        #: when streams were opened
        self.opened: list[float] = []
        self.is_opened = asyncio.Event()

    async def stream(self, address: str, method: str, payload: bytes) -> AsyncGenerator[bytes]:
        assert (address, method, payload) == ("leader", "dispatcher.data_plane", b"session")
        self.opened.append(asyncio.get_running_loop().time())
        self.is_opened.set()
        parts = (N1,) if len(self.opened) <= self._losses else (N1, N2)
        yield pack(PlaneChange(parts=parts, is_complete=True))
        digest = digest_of(N1) + digest_of(N2)
        yield pack(PlaneChange(is_marked=True, digest=digest % 2**64, form=form(), has_more=True))
        await asyncio.Event().wait()


def planes(leader: Leader, repairs: Repairs) -> tuple[PlaneStream, list[DataPlane]]:
    told: list[DataPlane] = []
    stream = PlaneStream(leader, told.append, repairs, lambda _, most: most)
    assert stream.on_session(("leader", "session"))
    assert not stream.on_session(("leader", "session"))
    return stream, told


async def test_a_node_that_missed_a_change_asks_for_everything_anew() -> None:
    leader = Leader(losses=1)
    repairs = Repairs()
    stream, told = planes(leader, repairs)
    async with asyncio.timeout(5), beside(stream.run()):
        while len(leader.opened) < 2:
            await leader.is_opened.wait()
            leader.is_opened.clear()
        await asyncio.sleep(0.05)
    assert [len(plane.nodes) for plane in told] == [1, 2]
    assert len(leader.opened) == 2
    [repair] = repairs.kept(leader.opened[-1]).repairs
    assert repair.what == "this node's view of the swarm's networks"


async def test_a_leader_that_is_always_wrong_is_not_asked_without_end() -> None:
    """A digest that no plane comes to would cost everybody a whole plane every few moments."""
    leader = Leader(losses=10)
    stream, _ = planes(leader, Repairs())
    async with beside(stream.run()):
        await asyncio.sleep(1.5)
    assert len(leader.opened) == 2
