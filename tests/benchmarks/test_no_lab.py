"""Benchmarks that need neither root nor an engine."""

import asyncio

import pytest

from benchmarks import stall
from swarmd.store.entry import PutCluster
from tests.benchmarks.tiny import check_run
from tests.unit.dispatcher.cluster import Cluster

RUNS = {
    "app_search": ("--templates=3 --rounds=1", "cached # #"),
    "cli_startup": ("--rounds=1 --help-rounds=1", "stack deploy # #"),
    "control_speed": ("--nodes=5 --services=3 --tasks=4", "a node dies with its tasks # # # #"),
    "largest": ("--nodes=10 --services=2 --tasks=5", "ten tasks were replaced # # #"),
    "largest_swarm": (
        "--nodes=5 --services=1 --tasks=2 --published=1",
        "sessions lost: 5, one for each node is due; workers down: 0",
    ),
    "limits": ("--rows=1", "import, # services #"),
    "lists": ("--services=20", "then 2 # # 20 # #"),
    "loaded_code": ("--rows=1", "a manager #"),
    "log_search": ("--mib=1 --rounds=1", "POST: # lines in # s"),
    "plan_speed": ("--nodes=5 --tasks=1", "50 services of 1 # # #"),
    "plane_speed": ("--nodes=6 --services=5 --tasks=20", "goes down # # #"),
    "forecasts": ("--nodes=4 --projects=3", "a page of any-down # #"),
    "question_speed": ("--nodes=10 --tasks=1 --full=0", "the oldest state # #"),
    "raft_commits": ("--members=3 --clients=2 --seconds=0.2 --failovers=1", "max # s, 1 kills"),
    "stack_speed": ("--nodes=5 --tasks=1 --updates=2", "in no stack #"),
    "stall": ("--nodes=5 --services=2 --tasks=3", "everything is looked at # # # #"),
    "year": ("--releases=2 --samples=1", "0 of # counts grow"),
}


@pytest.mark.parametrize("name", RUNS)
def test_a_tiny_run_prints_its_figures(name: str) -> None:
    check_run(name, *RUNS[name])


def test_stall_waits_for_work_that_arrives_while_control_pauses() -> None:
    async def count_tasks() -> int:
        leader = stall.Leader()
        async with leader.running():
            await leader.write([PutCluster(record=Cluster(nodes=1).tables.cluster)])
            for number in range(40):  # rounds that change nothing make control pause
                await leader.write(stall.deploy(f"idle{number}", 0))
            await leader.measured("three tasks", stall.deploy("web", 3))
            return len(list(leader.store.view().tasks()))

    assert asyncio.run(count_tasks()) == 3
