"""Benchmarks on a single host."""

import pytest

from tests.benchmarks.tiny import check_run

pytestmark = pytest.mark.real

RUNS = {
    "agents": ("--agents=2 --tasks=1 --seconds=0", "single tasks, while 2 run # # #"),
    "answers": ("--hosts=1 --seconds=1 --rounds=1 --idle=1", "POST: # µs; with the log: #"),
    "console": (
        "--nodes=3 --hosts=1 --services=1 --pages=2 --idle=0.1",
        "manager with 2 pages: # MiB",
    ),
    "node_speed": (
        "--services=2 --tasks=4 --nodes=3 --containers=1 --changes=4 --pause=5",
        "a node joins # # #",
    ),
    "notify": ("--rounds=1 --idle=0", "after the messages: # MiB"),
    "one_write": ("--services=2 --writes=2", "create and remove # ms # CPU ms"),
    "probes": ("--containers=1 --trials=1 --idle=0.5", "with them: #%"),
    "restart": (
        "--managers=1 --services=2 --writes=2 --rounds=1 --idle=0",
        "restart 1: reads after # s",
    ),
    "token_rate": ("--seconds=0.05 --rounds=1", "update # # (# to #)"),
    "usage": ("--containers=1 --services=1 --samples=1 --idle=0.5", "counters are polled: #%"),
}


@pytest.mark.parametrize("name", RUNS)
def test_a_tiny_run_prints_its_figures(name: str) -> None:
    check_run(name, *RUNS[name])
