"""Only what has the locked hash enters the cache, and it comes from the user's mirror."""

import hashlib
import os

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from swarmd.errors import UnavailableError
from swarmd.packager.downloads import fetch
from swarmd.packager.sources import Archive

CONTENT = b"archive" * 1000
UPSTREAM = "http://127.0.0.1:1/conda-forge"


def lock(url: str) -> Archive:
    return Archive("name", "1", "MIT", url, hashlib.sha256(CONTENT).hexdigest())


async def answer(request):
    match request.match_info["name"]:
        case "good":
            return web.Response(body=CONTENT)
        case "altered":
            return web.Response(body=CONTENT.upper())
        case "cut":
            response = web.StreamResponse(headers={"Content-Length": str(len(CONTENT))})
            await response.prepare(request)
            await response.write(CONTENT[:100])
            request.transport.close()
            return response
    raise web.HTTPNotFound


@pytest.fixture
async def mirror(tmp_path, monkeypatch):
    """The URL of a server that the user's settings name in the place of `UPSTREAM`."""
    app = web.Application()
    app.router.add_get("/{name}", answer)
    async with TestServer(app) as server:
        url = str(server.make_url("/"))
        for name in ("HOME", "XDG_CACHE_HOME", "XDG_CONFIG_HOME"):
            monkeypatch.setenv(name, str(tmp_path))
        (tmp_path / ".pixi").mkdir()
        (tmp_path / ".pixi/config.toml").write_text(f'[mirrors]\n"{UPSTREAM}" = ["{url}"]\n')
        yield url


@pytest.mark.usefixtures("mirror")
async def test_a_file_is_fetched_once_and_again_when_it_is_damaged(tmp_path):
    file = await fetch(lock(f"{UPSTREAM}/good"))
    file.write_text("damaged")
    assert (await fetch(lock(f"{UPSTREAM}/good"))).read_bytes() == CONTENT
    (tmp_path / ".pixi/config.toml").unlink()
    assert await fetch(lock(f"{UPSTREAM}/good")) == file


@pytest.mark.usefixtures("mirror")
@pytest.mark.parametrize(
    ("name", "words"),
    [("altered", "SHA-256"), ("cut", "your mirror.*config.toml"), ("gone", "`make lock`")],
)
async def test_a_bad_download_leaves_nothing(tmp_path, name, words):
    with pytest.raises(UnavailableError, match=words):
        await fetch(lock(f"{UPSTREAM}/{name}"))
    assert not any((tmp_path / "swarmd/archives").iterdir())


@pytest.mark.parametrize("apt_has_it", [True, False])
async def test_debians_files_come_from_apts_mirror_or_else_as_the_others(
    mirror, tmp_path, monkeypatch, apt_has_it
):
    monkeypatch.setattr("swarmd.packager.downloads.DEBIAN", f"{UPSTREAM}/")
    if apt_has_it:
        (tmp_path / ".pixi/config.toml").unlink()
    of_apt = mirror if apt_has_it else f"{mirror}stable/"
    (tmp_path / "apt-get").write_text(f"#!/bin/sh\necho mirror+file:/etc/apt/list {of_apt}\n")
    (tmp_path / "apt-get").chmod(0o700)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.defpath}")
    assert (await fetch(lock(f"{UPSTREAM}/good"))).read_bytes() == CONTENT
