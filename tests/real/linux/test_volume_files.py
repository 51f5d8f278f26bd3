"""Copies and renames of directories, with the host's rsync and with 3.5.1 or newer."""

import asyncio
import contextlib
import mmap
import os
import stat
import subprocess
import sys
from pathlib import Path

import pytest

from swarmd.errors import ProgramError
from swarmd.linux import programs
from swarmd.linux.peer_socket import run_connected
from swarmd.ports.trees import Entry, EntryKind
from swarmd.volumes import volume_files
from tests.real.linux.helpers.volume_files import (
    FILES,
    End,
    copy,
    list_rsyncs,
    wait_for_no_rsync,
)
from tests.real.linux.helpers.volume_files import own_network as own_network
from tools.lab.waits import stretch

pytestmark = pytest.mark.real

CHECKOUT = Path(__file__).parents[3]
NEW_RSYNC = CHECKOUT / ".rsync" / "bin" / "rsync"
HOST_PATH = os.environ["PATH"]


@pytest.fixture(params=["host", "new"])
def rsync(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param == "new":
        assert NEW_RSYNC.exists(), "there is no new rsync: run `make .rsync/bin/rsync`"
        monkeypatch.setenv("PATH", f"{NEW_RSYNC.parent}:{HOST_PATH}")


@pytest.fixture
def folders(tmp_path: Path, rsync: None) -> tuple[Path, Path]:  # noqa: ARG001 - a fixture
    """Names that would be an option, a host or a variable to rsync."""
    made = tmp_path / "-e x:%HOME%", tmp_path / "--delete y:z"
    for folder in made:
        folder.mkdir()
    return made


async def test_the_last_copy_has_changes_that_kept_size_and_time(
    folders: tuple[Path, Path],
) -> None:
    source, target = folders
    (source / "gone").write_text("soon")
    (source / "pages").write_bytes(bytes(8192))
    with (source / "pages").open("r+b") as file, mmap.mmap(file.fileno(), 0) as pages:
        pages[:3] = b"old"
        await copy(source, target, is_live=True)
        copied = (source / "pages").stat()
        pages[:3] = b"new"
    os.utime(source / "pages", ns=(copied.st_atime_ns, copied.st_mtime_ns))
    (source / "gone").unlink()
    await copy(source, target)
    assert [path.name for path in target.iterdir()] == ["pages"]
    assert (target / "pages").read_bytes()[:3] == b"new"
    assert (target / "pages").stat().st_mtime_ns == copied.st_mtime_ns


@pytest.mark.parametrize("is_live", [True, False])
async def test_a_copy_fails_if_its_connection_breaks(
    folders: tuple[Path, Path], is_live: bool
) -> None:
    (folders[0] / "large").write_bytes(os.urandom(8 << 20))
    with pytest.raises(ProgramError, match="rsync failed"):
        await copy(*folders, is_live=is_live, most=1 << 20)


async def test_a_cancelled_copy_leaves_no_process(folders: tuple[Path, Path]) -> None:
    silent = End()
    silent.other = End()
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(0.5):
            await FILES.receive(str(folders[1]), silent, lambda _: None, live_since=None)
    await asyncio.sleep(0.2)
    for process in Path("/proc").glob("[0-9]*"):  # noqa: ASYNC240
        with contextlib.suppress(OSError):
            assert (process / "cwd").readlink() != folders[1]


async def test_renames_are_undone_if_one_fails(tmp_path: Path) -> None:
    for name in ("live", "kept"):
        (tmp_path / name).mkdir()
    (tmp_path / "live" / "file").touch()
    renames = [("live", "kept"), ("missing", "live")]
    with pytest.raises(FileNotFoundError):
        await FILES.rename([(str(tmp_path / old), str(tmp_path / new)) for old, new in renames])
    assert [await FILES.has_files(str(tmp_path / name)) for name in ("live", "kept")] == [
        True,
        False,
    ]


@pytest.mark.parametrize(
    "words",
    [
        ("./", "rsync://source/volume/"),
        ("-L", "rsync://source/volume/../beside", "rsync://source/volume/out", "./"),
    ],
)
async def test_the_receiver_can_neither_write_nor_leave_the_volume(
    folders: tuple[Path, Path], words: tuple[str, ...]
) -> None:
    source, target = folders
    (source.parent / "beside").write_text("not of this volume")
    (source / "out").symlink_to(source.parent / "beside")
    (target / "own").touch()
    sender = End()
    receiver = End()
    sender.other = receiver
    receiver.other = sender
    argv = (*volume_files._SOCKET_ON_FD_3, "rsync", "-r", *volume_files._THROUGH_RELAY, *words)
    async with asyncio.timeout(stretch(30)), asyncio.TaskGroup() as group:
        group.create_task(FILES.send(str(source), sender))
        ended = await run_connected(
            receiver, lambda end: programs.run(argv, cwd=str(target), stdin=end)
        )
    assert ended.status
    assert receiver.left < End().left, "the sender has never answered"
    assert [[path.name for path in folder.iterdir()] for folder in folders] == [["out"], ["own"]]


async def test_a_disk_that_fills_ends_the_copy(folders: tuple[Path, Path]) -> None:
    (folders[0] / "large").write_bytes(os.urandom(16 << 20))
    assert not (
        await programs.run(("mount", "-ttmpfs", "-osize=1m", "small", str(folders[1])))
    ).status
    try:
        with pytest.raises(ProgramError, match="No space left"):
            await copy(*folders)
    finally:
        await programs.run(("umount", "--lazy", str(folders[1])))


async def test_a_program_ends_although_its_child_keeps_its_output_open() -> None:
    async with asyncio.timeout(stretch(10)):
        ended = await programs.run(("sh", "-c", "sleep 60 & echo failed >&2; exit 3"))
    assert (ended.status, list(ended.errors)) == (3, ["failed"])


async def test_links_and_devices_are_copied_as_they_are(folders: tuple[Path, Path]) -> None:
    source, target = folders
    (source / "link").symlink_to("../beside")
    os.mknod(source / "null", stat.S_IFCHR | 0o640, os.makedev(1, 3))
    await copy(source, target, is_live=True)
    await copy(source, target)
    assert (target / "link").readlink() == Path("../beside")
    assert (target / "null").stat().st_mode == stat.S_IFCHR | 0o640


@pytest.mark.parametrize("released", ["sender", "receiver"])
async def test_a_copy_works_with_a_node_of_version_0_3(
    folders: tuple[Path, Path], tmp_path: Path, released: str
) -> None:
    """That node has the host's rsync, which it starts as here."""
    source, target = folders
    (source / "file").write_text("data")
    (tmp_path / "config").write_bytes(volume_files._CONFIG)
    old = End()
    new = End()
    old.other = new
    new.other = old
    environment = {
        "PATH": HOST_PATH,
        "VOLUME": str(source),
        "RSYNC_CONNECT_PROG": volume_files._RELAY,
    }
    if released == "sender":
        argv = ["env", "rsync", "--daemon", f"--config={tmp_path}/config"]
        current = FILES.receive(str(target), new, lambda _: None, live_since=None)
    else:
        await programs.run(("ip", "link", "set", "lo", "up"))
        argv = [
            *volume_files._SOCKET_ON_FD_3,
            "rsync",
            *volume_files.OPTIONS,
            "rsync://source/volume/",
            "./",
        ]
        current = FILES.send(str(source), new)
    async with asyncio.timeout(stretch(30)), asyncio.TaskGroup() as group:
        group.create_task(current)
        await run_connected(
            old, lambda end: programs.run(argv, environment=environment, cwd=str(target), stdin=end)
        )
    assert (target / "file").read_text() == "data"


SEND_TO_SILENT_PEER = """
import asyncio, sys
from swarmd.volumes.volume_files import HostVolumeFiles
class Silent:
    def send(self, frame): print(frame.decode(), flush=True)
    async def drain(self): pass
    async def receive(self): await asyncio.sleep(60)
asyncio.run(asyncio.wait_for(HostVolumeFiles().send(sys.argv[1], Silent()), 30))
"""


def test_the_sender_opens_no_port_and_dies_with_its_caller(folders: tuple[Path, Path]) -> None:
    argv = [sys.executable, "-c", SEND_TO_SILENT_PEER, str(folders[0])]
    with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True, cwd=CHECKOUT) as caller:
        try:
            assert caller.stdout.readline().startswith("@RSYNCD:")
            (command,) = list_rsyncs().values()
            assert subprocess.check_output(["ss", "-Hltun"]) == b""
        finally:
            caller.kill()
    config = Path(command.partition("--config=")[2].partition("\0")[0])
    config.unlink()
    assert config.parent == Path("/run")
    assert not wait_for_no_rsync()


async def test_a_local_copy_patches_large_files_and_follows_every_change(
    folders: tuple[Path, Path],
) -> None:
    source, target = folders
    for name in ("pages", "linked", "gone", "shrinks", "becomes a link"):
        (source / name).write_bytes(os.urandom(5 << 20))
    (source / "twin").hardlink_to(source / "linked")
    os.chown(source, 70, 71)
    done: list[int] = []
    await FILES.copy(str(source), str(target), done.append, is_live=True)
    assert done[-1] >= 25 << 20
    inode = (target / "pages").stat().st_ino
    before = (source / "pages").stat()
    with (source / "pages").open("r+b") as file:
        os.pwrite(file.fileno(), bytes(1 << 18), 1 << 20)
    os.utime(source / "pages", ns=(before.st_atime_ns, before.st_mtime_ns))
    os.truncate(source / "shrinks", 10)
    for name in ("twin", "gone", "becomes a link"):
        (source / name).unlink()
    (source / "twin").write_bytes(os.urandom(5 << 20))
    (source / "becomes a link").symlink_to("pages")
    await FILES.copy(str(source), str(target), done.append, is_live=False)
    assert (await programs.run(["diff", "-r", "--no-dereference", *map(str, folders)])).status == 0
    assert (target / "pages").stat().st_ino == inode
    assert (target.stat().st_uid, target.stat().st_gid) == (70, 71)


async def test_a_local_copy_takes_a_single_file(folders: tuple[Path, Path]) -> None:
    source, target = folders
    (source / "acme.json").write_text("keys")
    (source / "link").symlink_to("acme.json")
    assert await FILES.resolve(str(source / "missing")) == ""
    file = await FILES.resolve(str(source / "link"))
    assert await FILES.size(file) > 0
    for is_live in (True, False):
        await FILES.copy(file, str(target), lambda _: None, is_live=is_live, file_name="link")
    assert [(path.name, path.read_text()) for path in target.iterdir()] == [("link", "keys")]


async def test_files_are_staged_under_the_selinux_label_of_their_volume(
    folders: tuple[Path, Path],
) -> None:
    volume = folders[0]
    label = b"system_u:object_r:container_file_t:s0\0"
    os.setxattr(volume, "security.selinux", label)
    await FILES.edit([str(volume)], lambda tree: tree.put("new", Entry(EntryKind.DIRECTORY)))
    assert os.getxattr(volume.with_name("swarmd-staging"), "security.selinux") == label


def test_a_search_for_newer_files_reports_its_failure(tmp_path: Path) -> None:
    def find(name: str, since_s: int) -> str:
        return asyncio.run(FILES.find_newer(str(tmp_path / name), since_s * 10**9))

    (file := tmp_path / "file").touch()
    os.utime(file, (20, 20))
    assert (find("", 10), find("", 30), find("removed", 10)) == (str(file), "", "")
    (tmp_path / "loop").symlink_to("loop")
    with pytest.raises(ProgramError, match="find failed"):
        find("loop/folder", 10)
