"""A shell starts without a record in the history only if the swarm is too old for one."""

import contextlib
from collections.abc import AsyncIterator
from types import SimpleNamespace

import pytest
from aiohttp import WSCloseCode, WSMsgType
from msgspec.structs import replace

from swarmd.api.leader import _OLD_LEADER
from swarmd.console.client import Client, HttpError
from swarmd.console.terminal import _copy_input, _record
from swarmd.model.features import TERMINALS_LEVEL
from swarmd.model.node import Member
from swarmd.store.entry import PutCluster, PutNode
from tests.unit.console.parts import Daemon

BOB = SimpleNamespace(name="bob")
UNRECORDED = "the history does not record this terminal"


@pytest.fixture
async def client(daemon: Daemon) -> AsyncIterator[Client]:
    async with contextlib.aclosing(Client(daemon.host)) as made:
        yield made


async def test_a_task_that_is_gone_gets_no_shell(client: Client) -> None:
    with pytest.raises(HttpError, match="task gone not found"):
        await _record(client, BOB, "gone")


async def test_a_low_feature_level_is_tolerated_only_with_an_old_manager(
    daemon: Daemon, client: Client, caplog: pytest.LogCaptureFixture
) -> None:
    view = daemon.cluster.view()
    level = TERMINALS_LEVEL - 1
    await daemon.cluster.commit(PutCluster(record=replace(view.cluster, feature_level=level)))
    node = view.nodes()["n1"]
    member = Member(raft_id="r1", address="10.0.0.1:2377", feature_level=TERMINALS_LEVEL)
    await daemon.cluster.commit(PutNode(record=replace(node, member=member)))
    with pytest.raises(HttpError, match="try again in a minute"):
        await _record(client, BOB, "any")
    old = replace(member, feature_level=level)
    await daemon.cluster.commit(PutNode(record=replace(node, member=old)))
    await _record(client, BOB, "any")
    assert UNRECORDED in caplog.text


@pytest.mark.parametrize("message", ["page not found", _OLD_LEADER])
async def test_a_daemon_without_the_call_is_tolerated(
    message: str, caplog: pytest.LogCaptureFixture
) -> None:
    async def post(_path: str, **_options: str) -> None:
        raise HttpError(404, message)

    await _record(SimpleNamespace(post=post), BOB, "any")
    assert UNRECORDED in caplog.text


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
