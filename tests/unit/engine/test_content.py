"""Where an engine with the containerd image store keeps its images."""

import asyncio
import json
from pathlib import Path
from random import Random

import pytest
from aiohttp import web

from swarmd.agent.actions import Pull
from swarmd.engine import _removal, content
from swarmd.engine.archive import digest_of
from swarmd.engine.client import DockerEngine
from swarmd.engine.log_settings import measure_logs
from swarmd.engine.volumes import parse_disk_usage
from swarmd.images.prune import Pruner
from swarmd.ports import DiskSpace
from swarmd.ports.engine import EngineImage
from swarmd.sim.fakes.disk import DiskState, SimDisk
from swarmd.sim.fakes.meters import IdleMeters
from tests.unit.engine.fake import FakeEngine, says

SNAPSHOTTER = [["driver-type", "io.containerd.snapshotter.v1"]]
OF_HOST = "/run/containerd/containerd.sock"
OF_ENGINE = "/run/docker/containerd/containerd.sock"


class Meters(IdleMeters):
    measured = ""

    async def disk(self, path: str) -> DiskSpace:
        self.measured = path
        return DiskSpace()


async def no_leader(_payload: bytes) -> bytes:
    raise AssertionError("an empty disk needs no pruning")


@pytest.fixture
def config(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(content, "_CONFIG", tmp_path / "config.toml")
    return tmp_path / "config.toml"


@pytest.mark.parametrize(
    ("status", "address", "text", "folder"),
    [
        (SNAPSHOTTER, OF_HOST, None, "/var/lib/containerd"),
        (SNAPSHOTTER, OF_HOST, '#root = "/x"\nversion = 2', "/var/lib/containerd"),
        (SNAPSHOTTER, OF_HOST, 'root = "/big"', "/big"),
        (SNAPSHOTTER, OF_ENGINE, 'root = "/big"', "/data"),
        ([["Backing Filesystem", "extfs"]], OF_HOST, None, "/data"),
        (None, OF_HOST, None, "/data"),
    ],
)
async def test_the_pruner_checks_the_disk_that_has_the_images(
    config: Path, status: object, address: str, text: str | None, folder: str
) -> None:
    if text is not None:
        await asyncio.to_thread(config.write_text, text)
    fake = FakeEngine()
    socket = config.with_name("e.sock")
    info = {"DockerRootDir": "/data", "DriverStatus": status, "Containerd": {"Address": address}}
    fake.on("GET /info", lambda: says(json.dumps(info)))
    meters = Meters()
    async with fake.at(socket), DockerEngine(str(socket)) as engine:
        pruner = Pruner(engine, SimDisk(DiskState(), lambda: True, Random(1)), meters, no_leader)
        await pruner.record(EngineImage(id="i"), Pull(image="a", version=("s", 1), prune_at=1))
        await pruner.prune()
    assert meters.measured == folder


def test_the_disk_usage_counts_no_layer_twice() -> None:
    answer = {
        "LayersSize": 100,
        "Containers": [{"SizeRw": 2, "SizeRootFs": 102}, {}],
        "Volumes": [
            {"Name": "a", "UsageData": {"Size": 30}},
            {"Name": "nfs", "UsageData": {"Size": -1}},
        ],
        "BuildCache": [{"Size": 50, "Shared": True}, {"Size": 4, "Shared": False}],
    }
    usage = parse_disk_usage(json.dumps(answer).encode())
    assert usage == {"images": 100, "containers": 2, "volumes": 30, "build cache": 4}


@pytest.mark.parametrize("layers_size", [1130, 130], ids=["with the containers", "without them"])
def test_the_files_of_containers_are_not_taken_for_images(layers_size: int) -> None:
    answer = {
        "LayersSize": layers_size,
        "Images": [{"Size": 110, "SharedSize": 100}, {"Size": 120, "SharedSize": 100}],
        "Containers": [{"SizeRw": 1000}],
    }
    usage = parse_disk_usage(json.dumps(answer).encode(), has_containerd_store=True)
    assert (usage["images"], usage["containers"]) == (130, 1000)


def test_the_logs_of_containers_are_measured(tmp_path: Path) -> None:
    (tmp_path / "containers/a/local-logs").mkdir(parents=True)
    for name in ("a-json.log", "a-json.log.1", "local-logs/container.log", "config.v2.json"):
        (tmp_path / "containers/a" / name).write_bytes(bytes(10))
    assert (measure_logs(str(tmp_path)), measure_logs(str(tmp_path / "none"))) == (30, 0)


def test_manifests_are_found_under_a_moved_root(config: Path) -> None:
    config.write_text(f'root = "{config.parent}"')
    digest = digest_of(b"{}")
    blob = config.parent / "io.containerd.content.v1.content/blobs" / digest.replace(":", "/")
    blob.parent.mkdir(parents=True)
    blob.write_bytes(b"{}")
    assert asyncio.run(content.read_manifests("/nowhere", digest)) == [b"{}"]


@pytest.mark.parametrize(
    ("status", "is_full", "prunes"),
    [(SNAPSHOTTER, True, 1), (SNAPSHOTTER, False, 0), (None, True, 0)],
)
async def test_a_cancelled_pull_does_not_stay_on_a_full_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, status: object, is_full: bool, prunes: int
) -> None:
    fake = FakeEngine()
    has_begun = asyncio.Event()

    async def stall(request: web.BaseRequest) -> web.StreamResponse:
        await (answer := web.StreamResponse()).prepare(request)
        await answer.write(b"{}\n")
        await asyncio.Event().wait()
        return answer

    monkeypatch.setattr(_removal, "is_nearly_full", lambda _folder: is_full)
    fake.on("GET /info", lambda: says(json.dumps({"DriverStatus": status})))
    fake.on("POST /images/create", lambda: stall)
    async with (
        fake.at(tmp_path / "e") as socket,
        DockerEngine(socket) as engine,
        asyncio.TaskGroup() as group,
    ):
        pulling = group.create_task(engine.pull_image("app:1", "", has_begun.set))
        await has_begun.wait()
        pulling.cancel()
    assert pulling.cancelled()
    queries = [asked.query for asked in fake.asked if asked.path.endswith("/images/prune")]
    assert queries == [{"filters": '{"label":["swarmd.matches-no-image"]}'}] * prunes
