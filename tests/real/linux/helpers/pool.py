"""The helpers of `test_pool` that other tests use too."""

import asyncio
import contextlib
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from swarmd.errors import ProgramError
from swarmd.linux.storage import pool_setup
from swarmd.linux.storage.pool import BtrfsPool
from tests.real.linux.helpers.volume_files import End
from tests.real.pools import require_btrfs
from tools.lab.waits import stretch

POOL = BtrfsPool()
TREE = "db.1@aaaaaaaa@aaaaaaaa"


class Host:
    """An engine's directory with a pool in a file."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.pool = root / "volumes-pool"
        (root / "volumes").mkdir(parents=True)
        self.tree = self.pool / "live" / TREE
        self.data = self.tree / "data/_data"

    def locate(self, name: str) -> str:
        return f"{self.pool}/snapshots/db.1/{name}"

    def list_snapshots(self) -> list[str]:
        return sorted(path.name for path in (self.pool / "snapshots/db.1").iterdir())


@pytest.fixture
def hosts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[tuple[Host, Host]]:
    require_btrfs()
    monkeypatch.setattr(pool_setup, "FSTAB", tmp_path / "fstab")
    made = Host(tmp_path / "a host"), Host(tmp_path / "b")
    try:
        for host in made:
            pool_setup.create_in_file(host.root, 1 << 30)
        yield made
    finally:
        for host in made:
            subprocess.run(["umount", "--lazy", host.pool], check=False, capture_output=True)
            pool_setup.locate_file(host.root).unlink(missing_ok=True)


async def transfer(
    hosts: tuple[Host, Host], name: str, parent: str = "", *, most: int = 1 << 60, reserve: int = 0
) -> int:
    """Take a snapshot and copy it.  Returns the bytes that were sent."""
    (home, other) = hosts
    sender = End()
    receiver = End(most)
    sizes = [0]
    sender.other = receiver
    receiver.other = sender
    await POOL.take_snapshot(str(home.tree), home.locate(name))

    async def send() -> None:
        with contextlib.suppress(ProgramError):  # the receiver may hang up
            await POOL.send(home.locate(name), parent and home.locate(parent), sender)

    async with asyncio.timeout(stretch(120)):
        sending = asyncio.get_running_loop().create_task(send())
        try:
            await POOL.receive(
                other.locate(name), ["data"], receiver, sizes.append, reserve_bytes=reserve
            )
        finally:
            await sending
    return sizes[-1]


async def fill(host: Host) -> None:
    await POOL.create_tree(str(host.tree))
    await POOL.add_volume(str(host.data), "id-aaaaaaaa")
    (host.data / "table").write_bytes(os.urandom(32 << 20))
