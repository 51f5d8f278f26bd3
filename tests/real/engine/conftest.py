"""A current engine with each image store, and the distribution's engine."""

from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from swarmd.engine.client import DockerEngine
from tests.real.single_engine import ENGINE_BIN, Cli, running_engine
from tools.lab import stores

_KINDS = {
    "containerd": (stores.CONTAINERD, ENGINE_BIN),
    "classic": (stores.CLASSIC, ENGINE_BIN),
    "distribution": (stores.CLASSIC, Path("/usr/sbin")),
}


@pytest.fixture(scope="module", params=_KINDS)
def engine_socket(request: pytest.FixtureRequest) -> Iterator[str]:
    with running_engine(*_KINDS[request.param]) as path:
        yield path


@pytest.fixture
async def engine(engine_socket: str) -> AsyncIterator[DockerEngine]:
    async with DockerEngine(engine_socket) as opened:
        yield opened


@pytest.fixture
async def docker(engine_socket: str, tmp_path: Path) -> AsyncIterator[Cli]:
    """The CLI on the engine's own socket; containers and volumes are gone afterwards."""
    cli = Cli(engine_socket, str(tmp_path / "config"))
    yield cli
    if containers := (await cli.ok("ps", "-aq")).split():
        await cli.ok("rm", "-f", *containers)
    if volumes := (await cli.ok("volume", "ls", "-q")).split():
        await cli.ok("volume", "rm", *volumes)
