"""The API's real handlers on a socket, and a client that behaves like the console's page."""

import contextlib
import hashlib
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import aiohttp
import msgspec
from aiohttp import web

from swarmd.api import respond, routes
from swarmd.api.access.credentials import as_user
from swarmd.api.extensions.volumes import VolumeHandlers
from swarmd.api.message import Request, Response
from swarmd.defaults import AS_HEADER, LEVEL_HEADER
from swarmd.engine.version import NEWEST_API
from swarmd.errors import SwarmError
from swarmd.health.find import Found
from swarmd.health.problem import Problem
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.storage.operation import Backup
from swarmd.ports import Volume
from swarmd.store.view import View
from tests.unit.api.fake_cluster import Api, FakeCluster, service

#: What needs an engine or real nodes.
_CANNED = {
    "info": {"Swarm": {"ControlAvailable": True}},
    "version": {"Components": [{"Name": "swarmd"}]},
    "usage": {"Nodes": {}, "Missing": []},
    "service_usage": {"StepSeconds": 60, "Cores": [], "Missing": []},
}


class Daemon:
    """A manager without Raft and engine."""

    def __init__(self, folder: Path) -> None:
        self.cluster = FakeCluster()
        self.api = Api(self.cluster)
        self.host = f"unix://{folder}/api.sock"
        self.requests: list[Request] = []
        #: paths that the engine would answer
        self.engine_paths: set[str] = set()
        #: by node; the other nodes do not answer
        self.volumes: dict[str, list[Volume]] = {"n1": []}
        #: what registries answer for any tag
        self.digest = ""
        #: by slot
        self.saved: dict[str, list[Backup]] = {}
        #: routes that fail with 404
        self.unknown: set[str] = set()

    async def collect(self, _view: View, *, with_sizes: bool) -> tuple[object, object]:
        """As `VolumeReports` does."""
        unmeasured = {
            node: [msgspec.structs.replace(one, size_bytes=None) for one in volumes]
            for node, volumes in self.volumes.items()
        }
        return self.volumes if with_sizes else unmeasured, {}

    async def collect_writers(self, *_args: object, **_options: object) -> dict[str, object]:
        """No container outside the swarm uses a volume."""
        return {}

    async def backups(self, _view: View, slot: str) -> tuple[str, list[Backup]]:
        """As `Catalog` does."""
        return slot.partition(".")[0], self.saved.get(slot, [])

    @contextlib.asynccontextmanager
    async def serving(self) -> AsyncIterator[Daemon]:
        await self.cluster.found()
        runner = web.ServerRunner(web.Server(self._serve, handler_cancellation=True))
        await runner.setup()
        try:
            await web.UnixSite(runner, self.host.removeprefix("unix://")).start()
            yield self
        finally:
            await runner.cleanup()

    async def _serve(self, raw: web.BaseRequest) -> web.StreamResponse:
        match = routes.find(raw.method, raw.path)
        user = raw.headers.get(AS_HEADER)
        request = Request(
            method=raw.method,
            target=raw.raw_path,
            params=match.params,
            version=NEWEST_API,
            query=dict(raw.query),
            headers={name.lower(): value for name, value in raw.headers.items()},
            body=await raw.content.read(),
            principal=f"{user} via uid=0" if user else "uid=0",
            caller=as_user(self.cluster.view().cluster, user) if user else None,
            origin="unix",
        )
        self.requests.append(request)
        answer = await self._answer(match.name, request)
        if isinstance(answer.body, bytes):
            return web.Response(status=answer.status, headers=answer.headers, body=answer.body)
        stream = web.StreamResponse(status=answer.status, headers=answer.headers)
        await stream.prepare(raw)
        async for piece in answer.body:
            await stream.write(piece)
        return stream

    def _find_canned(self, name: str, request: Request) -> Response | None:
        if request.path in self.engine_paths or name in _CANNED.keys() - self.unknown:
            return respond.json(_CANNED.get(name, {}))
        if request.path == "/_ping":
            return Response(headers={LEVEL_HEADER: str(self.cluster.view().cluster.feature_level)})
        if request.path.endswith("/pull"):
            return respond.json({"Nodes": []})
        if name == "distribution" and self.digest:
            return respond.json({"Descriptor": {"digest": self.digest}})
        return None

    async def _answer(self, name: str, request: Request) -> Response:
        if canned := self._find_canned(name, request):
            return canned
        if not name or name in self.unknown:
            return respond.error(404, "page not found")
        if name in ("swarm_volumes", "backup_list"):
            handlers = VolumeHandlers(self.cluster.view, lambda: self, self).handlers()
            try:
                return await handlers[name](request)
            except SwarmError as error:
                return respond.refusal(error)
        if name.startswith("network_"):
            return await self.api.nouns.forwarder.run(f"cluster_{name}", request)
        return await self.api.front.answer(name, request)


async def canary(daemon: Daemon, labels: dict[str, str] | None = None) -> str:
    """A service whose canary waits for its promotion."""
    labels = {"swarmd.canary": "10%", **(labels or {})}
    name = f"{labels[NAMESPACE_LABEL]}_web" if NAMESPACE_LABEL in labels else "web"
    web = await daemon.api.create(service(name, Labels=labels))
    await _outlast_monitor(daemon)
    await release(daemon, web, "busybox:2")
    return web


def has_problems(daemon: Daemon, *problems: Problem) -> None:
    """From now on the leader finds these."""

    async def found() -> Found:
        return Found({one.key: one for one in problems}, frozenset())

    daemon.cluster.problems = found


async def add_token(daemon: Daemon, name: str, days: int = 90) -> None:
    digest = hashlib.sha256(name.encode()).hexdigest()
    lifetime = days * 86400 * 10**9
    body = {"Name": name, "Digest": digest, "Lifetime": lifetime, "Role": "read"}
    assert (await daemon.api.ask("token_create", body=body)).status == 201


async def release(daemon: Daemon, web: str, image: str) -> None:
    found = await daemon.api.get("service_inspect", web)
    found["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"] = image
    query = {"version": found["Version"]["Index"]}
    answer = await daemon.api.ask("service_update", id=web, query=query, body=found["Spec"])
    assert answer.status == 200, answer
    await _outlast_monitor(daemon)


async def _outlast_monitor(daemon: Daemon) -> None:
    await daemon.cluster.settle()
    daemon.cluster.now += 10 * 10**9
    await daemon.cluster.settle()


class Page:
    """Calls one console with one session."""

    def __init__(self, http: aiohttp.ClientSession) -> None:
        self.http = http
        self.token = ""

    async def call(self, path: str, body: object = None, **headers: str) -> tuple[int, Any]:
        method = "GET" if body is None else "POST"
        headers["Authorization"] = f"Bearer {self.token}"
        async with self.http.request(method, path, json=body, headers=headers) as response:
            return response.status, await response.json()

    async def status(self, path: str, body: object = None, **headers: str) -> int:
        return (await self.call(path, body, **headers))[0]

    async def ok(self, path: str, body: object = None) -> Any:
        status, found = await self.call(path, body)
        assert status == 200, found
        return found

    async def log_in(self, **credentials: str) -> None:
        self.token = (await self.ok("/login", credentials))["token"]

    @contextlib.asynccontextmanager
    async def stream(self, path: str) -> AsyncIterator[aiohttp.ClientWebSocketResponse]:
        async with self.http.ws_connect(f"/stream{path}", compress=15) as socket:
            await socket.send_str(self.token)
            yield socket
