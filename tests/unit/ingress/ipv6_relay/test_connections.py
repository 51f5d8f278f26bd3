"""What the relay carries between a client of IPv6 and a server of IPv4, over real sockets."""

import asyncio
import gc
import socket
import weakref
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
import uvloop

from swarmd.ingress.ipv6_relay import connections
from swarmd.ingress.marks import relay_address, relayed_port
from tests.beside import beside

MANY = b"x" * 3_000_000
#: A busy machine may take a hundred times as long as an idle one.
LONGEST_S = 60.0


def test_the_relay_address_encodes_the_published_port() -> None:
    assert relay_address(8080) == "fd73:7761:7236::1f90"
    assert [relayed_port(relay_address(port)) for port in (1, 65535)] == [1, 65535]
    assert relayed_port("::1") == 0


class Far(asyncio.Transport):
    """Keeps what it is told."""

    def __init__(self) -> None:
        super().__init__()
        self.told: list[object] = []

    def write(self, data: object) -> None:
        self.told.append(data)

    def write_eof(self) -> None:
        self.told.append("eof")

    def pause_reading(self) -> None:
        self.told.append("pause")

    def resume_reading(self) -> None:
        self.told.append("resume")


def test_server_data_is_buffered_until_the_client_side_is_connected() -> None:
    """A busy machine reads the greeting of a mail server first."""
    with socket.socket() as own:
        first = connections._Side(own, set())
        second = connections._Side(own, set())
        first.other = second
        second.other = first
        server = Far()
        client = Far()
        first.connection_made(server)
        first.data_received(b"220 ready")
        assert first.eof_received()
        second.connection_made(client)
    assert client.told == [b"220 ready", "eof"]
    assert server.told == ["pause", "resume"]
    assert first.buffered == b""


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> socket.socket:
    """Asked by the relay, whatever its clients ask for."""
    made = socket.create_server(("127.0.0.1", 0))
    made.settimeout(LONGEST_S)
    port = made.getsockname()[1]
    monkeypatch.setattr(connections, "RELAY_ENTRY", "127.0.0.1")
    monkeypatch.setattr(connections, "relayed_port", lambda _address: port)
    return made


@asynccontextmanager
async def connected() -> AsyncIterator[tuple[socket.socket, connections.Streams]]:
    """A client at a relay; in the end the relay has none left."""
    listening = socket.create_server(("::1", 0), family=socket.AF_INET6)
    async with asyncio.timeout(LONGEST_S), asyncio.TaskGroup() as group:
        streams = connections.Streams(listening, group)
        with socket.create_connection(listening.getsockname()[:2], LONGEST_S) as client:
            yield client, streams
        for _ in range(6000):
            if not streams.are_there:
                break
            await asyncio.sleep(0.01)
        assert not streams.are_there
        streams.stop()


async def test_a_half_closed_connection_still_carries_the_reply(
    server: socket.socket, caplog: pytest.LogCaptureFixture
) -> None:
    """Whoever ends its part first, as a client does that sends a file and waits for the word."""
    with server:
        async with connected() as (client, _):

            def answer() -> None:
                connection, _ = server.accept()
                with connection:
                    connection.sendall(b"220 ready\n")
                    count = 0
                    while data := connection.recv(65536):
                        count += len(data)
                    connection.sendall(f"got {count}\n".encode() + MANY)

            def ask() -> bytes:
                assert client.recv(99) == b"220 ready\n"
                client.sendall(MANY)
                client.shutdown(socket.SHUT_WR)
                return client.makefile("rb").read()

            async with beside(asyncio.to_thread(answer)):
                assert await asyncio.to_thread(ask) == f"got {len(MANY)}\n".encode() + MANY
        assert [r.getMessage() for r in caplog.records if r.levelname != "DEBUG"] == []


async def test_a_reset_is_not_relayed_as_a_clean_close(server: socket.socket) -> None:
    """Half of an answer would be taken for the whole."""
    with server:
        async with connected() as (client, _):

            def answer() -> None:
                connection, _ = server.accept()
                connection.sendall(b"half")
                assert connection.recv(99)
                connections._reset_on_close(connection)
                connection.close()

            def ask() -> bytes:
                assert client.recv(99) == b"half"
                client.sendall(b"go on")
                return client.recv(99)

            async with beside(asyncio.to_thread(answer)):
                with pytest.raises(ConnectionResetError):
                    await asyncio.to_thread(ask)


@pytest.mark.parametrize("is_reset", [False, True])
def test_a_closed_connection_is_freed_without_the_cyclic_collector(
    server: socket.socket, is_reset: bool
) -> None:
    async def count_survivors() -> int:
        async with connected() as (client, streams):
            connection, _ = await asyncio.to_thread(server.accept)
            with connection:
                connection.sendall(b"ready")
                assert await asyncio.to_thread(client.recv, 99) == b"ready"
                sides = weakref.WeakSet(streams._sides)
                assert len(sides) == 2
                if is_reset:
                    connections._reset_on_close(connection)
        return len(sides)

    gc.disable()
    try:
        with server:
            assert uvloop.run(count_survivors()) == 0
    finally:
        gc.enable()


async def test_a_client_is_refused_when_nobody_listens(server: socket.socket) -> None:
    server.close()
    async with connected() as (client, _):
        with pytest.raises(ConnectionResetError):
            await asyncio.to_thread(client.recv, 99)


async def test_udp_replies_come_from_the_address_that_the_client_sent_to(
    server: socket.socket, monkeypatch: pytest.MonkeyPatch
) -> None:
    arriving = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
    arriving.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, 1)
    arriving.bind(("::", 0))
    with server, arriving, socket.socket(type=socket.SOCK_DGRAM) as echo:
        echo.bind(server.getsockname())
        echo.settimeout(LONGEST_S)
        datagrams = connections.Datagrams(arriving)
        with socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as client:
            client.settimeout(LONGEST_S)
            # One that is connected takes answers from there alone.
            client.connect(("::1", arriving.getsockname()[1]))
            sources = set()
            for number in range(3):
                question = f"question {number}".encode()
                client.send(question)
                asked, source = await asyncio.to_thread(echo.recvfrom, 99)
                sources.add(source)
                echo.sendto(asked.upper(), source)
                assert await asyncio.to_thread(client.recv, 99) == question.upper()
            assert len(sources) == 1, "a client keeps its socket, and so its backend"
        datagrams.forget_silent()
        assert datagrams.are_there
        monkeypatch.setattr(connections, "_UDP_IDLE_TIMEOUT_S", -1.0)
        datagrams.forget_silent()
        assert not datagrams.are_there
        datagrams.stop()
