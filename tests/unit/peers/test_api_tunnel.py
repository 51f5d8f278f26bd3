"""HTTP from one node to another's API, through real sockets and a connection between two queues."""

import asyncio
import io
from pathlib import Path

import aiohttp
import pytest

from swarmd.errors import UnavailableError
from swarmd.model.ids import NodeID
from swarmd.peers.api_tunnel import ApiTunnels, receive
from swarmd.ports import Connection, Peer
from tests.unit.engine.fake import FakeEngine, says


class End:
    """A Connection whose other end is in this process; None in the queue: it is closed."""

    def __init__(self) -> None:
        self.frames: asyncio.Queue[bytes | None] = asyncio.Queue()
        self.other = self
        self.peer = Peer()

    def send(self, frame: bytes) -> None:
        self.other.frames.put_nowait(frame)

    def pending_bytes(self) -> int:
        return 0

    async def drain(self) -> None:
        await asyncio.sleep(0)

    async def receive(self) -> bytes:
        frame = await self.frames.get()
        if frame is None:
            self.frames.put_nowait(None)
            raise ConnectionResetError("closed")
        return frame

    def close(self) -> None:
        for end in (self, self.other):
            end.frames.put_nowait(None)


def pair() -> tuple[End, End]:
    one = End()
    other = End()
    one.other = other
    other.other = one
    return one, other


def modes(folder: Path) -> list[int]:
    return [one.stat().st_mode & 0o777 for one in folder.glob("nodes")]


def left_by_a_killed_one(folder: Path) -> None:
    folder.mkdir()
    (folder / "n2").touch()


async def asked(visits: ApiTunnels, method: str = "GET", body: bytes = b"") -> tuple[int, str]:
    socket = await visits.socket_of(NodeID("n2"))
    connector = aiohttp.UnixConnector(socket)
    async with (
        aiohttp.ClientSession("http://d", connector=connector) as client,
        client.request(method, "/v1.44/containers/c/archive", data=io.BytesIO(body)) as answer,
    ):
        return answer.status, await answer.text()


async def test_bodies_of_any_size_go_both_ways(tmp_path: Path) -> None:
    api = FakeEngine()
    api.on("PUT /containers/c/archive", lambda: says("x" * 3_000_000))
    async with api.at(tmp_path / "api.sock"), asyncio.TaskGroup() as group:

        async def dial(node_id: NodeID) -> Connection:
            assert node_id == "n2"
            ours, theirs = pair()
            group.create_task(receive(theirs, str(tmp_path / "api.sock")))
            return ours

        left_by_a_killed_one(tmp_path / "nodes")
        visits = ApiTunnels(dial, tmp_path / "nodes")
        for _ in range(2):
            assert await asked(visits, "PUT", b"y" * 900_000) == (200, "x" * 3_000_000)
        assert api.asked[-1].body == b"y" * 900_000
        assert modes(tmp_path) == [0o700], "others may not visit in root's name"
        visits.close()
    assert modes(tmp_path) == []


async def test_a_node_that_cannot_be_asked_is_answered_for(tmp_path: Path) -> None:
    """In the engine's form, so that every client shows the reason."""
    stopping, wordless = pair()
    wordless.close()
    without, theirs = pair()
    await receive(theirs, str(tmp_path / "nothing.sock"))
    answers: list[Connection | None] = [None, stopping, without]

    async def dial(node_id: NodeID) -> Connection:
        del node_id
        connection = answers.pop(0)
        if connection is None:
            raise UnavailableError("beta is not reached: no route to host")
        return connection

    visits = ApiTunnels(dial, tmp_path / "nodes")
    for reason in ("no route to host", "is stopping", "nothing.sock' cannot be reached"):
        status, message = await asked(visits)
        assert (status, reason in message) == (503, True), message
    visits.close()


@pytest.mark.parametrize("before", [b"", b"\r\n", b"HTTP/1.1 100 Continue\r\n\r\n"])
async def test_a_node_cannot_send_a_client_to_a_path_of_the_manager(
    tmp_path: Path, before: bytes
) -> None:
    """Clients such as docker-py follow a redirect, with all their rights on the manager."""

    async def dial(_node_id: NodeID) -> Connection:
        ours, theirs = pair()
        rest = b"07 Moved\r\nLocation: /_ping\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"
        for frame in (b"", before + b"HTTP/1.1 3", rest, b""):
            theirs.send(frame)
        return ours

    visits = ApiTunnels(dial, tmp_path / "nodes")
    status, said = await asked(visits)
    visits.close()
    assert (status, "a redirect" in said) == (503, True)
