"""No prune deletes a held volume, although no swarmd is there to repair anything."""

from pathlib import Path

import pytest

from swarmd.engine.client import DockerEngine
from tests.real.single_engine import Cli
from tools.lab.unix_http import call

pytestmark = pytest.mark.real


def prune_all(socket: str) -> None:
    """As `docker system prune --all --volumes` with API 1.41, which takes named volumes too."""
    for kind in ("containers", "volumes", "images"):
        assert call(socket, "POST", f"/v1.41/{kind}/prune").status == 200


async def list_volumes(docker: Cli) -> set[str]:
    return set((await docker.ok("volume", "ls", "-q")).split())


async def test_held_volumes_outlast_prunes_and_stay_as_they_are(
    engine_socket: str, engine: DockerEngine, docker: Cli
) -> None:
    mounts = ("-v", "data:/data", "-v", "unheld:/unheld", "-v", "/anonymous")
    await docker.ok("run", "--net=none", *mounts, "busybox", "sh", "-c", "echo row >/data/rows")
    held = await list_volumes(docker) - {"unheld"}
    before = await docker.ok("volume", "inspect", "data")

    await engine.hold_volumes({*held, "missing"})
    prune_all(engine_socket)

    assert await list_volumes(docker) == held
    assert await docker.ok("volume", "inspect", "data") == before
    volume = await engine.inspect_volume("data")
    assert (Path(volume.path) / "rows").read_text() == "row\n"  # noqa: ASYNC240, RUF100
    assert [(volume.running, volume.stopped) for volume in await engine.list_volumes()] == [
        ((), ())
    ] * 2
    holder = await engine.inspect_container(await docker.ok("ps", "-q"))
    assert not list(Path(f"/proc/{holder.pid}/root/kept/data").iterdir())  # noqa: ASYNC240, RUF100

    await engine.hold_volumes(held)
    assert await docker.ok("ps", "-aq", "--no-trunc") == holder.id


async def test_one_volume_is_removed_and_the_others_stay_held(
    engine_socket: str, engine: DockerEngine, docker: Cli
) -> None:
    for name in ("first", "second"):
        await engine.create_volume(name, {})
    await engine.hold_volumes({"first", "second"})

    await engine.remove_volume("first")
    prune_all(engine_socket)
    assert await list_volumes(docker) == {"second"}

    await docker.ok("stop", await docker.ok("ps", "-q"))
    await engine.hold_volumes({"second"})
    prune_all(engine_socket)
    assert await list_volumes(docker) == {"second"}

    await engine.hold_volumes(())
    assert await docker.ok("ps", "-aq") == ""
    assert await docker.ok("images", "-q", "swarmd-keeps") == ""


async def test_the_stopped_holders_of_an_earlier_version_are_replaced(
    engine: DockerEngine, docker: Cli
) -> None:
    former = ("--name=swarmd-keeps-data", "--label=swarmd.keeps=data", "-v", "data:/kept:ro")
    await docker.ok("create", *former, "busybox", "true")
    await engine.hold_volumes({"data"})
    listed = await docker.ok("ps", "-a", "--filter=volume=data", "--format={{.State}}")
    assert listed == "running"


async def test_a_volume_with_options_is_not_held(engine: DockerEngine, docker: Cli) -> None:
    await docker.ok("volume", "create", "--opt=type=tmpfs", "--opt=device=tmpfs", "mounted")
    await engine.create_volume("plain", {})
    await engine.hold_volumes({"mounted", "plain"})
    assert await docker.ok("ps", "-aq", "--filter=volume=mounted") == ""
    assert await docker.ok("ps", "-q", "--filter=volume=plain") != ""

    former = ("--name=swarmd-keeps-mounted", "--label=swarmd.keeps=mounted")
    await docker.ok("create", *former, "-v", "mounted:/kept:ro", "busybox", "true")
    await engine.remove_volume("plain")
    assert await docker.ok("ps", "-aq") == ""
