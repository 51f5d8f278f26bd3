"""No link or device in a volume leads a program out of it.

A race would seldom be lost.  So a wrapper of each program tries a link that is already there.
"""

import asyncio
import os
import stat
import subprocess
import tarfile
from pathlib import Path

import pytest

from swarmd.errors import ProgramError
from swarmd.linux import confinement, programs
from swarmd.ports.volumes import Repository
from swarmd.volumes.restic import Restic
from tests.real.linux.helpers.tar import make_archive, unpack
from tests.real.linux.helpers.volume_files import FILES, copy, own_network  # noqa: F401 - a fixture
from tests.real.sshd import ROOT

pytestmark = pytest.mark.real

REFUSED = "Too many levels of symbolic links"


@pytest.fixture
def volume(tmp_path: Path) -> Path:
    """Its link `out` leads to a directory with the file `marker`."""
    path = tmp_path / "a volume" / "_data"
    for folder in (path, tmp_path / "host", tmp_path / "bin", tmp_path / "new" / "_data"):
        folder.mkdir(parents=True)
    (tmp_path / "host" / "marker").write_text("of the host\n")
    (path / "out").symlink_to(tmp_path / "host")
    (path / "file").write_text("own")
    return path


def install(folder: Path, monkeypatch: pytest.MonkeyPatch, name: str, script: str) -> None:
    """Make swarmd and its children run a script in place of a program."""
    (folder / "bin" / name).write_text(f"#!/bin/sh\n{script}\n")
    (folder / "bin" / name).chmod(0o755)
    monkeypatch.setattr("sys.executable", str(folder / "bin" / "python"))
    monkeypatch.setenv("PATH", f"{folder}/bin:{os.environ['PATH']}")


@pytest.mark.parametrize(
    ("script", "error"),
    [
        ("cat out/marker", REFUSED),
        ("echo changed >out/marker", REFUSED),
        ("chmod 600 out/marker", REFUSED),
        ("ln -sfn ../../host late && cat late/marker", REFUSED),
        ("cat 'a disk/out/marker'", REFUSED),
        ("cat 'a disk/null'", "Permission denied"),
    ],
)
def test_a_link_or_device_in_a_volume_leads_nowhere(volume: Path, script: str, error: str) -> None:
    disk = volume / "a disk"
    argv = ("sh", "-c", script)
    disk.mkdir()
    subprocess.run(["mount", "-ttmpfs", "--make-shared", "disk", disk], check=True)
    try:
        (disk / "out").symlink_to((volume / "out").readlink())
        os.mknod(disk / "null", stat.S_IFCHR | 0o600, os.makedev(1, 3))
        confined = asyncio.run(programs.run(argv, cwd=str(volume), volumes=[str(volume)]))
        assert error in confined.errors[0]
        # Nothing has changed for the host.
        assert asyncio.run(programs.run(argv, cwd=str(volume))).status == 0
    finally:
        subprocess.run(["umount", disk], check=True)


def test_nothing_runs_if_the_kernel_ignores_the_restriction(
    volume: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(confinement, "_RESTRICTIONS", 0)
    with pytest.raises(ProgramError, match="upgrade to Linux"):
        asyncio.run(programs.run(("rm", "file"), cwd=str(volume), volumes=[str(volume)]))
    assert (volume / "file").exists()


def test_every_program_of_a_move_is_confined(
    volume: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("rsync", "du", "find"):
        probe = f'cat "${{VOLUME:-.}}/out/marker" >>{tmp_path}/log 2>&1'
        install(tmp_path, monkeypatch, name, f'{programs.find(name)} "$@" || exit; {probe}; true')
    assert asyncio.run(FILES.size(str(volume)))
    asyncio.run(copy(volume, tmp_path / "new" / "_data", is_live=True))
    assert (tmp_path / "log").read_text().count(REFUSED) == 4


@pytest.mark.parametrize("scheme", ["", "sftp:localhost:"])
def test_restic_is_confined_and_still_reaches_its_repository(
    volume: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, scheme: str
) -> None:
    target = tmp_path / "new" / "_data"
    server = ROOT / "usr/lib/openssh/sftp-server"
    server = server if server.exists() else "/" / server.relative_to(ROOT)
    assert server.exists(), "there is no SFTP server: run `make .sshd/fetched`"
    script = f"""{programs.find("restic")} "$@" || exit
        case "$*" in
            *" backup "*) cat "{volume}/out/marker";;
            *" restore "*) for word; do
                case "$word" in --target=*) cat "${{word#--target=}}/_data/out/marker";; esac
            done;;
        esac >>{tmp_path}/log 2>&1; true"""
    install(tmp_path, monkeypatch, "restic", script)
    install(tmp_path, monkeypatch, "ssh", f"exec {server}")
    repository = Repository(
        location=f"{scheme}{tmp_path}/store", environment={"RESTIC_PASSWORD": "x"}
    )

    async def save_and_restore() -> None:
        restic = Restic()
        await restic.open(repository, creates=True)
        saved = await restic.save(repository, (str(volume),), lambda _: None, host="a.1", tags=[])
        await restic.restore(repository, saved.id, "a volume", str(target), lambda _: None)

    asyncio.run(save_and_restore())
    assert (tmp_path / "log").read_text().count(REFUSED) == 2
    assert (target / "file").read_text() == "own"
    assert (target / "out").readlink() == tmp_path / "host"


@pytest.fixture
def old_kernel(monkeypatch: pytest.MonkeyPatch) -> None:
    """Before 5.10, Linux ignores MS_NOSYMFOLLOW."""
    monkeypatch.setattr(confinement, "_RESTRICTIONS", os.ST_NODEV | os.ST_NOSUID | os.ST_NOEXEC)


@pytest.mark.usefixtures("old_kernel")
def test_a_volume_moves_on_an_old_kernel(volume: Path, tmp_path: Path) -> None:
    target = tmp_path / "new" / "_data"
    assert asyncio.run(FILES.size(str(volume)))
    asyncio.run(copy(volume, target, is_live=True))
    assert (target / "file").read_text() == "own"
    assert (target / "out").is_symlink()


@pytest.mark.usefixtures("old_kernel")
def test_on_an_old_kernel_a_backup_does_not_see_a_directory_become_a_link(
    volume: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    target = tmp_path / "new" / "_data"
    folder = volume / "folder"
    (volume.parent / "swarmd-links" / "left by a crash").mkdir(parents=True)
    folder.mkdir(0o750)
    (folder / "marker").hardlink_to(volume / "file")
    os.chown(folder, 70, 71)
    os.setxattr(folder, "trusted.note", b"kept")
    before = folder.stat()
    script = f"""case "$*" in *" backup "*)
            (cd -P "/proc/{os.getpid()}/fd/$VOLUME" && mv folder gone && cp -P out folder) || exit
        esac; exec {programs.find("restic")} "$@" """
    install(tmp_path, monkeypatch, "restic", script)
    descriptor = os.open(volume, os.O_RDONLY)  # the volume as its container has it
    environment = {"RESTIC_PASSWORD": "x", "VOLUME": str(descriptor)}
    repository = Repository(location=f"{tmp_path}/store", environment=environment)

    async def save_and_restore() -> None:
        restic = Restic()
        await restic.open(repository, creates=True)
        saved = await restic.save(repository, (str(volume),), lambda _: None, host="a.1", tags=[])
        await restic.restore(repository, saved.id, "a volume", str(target), lambda _: None)

    asyncio.run(save_and_restore())
    os.close(descriptor)
    assert (folder / "marker").read_text() == "of the host\n"
    assert (target / "folder" / "marker").read_text() == "own"
    assert (target / "folder" / "marker").samefile(target / "file")
    assert (target / "out").is_symlink()
    after = (target / "folder").lstat()
    for field in ("st_mode", "st_uid", "st_gid", "st_mtime_ns"):
        assert getattr(after, field) == getattr(before, field)
    assert os.getxattr(target / "folder", "trusted.note") == b"kept"
    assert [*volume.parent.iterdir()] == [volume]


@pytest.mark.usefixtures("old_kernel")
@pytest.mark.parametrize("target", ["größe", "..", "\udcff/../..", "a\n/..", "../" * 50], ids=len)
async def test_on_an_old_kernel_an_import_takes_files_and_no_links(
    tmp_path: Path, target: str
) -> None:
    files = [("größe", tarfile.REGTYPE, ""), ("twin", tarfile.LNKTYPE, "größe")]
    await unpack(tmp_path / "plain", [make_archive(*files)])
    assert (tmp_path / "plain/größe").samefile(tmp_path / "plain/twin")
    with pytest.raises(ProgramError, match="leave the link out"):
        await unpack(tmp_path / "linked", [make_archive(("link", tarfile.SYMTYPE, target))])
    assert not any((tmp_path / "linked").iterdir())


@pytest.mark.usefixtures("old_kernel")
async def test_on_an_old_kernel_only_stopped_containers_are_copied(
    volume: Path, tmp_path: Path
) -> None:
    target = tmp_path / "new" / "_data"
    with pytest.raises(ProgramError, match="stop the containers"):
        await FILES.copy(str(volume), str(target), lambda _: None, is_live=True)
    await FILES.copy(str(volume), str(target), lambda _: None, is_live=False)
    assert (target / "file").read_text() == "own"
