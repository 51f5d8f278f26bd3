"""A host's folder is examined, sent, saved and replaced, and no link leads any of that elsewhere."""
# ruff: noqa: ASYNC240 - nothing else runs on the loop

import os
import socket
import struct
import subprocess
from collections.abc import Iterator
from contextlib import AbstractContextManager
from pathlib import Path

import pytest

from swarmd.errors import ProgramError
from swarmd.linux import programs
from swarmd.linux.storage import host_folders
from swarmd.model.storage.host_folders import name_in_backup
from swarmd.ports.volumes import FolderKind, Repository
from swarmd.volumes.restic import Restic
from tests.real.linux.helpers.volume_files import FILES, copy, own_network  # noqa: F401

pytestmark = pytest.mark.real


@pytest.fixture
def source(tmp_path: Path) -> Path:
    folder = tmp_path / "home/data"
    (folder / "inner").mkdir(parents=True)
    (folder / "inner/file").write_text("new")
    (folder / "link").symlink_to(tmp_path / "outside")
    (tmp_path / "outside").mkdir()
    (tmp_path / "outside/other").write_text("other")
    os.chown(folder, 70, 71)
    folder.chmod(0o750)
    return folder


@pytest.fixture
def mount_point(tmp_path: Path) -> Iterator[Path]:
    folder = tmp_path / "disk/data"
    folder.mkdir(parents=True)
    subprocess.run(["mount", "-t", "tmpfs", "none", folder], check=True)
    try:
        yield folder
    finally:
        subprocess.run(["umount", folder], check=True)


def list_names(folder: Path) -> list[str]:
    return sorted(entry.name for entry in folder.iterdir())


def open_staged(target: Path) -> AbstractContextManager[str]:
    return FILES.open_staged_folder(str(target), "run")


async def stage(source: Path, target: Path) -> None:
    await FILES.stage_folder(str(target), "run")
    with FILES.open_folder(str(source)) as opened, open_staged(target) as staged:
        await copy(Path(opened), Path(staged), is_live=True)
        await copy(Path(opened), Path(staged))


async def switch(target: Path) -> str:
    return await FILES.switch_folder(str(target), "run", "-before-now")


async def check_same(source: Path, target: Path) -> None:
    assert (target / "inner/file").read_text() == "new"
    assert (target / "link").is_symlink()
    status = target.stat()
    assert (status.st_uid, status.st_gid, status.st_mode & 0o777) == (70, 71, 0o750)
    fingerprints = [await FILES.fingerprint_folder(str(path)) for path in (source, target)]
    assert fingerprints[0] == fingerprints[1]


async def test_each_kind_of_path_is_told(source: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(source.parent)
    Path("empty/below").mkdir(parents=True)
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind("empty/socket")
    kinds = {
        "data": FolderKind.FILLED,
        "data/inner/file": FolderKind.FILE,
        "empty": FolderKind.EMPTY,
        "empty/socket": FolderKind.SPECIAL,
        "no/such": FolderKind.MISSING,
    }
    assert {name: await FILES.inspect_folder(f"{source.parent}/{name}") for name in kinds} == kinds
    for path in (source / "link", source / "link/other", source / "link/missing"):
        with pytest.raises(ProgramError, match=r"leads through a link: mount .*/outside"):
            await FILES.inspect_folder(str(path))


async def test_a_mount_inside_is_refused_and_a_network_mount_is_shared(
    mount_point: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with pytest.raises(ProgramError, match="is a mount inside"):
        await FILES.inspect_folder(str(mount_point.parent))
    monkeypatch.setattr(host_folders, "list_network_file_systems", lambda: ["tmpfs"])
    assert await FILES.inspect_folder(f"{mount_point}/not/yet") is FolderKind.SHARED


async def test_a_fingerprint_has_the_content_and_not_the_times(source: Path) -> None:
    before = await FILES.fingerprint_folder(str(source))
    os.utime(source / "inner/file", (1, 1))
    (source / "link/other").write_text("behind a link")
    assert await FILES.fingerprint_folder(str(source)) == before
    (source / "inner/file").write_text("old")
    assert await FILES.fingerprint_folder(str(source)) != before


@pytest.mark.parametrize(
    "command",
    [
        "chown 5 inner/file",
        "chgrp 5 inner",
        "chown -h 5 link",
        "chown 5 .",
        "chmod o+w inner/file",
        "chmod o+rx .",
        "mkdir inner/empty",
    ],
)
def test_a_fingerprint_has_owners_modes_and_directories(source: Path, command: str) -> None:
    before = host_folders.fingerprint(str(source))
    subprocess.run(command.split(), cwd=source, check=True)
    assert host_folders.fingerprint(str(source)) != before


def test_a_fingerprint_has_acls(source: Path) -> None:
    before = host_folders.fingerprint(str(source))
    entries = (struct.pack("<HHi", tag, 7, -1) for tag in (0x01, 0x04, 0x20))  # rwx for everybody
    os.setxattr(source, "system.posix_acl_default", struct.pack("<I", 2) + b"".join(entries))
    assert host_folders.fingerprint(str(source)) != before


async def test_a_missing_folder_is_made_with_its_parents(source: Path, tmp_path: Path) -> None:
    target = tmp_path / "other/deep/data"
    await stage(source, target)
    assert not target.exists()
    assert await switch(target) == ""
    await FILES.discard_staged(str(target))
    await check_same(source, target)
    assert list_names(target.parent) == ["data"]
    assert target.parent.stat().st_mode & 0o777 == 0o755


async def test_an_emptied_folder_keeps_its_owner_and_mode(source: Path) -> None:
    await FILES.stage_folder(str(source), "run")
    assert list_names(Path(await switch(source))) == ["inner", "link"]
    status = source.stat()
    assert (status.st_uid, status.st_gid, status.st_mode & 0o777) == (70, 71, 0o750)
    assert not list_names(source)


@pytest.mark.parametrize("renames", range(5))
async def test_an_interrupted_switch_is_finished_and_keeps_the_former_files(
    source: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, renames: int
) -> None:
    target = tmp_path / "other/data"
    (target / "inner").mkdir(parents=True)
    (target / "old").write_text("old")
    await stage(source, target)
    rename = os.rename
    allowed = iter(range(renames))

    def rename_or_die(old: Path, new: Path) -> None:
        if next(allowed, None) is None:
            raise InterruptedError
        rename(old, new)

    with monkeypatch.context() as patch:
        patch.setattr(os, "rename", rename_or_die)
        try:
            await switch(target)
        except InterruptedError:
            assert renames < 4
    kept = Path(await switch(target))
    await check_same(source, target)
    assert (kept.name, list_names(kept)) == ("data-before-now", ["inner", "old"])


async def test_a_mount_point_keeps_its_former_files_inside(source: Path, mount_point: Path) -> None:
    (mount_point / "lost+found").mkdir()
    (mount_point / "old").write_text("old")
    await stage(source, mount_point)
    kept = Path(await switch(mount_point))
    await FILES.discard_staged(str(mount_point))
    await check_same(source, mount_point)
    assert list_names(mount_point) == [kept.name, "inner", "link", "lost+found"]
    assert list_names(kept) == ["old"]


async def test_a_folder_that_is_swapped_for_a_link_gets_and_gives_nothing(
    source: Path, tmp_path: Path
) -> None:
    target = tmp_path / "other/data"
    await FILES.stage_folder(str(target), "run")
    with FILES.open_folder(str(source)) as opened, FILES.open_staged(str(target), "run") as place:
        source.rename(source.with_name("moved"))
        source.symlink_to(tmp_path / "outside")
        await copy(Path(opened), Path(place, "_data"))
        assert list_names(Path(place, "_data")) == ["inner", "link"]
    target.symlink_to(tmp_path / "outside")
    with pytest.raises(ProgramError, match="leads through a link"):
        await switch(target)
    assert list_names(tmp_path / "outside") == ["other"]


async def test_staged_content_that_is_swapped_for_a_link_leads_no_copy_elsewhere(
    source: Path, mount_point: Path, tmp_path: Path
) -> None:
    await FILES.stage_folder(str(mount_point), "run")
    data = mount_point / ".data.swarmd-incoming/run/_data"
    with open_staged(mount_point) as staged:
        data.rename(data.with_name("moved"))
        data.symlink_to(tmp_path / "outside")
        await copy(source, Path(staged), is_live=True)
    assert list_names(data.with_name("moved")) == ["inner", "link"]
    with pytest.raises(ProgramError, match="leads through a link"), open_staged(mount_point):
        pass
    with pytest.raises(ProgramError, match="leads through a link"):
        await switch(mount_point)
    assert list_names(tmp_path / "outside") == ["other"]


async def test_links_in_the_staging_area_are_removed_and_not_followed(
    source: Path, mount_point: Path, tmp_path: Path
) -> None:
    await stage(source, mount_point)
    area = mount_point / ".data.swarmd-incoming"
    (area / "run/cleared").symlink_to(tmp_path / "outside/made")
    (area / "link").symlink_to(tmp_path / "outside")
    await switch(mount_point)
    await FILES.discard_staged(str(mount_point))
    assert list_names(tmp_path / "outside") == ["other"]
    assert not area.exists()


async def test_an_old_kernel_fills_only_what_no_container_reaches(
    source: Path, mount_point: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for folder in (source, mount_point):
        await FILES.stage_folder(str(folder), "run")
    assert await FILES.can_fill_staged(str(mount_point), [str(mount_point)])

    async def can_refuse_links(_: str) -> bool:
        return False

    monkeypatch.setattr(programs, "can_refuse_links", can_refuse_links)
    assert await FILES.can_fill_staged(str(source), [str(source), "a-volume"])
    assert not await FILES.can_fill_staged(str(source), [str(source.parent)])
    assert not await FILES.can_fill_staged(str(mount_point), [str(mount_point)])


@pytest.mark.parametrize("has_volume", [True, False])
async def test_a_backup_brings_the_folder_back(
    source: Path, tmp_path: Path, has_volume: bool
) -> None:
    restic = Restic()
    password = {"RESTIC_PASSWORD": "x"}
    repository = Repository(location=str(tmp_path / "repository"), environment=password)
    await restic.open(repository, creates=True)
    volume = tmp_path / "volumes/db/_data"
    volume.mkdir(parents=True)
    name = name_in_backup(str(source))
    with FILES.open_folder(str(source)) as opened:
        volumes = (str(volume),) if has_volume else ()
        await restic.save(
            repository, volumes, lambda _: None, host="db.1", tags=[], folders={name: opened}
        )
    (snapshot,) = await restic.snapshots(repository)
    assert set(snapshot.volumes) == ({name, "db"} if has_volume else {name})
    target = tmp_path / "other/data"
    await FILES.stage_folder(str(target), "run")
    with FILES.open_staged(str(target), "run") as place:
        await restic.restore(repository, snapshot.id, name, f"{place}/_data", lambda _: None)
    await switch(target)
    await check_same(source, target)
    await check_same(source, source)
