"""Which mounts a node reports as written, and which anonymous volumes outlast their container."""

import asyncio
import contextlib
import os
import time
from collections import Counter
from pathlib import Path

import pytest
from msgspec.structs import replace

from swarmd.agent.actions import Remove
from swarmd.agent.local import Local, Memory, Sighting
from swarmd.agent.statuses import with_written
from swarmd.agent.task import Rules, next_step
from swarmd.agent.writes import WriteWatch
from swarmd.errors import ProgramError
from swarmd.model.settings import STICKY
from swarmd.model.spec import ContainerSpec, Mount
from swarmd.model.storage.written import select_valid
from swarmd.model.task import Task, TaskState, TaskStatus, WrittenMount
from swarmd.ports import Container
from swarmd.ports.engine import ContainerMount, Volume
from swarmd.sim.loop import SimLoop
from swarmd.volumes import volume_files
from tests.unit.dispatcher.cluster import spec

ANONYMOUS = "a" * 64
OTHER = "b" * 64
FOLDER_OPTIONS = {"o": "bind", "device": "/srv/files"}
OPTIONS = {"nfs": {"o": "addr=192.0.2.1", "device": ":/x"}, "folder": FOLDER_OPTIONS}


class Host:
    """An engine with two volumes that have options, on a disk where everything has changed."""

    async def inspect_volume(self, name):
        return Volume(name=name, driver="local", options=OPTIONS[name])

    async def was_written(self, _path, _since):
        return True


def ended(*mounts, replicas=1, labels=None, **parts):
    """A running task whose container has exited.  A source of 64 digits is an image's VOLUME."""
    asked = tuple(
        Mount(type="bind" if source.startswith("/") else "volume", source=source, target=target)
        for source, target in mounts
        if len(source) != 64
    )
    container_spec = ContainerSpec(**{"image": "app", "mounts": asked, **parts})
    seen = tuple(
        ContainerMount(target=target, path=source)
        if source.startswith("/")
        else ContainerMount(target=target, path=f"/volumes/{source}", volume=source or ANONYMOUS)
        for source, target in mounts
    )
    container = Container(id="c", name="web", labels={}, status="exited", mounts=seen)
    return Local(
        task=Task(id="t", service_id="s", spec_version=1, slot=1),
        spec=spec(replicas, container_spec=container_spec, labels=labels or {}),
        memory=Memory(task_id="t", status=TaskStatus(state=TaskState.RUNNING)),
        sighting=Sighting(container=container),
    )


async def search(local):
    watch = WriteWatch(Host(), Host(), None, lambda: list(OPTIONS))
    return await watch.search_ended(local, local.container)


DATA = {
    "a folder": ended(("/srv/files", "/v")),
    "a folder below /var/log": ended(("/var/log/app", "/v")),
    "a volume that binds a folder": ended(("folder", "/v")),
    "an image's VOLUME": ended((ANONYMOUS, "/v")),
    "an anonymous volume that a cache asks for": ended(("", "/v"), image="redis"),
    "Redis with a journal": ended((ANONYMOUS, "/v"), image="redis", args=("--appendonly", "yes")),
    "Redis with a configuration file": ended(
        (ANONYMOUS, "/v"), image="redis", args=("redis-server", "/run/secrets/settings")
    ),
    "Valkey with only such a file": ended((ANONYMOUS, "/v"), image="valkey", args=("/my.conf",)),
    "a script that names such a file": ended(
        (ANONYMOUS, "/v"), image="redis", args=("sh", "-c", "exec redis-server '/etc/settings'")
    ),
    "Redis that includes one": ended((ANONYMOUS, "/v"), image="redis", args=("--include", "/a")),
}
NO_DATA = {
    "a named volume, which binds anyway": ended(("data", "/v")),
    "a volume on NFS": ended(("nfs", "/v")),
    "a socket": ended(("/var/run/docker.sock", "/v")),
    "a folder of sockets": ended(("/run/php", "/v")),
    "a system path": ended(("/var/log", "/v")),
    "a VOLUME for temporary files": ended((ANONYMOUS, "/tmp")),
    "a cache's VOLUME": ended((ANONYMOUS, "/data"), image="redis:8"),
    "a cache with options": ended(
        (ANONYMOUS, "/data"), image="redis", args=("redis-server", "--maxmemory", "1g")
    ),
    "opted out": ended(("/srv/files", "/v"), labels={STICKY: "no"}),
    "global": ended(("/srv/files", "/v"), replicas=None),
}


@pytest.mark.parametrize("local", DATA.values(), ids=DATA)
async def test_a_changed_mount_is_reported_once(local):
    (written,) = await search(local)
    assert written.target == "/v"
    assert await search(with_written(local, [written])) == []


@pytest.mark.parametrize("local", NO_DATA.values(), ids=NO_DATA)
async def test_other_mounts_are_not_searched(local):
    assert await search(local) == []


@pytest.mark.parametrize("error", [TimeoutError(), ProgramError("no find"), PermissionError()])
async def test_a_last_search_that_fails_counts_as_a_write(error, monkeypatch):
    async def fail(*_):
        raise error

    monkeypatch.setattr(Host, "was_written", fail)
    assert await search(DATA["a folder"]) == [WrittenMount(target="/v")]


def test_a_large_folder_does_not_delay_the_search_of_another_task():
    searches = Counter()

    class Disk:
        async def was_written(self, path, _since):
            searches[path] += 1
            await asyncio.sleep(5 if path == "/srv/large" else 0.01)
            return False

    def running(path):
        local = ended((path, "/v"))
        container = replace(local.container, id=path, status="running")
        memory = replace(local.memory, container_id=path)
        return replace(local, memory=memory, sighting=Sighting(container=container))

    async def watch_for(seconds):
        watch = WriteWatch(Host(), Disk(), None, list)
        watch.turn_on()
        tasks = [running("/srv/large"), running("/srv/small")]
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await watch.run(lambda: tasks, None)

    with contextlib.closing(SimLoop(1)) as loop:
        loop.run_until_complete(watch_for(200))
    assert searches["/srv/large"] == 1
    assert searches["/srv/small"] >= 20


@pytest.mark.parametrize(("replicas", "removed"), [(1, (OTHER,)), (3, None)])
def test_only_a_single_replicas_changed_volume_outlasts_its_container(replicas, removed):
    local = ended((ANONYMOUS, "/v"), (OTHER, "/code"), ("data", "/named"), replicas=replicas)
    local = with_written(local, [WrittenMount(target="/v", volume=ANONYMOUS)])
    step = next_step(replace(local, is_condemned=True), 0, Rules(cluster_id="c"))
    assert step.action == Remove(container_id="c", volumes=removed)


def test_a_node_cannot_make_later_tasks_mount_what_it_likes():
    good = WrittenMount(target="/v", volume=ANONYMOUS)
    bad = [
        replace(good, volume="shop_data"),
        *(replace(good, target=path) for path in ("v", "/", "/{{.}}")),
    ]
    assert select_valid([*bad, good]) == (good,)


async def test_a_file_counts_if_it_has_changed_and_is_neither_empty_nor_on_the_network(
    tmp_path, monkeypatch
):
    files = volume_files.HostVolumeFiles()
    file = tmp_path / "rows"
    file.write_text("old")
    since = file.stat().st_ctime_ns + 1000
    time.sleep(0.02)  # noqa: ASYNC251 - the kernel's clock for files is coarse
    (tmp_path / "lock").touch()
    os.mkfifo(tmp_path / "pipe")
    assert not await files.was_written(str(tmp_path), since)
    file.write_text("new")
    os.utime(file, (0, 0))
    assert await files.was_written(str(tmp_path), since)
    kinds = {line.split()[2] for line in Path("/proc/self/mounts").read_text().splitlines()}  # noqa: ASYNC240
    monkeypatch.setattr(volume_files, "list_network_file_systems", lambda: kinds)
    assert not await files.was_written(str(tmp_path), since)
