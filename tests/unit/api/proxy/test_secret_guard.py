"""`docker cp` gives away no secret, and the other ways to one leave a trace."""

import asyncio
import base64
import contextlib
import json
import logging
import os
from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp
import pytest
from aiohttp import web
from yarl import URL

from swarmd.api import audit, respond
from swarmd.api.message import Request, Response
from tests.unit.api.parts import FILES, Swarm, serving
from tests.unit.api.proxy.helpers.remote_containers import FAR, managing, text
from tests.unit.engine.fake import FakeEngine, says

__all__ = ["managing"]

#: The secret's target goes through a link too.
MOUNTS = [
    {"Source": "/var/lib/docker/volumes/v/_data", "Destination": "/data"},
    {"Source": f"{FILES}/t1/0", "Destination": "/var/run/secrets/pw"},
]
LINKS = {"/var/run": "/run", "/data/top": "/", "/data/pw": "/run/secrets/pw"}
PRESENT = {"/var", "/run", "/run/secrets", "/run/secrets/pw", "/run/secrets/p", "/data", *LINKS}


async def _stat(request: web.BaseRequest) -> web.Response:
    path = request.query["path"]
    if path not in PRESENT:
        return says("", 500 if path == "/broken" else 404)
    stat = base64.b64encode(json.dumps({"linkTarget": LINKS.get(path, "")}).encode())
    return says("", X_Docker_Container_Path_Stat=stat.decode())


@pytest.fixture
def task(engine: FakeEngine) -> FakeEngine:
    """The engine has the container `db`, also under the name of a link."""
    for name in ("db", "app/db"):
        engine.on(
            f"GET /containers/{name}/json", lambda: says(json.dumps({"Id": "db", "Mounts": MOUNTS}))
        )
        engine.on(f"GET /containers/{name}/archive", lambda: says("tar"))
    engine.on("HEAD /containers/db/archive", lambda: _stat)
    engine.on("PUT /containers/db/archive", lambda: says("put"))
    return engine


async def get(client: aiohttp.ClientSession, target: str) -> str:
    async with client.get(URL(target, encoded=True)) as answer:
        return f"{answer.status} {await answer.text()}"


@pytest.mark.usefixtures("task")
@pytest.mark.parametrize(
    "target",
    [
        *(
            f"db/archive?path={path}"
            for path in (
                *(
                    "/run/secrets/pw",
                    "run//secrets/",
                    "/run/.",
                    "/",
                    "//",
                    ".",
                    "",
                    "/absent/../run",
                ),
                *("/var/run/secrets", "/data/top/run", "/data/pw", "/run&path=/data", "%2Frun"),
            )
        ),
        *(f"{start}?path=/run" for start in ("db%2Farchive", "db/%61rchive", "app/db/archive")),
    ],
)
async def test_no_spelling_of_a_path_copies_a_secret(
    client: aiohttp.ClientSession, target: str
) -> None:
    answer = await get(client, f"/v1.41/containers/{target}")
    assert answer.startswith("403 ")
    assert "--allow-secret-copies" in answer


@pytest.mark.parametrize(
    "path", ["/data", "/data/.", "/var", "/run/secrets/p", "/absent/run", "/data;path=/"]
)
async def test_other_paths_are_copied(
    client: aiohttp.ClientSession, task: FakeEngine, path: str
) -> None:
    assert await get(client, f"/containers/db/archive?path={path}") == "200 tar"
    assert task.asked[-1].query == {"path": path}


@pytest.mark.usefixtures("task")
async def test_a_copy_into_the_container_works_and_a_failed_check_copies_nothing(
    client: aiohttp.ClientSession,
) -> None:
    assert await text(client, "HEAD", "/containers/db/archive?path=/run") == "200 "
    assert await text(client, "PUT", "/containers/db/archive?path=/run") == "200 put"
    assert (await get(client, "/containers/db/archive?path=/broken")).startswith("500 ")
    assert (await get(client, "/containers/absent/archive?path=/")).startswith("404 ")


@pytest.mark.usefixtures("task")
async def test_the_configs_of_a_task_without_secrets_are_copied(
    client: aiohttp.ClientSession, swarm: Swarm
) -> None:
    swarm.secretless.add("t1")
    assert await get(client, "/containers/db/archive?path=/") == "200 tar"


class Handlers:
    """Grants everything, and keeps what the history is told."""

    def __init__(self) -> None:
        self.recorded: list[str] = []
        self.has_leader = True

    async def grant(self, _request: Request) -> Response:
        return Response(body=b"granted")

    async def record(self, request: Request) -> Response:
        if not self.has_leader:
            await asyncio.Event().wait()
        self.recorded.append(f"{request.path.split('/')[3]} {request.params['id']}")
        return respond.empty(204)

    @contextlib.asynccontextmanager
    async def client(self, folder: Path, swarm: Swarm) -> AsyncIterator[aiohttp.ClientSession]:
        socket = str(folder / "api.sock")
        ours = dict.fromkeys(("backup", "swarm_unlock_key", "user_list"), self.grant)
        ours["history_exec"] = ours["history_backup"] = self.record
        async with (
            serving(str(folder / "engine.sock"), [f"unix://{socket}"], swarm, ours),
            aiohttp.ClientSession("http://d", connector=aiohttp.UnixConnector(socket)) as session,
        ):
            yield session


@pytest.mark.usefixtures("task")
async def test_the_log_names_the_client_of_each_way_to_secrets(
    tmp_path: Path, swarm: Swarm, caplog: pytest.LogCaptureFixture
) -> None:
    swarm.allows_copies = True
    caplog.set_level(logging.INFO, audit.__name__)
    async with Handlers().client(tmp_path, swarm) as client:
        assert await get(client, "/containers/db/archive?path=/run") == "200 tar"
        await text(client, "POST", "/containers/db/exec", json={"Cmd": ["hush"]})
        await text(client, "POST", "/swarmd/backup")
        for path in ("/swarm/unlockkey", "/swarmd/users", "/swarmd/users", "/services"):
            await get(client, path)
    lines = [vars(one) for one in caplog.records if one.name == audit.__name__]
    assert [line.get("request") or line["msg"] for line in lines] == [
        "GET archive",
        "POST exec",
        "a client took a backup",
        "a client read the unlock key",
        "a client read the users and their password hashes",
    ]
    assert all(f"uid={os.getuid()}" in line["client"] for line in lines)
    assert "hush" not in str(lines)


@pytest.mark.usefixtures("engine")
async def test_a_repeated_exec_on_another_node_is_recorded_once_an_hour(
    tmp_path: Path, managing: Swarm
) -> None:
    handlers = Handlers()
    there = FakeEngine()
    there.on(f"POST /containers/{FAR}/exec", lambda: says('{"Id": "c1"}', 201))
    managing.doors["n2"] = str(tmp_path / "n2.sock")
    async with there.at(tmp_path / "n2.sock"), handlers.client(tmp_path, managing) as client:
        for reference, count in (("Name-s1.2", 1), ("ffff", 1), ("ffff", 2)):
            assert (await text(client, "POST", f"/containers/{reference}/exec")).startswith("201")
            assert handlers.recorded == ["exec t2"] * count
            managing.now += 2000 * 10**9


async def test_a_backup_is_recorded_and_succeeds_without_a_leader(
    tmp_path: Path, swarm: Swarm, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    handlers = Handlers()
    async with handlers.client(tmp_path, swarm) as client:
        assert await text(client, "POST", "/swarmd/backup") == "200 granted"
        handlers.has_leader = False
        monkeypatch.setattr(audit, "_RECORD_TIMEOUT_S", 0.01)
        assert await text(client, "POST", "/swarmd/backup") == "200 granted"
    assert handlers.recorded == ["backup n1"]
    assert "the history may lack this backup" in caplog.text
