"""Repositories in a directory, with the real restic."""

import asyncio
import contextlib
import json
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Iterator
from datetime import timedelta
from pathlib import Path

import msgspec
import pytest

from swarmd.errors import (
    DamagedRepositoryError,
    ProgramError,
    UnavailableError,
    UnreadableSnapshotError,
)
from swarmd.linux import programs
from swarmd.ports.volumes import Repository
from swarmd.volumes.restic import Restic

pytestmark = pytest.mark.real

RESTIC = Restic()


def created(folder: Path) -> Repository:
    repository = Repository(
        location=str(folder / "repository"), environment={"RESTIC_PASSWORD": "x"}
    )
    asyncio.run(RESTIC.open(repository, creates=True))
    return repository


def by_hand(repository: Repository, *words: str) -> subprocess.Popen[bytes]:
    argv = [programs.find("restic"), "--no-cache", "-q", "-r", repository.location, *words]
    return subprocess.Popen(argv, env=repository.environment, stdin=subprocess.PIPE)


#: swarmd backs up its standard input.
BACK_UP = """
import asyncio, os, sys
from swarmd.ports.volumes import Repository
from swarmd.volumes.restic import Restic

async def read():
    yield await asyncio.to_thread(sys.stdin.buffer.read)

repository = Repository(location=os.environ["RESTIC_REPOSITORY"], environment={"RESTIC_PASSWORD": "x"})
asyncio.run(Restic().save(repository, read(), lambda _: None, host="db.1", tags=[]))
"""
#: Another machine with this one's name.  Its processes have ids that are not in use here.
NAMESAKE = (
    *("unshare", "--pid", "--fork", "--kill-child", "--mount-proc", "sh", "-c"),
    'echo $(($(cat /proc/sys/kernel/pid_max) - 200)) > /proc/sys/kernel/ns_last_pid; "$@"; exit',
    "sh",
)


def list_locks(repository: Repository) -> list[str]:
    names = (lock.name for lock in Path(repository.location, "locks").iterdir())
    return [name for name in names if len(name) == 64]


def read_lock(repository: Repository, lock: str) -> dict:
    argv = [programs.find("restic"), "--no-cache", "--no-lock", "-r", repository.location]
    return json.loads(
        subprocess.check_output([*argv, "cat", "lock", lock], env=repository.environment)
    )


@contextlib.contextmanager
def hold_lock(repository: Repository, *argv: str) -> Iterator[subprocess.Popen[bytes]]:
    """Run a backup that waits for its input."""
    environment = {**os.environ, **repository.environment, "RESTIC_REPOSITORY": repository.location}
    with subprocess.Popen(argv, env=environment, stdin=subprocess.PIPE) as process:
        while not list_locks(repository):
            assert process.poll() is None
            time.sleep(0.05)
        yield process


@pytest.mark.parametrize("remover", ["swarmd", "swarmd without root", "restic"])
def test_the_live_lock_of_a_host_with_the_same_name_stays(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, remover: str
) -> None:
    repository = created(tmp_path)
    hostname = socket.gethostname()
    holder = (programs.find("restic"), "--no-cache", "-q", "backup", "--stdin")
    if remover == "restic":
        holder = (sys.executable, "-c", BACK_UP)
    if remover == "swarmd without root":
        monkeypatch.setattr(programs, "can_set_hostname", lambda: False)
    with hold_lock(repository, *NAMESAKE, *holder) as backup:
        locks = list_locks(repository)
        if remover == "restic":
            by_hand(repository, "unlock").communicate()
        else:
            with pytest.raises(ProgramError, match="another restic has locked"):
                asyncio.run(RESTIC.prune(repository, "db.1", {"daily": 1}))
        assert list_locks(repository) == locks
        backup.communicate(b"rows")
    assert (backup.returncode, socket.gethostname()) == (0, hostname)


def test_without_root_a_lock_with_the_hosts_name_clears_when_it_is_old(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(programs, "can_set_hostname", lambda: False)
    repository = created(tmp_path)
    with hold_lock(repository, programs.find("restic"), "--no-cache", "backup", "--stdin") as dying:
        dying.kill()
    monkeypatch.setattr("swarmd.volumes.restic._LOCK_LIFETIME", timedelta(0))
    asyncio.run(RESTIC.prune(repository, "db.1", {"daily": 1}))
    assert list_locks(repository) == []


def test_the_password_of_one_service_opens_no_other_repository(tmp_path: Path) -> None:
    other = msgspec.structs.replace(created(tmp_path), environment={"RESTIC_PASSWORD": "y"})
    with pytest.raises(ProgramError, match="the password does not open"):
        asyncio.run(RESTIC.snapshots(other))


def test_a_probe_finds_a_missing_repository_without_the_password(tmp_path: Path) -> None:
    repository = created(tmp_path)
    wrong = msgspec.structs.replace(repository, environment={"RESTIC_PASSWORD": "y"})
    missing = msgspec.structs.replace(repository, location=str(tmp_path / "missing"))
    before = {path: path.stat().st_mtime_ns for path in tmp_path.rglob("*")}
    asyncio.run(RESTIC.probe(repository, tries_password=True))
    asyncio.run(RESTIC.probe(wrong, tries_password=False))
    with pytest.raises(ProgramError, match="the password does not open"):
        asyncio.run(RESTIC.probe(wrong, tries_password=True))
    with pytest.raises(ProgramError, match="there is no repository"):
        asyncio.run(RESTIC.probe(missing, tries_password=False))
    assert {path: path.stat().st_mtime_ns for path in tmp_path.rglob("*")} == before


def test_a_stream_is_saved_whole_or_not_at_all(tmp_path: Path) -> None:
    repository = created(tmp_path)
    data = os.urandom(3 << 20)

    async def generate(error: Exception | None) -> AsyncIterator[bytes]:
        yield data
        if error:
            raise error

    async def save(target: Repository, error: Exception | None = None) -> str:
        return (await RESTIC.save(target, generate(error), lambda _: None, host="h", tags=[])).id

    async def read(snapshot_id: str) -> bytes:
        return b"".join([chunk async for chunk in RESTIC.stream(repository, snapshot_id)])

    with pytest.raises(UnavailableError, match="the sender is gone"):
        asyncio.run(save(repository, UnavailableError("the sender is gone")))
    with pytest.raises(ProgramError, match="the password does not open"):
        asyncio.run(save(msgspec.structs.replace(repository, environment={"RESTIC_PASSWORD": "y"})))
    saved = asyncio.run(save(repository))
    assert [snapshot.id for snapshot in asyncio.run(RESTIC.snapshots(repository))] == [saved]
    assert asyncio.run(read(saved)) == data
    with pytest.raises(ProgramError, match="failed to find snapshot"):
        asyncio.run(read("0" * 64))


def test_a_host_without_the_mount_creates_no_repository_of_its_own(tmp_path: Path) -> None:
    landmark = str(tmp_path / "swarm" / "config")
    repository = Repository(location=str(tmp_path / "db"), environment={}, landmark=landmark)
    with pytest.raises(ProgramError, match="mount the same directory"):
        asyncio.run(RESTIC.open(repository, creates=True))
    assert list(tmp_path.iterdir()) == []


def test_a_prune_clears_a_stale_lock_and_keeps_what_is_counted(tmp_path: Path) -> None:
    repository = created(tmp_path)
    for host, day in (("db.1", 1), ("db.1", 2), ("db.2", 1)):
        words = ("backup", "--stdin", f"--host={host}", f"--time=2026-01-0{day} 03:00:00")
        by_hand(repository, *words).communicate(b"old")
    made = asyncio.run(
        RESTIC.save(repository, b"new", lambda _: None, host="db.1", tags=["mode=dump"])
    )
    with hold_lock(repository, sys.executable, "-c", BACK_UP):
        (lock,) = list_locks(repository)
        pid = read_lock(repository, lock)["pid"]
        os.kill(pid, signal.SIGKILL)
    assert list_locks(repository) == [lock]

    asyncio.run(RESTIC.prune(repository, "db.1", {"daily": 2}))
    left = asyncio.run(RESTIC.snapshots(repository))
    assert [one.host for one in left] == ["db.2", "db.1", "db.1"]
    assert (left[-1].id, left[-1].size_bytes, left[-1].tags) == (made.id, 3, ("mode=dump",))
    assert asyncio.run(RESTIC.read(repository, made.id)) == b"new"


def test_a_prune_by_tag_neither_counts_nor_deletes_other_snapshots(tmp_path: Path) -> None:
    repository = created(tmp_path)
    for day, writer in ((1, "b"), (2, "a"), (4, "a"), (6, "a"), (8, "b")):
        words = ("--host=db.1", f"--time=2026-01-0{day} 03:00:00", f"--tag=writer={writer}.0")
        by_hand(repository, "backup", "--stdin", *words).communicate(str(day).encode())
    before = [snapshot.id for snapshot in asyncio.run(RESTIC.snapshots(repository))]
    asyncio.run(RESTIC.prune(repository, "db.1", {"last": 2}, "writer=a.0"))
    after = [snapshot.id for snapshot in asyncio.run(RESTIC.snapshots(repository))]
    assert after == [before[0], *before[2:]]


@pytest.mark.parametrize(
    ("script", "error"), [("", "is not installed"), ("echo restic 0.14.0", "too old")]
)
def test_a_missing_or_old_restic_is_named(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, script: str, error: str
) -> None:
    (tmp_path / "setpriv").symlink_to(programs.find("setpriv"))
    if script:
        (tmp_path / "restic").write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / "restic").chmod(0o755)
    monkeypatch.setattr("sys.executable", str(tmp_path / "python"))
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(ProgramError, match=f"restic.* {error}"):
        asyncio.run(Restic().snapshots(Repository(location=str(tmp_path), environment={})))


def test_a_live_backup_goes_on_while_files_come_and_go(tmp_path: Path) -> None:
    repository = created(tmp_path)
    volume = tmp_path / "cache" / "_data"
    volume.mkdir(parents=True)
    churn = "while :; do mkdir -p d/a d/b; touch $(seq -f d/a/%g 200); rm -r d; done"
    with subprocess.Popen(["timeout", "60", "sh", "-c", churn], cwd=volume) as writer:
        try:
            for _ in range(3):
                asyncio.run(
                    RESTIC.save(repository, (str(volume),), lambda _: None, host="a.1", tags=[])
                )
        finally:
            writer.terminate()
    assert len(asyncio.run(RESTIC.snapshots(repository))) == 3


def test_snapshots_of_both_kinds_are_verified_and_deleted(tmp_path: Path) -> None:
    repository = created(tmp_path)
    volume = tmp_path / "uploads" / "_data"
    volume.mkdir(parents=True)
    (volume / "photo").write_bytes(os.urandom(1 << 20))
    os.mkfifo(volume / "pipe")
    dump, files = (
        asyncio.run(RESTIC.save(repository, content, lambda _: None, host="db.1", tags=[]))
        for content in (b"rows", (str(volume),))
    )
    listed = asyncio.run(RESTIC.snapshots(repository))
    assert [snapshot.volumes for snapshot in listed] == [(), ("uploads",)]
    for snapshot in (dump, files):
        asyncio.run(RESTIC.load(repository, snapshot.id, None))
    asyncio.run(RESTIC.delete(repository, [dump.id]))
    assert [path.name for path in Path(repository.location, "snapshots").iterdir()] == [files.id]

    pack = max(Path(repository.location).glob("data/*/*"), key=lambda path: path.stat().st_size)
    pack.write_bytes(bytes(pack.stat().st_size))
    with pytest.raises(ProgramError, match="cannot dump"):
        asyncio.run(RESTIC.load(repository, files.id, None))


def test_volumes_inside_and_outside_the_pool_are_one_backup(tmp_path: Path) -> None:
    repository = created(tmp_path)
    names = {"volumes/plain", "pool/tree/pooled"}
    for name in names:
        (tmp_path / name / "_data").mkdir(parents=True)
        (tmp_path / name / "_data/file").write_text(name)
    paths = tuple(str(tmp_path / name / "_data") for name in names)
    saved = asyncio.run(RESTIC.save(repository, paths, lambda _: None, host="a.1", tags=[]))
    assert sorted(asyncio.run(RESTIC.snapshots(repository))[0].volumes) == ["plain", "pooled"]
    for name in names:
        (target := tmp_path / "restored" / name / "_data").mkdir(parents=True)
        volume = name.rpartition("/")[2]
        asyncio.run(RESTIC.restore(repository, saved.id, volume, str(target), lambda _: None))
        assert (target / "file").read_text() == name


def test_a_backup_cannot_make_a_volume_a_link_to_another(tmp_path: Path) -> None:
    repository = created(tmp_path)
    target = tmp_path / "new/_data"
    (tmp_path / "data").mkdir()
    (tmp_path / "data/_data").symlink_to("../other/_data")
    argv = [programs.find("restic"), "--no-cache", "-q", "-r", repository.location]
    subprocess.run(
        [*argv, "backup", "data/_data"], env=repository.environment, cwd=tmp_path, check=True
    )
    target.mkdir(parents=True)
    (saved,) = asyncio.run(RESTIC.snapshots(repository))
    asyncio.run(RESTIC.restore(repository, saved.id, "data", str(target), lambda _: None))
    assert not target.is_symlink()


def save_volume(repository: Repository, folder: Path, *others: str) -> str:
    (volume := folder / "uploads/_data").mkdir(parents=True, exist_ok=True)
    (volume / "photo").write_bytes(os.urandom(1 << 20))
    paths = (str(volume), *others)
    return asyncio.run(RESTIC.save(repository, paths, lambda _: None, host="a.1", tags=[])).id


def restore_volume(repository: Repository, snapshot_id: str, folder: Path) -> bytes:
    (target := folder / "restored/_data").mkdir(parents=True)
    asyncio.run(RESTIC.restore(repository, snapshot_id, "uploads", str(target), lambda _: None))
    return (target / "photo").read_bytes()


def end_listings_at_damage(monkeypatch: pytest.MonkeyPatch) -> None:
    """Imitate restic 0.20, which fails with the error that earlier versions print and ignore."""
    run = programs.run

    async def run_strictly(argv, **options):
        ended = await run(argv, **options)
        for line in ended.errors:
            if line.startswith("Ignoring ") and "snapshots" in argv:
                error = {"message_type": "exit_error", "message": line.partition(": ")[2]}
                return programs.Ended(1, [json.dumps(error)])
        return ended

    monkeypatch.setattr(programs, "run", run_strictly)


@pytest.mark.parametrize(("content", "is_newer"), [(b"", False), (b"damaged", False), (b"", True)])
def test_a_damaged_snapshot_is_named_and_stops_no_backup_or_restore(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, content: bytes, is_newer: bool
) -> None:
    if is_newer:
        end_listings_at_damage(monkeypatch)
    repository = created(tmp_path)
    damaged = Path(repository.location, "snapshots", save_volume(repository, tmp_path))
    damaged.write_bytes(content)
    good = save_volume(repository, tmp_path)
    with pytest.raises(UnreadableSnapshotError, match=f"snapshots/{damaged.name}"):
        asyncio.run(RESTIC.snapshots(repository))
    (listed,) = asyncio.run(RESTIC.snapshots(repository, skips_unreadable=True))
    assert listed.id == good
    photo = (tmp_path / "uploads/_data/photo").read_bytes()
    assert restore_volume(repository, good, tmp_path) == photo


def test_a_list_that_breaks_off_is_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    ended = programs.Ended(0, ["could not load snapshots: access denied"])
    monkeypatch.setattr(Restic, "_run", lambda *_, **_more: asyncio.sleep(0, ended))
    repository = Repository(location="/backups", environment={})
    with pytest.raises(ProgramError, match=r"cannot be listed \(access denied"):
        asyncio.run(RESTIC.snapshots(repository, skips_unreadable=True))


def test_a_backup_that_skips_a_volume_leaves_no_snapshot(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # As if the volume vanished after the confinement, which would notice that too.
    monkeypatch.setattr(programs, "confine_thread", lambda *_: None)
    repository = created(tmp_path)
    with pytest.raises(ProgramError, match="volume gone cannot be read"):
        save_volume(repository, tmp_path, str(tmp_path / "gone/_data"))
    assert asyncio.run(RESTIC.snapshots(repository)) == []


def test_a_check_finds_a_damaged_pack_in_its_part_and_a_restore_fails(tmp_path: Path) -> None:
    repository = created(tmp_path)
    saved = save_volume(repository, tmp_path)
    pack = max(Path(repository.location).glob("data/*/*"), key=lambda path: path.stat().st_size)
    data = bytearray(pack.read_bytes())
    data[1000] ^= 1
    pack.write_bytes(data)
    part = int(pack.name[:2], 16) % 30 + 1
    asyncio.run(RESTIC.check(repository, part % 30 + 1, 30))
    with pytest.raises(DamagedRepositoryError, match=f"cannot be read .*{pack.name[:8]}"):
        asyncio.run(RESTIC.check(repository, part, 30))
    with pytest.raises(ProgramError, match="verification failed"):
        restore_volume(repository, saved, tmp_path)


def test_a_restore_onto_a_full_disk_fails(tmp_path: Path) -> None:
    repository = created(tmp_path)
    saved = save_volume(repository, tmp_path)
    (disk := tmp_path / "disk").mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=256k", "tmpfs", disk], check=True)
    try:
        with pytest.raises(ProgramError, match="no space left"):
            restore_volume(repository, saved, disk)
    finally:
        subprocess.run(["umount", "--lazy", disk], check=True)
