"""The benchmarks that boot hosts with systemd."""

import pytest

from tests.benchmarks.tiny import check_run

pytestmark = pytest.mark.real

RUNS = {
    "install": ("--rounds=1", "node add # s (# to #)"),
    "memory": ("--updates=2 --services=2 --tasks=2 --idle=0", "together # # MiB manager peak"),
    "swarm_mode": ("--managers=1 --rounds=1", "hand-back away # s (# to #)"),
}


@pytest.mark.timeout(900)
@pytest.mark.parametrize("name", RUNS)
def test_a_tiny_run_prints_its_figures(name: str) -> None:
    check_run(name, *RUNS[name])
