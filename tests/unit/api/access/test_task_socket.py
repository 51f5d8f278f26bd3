"""The socket for tasks on a worker, with a manager behind it."""

import asyncio
import contextlib
import stat
from collections.abc import AsyncGenerator, AsyncIterator, Mapping
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import aiohttp
import msgspec
import pytest
from aiohttp import web

from swarmd.api import routes
from swarmd.api.access import pacing, task_socket
from swarmd.api.access.discovery import ROUTES, Discovery, Question
from swarmd.api.dispatch import RequestRouter
from swarmd.api.docker.events import EventLog
from swarmd.api.message import Handler, Response
from swarmd.api.proxy.containers import MergedContainers
from swarmd.api.proxy.events import MergedEvents
from swarmd.api.proxy.network_names import KnownNetworks
from swarmd.api.proxy.networks import MergedNetworks
from swarmd.api.proxy.system import Merged
from swarmd.api.proxy.upstream import Upstream
from swarmd.errors import BadRequestError, NotPermittedError, UnavailableError
from swarmd.wire.events import Event
from swarmd.wire.packed import pack
from swarmd.wire.swarm import Standing
from tests.beside import beside
from tests.unit.api.fake_cluster import Api, service
from tests.unit.api.parts import Swarm, refuse
from tests.unit.engine.fake import FakeEngine, says
from tests.virtual import told

CONTAINER = {"Image": "proxy", "Labels": {"swarmd.api": "discover"}, "Env": ["KEY=hunter2"]}


def front(upstream: Upstream, swarm: Swarm, ours: Mapping[str, Handler]) -> RequestRouter:
    known = KnownNetworks(tuple)
    names = routes.names(routes.Kind.OURS) | routes.names(routes.Kind.MERGED)
    return RequestRouter(
        {
            **dict.fromkeys(names, refuse),
            **ours,
            **Merged(upstream, swarm, release="0").handlers(),
            **MergedContainers(upstream, known).handlers(),
            **MergedNetworks(upstream, swarm, lambda: asyncio.sleep(0)).handlers(),
            **MergedEvents(upstream, swarm.events, known, lambda: swarm.now).handlers(),
        }
    )


class Worker:
    """A node with a task that has the socket."""

    def __init__(self, api: Api, upstream: Upstream, path: Path) -> None:
        self.path = path
        self.is_cut_off = False
        self.swarm = Swarm()
        there = Swarm()
        self.cluster_events: EventLog = there.events
        (task,) = api.cluster.view().tasks()
        self.peer: Any = SimpleNamespace(node_id=task.node_id)
        networks = api.nouns.forwarder.handlers()["cluster_network_list"]
        ours = api.nouns.handlers()
        self.manager = Discovery(front(upstream, there, ours), api.cluster, upstream, networks)
        self.discovery = Discovery(front(upstream, self.swarm, {}), self, upstream, refuse)

    def standing(self) -> Standing:
        return Standing(state="active")

    def discover(self, payload: bytes) -> AsyncGenerator[bytes]:
        if self.is_cut_off:
            raise UnavailableError("no manager")
        return self.manager.serve(self.peer, payload)

    @contextlib.asynccontextmanager
    async def asked(self, target: str, method: str = "GET") -> AsyncIterator[Any]:
        connector = aiohttp.UnixConnector(str(self.path))
        async with (
            aiohttp.ClientSession("http://d", connector=connector) as session,
            session.request(method, target) as answer,
        ):
            yield answer

    async def get(self, target: str, status: int = 200) -> Any:
        async with self.asked(target) as answer:
            body = await answer.read()
        assert (answer.status, b"hunter2" in body) == (status, False), body
        return msgspec.json.decode(body)

    async def says(self, data: bytes) -> bytes:
        reader, writer = await asyncio.open_unix_connection(self.path)
        with contextlib.closing(writer):
            writer.write(data)
            return await reader.read(4096)


@pytest.fixture
async def worker(api: Api, engine: FakeEngine, tmp_path: Path) -> AsyncIterator[Worker]:
    async def events(request: web.BaseRequest) -> web.StreamResponse:
        answer = web.StreamResponse()
        await answer.prepare(request)
        if "until" not in request.query:
            if "swarm" not in request.query.get("filters", ""):
                await answer.write(b'{"Type":"container","Action":"start"}\n')
            await asyncio.sleep(60)
        return answer

    engine.on("GET /events", lambda: events)
    engine.on("GET /networks", lambda: says('[{"Id":"b1","Name":"bridge","Scope":"local"}]'))
    await api.create(service("proxy", 1, TaskTemplate={"ContainerSpec": CONTAINER}))
    await api.cluster.settle()
    upstream = Upstream(str(tmp_path / "engine.sock"))
    folder = tmp_path / "t" / "api"
    await upstream.open()
    made = Worker(api, upstream, folder / "docker.sock")
    with task_socket.bind(folder) as listener:
        async with beside(task_socket.TaskSocket(made.discovery.answer, upstream).run(listener)):
            yield made
    await upstream.close()


async def test_a_worker_shows_the_cluster_and_its_own_engine(worker: Worker) -> None:
    (proxy,) = await worker.get("/v1.44/services")
    assert await worker.get("/services/proxy") == proxy
    assert [task["ServiceID"] for task in await worker.get("/tasks")] == [proxy["ID"]]
    assert await worker.get('/tasks?filters={"desired-state":["shutdown"]}') == []
    assert [n["Name"] for n in await worker.get("/networks")] == ["ingress", "bridge"]
    assert [n["Name"] for n in await worker.get('/networks?filters={"id":["b1"]}')][-1] == "bridge"
    assert (await worker.get("/networks/ingress"))["Ingress"]
    for missing in ("/networks/none", "/services/none"):
        assert "not found" in (await worker.get(missing, 404))["message"]


async def test_without_a_manager_lists_fail_and_the_node_stays_active(
    worker: Worker, engine: FakeEngine
) -> None:
    """A proxy would drop its routes for a shorter list, and Caddy for a pending node."""
    engine.on("GET /info", lambda: says('{"HttpProxy":"hunter2"}'))
    worker.is_cut_off = True
    worker.swarm.said = "pending"
    for target in ("/services", "/networks", "/events"):
        assert await worker.get(target, 503) == {"message": "no manager"}
    assert (await worker.get("/info"))["Swarm"]["LocalNodeState"] == "active"


async def test_no_other_request_reaches_the_engine(worker: Worker, engine: FakeEngine) -> None:
    others = [(r.method, r.pattern) for r in routes.ROUTES if r.name not in ROUTES]
    for method, pattern in (*others, ("GET", "/containers/c/archive"), ("POST", "/info")):
        async with worker.asked(pattern.replace("{id}", "x"), method) as answer:
            assert answer.status == 403, pattern
    for line in (
        b"GET /containers/..%2Fimages%2Fx/json HTTP/1.1",
        b"GET /networks/.. HTTP/1.1",
        b"GET http://d/info HTTP/1.1",
        b"GET /info?" + b"a" * task_socket.MOST_HEAD_BYTES + b" HTTP/1.1",
    ):
        assert (await worker.says(line + b"\r\n\r\n")).startswith(b"HTTP/1.1 400 ")
    assert engine.paths() == []

    engine.on("GET /containers/json", lambda: says("[]"))
    head = (
        b"GET /containers/json?size=1&all=1 HTTP/1.1\r\nUpgrade: tcp\r\nContent-Length: 1\r\n\r\n"
    )
    assert (await worker.says(head + b"x")).endswith(b"\r\n\r\n[]\n")
    asked = engine.asked[-1]
    assert (asked.query, asked.body, "Upgrade" in asked.headers) == ({"all": "1"}, b"", False)


@pytest.mark.parametrize(
    ("route", "identity", "error"),
    [
        ("secret_list", "", NotPermittedError),
        ("container_list", "", NotPermittedError),
        ("service_inspect", "../x", BadRequestError),
    ],
)
async def test_a_manager_checks_a_workers_question_itself(
    worker: Worker, route: str, identity: str, error: type[Exception]
) -> None:
    with pytest.raises(error):
        await anext(worker.discover(pack(Question(route=route, id=identity, version=(1, 51)))))


async def test_a_manager_answers_only_while_the_node_has_such_a_task(
    worker: Worker, api: Api
) -> None:
    question = pack(Question(route="service_list", version=(1, 51)))
    whole = b"".join([piece async for piece in worker.discover(question)])
    assert (b"proxy" in whole, b"hunter2" in whole) == (True, False)
    with pytest.raises(NotPermittedError):
        await anext(worker.manager.serve(SimpleNamespace(node_id="other"), question))

    event = Event(kind="service", action="update", id="s", attributes={}, time=0)
    async with worker.asked("/events") as events:
        assert b'"start"' in await events.content.readline()
        await asyncio.sleep(0.1)
        worker.cluster_events.tell(event)
        assert b'"update"' in await events.content.readline()
        await api.ask("service_remove", id="proxy")
        await api.cluster.settle()
        worker.cluster_events.tell(event)
        with pytest.raises(aiohttp.ClientPayloadError):
            await events.content.readline()
    await worker.get("/services", 403)


async def test_streams_are_limited_and_end_with_their_clients(
    worker: Worker, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(task_socket, "MOST_STREAMS", 1)
    async with worker.asked("/events"):
        await worker.get("/events", 503)
        await worker.get("/services")
    async with asyncio.timeout(10):
        while b" 503 " in await worker.says(b"GET /events HTTP/1.1\r\n\r\n"):  # noqa: ASYNC110
            await asyncio.sleep(0.01)


async def test_a_silent_client_loses_its_connection(
    worker: Worker, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(task_socket, "PATIENCE_S", 0.01)
    assert await worker.says(b"GET /in") == b""


def test_a_new_daemon_serves_in_the_same_folder_which_only_root_reaches(tmp_path: Path) -> None:
    folder = tmp_path / "t" / "api"
    task_socket.bind(folder).close()
    inode = folder.stat().st_ino
    task_socket.bind(folder).close()
    assert folder.stat().st_ino == inode
    paths = (folder.parent, folder, folder / "docker.sock")
    assert [stat.S_IMODE(path.stat().st_mode) for path in paths] == [0o700, 0o755, 0o666]


@pytest.mark.parametrize(("count", "size", "seconds"), [(1900, 0, 0), (4000, 0, 10), (4, 999, 10)])
def test_a_client_that_asks_too_much_waits(count: int, size: int, seconds: int) -> None:
    answer = Response(body=bytes(size * pacing.REQUEST_BYTES))

    async def elapsed() -> float:
        pacer = pacing.Pacer()
        loop = asyncio.get_running_loop()
        began = loop.time()
        for _ in range(count):
            await pacer.answer(lambda: asyncio.sleep(0, answer))
        return loop.time() - began

    assert told(elapsed()) == pytest.approx(seconds, abs=0.1)
