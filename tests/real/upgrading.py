"""Upgrades the daemons of a swarm."""

import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from swarmd import __version__
from swarmd.store.entry import FEATURE_LEVEL
from tests.real.pools import await_copies
from tests.real.swarm import RealSwarm


def install(swarm: RealSwarm, number: int, source: Path | None = None) -> None:
    """Stop a host's daemon, and give it today's version or the one in `source`."""
    swarm.daemons[number].end()
    swarm.daemons[number].source = source


def upgrade_at_once(swarm: RealSwarm, numbers: Sequence[int] = ()) -> None:
    """Stop these daemons or all, start today's version on each, and wait until they are back."""
    numbers = numbers or swarm.numbers
    for number in numbers:
        install(swarm, number)
    swarm.start(*numbers)

    def is_whole() -> bool:
        swarm.docker(1, "node", "ls")  # It fails while the leader waits.
        versions: Any = swarm.daemons[1].get("/swarmd/versions")
        return {found["FeatureLevel"] for found in (versions, *versions["Nodes"].values())} == {
            FEATURE_LEVEL
        }

    swarm.eventually("all are back, and the level has risen", is_whole)


def upgrade_with_mirrors(swarm: RealSwarm, order: Sequence[int]) -> None:
    """Start today's version on one host after another.  The mirrors go on between versions too."""
    for number in order:
        install(swarm, number)
        swarm.start(number)
        await_copies(swarm, 1)
    assert list_versions(swarm) == {__version__}


def list_versions(swarm: RealSwarm) -> set[str]:
    """The versions of swarmd that the nodes run."""
    argv = ["-H", swarm.daemons[1].url, "node", "ls", "--versions", "--format={{.SwarmdVersion}}"]
    return set(subprocess.check_output([sys.executable, "-m", "swarmd", *argv], text=True).split())
