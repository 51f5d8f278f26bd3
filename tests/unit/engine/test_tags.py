"""Lookups of a tag, at a registry on the loopback interface and an engine on a temporary socket."""

import base64
import json
from types import SimpleNamespace

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from swarmd.engine.archive import digest_of
from swarmd.engine.registries import EngineRegistries
from swarmd.ports.registries import RegistryError

DIGEST = "sha256:" + "a" * 64
ENGINE_DIGEST = "sha256:" + "b" * 64
FOUND = {"Docker-Content-Digest": DIGEST}
BASIC = "Basic dTpw"
DATE = "Thu, 01 Jan 2026 00:0{}:00 GMT"


@pytest.fixture
async def engine(tmp_path_factory):
    async def answer(request):
        status = 200
        body = {"RegistryConfig": {"Mirrors": engine.mirrors}}
        if "/distribution/" in request.path:
            found = {"Descriptor": {"digest": ENGINE_DIGEST}, "Platforms": engine.platforms}
            status = engine.status
            body = {**found, "message": "no"}
        return web.json_response(body, status=status, headers={"Api-Version": "1.45"})

    socket = str(tmp_path_factory.mktemp("e") / "s")
    runner = web.ServerRunner(web.Server(answer))
    engine = SimpleNamespace(registries=EngineRegistries(socket, ()), mirrors=None, status=200)
    engine.platforms = None
    await runner.setup()
    await web.UnixSite(runner, socket).start()
    yield engine
    await runner.cleanup()


@pytest.fixture
def look_up(engine):
    async def look_up(handler, **login):
        auth = base64.urlsafe_b64encode(json.dumps(login).encode()).decode() if login else ""
        async with RawTestServer(handler) as server:
            image = f"127.0.0.1:{server.port}/team/app:1"
            return await engine.registries.fetch_digest(image, auth)

    return look_up


def answering(status, headers):
    async def handler(_request):
        return web.Response(status=status, headers=headers)

    return handler


async def test_a_token_is_fetched_with_the_login_and_no_manifest_is_downloaded(look_up):
    requests = []

    async def registry(request):
        requests.append((request.method, request.path, request.headers.get("Authorization")))
        if request.path == "/token":
            assert dict(request.query) == {"service": "hub", "scope": "repository:team/app:pull"}
            return web.json_response({"token": "t"})
        assert "image.index" in request.headers["Accept"]
        if "Authorization" in request.headers:
            return web.Response(headers=FOUND)
        challenge = f'Bearer realm="http://{request.host}/token",service="hub"'
        return web.Response(status=401, headers={"WWW-Authenticate": challenge})

    assert await look_up(registry, username="u", password="p") == DIGEST
    manifest = ("HEAD", "/v2/team/app/manifests/1")
    assert requests == [(*manifest, None), ("GET", "/token", BASIC), (*manifest, "Bearer t")]


async def test_basic_authentication(look_up):
    async def registry(request):
        if request.headers.get("Authorization") == BASIC:
            return web.Response(headers=FOUND)
        return web.Response(status=401, headers={"WWW-Authenticate": 'Basic realm="lab"'})

    assert await look_up(registry, username="u", password="p") == DIGEST
    with pytest.raises(RegistryError, match=r"answered 401.*registry login"):
        await look_up(registry)


@pytest.mark.parametrize(
    ("status", "headers", "pause_s"),
    [
        (429, {"Retry-After": "120"}, 120),
        (429, {"Retry-After": DATE.format(5), "Date": DATE.format(0)}, 300),
        (429, {"Retry-After": "soon"}, 60),
        (429, {}, 60),
        (503, {"Retry-After": "7"}, 7),
        (503, {}, None),
        (403, {}, None),
    ],
)
async def test_a_refusal_says_how_long_to_wait(look_up, status, headers, pause_s):
    with pytest.raises(RegistryError) as raised:
        await look_up(answering(status, headers))
    assert raised.value.retry_after_s == pause_s


@pytest.mark.parametrize(
    ("status", "headers", "login"),
    [
        (200, {"Docker-Content-Digest": "sha256:nonsense"}, {}),
        (404, {}, {}),
        (307, {"Location": "/elsewhere", **FOUND}, {}),
        (401, {"WWW-Authenticate": 'Bearer service="no realm"'}, {}),
        (200, FOUND, {"identitytoken": "t"}),
    ],
)
async def test_the_engine_asks_where_a_head_request_cannot(look_up, status, headers, login):
    assert await look_up(answering(status, headers), **login) == ENGINE_DIGEST


async def test_a_tag_is_missing_only_if_the_engine_says_so(look_up, engine):
    engine.status = 404
    with pytest.raises(RegistryError, match="check that the tag exists"):
        await look_up(answering(404, {}))


async def test_an_engine_with_mirrors_answers_for_docker_hub(engine, monkeypatch):
    async def ask_registry(_image, _auth):
        return DIGEST

    monkeypatch.setattr("swarmd.engine.tags._ask_registry", ask_registry)
    fetch = engine.registries.fetch_digest
    image = "docker.io/library/app:1"
    assert await fetch(image, "") == DIGEST
    engine.mirrors = ["https://mirror.test"]
    assert await fetch(image, "") == ENGINE_DIGEST
    assert await fetch("registry.test/app:1", "") == DIGEST
    engine.status = 429
    with pytest.raises(RegistryError) as raised:
        await fetch(image, "")
    assert raised.value.retry_after_s == 1800


async def read_manifests(engine, body, digest):
    async def registry(request):
        assert (request.method, request.path) == ("GET", f"/v2/app/manifests/{digest}")
        return web.Response(body=body)

    async with RawTestServer(registry) as server:
        return await engine.registries.fetch_manifests(f"127.0.0.1:{server.port}/app@{digest}", "")


async def test_an_index_names_the_manifest_of_each_platform(engine):
    platforms = {
        "linux/amd64": {"os": "linux", "architecture": "amd64"},
        "linux/arm64": {"os": "linux", "architecture": "arm64", "variant": "v8"},
        "linux/arm/v6": {"os": "linux", "architecture": "arm", "variant": "v6"},
        "linux/arm/v7": {"os": "linux", "architecture": "arm"},
        "unknown/unknown": {"os": "unknown", "architecture": "unknown"},
    }
    entries = [{"digest": name, "platform": platform} for name, platform in platforms.items()]
    body = json.dumps({"manifests": entries}).encode()
    assert await read_manifests(engine, body, digest_of(body)) == [(n, n) for n in platforms]
    assert await read_manifests(engine, body, DIGEST) == [("", DIGEST)], "it is another's body"


@pytest.mark.parametrize("body", [b'{"layers": []}', b'{"manifests": 1}', b"<html>"])
async def test_the_engine_names_the_platform_of_what_is_no_index(engine, body):
    engine.platforms = [{"os": "linux", "architecture": "arm64"}]
    digest = digest_of(body)
    assert await read_manifests(engine, body, digest) == [("linux/arm64", digest)]
