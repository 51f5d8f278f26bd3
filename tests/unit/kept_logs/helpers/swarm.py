"""The helpers of `test_swarm` that other tests use too."""

from swarmd.sim.fakes.engine_state import BROKEN

CRASH = f"service create -d --no-resolve-image --restart-condition none --mode global --name web {BROKEN}"


def hosts(printed: str) -> list[str]:
    return sorted(line.split()[0].partition("@")[2] for line in printed.splitlines())
