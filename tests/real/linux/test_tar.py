"""Folders and archives go into a volume with real tar, whole or not at all, and nowhere else."""

import gzip
import os
import tarfile
from pathlib import Path

import pytest

from swarmd.deploy.tar_streams import open_source, read_folder
from swarmd.errors import InvalidArgumentError, ProgramError
from swarmd.linux.storage import tar
from tests.real.linux.helpers.tar import make_archive, shell, unpack

pytestmark = pytest.mark.real

FILL = r"""
mkdir -p folder empty; echo one >folder/file; ln folder/file link; ln -s /nowhere/ symlink; mkfifo pipe
echo two >./--delete; echo three >"$(printf 'caf\351')"; echo four >größe; seq 99999 >$(printf %0200d 1)
chown -h 70:3000000 . folder/file symlink; chmod 4750 folder/file; chmod 710 .
"""
SHOW = r"find . -printf '%p %y %m %U:%G %l %T@\n' -type f -printf '%p %n\n' -exec cksum {} + | sort"


async def test_a_folder_and_its_export_keep_owners_modes_links_and_attributes(
    tmp_path: Path,
) -> None:
    shell(tmp_path, f"mkdir source; cd source; {FILL}")
    os.setxattr(tmp_path / "source/link", "user.kept", b"\xff\0yes")
    await unpack(tmp_path / "first", read_folder(tmp_path / "source").chunks)
    with gzip.open(tmp_path / "export.tgz", "wb") as file:

        async def write(chunk: bytes) -> None:
            file.write(chunk)

        await tar.pack(str(tmp_path / "first"), write, is_live=False)
    with open_source(str(tmp_path / "export.tgz")) as source:
        assert source.first_name == "."
        await unpack(tmp_path / "second", source.chunks)
    assert shell(tmp_path / "second", SHOW) == shell(tmp_path / "source", SHOW)
    assert os.getxattr(tmp_path / "second/link", "user.kept") == b"\xff\0yes"


@pytest.mark.parametrize("way", ["parent", "absolute", "symlink", "hard link", "inner link"])
async def test_a_path_that_leaves_the_volume_is_refused(tmp_path: Path, way: str) -> None:
    shell(tmp_path, "mkdir outside; echo kept >outside/file")
    before = shell(tmp_path / "outside", SHOW)
    file = (tarfile.REGTYPE, "")
    members = {
        "parent": [("../outside/file", *file)],
        "absolute": [(f"{tmp_path}/outside/file", *file)],
        "symlink": [("link", tarfile.SYMTYPE, "../outside"), ("link/file", *file)],
        "hard link": [("link", tarfile.LNKTYPE, "../outside/file")],
        "inner link": [("link", tarfile.SYMTYPE, "."), ("link/file", *file)],
    }
    with pytest.raises(ProgramError, match=r"could leave the volume.*tar -C"):
        await unpack(tmp_path / "volume", [make_archive(*members[way])])
    assert shell(tmp_path / "outside", SHOW) == before


@pytest.mark.parametrize("size", [0, 512, 700])
async def test_an_archive_that_is_cut_off_is_refused(tmp_path: Path, size: int) -> None:
    archive = make_archive(("a", tarfile.REGTYPE, ""), ("b", tarfile.REGTYPE, ""))
    with pytest.raises(ProgramError, match="make it again"):
        await unpack(tmp_path / "volume", [archive[:size]])


async def test_a_folder_that_changes_meanwhile_is_refused(tmp_path: Path) -> None:
    shell(tmp_path, "mkdir source; seq 99999 >source/file")
    source = read_folder(tmp_path / "source")
    shell(tmp_path, "echo more >>source/file")
    with pytest.raises(InvalidArgumentError, match="stop what writes to it"):
        await unpack(tmp_path / "volume", source.chunks)


@pytest.mark.parametrize("data", [b"", b"SELECT 1;" * 99, gzip.compress(bytes(9999))[:-9]], ids=len)
def test_another_kind_of_file_is_refused(tmp_path: Path, data: bytes) -> None:
    (file := tmp_path / "file").write_bytes(data)
    with pytest.raises(InvalidArgumentError, match="no tar archive"), open_source(str(file)):
        pass
