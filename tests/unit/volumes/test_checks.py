"""When a pool is scrubbed, and what a prune reads of the saved state."""

import asyncio
from types import SimpleNamespace

import pytest

from swarmd.errors import DamagedRepositoryError, ProgramError
from swarmd.ports.pool import PoolInfo, Scrub
from swarmd.store.apply import snapshot
from swarmd.store.tables import Tables
from swarmd.volumes.mirrors import _pool_health
from swarmd.volumes.mirrors._pool_health import PoolScrubs, _is_scrub_due
from swarmd.volumes.steps import _decode_state
from swarmd.wire.backup_state import State
from swarmd.wire.packed import pack
from tests.beside import beside
from tests.virtual import in_virtual_time

DAY = 86_400 * 10**9
NOW = 20_000 * DAY


@pytest.mark.parametrize(
    ("age_days", "has_found_damage", "is_due"),
    [(29, False, False), (30, False, True), (0, True, False), (1, True, True), (-1, False, True)],
)
def test_a_scrub_is_due_monthly_and_daily_after_damage(age_days, has_found_damage, is_due) -> None:
    last = Scrub(at=NOW - age_days * DAY, has_found_damage=has_found_damage)
    assert _is_scrub_due(last, NOW) == is_due


@in_virtual_time
async def test_known_damage_outlasts_a_restart_and_a_failed_scrub_is_repeated(monkeypatch) -> None:
    for name, seconds in (
        ("_SCRUB_POLL_S", 1),
        ("_FIRST_SCRUB_DELAY_S", 5),
        ("_SCRUB_RETRY_S", 10),
    ):
        monkeypatch.setattr(_pool_health, name, seconds)
    outcomes = [ProgramError("btrfs failed"), Scrub(at=NOW)]

    async def scrub(_path: str) -> Scrub:
        if isinstance(outcome := outcomes.pop(0), Exception):
            raise outcome
        return outcome

    stored = Scrub(at=NOW - DAY, has_found_damage=True)
    pool = SimpleNamespace(scrub=scrub, read_scrub=lambda _: asyncio.sleep(0, stored))
    clock = SimpleNamespace(wall=lambda: NOW, monotonic=asyncio.get_running_loop().time)
    scrubs = PoolScrubs(SimpleNamespace(pool=pool, clock=clock), lambda: PoolInfo(path="/pool"))
    seen = []
    async with beside(scrubs.run()):
        for pause_s in (2, 10, 10, 20):
            await asyncio.sleep(pause_s)
            seen.append((len(outcomes), [fault.count for fault in scrubs.list_faults()]))
    assert seen == [(2, [1]), (1, [1]), (0, []), (0, [])]


async def test_a_saved_state_is_decoded_to_its_last_slice() -> None:
    def save(*slices: bytes) -> bytes:
        return pack(State(release="0.5.0", index=1, as_of=NOW, is_current=True, slices=slices))

    good = tuple(snapshot(Tables()))
    await _decode_state(save(*good), "0123456789")
    for data in (b"no state", save(), save(*good, b"\xc1")):
        with pytest.raises(DamagedRepositoryError, match="state 01234567 cannot be decoded"):
            await _decode_state(data, "0123456789")
