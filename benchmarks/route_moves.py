"""Requests to a route that are lost in planned moves.

    python -m benchmarks.route_moves [--rounds 24]

The moves are those of `benchmarks.moves`.  Clients ask every node by HTTPS, and never retry: HTTP/1.1
on a kept connection, HTTP/2, and WebSockets.  A WebSocket connects again only after a task has
closed it in order.  Status 1 if something is lost.  Works on four hosts of the lab.
"""

import itertools
import sys
import tempfile
from collections import Counter
from pathlib import Path

from benchmarks.peers import arguments, dockerd, hosts
from tests.real import steady
from tests.real.routed import asking, shop_site
from tests.real.steady_moves import MOVES, REPLICAS
from tests.real.swarm import RealSwarm


def main() -> int:
    """Run and print."""
    options = arguments(__doc__, rounds=24)
    with hosts(3) as lab, tempfile.TemporaryDirectory() as folder:
        lab.create(4)
        swarm = RealSwarm(lab, Path(dockerd()).with_name("docker"), Path(folder))
        swarm.form(managers=3)
        swarm.docker(1, "network", "create", "--driver", "overlay", steady.NETWORK)
        steady.create_witness(swarm, 1)
        client = shop_site(swarm, Path(folder, "ca.pem"), REPLICAS)
        answered = Counter[str]()
        lost = 0
        for number, move in zip(range(options.rounds), itertools.cycle(MOVES), strict=False):
            with asking(client) as seen:
                MOVES[move](swarm, REPLICAS)
            answered.update(seen.answered)
            lost += len(seen.lost)
            print(f"{number + 1:4} {move:20} {len(seen.lost)} lost", *seen.lost, flush=True)
        print(f"{lost} lost in {options.rounds} moves; answered: {dict(answered)}")
    return 1 if lost else 0


if __name__ == "__main__":
    sys.exit(main())
