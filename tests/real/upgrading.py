"""Upgrades the daemons of a swarm that has mirrors."""

import subprocess
import sys
from collections.abc import Sequence

from swarmd import __version__
from tests.real.pools import await_copies
from tests.real.swarm import RealSwarm


def upgrade_with_mirrors(swarm: RealSwarm, order: Sequence[int]) -> None:
    """Start today's version on one host after another.  The mirrors go on between versions too."""
    for number in order:
        swarm.daemons[number].end()
        swarm.daemons[number].source = None
        swarm.start(number)
        await_copies(swarm, 1)
    assert list_versions(swarm) == {__version__}


def list_versions(swarm: RealSwarm) -> set[str]:
    """The versions of swarmd that the nodes run."""
    argv = ["-H", swarm.daemons[1].url, "node", "ls", "--versions", "--format={{.SwarmdVersion}}"]
    return set(subprocess.check_output([sys.executable, "-m", "swarmd", *argv], text=True).split())
