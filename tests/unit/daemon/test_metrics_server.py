"""The metrics port has no login, so its clients must not use up the daemon's files or memory."""

import asyncio
import contextlib
import socket

import pytest

from swarmd.daemon import metrics_server
from swarmd.errors import StateError, UnavailableError


class _Worker:
    async def problems(self):
        raise UnavailableError("it is not the leader")


async def test_a_new_connection_displaces_the_oldest(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(metrics_server, "_MAX_CONNECTIONS", 2)
    monkeypatch.setattr(metrics_server._Exporter, "collect", lambda _: iter(()))
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    readers = []
    with contextlib.ExitStack() as writers:
        async with asyncio.timeout(30), metrics_server.exporting(_Worker(), f"127.0.0.1:{port}"):
            for _ in range(3):
                reader, writer = await asyncio.open_connection("127.0.0.1", port)
                writers.callback(writer.close)
                writer.write(b"HEAD /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n")
                assert b"200 OK" in await reader.readuntil(b"\r\n\r\n")
                readers.append(reader)
            await readers[0].read()
            assert [one.at_eof() for one in readers] == [True, False, False]


async def test_a_malformed_request_is_not_logged_but_a_failure_is(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(metrics_server._Exporter, "collect", lambda _: 1 / 0)
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    async with asyncio.timeout(30), metrics_server.exporting(_Worker(), f"127.0.0.1:{port}"):
        for header, status, logged in ((b"no colon", b" 400 ", 0), (b"Host: a", b" 500 ", 1)):
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            with contextlib.closing(writer):
                writer.write(b"GET /metrics HTTP/1.1\r\n" + header + b"\r\n\r\n")
                assert status in await reader.read()
            assert [record.levelname for record in caplog.records].count("ERROR") == logged


@pytest.mark.parametrize("address", ["9324", "host", ":0", ":port", "http://127.0.0.1:9324"])
def test_a_bad_address_is_refused(address: str) -> None:
    with pytest.raises(StateError, match="give an address and a port"):
        metrics_server.host_and_port(address)
