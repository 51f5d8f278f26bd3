"""A host's folder gets new content by renames, and no link leads a write elsewhere."""
# ruff: noqa: ASYNC221, ASYNC240 - nothing else runs on the loop

import os
import subprocess
from pathlib import Path

import pytest

from swarmd.errors import ProgramError
from swarmd.volumes.volume_files import HostVolumeFiles

pytestmark = pytest.mark.real

FILES = HostVolumeFiles()


@pytest.fixture
def data(tmp_path: Path) -> Path:
    for name, text in (("project/data", "old"), ("volume", "new"), ("outside", "other")):
        (tmp_path / name).mkdir(parents=True)
        (tmp_path / name / text).write_text(text)
    os.chown(tmp_path / "volume", 70, 71)
    (tmp_path / "volume").chmod(0o750)
    return tmp_path / "project/data"


def list_names(folder: Path) -> list[str]:
    return sorted(entry.name for entry in folder.iterdir())


async def stage(root: Path, volume: Path) -> None:
    await FILES.create_staged(str(root), "v")
    with FILES.open_staged(str(root), "v") as path:
        await FILES.copy(str(volume), path, lambda _: None, is_live=False)


async def install(root: Path, file_name: str = "") -> Path:
    kept = await FILES.install_staged(str(root), "v", str(root), "-before", file_name)
    await FILES.discard_staged(str(root))
    return Path(kept)


async def test_a_folder_keeps_its_inode_and_gets_the_volumes_owner(
    data: Path, tmp_path: Path
) -> None:
    inode = data.stat().st_ino
    await stage(data, tmp_path / "volume")
    assert list_names(await install(data)) == ["old"]
    status = data.stat()
    assert (status.st_ino, status.st_uid, status.st_gid, status.st_mode) == (inode, 70, 71, 0o40750)
    assert (list_names(data), list_names(data.parent)) == (["new"], ["data", "data-before"])


async def test_a_file_is_replaced_only_by_a_file(data: Path, tmp_path: Path) -> None:
    (tmp_path / "volume/link").symlink_to(tmp_path / "outside/other")
    await stage(data / "old", tmp_path / "volume")
    with pytest.raises(ProgramError, match="no regular file"):
        await install(data / "old", "link")
    assert (await install(data / "old", "new")).read_text() == "old"
    assert (data / "old").read_text() == "new"


@pytest.mark.parametrize("name", ["project", "project/data", "project/.data.swarmd-incoming"])
async def test_a_link_on_the_way_is_not_followed(data: Path, tmp_path: Path, name: str) -> None:
    await FILES.create_staged(str(data), "v")
    with FILES.open_staged(str(data), "v") as path:
        (tmp_path / name).rename(tmp_path / "moved")
        (tmp_path / name).symlink_to(tmp_path / "outside")
        await FILES.copy(str(tmp_path / "volume"), path, lambda _: None, is_live=False)
    with pytest.raises(ProgramError, match="leads through a link"):
        await install(data)
    assert list_names(tmp_path / "outside") == ["other"]


async def test_a_mount_point_keeps_its_former_content_inside(data: Path, tmp_path: Path) -> None:
    subprocess.run(["mount", "--bind", data, data], check=True)
    try:
        with pytest.raises(ProgramError, match="is a mount inside"):
            await stage(data.parent, tmp_path / "volume")
        await stage(data, tmp_path / "volume")
        assert list_names(await install(data)) == ["old"]
        assert list_names(data) == ["data-before", "new"]
    finally:
        subprocess.run(["umount", data], check=True)


async def test_a_failed_rename_leaves_the_folder_as_it_was(
    data: Path, tmp_path: Path, monkeypatch
) -> None:
    rename = os.rename
    await stage(data, tmp_path / "volume")
    monkeypatch.setattr(
        os, "rename", lambda old, new: rename(old, f"{new}/x" if old.endswith("/new") else new)
    )
    with pytest.raises(FileNotFoundError):
        await install(data)
    assert list_names(data) == ["old"]
