"""A full disk is an expected fault: the operator reads its reason, not a traceback."""

import asyncio
import errno
from types import SimpleNamespace

from swarmd.raft.interface import RaftConfig
from swarmd.raft.snapshotter import Snapshotter
from tests.beside import beside
from tests.virtual import in_virtual_time


@in_virtual_time
async def test_a_snapshot_on_a_full_disk_is_a_warning(caplog) -> None:
    config = RaftConfig()
    core = SimpleNamespace(
        syncobj=SimpleNamespace(applied=config.snapshot_interval),
        transfers=SimpleNamespace(index=0, wants_image=False, is_sending=False),
        applied_bytes=0,
        begin_snapshot=lambda: (None, []),
    )
    full = OSError(errno.ENOSPC, "No space left on device")

    def begin(_head) -> None:
        raise full

    async def run(call):
        return call()

    writer = SimpleNamespace(begin=begin, abort=lambda: None)
    storage = SimpleNamespace(snapshot_writer=lambda: writer)
    disk = SimpleNamespace(run=run)
    snapshotter = Snapshotter(core, storage, disk, config, lambda: None)
    async with beside(snapshotter.run()):
        snapshotter.turn(0.0)
        await asyncio.sleep(1)
    (said,) = caplog.records
    assert (said.levelname, said.exc_info, said.reason) == ("WARNING", None, str(full))
