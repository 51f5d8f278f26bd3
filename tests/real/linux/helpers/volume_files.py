"""The helpers of `test_volume_files` that other tests use too."""

import asyncio
import contextlib
import ctypes
import os
import signal
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from swarmd.ports import Peer
from swarmd.volumes.volume_files import HostVolumeFiles

FILES = HostVolumeFiles()
CLONE_NEWNET = 0x40000000


@pytest.fixture(autouse=True)
def own_network() -> Iterator[None]:
    """An empty network namespace: a copy needs not even the loopback, and leaves no rsync behind."""
    libc = ctypes.CDLL(None)
    with Path("/proc/thread-self/ns/net").open() as original:
        assert libc.unshare(CLONE_NEWNET) == 0
        try:
            yield
            for pid in (left := wait_for_no_rsync()):
                os.kill(pid, signal.SIGKILL)
            assert not left
        finally:
            assert libc.setns(original.fileno(), CLONE_NEWNET) == 0


def list_rsyncs() -> dict[int, str]:
    """The command lines of the rsync processes in the test's network namespace."""
    network = Path("/proc/thread-self/ns/net").readlink()
    found = {}
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            is_here = (process / "ns/net").readlink() == network
            if is_here and "/rsync\0" in (command := (process / "cmdline").read_text()):
                found[int(process.name)] = command
    return found


def wait_for_no_rsync() -> dict[int, str]:
    for _ in range(200):
        if not (found := list_rsyncs()):
            break
        time.sleep(0.05)
    return found


class End:
    """One end of a connection, which breaks after it has received so many bytes."""

    peer = Peer()

    def __init__(self, most: int = 1 << 60) -> None:
        self.frames: asyncio.Queue[bytes | None] = asyncio.Queue()
        self.other = self
        self.left = most

    def send(self, frame: bytes) -> None:
        self.other.frames.put_nowait(frame)

    async def drain(self) -> None:
        pass

    async def receive(self) -> bytes:
        frame = await self.frames.get()
        if frame is None or self.left < 0:
            self.close()
            raise ConnectionError
        self.left -= len(frame)
        return frame

    def close(self) -> None:
        self.frames.put_nowait(None)
        self.other.frames.put_nowait(None)


async def copy(source: Path, target: Path, *, is_live: bool = False, most: int = 1 << 60) -> None:
    sender = End()
    receiver = End(most)
    sender.other = receiver
    receiver.other = sender
    since = time.time_ns() if is_live else None
    async with asyncio.timeout(30):
        await FILES.sync(str(source))
        sending = asyncio.get_running_loop().create_task(FILES.send(str(source), sender))
        try:
            await FILES.receive(str(target), receiver, lambda _: None, live_since=since)
        finally:
            await sending
