"""Benchmarks that compare swarmd with other programs."""

import pytest

from tests.benchmarks.tiny import check_run

pytestmark = pytest.mark.real

RUNS = {
    "api_rate": (
        "--managers=1 --clients=2 --seconds=0.05 --rounds=1 --sync=1",
        "update 2 # # # # # # (# to #)",
    ),
    "deploy": ("--replicas=1 --rounds=1 --connected=1", "swarm mode # # # # (# to #)"),
    "mirrors": (
        "--small=4 --large=8 --seconds=5 --rounds=1 --deaths=0",
        "its restore: # s, bare # s: # x",
    ),
    "routes": ("--seconds=1 --rounds=1 --changes=1 --services=1", "a third task answers # s"),
    "take_over": ("--mebibytes=1 --files=4", "hand-back away # s of # s"),
    "encryption": ("--rounds=1 --seconds=1", "published port # # (# to #) x bare tunnel"),
    "traffic": ("--rounds=1", "encrypted # # (# to #) x overlay"),
    "up": ("--rounds=1 --nodes=1 --python=0 --large=1", "the build's check # # #"),
    "up_layer": ("--rounds=1 --mebibytes=1", "CPU time by hand # swarmd up --detach # x #"),
    "width": ("--services=10 --rounds=1 --idle=0.2 --history=1", "idle worker # # #"),
    "volumes": (
        "--mebibytes=1 --files=4 --rounds=1 --changes=0",
        "volume backup / restic backup, CPU # #",
    ),
}


@pytest.mark.timeout(900)
@pytest.mark.parametrize("name", RUNS)
def test_a_tiny_run_prints_its_figures(name: str) -> None:
    check_run(name, *RUNS[name])
