"""Snapshots between two btrfs file systems, also with streams that no swarmd would send."""

import asyncio
import contextlib
import errno
import json
import mmap
import os
import shutil
import struct
import subprocess
import threading
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest

from swarmd.cli.main import run as run_command
from swarmd.engine.client import DockerEngine
from swarmd.errors import PoolFullError, PreconditionError, ProgramError
from swarmd.linux.log_files import HostLogFiles
from swarmd.linux.storage import pool_setup
from swarmd.linux.storage.pool import follow_link, inspect_pool
from swarmd.ports import Volume
from swarmd.ports.pool import Scrub
from swarmd.volumes.mirrors.pool import grow_if_due
from swarmd.volumes.volume_files import HostVolumeFiles
from tests.real.linux.helpers.pool import POOL, Host, fill, transfer
from tests.real.linux.helpers.pool import hosts as hosts
from tests.real.linux.helpers.volume_files import End
from tests.unit.engine.fake import FakeEngine, says

pytestmark = pytest.mark.real

GIB = 1 << 30


async def test_a_scrub_finds_a_damaged_block_and_the_pool_remembers_it(
    hosts: tuple[Host, Host],
) -> None:
    home = hosts[0]
    block = os.urandom(1 << 16)
    path = str(home.pool)
    assert await POOL.read_scrub(path) == Scrub()
    (home.pool / "table").write_bytes(block)
    await POOL.reclaim(path)
    assert not (await POOL.scrub(path)).has_found_damage
    with pool_setup.locate_file(home.root).open("r+b") as file:
        with mmap.mmap(file.fileno(), 128 << 20, access=mmap.ACCESS_READ) as image:
            offset = image.find(block[:64])
        os.pwrite(file.fileno(), bytes(64), offset)
        os.fsync(file.fileno())
    found = await POOL.scrub(path)
    assert (found.has_found_damage, await POOL.read_scrub(path)) == (True, found)


async def test_a_pool_is_removed_during_a_scrub(hosts: tuple[Host, Host], monkeypatch) -> None:
    def is_scrubbing() -> bool:
        told = subprocess.run(
            ["btrfs", "scrub", "status", home.pool], capture_output=True, check=False
        )
        return b"running" in told.stdout

    home = hosts[0]
    monkeypatch.setattr("swarmd.linux.storage._scrub_speed._SCRUB_BYTES_PER_S", 1 << 20)
    (home.pool / "table").write_bytes(os.urandom(64 << 20))
    await POOL.reclaim(str(home.pool))
    scrub = asyncio.get_running_loop().create_task(POOL.scrub(str(home.pool)))
    while not await asyncio.to_thread(is_scrubbing):
        assert not scrub.done()
    await asyncio.to_thread(pool_setup.remove, home.root)
    assert not pool_setup.locate_file(home.root).exists()
    with contextlib.suppress(ProgramError):
        await scrub


async def test_only_changes_are_sent_and_a_clone_has_all(hosts: tuple[Host, Host]) -> None:
    home, other = hosts
    await fill(home)
    os.chown(home.data, 999, 999)
    (home.data / "link").symlink_to("/etc/passwd")
    (home.data.parent / "swarmd-known").symlink_to("/etc/nologin")
    assert await transfer(hosts, "1") > 32 << 20
    with (home.data / "table").open("r+b") as file:
        file.write(b"a row that was not synced")
    assert await transfer(hosts, "2", "1") < 1 << 20
    await POOL.clone(other.locate("2"), str(other.tree), ["data"])
    assert (other.data / "table").read_bytes() == (home.data / "table").read_bytes()
    assert (other.data.stat().st_uid, (other.data / "link").readlink()) == (
        999,
        Path("/etc/passwd"),
    )
    assert sorted(path.name for path in other.data.parent.iterdir()) == ["_data", "id-aaaaaaaa"]
    assert await transfer((other, home), "3", "2") < 1 << 20


async def test_a_tree_counts_as_unchanged_only_until_it_is_written(
    hosts: tuple[Host, Host],
) -> None:
    home, other = hosts
    await fill(home)
    table = home.data / "table"
    with table.open("r+b", buffering=0) as file, mmap.mmap(file.fileno(), 0) as mapped:
        changes = (
            lambda: mapped.write(b"a row in shared memory"),
            lambda: mapped.write(b"another row in the same page"),
            lambda: file.write(b"a row that was not synced"),
            lambda: table.chmod(0o600),
            (home.data / "empty").touch,
            (home.data / "empty").unlink,
        )
        for number, change in enumerate(changes):
            snapshot = home.locate(str(number))
            await POOL.take_snapshot(str(home.tree), snapshot)
            table.read_bytes()
            assert not await POOL.has_changed(str(home.tree), snapshot), number
            change()
            assert await POOL.has_changed(str(home.tree), snapshot), number
    await transfer(hosts, "9")
    await POOL.clone(other.locate("9"), str(other.tree), ["data"])
    assert await POOL.has_changed(str(other.tree), other.locate("9"))


async def test_a_write_that_is_replayed_after_a_crash_is_a_change(
    hosts: tuple[Host, Host], tmp_path: Path
) -> None:
    home = hosts[0]
    run = partial(asyncio.to_thread, subprocess.run, check=True)
    await fill(home)
    await POOL.take_snapshot(str(home.tree), home.locate("1"))
    await run(["sync", "--file-system", home.pool])
    count = await POOL.count_disk_writes(str(home.pool))
    with (home.data / "table").open("r+b", buffering=0) as file:
        file.write(b"a confirmed row")
        os.fsync(file.fileno())
    assert await POOL.count_disk_writes(str(home.pool)) > count
    await run(["cp", "--sparse=always", pool_setup.locate_file(home.root), tmp_path / "crashed"])
    await run(["umount", home.pool])
    await run(["mount", "-o", "loop,noatime", tmp_path / "crashed", home.pool])
    assert (home.data / "table").read_bytes().startswith(b"a confirmed row")
    assert await POOL.has_changed(str(home.tree), home.locate("1"))


@pytest.mark.parametrize("should_write", [False, True])
async def test_a_probe_fails_in_a_read_only_pool_and_hangs_in_a_frozen_one(
    hosts: tuple[Host, Host], should_write: bool
) -> None:
    pool = str(hosts[0].pool)
    assert await POOL.probe(pool, should_write=should_write) == ""
    run = partial(asyncio.to_thread, subprocess.run, check=True)
    await run(["fsfreeze", "--freeze", pool])
    async with asyncio.TaskGroup() as tasks:
        probing = tasks.create_task(POOL.probe(pool, should_write=should_write))
        await asyncio.sleep(1)
        has_hung = not probing.done()
        await run(["fsfreeze", "--unfreeze", pool])
    assert (has_hung, probing.result()) == (True, "")
    await run(["mount", "-o", "remount,ro", pool])
    assert await POOL.probe(pool, should_write=should_write) == "Read-only file system"


async def test_a_new_hole_fits_only_in_a_full_stream(hosts: tuple[Host, Host]) -> None:
    home, other = hosts
    await fill(home)
    await transfer(hosts, "1")
    os.truncate(home.data / "table", 0)
    os.truncate(home.data / "table", 2 << 30)
    with contextlib.suppress(PoolFullError):  # a later kernel may send it as a hole
        await transfer(hosts, "2", "1", reserve=768 << 20)
    assert await HostVolumeFiles().size(str(home.data)) < 1 << 20
    assert await transfer(hosts, "3", reserve=768 << 20) < 1 << 20
    await POOL.clone(other.locate("3"), str(other.tree), ["data"])
    assert (other.data / "table").stat().st_size == 2 << 30


@pytest.mark.parametrize(
    ("limits", "message"),
    [({"most": 4 << 20}, "btrfs failed"), ({"reserve": 2 << 30}, "are free in the pool")],
)
async def test_a_failed_transfer_leaves_the_last_copy(
    hosts: tuple[Host, Host], limits: dict[str, int], message: str
) -> None:
    home, other = hosts
    await fill(home)
    await transfer(hosts, "1")
    (home.data / "table").write_bytes(os.urandom(32 << 20))
    with pytest.raises(ProgramError, match=message):
        await transfer(hosts, "2", "1", **limits)
    assert other.list_snapshots() == ["1"]
    await transfer(hosts, "3", "1")


async def test_no_snapshot_leaves_out_a_containers_subvolume(hosts: tuple[Host, Host]) -> None:
    await fill(hosts[0])
    await POOL.create_tree(str(hosts[0].data / "nested"))
    with pytest.raises(ProgramError, match=r"would leave out the subvolume .*/nested"):
        await transfer(hosts, "1")


def crc32c(data: bytes) -> int:
    value = 0
    for byte in data:
        value ^= byte
        for _ in range(8):
            value = value >> 1 ^ 0x82F63B78 * (value & 1)
    return value


def encode(command: int, attributes: dict[int, bytes | int]) -> bytes:
    values = {
        key: struct.pack("<Q", v) if isinstance(v, int) else v for key, v in attributes.items()
    }
    body = b"".join(struct.pack("<HH", key, len(value)) + value for key, value in values.items())
    head = struct.pack("<IH", len(body), command)
    return head + struct.pack("<I", crc32c(head + bytes(4) + body)) + body


SUBVOL = 1
MKFILE = 3
MKDIR = 4
MKNOD = 5
SYMLINK = 8
WRITE = 15
END = 21
UUID = 1
CTRANSID = 2
INO = 3
MODE = 5
RDEV = 8
PATH = 15
PATH_LINK = 17
OFFSET = 18
DATA = 19


def make_stream(case: str, victim: bytes) -> bytes:
    def write(path: bytes) -> bytes:
        return encode(WRITE, {PATH: path, OFFSET: 0, DATA: b"changed"})

    def link(path: bytes, target: bytes) -> bytes:
        return encode(SYMLINK, {PATH: path, INO: 300, PATH_LINK: target})

    place, data = (encode(MKDIR, {PATH: path, INO: 257}) for path in (b"data", b"data/_data"))
    null = encode(MKNOD, {PATH: b"null", INO: 300, MODE: 0o20666, RDEV: os.makedev(1, 3)})
    file = encode(MKFILE, {PATH: b"file", INO: 300})
    commands = {
        "harmless": place + data + file + write(b"file"),
        "parent": place + data + write(b"../" * 20 + victim),
        "link": place + data + link(b"link", victim) + write(b"link"),
        "device": place + data + null + write(b"null"),
        "linked volume": place + link(b"data/_data", b"/"),
    }
    start = encode(SUBVOL, {PATH: b"data", UUID: os.urandom(16), CTRANSID: 1})
    return b"btrfs-stream\0" + struct.pack("<I", 1) + start + commands[case] + encode(END, {})


async def test_a_stream_stays_inside_its_snapshot(hosts: tuple[Host, Host], tmp_path: Path) -> None:
    other = hosts[1]
    victim = tmp_path / "victim"
    victim.write_text("original")

    async def receive(case: str) -> None:
        end = End()
        end.other = End()
        end.frames.put_nowait(make_stream(case, bytes(victim)))
        await POOL.receive(other.locate(case), ["data"], end, lambda _: None, reserve_bytes=0)

    await receive("harmless")
    for case in ("parent", "link", "device", "linked volume"):
        with pytest.raises(ProgramError):
            await receive(case)
    assert (victim.read_text(), other.list_snapshots()) == ("original", ["harmless"])


async def test_a_volume_is_a_link_that_leads_nowhere_without_the_pool(
    hosts: tuple[Host, Host],
) -> None:
    home = hosts[0]
    await fill(home)
    mountpoint = home.root / "volumes/data/_data"
    (mountpoint / "old").mkdir(parents=True)
    await POOL.link(str(mountpoint), str(home.data))
    volume = follow_link(Volume(name="data", driver="local", path=str(mountpoint)))
    assert (volume.path, volume.link) == (str(home.data), str(mountpoint))
    assert [path.name for path in mountpoint.parent.iterdir()] == ["_data"]
    await POOL.delete_if_unused(str(home.tree))
    assert (mountpoint / "table").exists()
    await asyncio.to_thread(subprocess.run, ["umount", home.pool], check=True)
    assert not mountpoint.exists()
    assert "is not mounted" in inspect_pool(home.root).problem
    with pytest.raises(ProgramError, match="is not mounted"):
        await POOL.create_tree(str(home.tree))
    with pytest.raises(PreconditionError, match="is not mounted"):
        pool_setup.create_in_file(home.root, 1 << 30)
    mount = ["mount", "--fstab", pool_setup.FSTAB, home.pool]
    await asyncio.to_thread(subprocess.run, mount, check=True)
    assert (mountpoint / "table").exists()


def test_a_pool_takes_only_an_empty_device(hosts: tuple[Host, Host], tmp_path: Path) -> None:
    host = hosts[0]
    disk = tmp_path / "disk"
    pool_setup.remove(host.root)
    assert inspect_pool(host.root) is None
    assert len(pool_setup.FSTAB.read_text().splitlines()) == 1
    disk.touch()
    os.truncate(disk, 1 << 30)
    device = Path(subprocess.check_output(["losetup", "--find", "--show", disk], text=True).strip())
    try:
        subprocess.run(["mkswap", device], check=True, capture_output=True)
        with pytest.raises(PreconditionError, match=r"is not empty \(swap\)"):
            pool_setup.create_on_device(host.root, device)
        subprocess.run(["wipefs", "--all", device], check=True, capture_output=True)
        pool_setup.create_on_device(host.root, device)
        assert inspect_pool(host.root).is_separate
        assert pool_setup.FSTAB.read_text().splitlines()[-1].startswith("UUID=")
        assert inspect_pool(host.root).file is None
        os.truncate(disk, 2 * GIB)
        subprocess.run(["losetup", "--set-capacity", device], check=True)
        pool_setup.grow(host.root, None)
        assert inspect_pool(host.root).space.total_bytes > 1.5 * GIB
        pool_setup.remove(host.root)
    finally:
        subprocess.run(["losetup", "--detach", device], check=True)


async def test_the_reserve_holds_though_writes_are_not_counted_yet(
    hosts: tuple[Host, Host],
) -> None:
    """The whole stream has arrived already, so closing the connection does not end it."""
    (home, other) = hosts
    sender = End()
    receiver = End()
    sender.other = receiver
    receiver.other = sender
    await fill(home)
    await POOL.take_snapshot(str(home.tree), home.locate("1"))
    await POOL.send(home.locate("1"), "", sender)
    reserve = shutil.disk_usage(other.pool).free - (16 << 20)
    with pytest.raises(ProgramError, match="are free in the pool"):
        await POOL.receive(
            other.locate("1"), ["data"], receiver, lambda _: None, reserve_bytes=reserve
        )
    assert not other.list_snapshots()


async def test_a_pool_in_a_file_writes_directly_after_each_mount(hosts: tuple[Host, Host]) -> None:
    home = hosts[0]
    run = partial(asyncio.to_thread, subprocess.run, check=True, capture_output=True)
    ask = ["losetup", "--noheadings", "--output=DIO", "-j", pool_setup.locate_file(home.root)]
    assert (await run(ask)).stdout.split() == [b"1"]
    await run(["umount", home.pool])
    await run(["mount", "--fstab", pool_setup.FSTAB, home.pool])
    await POOL.inspect(str(home.root))
    assert (await run(ask)).stdout.split() == [b"1"]


async def test_a_trimmed_file_is_reserved_again(hosts: tuple[Host, Host]) -> None:
    home = hosts[0]
    file = pool_setup.locate_file(hosts[0].root)
    await asyncio.to_thread(subprocess.run, ["fstrim", home.pool], check=True)
    assert file.stat().st_blocks * 512 < file.stat().st_size
    assert not (await POOL.inspect(str(home.root))).problem
    assert file.stat().st_blocks * 512 >= file.stat().st_size


def make_ports(monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    """What a growth needs.  It must not depend on how full this machine's disk is."""
    monkeypatch.setattr("swarmd.model.storage.pool_growth.count_reserve", lambda _disk: 2 * GIB)
    return SimpleNamespace(pool=POOL, pool_maker=pool_setup.HostPoolMaker())


async def test_a_pool_grows_by_itself_under_a_writer(
    hosts: tuple[Host, Host], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The writer syncs rows, and reserves more room than the pool has at first."""
    (home, fixed) = hosts
    ports = make_ports(monkeypatch)
    file = pool_setup.locate_file(home.root)
    rows = list[bytes]()
    is_done = threading.Event()
    pool_setup.remove(home.root)
    await ports.pool_maker.create(str(home.root), "", GIB, grows=True)

    def write_rows() -> None:
        with (home.pool / "ledger").open("wb", buffering=0) as ledger:
            while not is_done.wait(0.01):
                ledger.write(row := os.urandom(4096))
                os.fsync(ledger.fileno())
                rows.append(row)

    sizes = {GIB}
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(asyncio.to_thread(write_rows))
        try:
            for number in range(4):
                await asyncio.to_thread(allocate, home.pool / f"table{number}", 600 << 20)
                await grow_if_due(ports, str(home.pool))
                sizes.add(file.stat().st_size)
        finally:
            is_done.set()
    assert len(sizes) >= 3
    assert file.stat().st_blocks * 512 >= file.stat().st_size
    await reboot(home)
    info = inspect_pool(home.root)
    assert (info.file.grows, info.file.unfinished_bytes) == (True, 0)
    assert info.space.free_bytes > info.space.used_bytes > 2 * GIB
    assert (home.pool / "ledger").read_bytes() == b"".join(rows) != b""
    await grow_if_due(ports, str(fixed.pool))
    assert inspect_pool(fixed.root).file.size_bytes == GIB


async def test_writes_in_memory_count_for_a_pool_that_grows(hosts: tuple[Host, Host]) -> None:
    home = hosts[0]
    pool_setup.remove(home.root)
    pool_setup.create_in_file(home.root, GIB, grows=True)
    (home.pool / "table").write_bytes(bytes(64 << 20))
    assert inspect_pool(home.root).space.used_bytes >= 64 << 20


async def reboot(host: Host) -> None:
    run = partial(asyncio.to_thread, subprocess.run, check=True)
    await run(["umount", host.pool])
    await run(["mount", "--fstab", pool_setup.FSTAB, host.pool])


class Crash(BaseException):
    """No handler of errors sees it."""


@pytest.mark.parametrize(
    ("step", "calls", "reboots"),
    [("allocate", 0, True), ("allocate", 1, False), ("_run", 1, False), ("_run", 2, True)],
)
async def test_a_growth_is_finished_after_a_crash(
    hosts: tuple[Host, Host], monkeypatch: pytest.MonkeyPatch, step: str, calls: int, reboots: bool
) -> None:
    home = hosts[0]
    real_step = getattr(pool_setup, step)
    passed = iter(range(calls))

    def crash(*args: object) -> object:
        if next(passed, None) is None:
            raise Crash
        return real_step(*args)

    (home.pool / "table").write_bytes(rows := os.urandom(1 << 20))
    with monkeypatch.context() as patch:
        patch.setattr(pool_setup, step, crash)
        with pytest.raises(Crash):
            pool_setup.grow(home.root, 3 * GIB)
    if reboots:
        await reboot(home)
    assert inspect_pool(home.root).space.total_bytes < GIB
    await grow_if_due(make_ports(monkeypatch), str(home.pool))
    info = inspect_pool(home.root)
    assert (info.file.size_bytes, info.file.unfinished_bytes) == (3 * GIB, 0)
    assert info.space.total_bytes > 2.5 * GIB
    assert (home.pool / "table").read_bytes() == rows


async def test_a_failed_growth_gives_its_room_back(
    hosts: tuple[Host, Host], monkeypatch: pytest.MonkeyPatch
) -> None:
    home = hosts[0]
    real_allocate = pool_setup.allocate

    def run_out(file: Path, size_bytes: int, start: int) -> None:
        real_allocate(file, size_bytes, start)
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(pool_setup, "allocate", run_out)
    with pytest.raises(OSError, match="No space"):
        pool_setup.grow(home.root, 3 * GIB)
    await grow_if_due(make_ports(monkeypatch), str(home.pool))
    file = inspect_pool(home.root).file
    assert (file.size_bytes, file.unfinished_bytes) == (GIB, 0)


def test_the_command_on_a_host_chooses_a_size(
    hosts: tuple[Host, Host], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    make_ports(monkeypatch)
    info = {"DockerRootDir": str(hosts[0].root)}
    monkeypatch.setattr("swarmd.client.http.Client.get", lambda *_: info)
    command = ["-H", f"unix://{hosts[0].root}/unused", "volume", "pool", "grow"]
    for has_room in (False, True):
        assert run_command(command) == 0
        assert ("has not grown" in capsys.readouterr().out) == has_room
    assert run_command([*command, "--size", "2G"]) == 1
    assert "the pool has 4GiB: it cannot shrink" in capsys.readouterr().err


def test_a_pool_without_a_free_byte_grows(hosts: tuple[Host, Host]) -> None:
    home = hosts[0]
    size = 0
    with (home.pool / "table").open("wb", buffering=0) as table:
        for step in (64 << 20, 1 << 20, 4096):
            with contextlib.suppress(OSError):
                while True:
                    os.posix_fallocate(table.fileno(), size, step)
                    size += step
        assert inspect_pool(home.root).space.free_bytes < 2 << 20
        pool_setup.grow(home.root, 2 * GIB)
        os.posix_fallocate(table.fileno(), size, 512 << 20)


async def test_a_stream_may_use_the_room_that_its_pool_gains(hosts: tuple[Host, Host]) -> None:
    (home, other) = hosts
    sender = End()
    receiver = End()
    sender.other = receiver
    receiver.other = sender
    await fill(home)
    await POOL.take_snapshot(str(home.tree), home.locate("1"))
    await POOL.send(home.locate("1"), "", sender)

    def grow_once(_done_bytes: int) -> None:
        if pool_setup.locate_file(other.root).stat().st_size == GIB:
            pool_setup.grow(other.root, 2 * GIB)

    reserve = shutil.disk_usage(other.pool).free - (16 << 20)
    await POOL.receive(other.locate("1"), ["data"], receiver, grow_once, reserve_bytes=reserve)
    assert other.list_snapshots() == ["1"]


async def test_an_engines_own_btrfs_is_the_pool(hosts: tuple[Host, Host]) -> None:
    inner = Host(hosts[0].pool / "docker"), Host(hosts[1].pool / "docker")
    assert [inspect_pool(host.root).is_separate for host in inner] == [False, False]
    await fill(inner[0])
    await transfer(inner, "1")
    assert await transfer(inner, "2", "1") < 1 << 20


async def test_outside_a_swarm_nobody_is_told_to_move_a_slot(hosts: tuple[Host, Host]) -> None:
    home, other = hosts
    await fill(home)
    await transfer(hosts, "1")
    (home.root / "volumes/data/_data").mkdir(parents=True)
    await POOL.link(str(home.root / "volumes/data/_data"), str(home.data))
    with pytest.raises(PreconditionError, match="data: this host is in no swarm"):
        pool_setup.remove(home.root, is_in_swarm=False)
    with pytest.raises(PreconditionError, match="btrfs subvolume delete"):
        pool_setup.remove(other.root, is_in_swarm=False)
    subprocess.run(["btrfs", "subvolume", "delete", f"{other.locate('1')}/data"], check=True)  # noqa: ASYNC221
    shutil.rmtree(other.pool / "snapshots")
    pool_setup.remove(other.root, is_in_swarm=False)


def allocate(file: Path, size: int) -> int:
    """Returns the bytes that are used then."""
    with file.open("wb") as opened:
        os.posix_fallocate(opened.fileno(), 0, size)
    subprocess.run(["sync", "--file-system", file], check=True)
    return shutil.disk_usage(file).used


async def test_a_removed_image_is_free_space_at_once(hosts: tuple[Host, Host]) -> None:
    fake = FakeEngine()
    disk = hosts[0].pool
    before = allocate(disk / "layer", 100 << 20)
    fake.on("GET /info", lambda: says(json.dumps({"DockerRootDir": str(disk)})))
    fake.on("DELETE /images/old", lambda: (disk / "layer").unlink() or says("[]"))
    async with fake.at(hosts[0].root / "e") as socket, DockerEngine(socket) as engine:
        assert await engine.remove_image("old")
    assert shutil.disk_usage(disk).used < before - (90 << 20)


async def test_dropped_logs_are_free_space_at_once(hosts: tuple[Host, Host]) -> None:
    disk = hosts[0].pool
    with contextlib.closing(HostLogFiles(disk)) as files:
        await files.write("old.gz", os.urandom(8 << 20))
        before = allocate(disk / "data", shutil.disk_usage(disk).free - (60 << 20))
        await files.delete(["old.gz"])
    assert shutil.disk_usage(disk).used < before - (7 << 20)


def test_a_file_system_that_reserves_nothing_gets_no_pool_in_a_file(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(pool_setup, "allocate", os.truncate)  # as on ZFS
    with pytest.raises(PreconditionError, match="zvol"):
        pool_setup.create_in_file(tmp_path, GIB)
    assert list(tmp_path.iterdir()) == []
