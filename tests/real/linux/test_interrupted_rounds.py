"""A mirror's work on btrfs is interrupted before each of its steps in turn, and must go on."""

import asyncio
import contextlib
import filecmp
import os
import shutil
import subprocess
import time
from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from swarmd.errors import SwarmError, UnavailableError
from swarmd.linux import programs
from swarmd.linux.storage import pool, pool_setup
from swarmd.model.storage.mirror import Mirror, MirrorCopy
from swarmd.model.storage.operation import Action, Operation, SlotVolume
from swarmd.ports import Peer, Volume
from swarmd.volumes.local import LocalVolumes
from swarmd.volumes.mirrors._reverts import RevertCheck
from swarmd.volumes.mirrors.pool import LocalPool
from swarmd.volumes.mirrors.retention import Retention
from swarmd.volumes.mirrors.streams import RefusedError, SnapshotSender, Source, fetch_snapshot
from tests.real.linux.helpers.pool import POOL, Host, fill, transfer
from tests.real.linux.helpers.pool import hosts as hosts
from tests.real.linux.helpers.volume_files import FILES, End

pytestmark = pytest.mark.real

READS = {"_list_entries", "_list_subvolumes", "_list_strays", "_inspect_and_refill", "lexists"}
MIRROR = Mirror(
    service="db",
    slot=1,
    run="run",
    source="home",
    target="other",
    volumes=("data",),
    copy=MirrorCopy(node_id="other", at=0, volumes=("data",)),
)
#: the steps that the daemon of the running task has left
steps_left: ContextVar[list[int] | None] = ContextVar("steps_left", default=None)


class Killed(BaseException):
    """No handler of errors runs after it."""


def count_step() -> None:
    if left := steps_left.get():
        left[0] -= 1
        if left[0] < 0:
            raise Killed


@pytest.fixture(autouse=True)
def _counted_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each program and each change of files is a step."""

    async def run(*args: object, **options: object) -> programs.Ended:
        count_step()
        return await programs.run(*args, **options)

    async def to_thread(function: Callable[..., object], *args: object) -> object:
        if function.__name__ not in READS:
            count_step()
        return await asyncio.to_thread(function, *args)

    monkeypatch.setattr(pool, "programs", SimpleNamespace(**{**vars(programs), "run": run}))
    monkeypatch.setattr(pool, "asyncio", SimpleNamespace(to_thread=to_thread))


async def is_killed(work: Awaitable[object], steps: int | None) -> bool:
    """Do the work, for at most so many steps."""
    token = steps_left.set(None if steps is None else [steps])
    killed = False
    try:
        await work
    except* Killed:
        killed = True
    finally:
        steps_left.reset(token)
    return killed


class Engine:
    """The engine's volumes, as directories of a host."""

    def __init__(self, host: Host) -> None:
        self.root = host.root

    async def info(self) -> SimpleNamespace:
        return SimpleNamespace(root_dir=str(self.root))

    def inspect(self, name: str) -> Volume:
        path = self.root / "volumes" / name / "_data"
        return pool.follow_link(Volume(name=name, driver="local", path=str(path)))

    async def list_volumes(self) -> list[Volume]:
        return [self.inspect(path.name) for path in sorted((self.root / "volumes").iterdir())]

    async def create_volume(self, name: str, _labels: object) -> Volume:
        if not (path := self.root / "volumes" / name).exists():
            (path / "_data").mkdir(parents=True)
        return self.inspect(name)

    async def remove_volume(self, name: str) -> None:
        for path in (self.inspect(name).path, self.root / "volumes" / name):
            shutil.rmtree(path, ignore_errors=True)


def make_ports(host: Host) -> SimpleNamespace:
    return SimpleNamespace(
        engine=Engine(host),
        pool=POOL,
        volume_files=FILES,
        meters=None,
        random=SimpleNamespace(token=os.urandom),
        clock=SimpleNamespace(wall=time.time_ns),
    )


async def ask_leader(_method: str, _payload: bytes) -> bytes:
    raise UnavailableError("these hosts have no leader")


class Pair:
    """A home and its mirror's target.  Each round has new daemons, as after a restart."""

    def __init__(self, home: Host, other: Host) -> None:
        self.home = home
        self.other = other
        self.ports = make_ports(other)
        self.mirror = MIRROR

    async def run_round(
        self, *, sender: int | None = None, receiver: int | None = None, most: int = 1 << 60
    ) -> bool:
        """Write a row, and copy it.  Returns whether a side was killed after its steps."""
        (self.home.data / "row").write_bytes(os.urandom(256 << 10))
        sending: list[asyncio.Task[bool]] = []

        async def serve(end: End) -> bool:
            with contextlib.closing(end):
                ports = make_ports(self.home)
                daemon = SnapshotSender(
                    ports, lambda: [self.mirror], RevertCheck(ports, ask_leader)
                )
                return await is_killed(daemon.serve(end, "home"), sender)

        async def dial(*_: object, **__: object) -> End:
            near = End(most)
            far = End()
            near.other = far
            far.other = near
            far.peer = Peer(node_id="other")
            sending.append(asyncio.get_running_loop().create_task(serve(far)))
            return near

        source = Source("db.1", "run", "home", "address", ("data",))
        fetch = fetch_snapshot(self.ports, SimpleNamespace(dial=dial), source, lambda _: None)
        try:
            killed = await is_killed(fetch, receiver)
        except SwarmError:
            if not (any([await task for task in sending]) or most < 1 << 60):
                raise
            return True
        return any([await task for task in sending]) or killed

    def check_row(self, directory: Path | str) -> None:
        assert Path(directory, "row").read_bytes() == (self.home.data / "row").read_bytes()

    async def check_next_round(self) -> None:
        assert not await self.run_round()
        (snapshot,) = self.other.list_snapshots()
        self.check_row(f"{self.other.locate(snapshot)}/data/data/_data")
        assert len(self.home.list_snapshots()) <= 2
        assert not await self.ports.engine.list_volumes(), "nothing was taken for a last copy"

    async def remove_copies(self) -> None:
        for volume in await self.ports.engine.list_volumes():
            await self.ports.engine.remove_volume(volume.name)
        await (await LocalPool.open(self.ports)).tidy(lambda _: False)
        assert not list(self.other.pool.glob("live/*"))


@pytest.fixture
async def pair(hosts: tuple[Host, Host]) -> Pair:
    home = hosts[0]
    await POOL.create_tree(str(home.tree))
    await POOL.add_volume(str(home.data), "id-aaaaaaaa")
    await POOL.link((await Engine(home).create_volume("data", {})).path, str(home.data))
    made = Pair(*hosts)
    await made.check_next_round()
    return made


@pytest.mark.parametrize("side", ["sender", "receiver"])
async def test_the_round_after_an_interrupted_one_works(pair: Pair, side: str) -> None:
    await pair.check_next_round()
    steps = 0
    while await pair.run_round(**{side: steps}):
        await pair.check_next_round()
        steps += 1
    assert steps > 8


async def test_a_home_without_the_last_snapshot_replaces_no_copy(pair: Pair) -> None:
    paid = (pair.home.data / "row").read_bytes()
    await POOL.delete(str(pair.home.pool / "snapshots" / "db.1"))
    with pytest.raises(RefusedError, match="the disk was reverted"):
        await pair.run_round()
    pair.mirror = replace(MIRROR, copy=None)  # a person has chosen the home's data
    assert not await pair.run_round()
    (kept,) = await pair.ports.engine.list_volumes()
    assert await asyncio.to_thread(Path(kept.path, "row").read_bytes) == paid


async def test_the_round_after_a_broken_transfer_works(pair: Pair) -> None:
    (pair.home.data / "table").write_bytes(os.urandom(16 << 20))
    assert await pair.run_round(most=1 << 20)
    await pair.check_next_round()


@pytest.mark.parametrize("side", ["home", "other"])
@pytest.mark.parametrize("rest", ["received/data", "received", ""])
@pytest.mark.parametrize("is_newest", [False, True])
async def test_a_half_deleted_snapshot_is_no_copy(
    pair: Pair, side: str, rest: str, is_newest: bool
) -> None:
    host = getattr(pair, side)
    name = host.list_snapshots()[-1] if is_newest else "000000000001-aaaaaaaa-aaaaaaaa"
    await POOL.delete(host.locate(name))
    await asyncio.to_thread(Path(host.locate(name), rest).mkdir, parents=True)
    await pair.check_next_round()


async def test_the_last_copy_outlasts_an_interrupted_end_of_its_mirror(pair: Pair) -> None:
    retention = Retention(pair.ports, await LocalPool.open(pair.ports), "db.1")
    steps = 0
    while await is_killed(retention.end(()), steps):
        await (await LocalPool.open(pair.ports)).tidy(lambda _: False)
        await retention.end(())
        (old_copy,) = await pair.ports.engine.list_volumes()
        pair.check_row(old_copy.path)
        assert not list(pair.other.pool.glob("snapshots/*"))
        await pair.remove_copies()
        await pair.check_next_round()
        steps += 1
    assert steps > 6


async def test_an_interrupted_promotion_is_repeated(pair: Pair) -> None:
    restore = Operation(
        action=Action.RESTORE,
        service="db",
        slot=1,
        run="bbbbbbbb",
        queued_at=0,
        since=0,
        volumes=(SlotVolume(name="data"),),
        is_pooled=True,
    )

    async def promote() -> None:
        snapshots = await (await LocalPool.open(pair.ports)).list_snapshots("db.1")
        await LocalVolumes(pair.ports).prepare(restore, 0, may_run=(), snapshot=snapshots[-1])

    steps = 0
    while await is_killed(promote(), steps):
        await promote()
        pair.check_row(pair.ports.engine.inspect(restore.incoming("data")).path)
        await pair.remove_copies()
        await pair.check_next_round()
        steps += 1
    assert steps > 4


async def test_a_power_cut_leaves_no_snapshot_without_its_data(
    hosts: tuple[Host, Host], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Other work may commit the snapshot's name at once, but does not write its files."""
    (home, other) = hosts
    rename = Path.rename
    disk = pool_setup.locate_file(other.root)
    at_power_cut = disk.with_name("at-power-cut")

    def rename_and_cut(path: Path, target: str) -> None:
        rename(path, target)
        if target == other.locate("1"):
            commit = ["btrfs", "subvolume", "snapshot", other.tree, other.pool / "other-work"]
            for argv in (commit, ["cp", "--sparse=always", disk, at_power_cut]):
                subprocess.run(argv, check=True, capture_output=True)

    await fill(home)
    await POOL.create_tree(str(other.tree))
    monkeypatch.setattr(Path, "rename", rename_and_cut)
    await transfer(hosts, "1")
    reboot(other, at_power_cut)
    table = Path(other.locate("1"), "data/data/_data/table")
    assert filecmp.cmp(table, home.data / "table", shallow=False)


def reboot(host: Host, disk: Path) -> None:
    subprocess.run(["umount", host.pool], check=True)
    disk = disk.replace(pool_setup.locate_file(host.root))
    subprocess.run(["mount", "-o", "loop", disk, host.pool], check=True)
