"""`pytest -p tests.few_swarms`: of each file that simulates whole daemons, only the first test runs.

It is for a second version of Python.  These files take most of the unit tests' time, and use no
socket, process or thread, which is where versions differ.
"""

import pytest

#: A file that takes a class or a function from one of these modules simulates whole daemons.
_SIMULATING = {
    "swarmd.sim.world",
    "tests.unit.advice.conftest",
    "tests.unit.daemon.swarm",
    "tests.unit.stacks.simulated",
    "tests.unit.volumes.scene",
}


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Function]) -> None:
    first = {item.module: item for item in reversed(items)}
    cut = {
        module
        for module in first
        if _SIMULATING & {getattr(one, "__module__", "") for one in vars(module).values()}
    }
    left_out = {item for item in items if item.module in cut and item is not first[item.module]}
    config.hook.pytest_deselected(items=list(left_out))
    items[:] = [item for item in items if item not in left_out]
