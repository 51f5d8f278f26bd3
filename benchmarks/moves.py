"""Requests lost in planned moves, and the longest that a client waited for its next answer.

    python -m benchmarks.moves [--rounds 24] [--gaps 2] [--replicas 3]

Each round is one move: an update, a drain, a restart of all daemons …  Clients ask over TCP and UDP,
new and kept connections, through every node and the virtual address.  The service has several replicas
and finishes its open requests on SIGTERM, so nothing may be lost; status 1 if something is.

Then the same with one replica, which has to be stopped before another starts: so many times each,
and only the gap counts.  Works on four hosts of the lab.
"""

import itertools
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

from benchmarks.peers import arguments, dockerd, hosts
from tests.real import steady
from tests.real.steady_moves import MOVES, REPLICAS
from tests.real.swarm import RealSwarm

_LOST_SHOWN = 5
#: With one replica there is nothing to scale.
_WITH_A_GAP = ("update", "update, start-first", "drain", "restart")


def moved(swarm: RealSwarm, move: str, replicas: int) -> tuple[list[steady.Way], float]:
    """What clients saw of one move, and how many seconds it took."""
    began = time.perf_counter()
    with steady.asking(swarm) as ways:
        MOVES[move](swarm, replicas)
    return ways, time.perf_counter() - began


def tell(number: int, move: str, ways: Sequence[steady.Way], took_s: float) -> int:
    """How many requests were lost."""
    lost = sorted((at, way.name, what) for way in ways for at, what in way.lost)
    asked = sum(way.asked for way in ways)
    gap_s = max(way.gap_s for way in ways)
    print(
        f"{number:4} {move:20} {took_s:5.1f} s {asked:6} asked {len(lost):4} lost "
        f"{gap_s:6.2f} s longest gap",
        flush=True,
    )
    for at, name, what in lost[:_LOST_SHOWN]:
        print(f"       {time.strftime('%X', time.localtime(at))} {name}: {what}")
    return len(lost)


def main() -> int:
    """Run and print."""
    options = arguments(__doc__, rounds=24, gaps=2, replicas=REPLICAS)
    with hosts(3) as lab, tempfile.TemporaryDirectory() as folder:
        lab.create(4)
        swarm = RealSwarm(lab, Path(dockerd()).with_name("docker"), Path(folder))
        swarm.form(managers=3)
        steady.create_service(swarm, "--replicas", str(options.replicas))
        steady.create_witness(swarm, 1)
        swarm.settled(steady.SERVICE, options.replicas)
        swarm.settled(steady.WITNESS, 1)
        lost = 0
        for number, move in zip(range(options.rounds), itertools.cycle(MOVES), strict=False):
            lost += tell(number + 1, move, *moved(swarm, move, options.replicas))
        print(f"{lost} requests lost in {options.rounds} moves")
        elsewhere = f"node.hostname!={swarm.host(1)}"
        argv = ("service", "update", "--replicas=1", "--constraint-add", elsewhere)
        swarm.docker(1, *argv, steady.SERVICE)
        print("with one replica:")
        for number, move in itertools.product(range(options.gaps), _WITH_A_GAP):
            tell(number + 1, move, *moved(swarm, move, 1))
    return 1 if lost else 0


if __name__ == "__main__":
    sys.exit(main())
