"""Random schedules: none breaks a promise.  `tests.sim.planted` has bugs that they find.

More of them: `python -m tests.sim.raft.runs`.
"""

import os
import subprocess
import sys

import pytest

from tests.sim.raft.runs import MIXES, run


@pytest.mark.parametrize(("count", "faults"), MIXES)
def test_no_schedule_breaks_a_promise(count: int, faults: str) -> None:
    """Acknowledged is kept, refused never applied, nothing twice, replicas equal in the end."""
    acknowledged = 0
    for seed in range(100, 108):
        world = run(count, seed, faults)
        assert world.violations == [], f"run({count}, {seed}, {faults!r})"
        acknowledged += len(world.acknowledged)
    assert acknowledged > 100  # else nothing was tested


@pytest.mark.parametrize(("count", "faults"), MIXES)
def test_members_that_apply_a_little_at_a_time_break_no_promise(count: int, faults: str) -> None:
    for seed in range(200, 204):
        world = run(count, seed, f"{faults} busy")
        assert world.violations == [], f"run({count}, {seed}, '{faults} busy')"


def test_reads_that_ask_nobody_would_be_stale() -> None:
    """What `isLeader()` alone answers: so the reads of these schedules do test the barrier (D9)."""
    worlds = [run(3, seed, "crash reads") for seed in range(1000, 1010)]
    assert sum(world.stale_naive for world in worlds) > 0
    assert sum(world.barrier_reads for world in worlds) > 100


def test_a_seed_is_the_same_schedule_under_any_hash_seed() -> None:
    """Pysyncobj iterates over sets of nodes; their hash must not follow PYTHONHASHSEED."""
    digests = {
        subprocess.run(
            [sys.executable, "-m", "tests.sim.raft.runs", "digest", "7"],
            env={**os.environ, "PYTHONHASHSEED": hash_seed},
            capture_output=True,
            check=True,
        ).stdout
        for hash_seed in ("1", "2")
    }
    assert len(digests) == 1
