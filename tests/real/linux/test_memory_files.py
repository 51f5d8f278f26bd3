"""Folders in memory, on a file system that the test mounts."""

import asyncio
import os
import stat
from asyncio.subprocess import PIPE
from collections.abc import Iterator
from pathlib import Path

import pytest

from swarmd.linux.memory_files import MountedFiles, root_for
from swarmd.linux.mounts import is_memory, mount_memory, unmount
from swarmd.ports import MemoryFile

pytestmark = pytest.mark.real

FILES = (
    MemoryFile(name="0", data=b"tell nobody", uid=7, gid=8, mode=0o400),
    MemoryFile(name="1", data=b""),
    MemoryFile(name="2", data=b"x" * 500_000),
)


@pytest.fixture
def files(tmp_path: Path) -> Iterator[MountedFiles]:
    made = MountedFiles(tmp_path / "memory")
    yield made
    made.close()
    while (tmp_path / "memory").is_mount():
        unmount(tmp_path / "memory")


def _is_memory(folder: Path) -> bool:
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        return is_memory(descriptor)
    finally:
        os.close(descriptor)


def _owners_and_modes(folder: Path) -> dict[str, tuple[int, int, int]]:
    return {
        str(path.relative_to(folder)): (s.st_uid, s.st_gid, stat.S_IMODE(s.st_mode))
        for path in (folder, *folder.rglob("*"))
        for s in (path.stat(),)
    }


async def test_files_have_their_owners_and_modes_whatever_the_umask(files: MountedFiles) -> None:
    before = os.umask(0o077)
    try:
        await files.write("t1", FILES, uid=100_000, gid=100_001)
    finally:
        os.umask(before)
    folder = Path(files.path("t1"))
    assert _owners_and_modes(folder) == {
        ".": (100_000, 100_001, 0o700),
        "0": (7, 8, 0o400),
        "1": (0, 0, 0o444),
        "2": (0, 0, 0o444),
    }
    assert (folder / "0").read_bytes() == b"tell nobody"


async def test_nothing_is_written_where_a_disk_or_swap_would_get_it(
    files: MountedFiles, tmp_path: Path
) -> None:
    assert not _is_memory(tmp_path)
    assert not _is_memory(Path("/dev/shm"))  # a tmpfs that may be swapped
    await files.write("t1", FILES)
    assert _is_memory(Path(files.path("t1")))
    # Somebody takes the mount away: what lies below is a folder on the disk.
    unmount(tmp_path / "memory")
    assert not await files.has("t1")
    await files.write("t1", FILES)
    assert _is_memory(Path(files.path("t1")))


async def test_the_next_process_finds_what_is_whole_and_removes_the_rest(
    files: MountedFiles, tmp_path: Path
) -> None:
    await files.write("t1", FILES)
    (tmp_path / "memory" / ".t2").mkdir()  # a crash in the middle of a write
    after = MountedFiles(tmp_path / "memory")
    assert (await after.has("t1"), await after.has("t2")) == (True, False)
    assert await after.list() == ["t1", "t2"]
    await after.remove("t2")
    await after.remove("t3")
    assert await after.list() == ["t1"]
    await after.clear()
    assert not (tmp_path / "memory").exists()
    after.close()


async def test_a_folder_that_cannot_be_written_leaves_nothing(files: MountedFiles) -> None:
    twice = (MemoryFile(name="a", data=b"1"), MemoryFile(name="a", data=b"2"))
    with pytest.raises(FileExistsError):
        await files.write("t1", twice)
    assert await files.list() == []


async def test_a_file_may_be_a_program(files: MountedFiles) -> None:
    """Configs are often scripts, and containers see the files with the flags of this mount."""
    await files.write("t1", [MemoryFile(name="0", data=b"#!/bin/sh\necho ran\n", mode=0o755)])
    script = await asyncio.create_subprocess_exec(f"{files.path('t1')}/0", stdout=PIPE)
    assert await script.communicate() == (b"ran\n", None)


async def test_reading_mounts_nothing(files: MountedFiles, tmp_path: Path) -> None:
    assert await files.list() == []
    await files.remove("t1")
    await files.clear()
    assert not (tmp_path / "memory").exists()


def test_a_second_mount_hides_the_first(files: MountedFiles, tmp_path: Path) -> None:
    assert files.path("t1") == str(tmp_path / "memory" / "t1")
    (tmp_path / "memory").mkdir()
    mount_memory(tmp_path / "memory")
    assert _is_memory(tmp_path / "memory")


def test_each_state_directory_has_files_of_its_own(tmp_path: Path) -> None:
    assert root_for("/var/lib/swarmd").parent == Path("/run")
    assert root_for("/var/lib/swarmd/") == root_for("/var/lib/swarmd")
    assert root_for(str(tmp_path)) != root_for("/var/lib/swarmd")


def test_a_file_does_not_show_its_bytes() -> None:
    assert "tell nobody" not in repr(FILES)
