"""Whether and how far a pool grows, and when its node reports it."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from swarmd.errors import SwarmError
from swarmd.model.storage.pool_growth import (
    advise_on_room,
    choose_first_size,
    choose_requested_size,
    choose_size,
    count_reserve,
)
from swarmd.ports.meters import DiskSpace
from swarmd.ports.pool import PoolFile, PoolInfo
from swarmd.volumes.mirrors._pool_growth import PoolGrowth

GIB = 1 << 30
DEVICE = PoolInfo(path="/pool", space=DiskSpace(used_bytes=9 * GIB, total_bytes=10 * GIB))
ENGINES_DISK = PoolInfo(path="/pool", space=DEVICE.space, is_separate=False)


def make_space(used: float, total: float) -> DiskSpace:
    return DiskSpace(used_bytes=int(used * GIB), total_bytes=int(total * GIB))


def make_pool(
    used: float, size: int, *, grows: bool = True, disk_used: float = 20, unfinished: int = 0
) -> PoolInfo:
    """In GiB, on a disk of 100."""
    file = PoolFile(
        size_bytes=size * GIB,
        grows=grows,
        unfinished_bytes=unfinished * GIB,
        disk=make_space(disk_used, 100),
    )
    return PoolInfo(path="/pool", space=make_space(used, size), file=file)


@pytest.mark.parametrize(
    ("pool", "incoming", "size"),
    [
        pytest.param(make_pool(4, 10), 0, 10, id="room for a restore"),
        pytest.param(make_pool(4.1, 10), 0, 13, id="no room for a restore"),
        pytest.param(make_pool(9, 10, grows=False), 5, 10, id="not asked to"),
        pytest.param(make_pool(0, 3), 20, 52, id="a copy arrives"),
        pytest.param(make_pool(0, 3), 40, 63, id="a copy that fits only once"),
        pytest.param(make_pool(0, 3), 70, 3, id="a copy that cannot fit"),
        pytest.param(make_pool(9, 10, disk_used=78), 0, 12, id="up to the reserve"),
        pytest.param(make_pool(9, 10, disk_used=79.9), 0, 10, id="not by crumbs"),
        pytest.param(make_pool(9, 10, disk_used=95), 0, 10, id="never smaller"),
        pytest.param(make_pool(9, 10, unfinished=10), 0, 10, id="a failing resize takes no more"),
        pytest.param(make_pool(1, 10, grows=False, unfinished=30), 0, 30, id="after a crash"),
        pytest.param(make_pool(1, 10, disk_used=75, unfinished=30), 0, 15, id="less room by then"),
    ],
)
def test_the_size_of_a_file(pool: PoolInfo, incoming: int, size: int) -> None:
    assert choose_size(pool.file, pool.space, incoming * GIB) == size * GIB


@given(*[st.integers(0, 1 << 44)] * 5)
def test_a_growth_leaves_the_reserve_and_needs_no_second(
    used: int, free: int, other: int, disk_free: int, incoming: int
) -> None:
    size = used + free
    disk_bytes = used + free + other + disk_free

    def choose(size: int, used: int, incoming: int) -> int:
        disk = DiskSpace(used_bytes=other + size, total_bytes=disk_bytes)
        space = DiskSpace(used_bytes=used, total_bytes=size)
        return choose_size(PoolFile(size_bytes=size, grows=True, disk=disk), space, incoming)

    grown = choose(size, used, incoming)
    left = disk_free - (grown - size)
    assert grown == size or (grown > size and left >= max(disk_bytes // 5, 2 * GIB))
    assert choose(grown, used, 0) == grown


def test_a_new_pool_is_small_and_a_small_disk_keeps_two_gib() -> None:
    assert choose_first_size(make_space(10, 1000)) == 3 * GIB
    assert count_reserve(make_space(0, 8)) == 2 * GIB
    assert choose_first_size(make_space(5, 8)) == GIB
    with pytest.raises(SwarmError, match="keeps 2GiB for the engine"):
        choose_first_size(make_space(5.5, 8))


@pytest.mark.parametrize(
    ("pool", "size", "message"),
    [
        (make_pool(9, 10), 9 * GIB, "it cannot shrink"),
        (make_pool(9, 10, disk_used=85), None, "keeps 20GiB for the engine"),
        (DEVICE, 20 * GIB, "without --size"),
        (ENGINES_DISK, None, "own disk is the pool"),
    ],
)
def test_a_refused_request(pool: PoolInfo, size: int | None, message: str) -> None:
    with pytest.raises(SwarmError, match=message):
        choose_requested_size(pool, size)


@pytest.mark.parametrize(
    ("pool", "advice"),
    [
        (make_pool(9, 10, grows=False), "run `swarmd volume pool grow h2 --size 35G`"),
        (make_pool(9, 10, disk_used=80), "free space on the pool's disk"),
        (DEVICE, "enlarge the pool's device, and then run `swarmd volume pool grow h2`"),
        (ENGINES_DISK, "free space on the engine's disk"),
    ],
)
def test_the_advice_for_data_that_does_not_fit(pool: PoolInfo, advice: str) -> None:
    assert advise_on_room(pool, "h2", 4 * GIB).startswith(advice)


def list_shortages(*pools: PoolInfo) -> list[str]:
    """What a node reports while its pool goes through these states."""
    growth = PoolGrowth(None, lambda: None)
    return ["".join(fault.subject for fault in growth.list_faults(pool)) for pool in pools]


@pytest.mark.parametrize(
    ("pool", "shortage"),
    [
        (make_pool(0.4, 1, grows=False), ""),
        (make_pool(0.5, 1, grows=False), "fixed-file"),
        (make_pool(7, 10, grows=False, disk_used=80), "reserve"),
        (make_pool(7, 10), ""),
        (make_pool(10, 10), "error"),
        (make_pool(4.5, 10, disk_used=80), ""),
        (make_pool(5, 10, disk_used=80), "reserve"),
        (DEVICE, "device"),
        (ENGINES_DISK, ""),
    ],
)
def test_the_fault_of_a_pool(pool: PoolInfo, shortage: str) -> None:
    assert list_shortages(pool) == [shortage]


def test_a_fault_does_not_come_and_go_with_each_snapshot() -> None:
    pools = (make_pool(used, 100, grows=False) for used in (63, 66, 63, 58, 63))
    assert list_shortages(*pools) == ["", "fixed-file", "fixed-file", "", ""]
