"""A terminal needs its record in the history, and sizes that can be read."""

import contextlib
from collections.abc import AsyncIterator
from types import SimpleNamespace

import pytest
from aiohttp import WSCloseCode, WSMsgType

from swarmd.console.client import Client, HttpError
from swarmd.console.terminal import _copy_input, _record
from tests.unit.console.parts import Daemon

BOB = SimpleNamespace(name="bob")


@pytest.fixture
async def client(daemon: Daemon) -> AsyncIterator[Client]:
    async with contextlib.aclosing(Client(daemon.host)) as made:
        yield made


async def test_a_task_that_is_gone_gets_no_shell(client: Client) -> None:
    with pytest.raises(HttpError, match="task gone not found"):
        await _record(client, BOB, "gone")


@pytest.mark.parametrize("text", ["", "[80]", '["80", 24]', "[" * 10_000])
async def test_a_size_that_cannot_be_read_closes_the_terminal(client: Client, text: str) -> None:
    closed = []

    class Page:
        async def __aiter__(self):
            yield SimpleNamespace(type=WSMsgType.TEXT, data=text)

        async def close(self, *, code):
            closed.append(code)

    await _copy_input(client, "/exec/1", Page(), None)
    assert closed == [WSCloseCode.UNSUPPORTED_DATA]
