"""A pull on a disk of 1,000 MiB, whose reserve is 100 MiB."""

import asyncio

import pytest

from swarmd.errors import EngineError
from swarmd.images import room
from swarmd.images.room import NoRoomError, PullGuard
from swarmd.ports import DiskSpace


class Disk:
    def __init__(self, used: int, old: int) -> None:
        self.used = used
        self.old = old
        self.written = 0
        self.guard = PullGuard(self.measure, self.free)

    async def measure(self) -> DiskSpace:
        return DiskSpace(used_bytes=(self.used + self.written) << 20, total_bytes=1000 << 20)

    async def free(self) -> bool:
        if not self.old:
            return False
        self.used = self.used - 50
        self.old = self.old - 1
        return True

    async def pull(self) -> str:
        for _ in range(150):
            self.written += 1
            for _ in range(3):
                await asyncio.sleep(0)
        return "pulled"


@pytest.fixture(autouse=True)
def _watch_closely(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(room, "_WATCH_INTERVAL_S", 0)


@pytest.mark.parametrize(("used", "old", "left"), [(700, 3, 3), (840, 3, 1), (830, 0, 0)])
async def test_no_more_is_freed_than_the_reserve_needs(used: int, old: int, left: int) -> None:
    disk = Disk(used, old)
    assert (await disk.guard.run(disk.pull), disk.old) == ("pulled", left)


@pytest.mark.parametrize(("used", "written"), [(995, range(1)), (900, range(88, 99))])
async def test_a_pull_leaves_the_last_room_to_the_data(used: int, written: range) -> None:
    disk = Disk(used, 0)
    with pytest.raises(NoRoomError, match=f"does not fit into the {1000 - used}MiB"):
        await disk.guard.run(disk.pull)
    assert disk.written in written


@pytest.mark.parametrize(
    ("message", "told"), [("write /x: no space left on device", "free more"), ("denied", "denied")]
)
async def test_only_the_engines_full_disk_gets_the_remedy(message: str, told: str) -> None:
    async def fail() -> None:
        raise EngineError(500, message)

    with pytest.raises(EngineError, match=told):
        await Disk(0, 0).guard.run(fail)
