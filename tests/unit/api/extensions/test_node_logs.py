"""A manager shows any node's log, or says what to do instead."""

import asyncio
import contextlib
import json
import platform
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import msgspec
import pytest

from swarmd.api import respond
from swarmd.api.extensions.node_logs import NodeLogs
from swarmd.api.message import Handler, Request, Response
from swarmd.config import DaemonConfig
from swarmd.errors import BadRequestError, NotFoundError, NotManagerError, UnavailableError
from swarmd.model.ids import NodeID
from swarmd.model.node import Availability, Node, NodeSpec, NodeState, Role
from swarmd.peers.api_tunnel import ApiTunnels
from swarmd.ports import Connection
from swarmd.store.tables import Tables
from tests.unit.api.fake_cluster import request
from tests.unit.api.parts import Swarm, serving
from tests.unit.health.doctor.helpers.log_files import write


def manager(state: NodeState = NodeState.READY) -> Swarm:
    """It is n1, and knows n2."""
    swarm = Swarm()
    tables = Tables()
    spec = NodeSpec(labels={}, role=Role.WORKER, availability=Availability.ACTIVE)
    node = Node(id=NodeID("n2"), spec=spec, role=Role.WORKER)
    status = msgspec.structs.replace(node.status, state=state)
    tables.put_node(msgspec.structs.replace(node, status=status))
    swarm.records = tables.view()
    return swarm


async def asked(swarm: Swarm, folder: Path, node: str, **query: str) -> Any:
    logs = NodeLogs(DaemonConfig(state_dir=str(folder)), swarm, swarm.socket_of)
    with contextlib.closing(logs):
        return json.loads((await logs.logs(request(id=node, query=query))).body)


@contextlib.asynccontextmanager
async def beside(folder: Path, handler: Handler) -> AsyncIterator[Swarm]:
    """A manager whose n2 answers with `handler`."""
    swarm = manager()
    door = swarm.doors["n2"] = str(folder / "n2")
    async with serving(str(folder / "none"), [f"unix://{door}"], Swarm(), {"node_logs": handler}):
        yield swarm


async def test_a_manager_shows_a_workers_log_and_flags(tmp_path: Path) -> None:
    write(tmp_path, "a", "b", "c")
    worker = Swarm()
    there = NodeLogs(DaemonConfig(state_dir=str(tmp_path)), worker, worker.socket_of)
    with contextlib.closing(there):
        async with beside(tmp_path, there.logs) as swarm:
            found = await asked(swarm, tmp_path / "other", "n2", tail="2")
    assert [one["Event"] for one in found["Entries"]] == ["b", "c"]
    assert found["Settings"]["state_dir"] == str(tmp_path)


async def test_a_worker_shows_only_its_own(tmp_path: Path) -> None:
    write(tmp_path, "a")
    for name in ("self", "n1", platform.node()):
        assert len((await asked(Swarm(), tmp_path, name))["Entries"]) == 1
    with pytest.raises(NotManagerError, match=r"on a manager.*on that host"):
        await asked(Swarm(), tmp_path, "n2")


@pytest.mark.parametrize(
    ("answer", "words"),
    [
        (respond.json({"Entries": 7}), "its answer cannot be read"),
        (respond.json("x" * (7 << 20)), "no complete answer came"),
        (respond.error(503, "the log cannot be read"), "n2: the log cannot be read"),
    ],
    ids=["nonsense", "too long", "refusal"],
)
async def test_an_answer_without_a_log_becomes_a_sentence(
    tmp_path: Path, answer: Response, words: str
) -> None:
    async def handler(_: Request) -> Response:
        return answer

    async with beside(tmp_path, handler) as swarm:
        with pytest.raises(UnavailableError, match=words):
            await asked(swarm, tmp_path, "n2")


async def test_a_node_that_is_down_is_named_with_the_next_step(tmp_path: Path) -> None:
    async def dial(_: NodeID) -> Connection:
        await asyncio.sleep(0.05)
        raise UnavailableError("10.0.0.2:2377 does not answer")

    swarm = manager(NodeState.DOWN)
    with contextlib.closing(ApiTunnels(dial, tmp_path / "t")) as tunnels:
        swarm.doors["n2"] = await tunnels.socket_of(NodeID("n2"))
        with pytest.raises(UnavailableError, match=r"n2 is down \(.*`swarmd node logs` on n2"):
            await asked(swarm, tmp_path, "n2")


async def test_bad_input_and_unreadable_files_are_refused(tmp_path: Path) -> None:
    with pytest.raises(NotFoundError):
        await asked(manager(), tmp_path, "n3")
    for key in ("tail", "after", "since"):
        with pytest.raises(BadRequestError, match=f"invalid {key} x"):
            await asked(manager(), tmp_path, "n2", **{key: "x"})
    (tmp_path / "log").touch()
    with pytest.raises(UnavailableError, match=r"cannot be read.*journalctl"):
        await asked(manager(), tmp_path, "self")
