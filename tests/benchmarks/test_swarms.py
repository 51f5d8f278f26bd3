"""Benchmarks of failures, moves and load in a swarm of several hosts."""

import pytest

from tests.benchmarks.tiny import check_run

pytestmark = pytest.mark.real

RUNS = {
    "drains": ("--mebibytes=4 --files=4 --rounds=2", "away for # s in the median, and no write"),
    "failover": ("--rounds=1", "the leader's power-off to replacements # # #"),
    "moves": ("--rounds=1 --gaps=0 --replicas=2", "# s # asked 0 lost"),
    "releases": ("--releases=3 --layer=1", "the engine's descriptors # # # #"),
    "route_moves": ("--rounds=1", "0 lost in 1 moves"),
    "surge": ("--seconds=6 --rate=1", "to steady answers: # s"),
    "twenty_hosts": (
        "--hosts=4 --tasks=1",
        "the leader loses power, until all tasks run and answer # s",
    ),
}


@pytest.mark.parametrize("name", RUNS)
def test_a_tiny_run_prints_its_figures(name: str) -> None:
    check_run(name, *RUNS[name])
