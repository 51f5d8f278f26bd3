"""How long `swarmd node add --take-over` and `swarmd swarm hand-back` keep a site away.

    python -m benchmarks.swarm_mode [--managers 3] [--rounds 3]

A Docker swarm of fifteen services runs on three hosts with Debian 13.  A client writes five rows a
second through Traefik, to two PostgreSQL servers and a file.  `away` is the longest time without a
confirmed row.
"""

import contextlib
import io
import os
import statistics
import tempfile
from pathlib import Path

from benchmarks.peers import arguments
from tests.real.swarm_mode import HAND_BACK, run_docker_swarm


def main() -> None:
    """Run and print."""
    options = arguments(__doc__, managers=3, rounds=3)
    outages: dict[str, list[float]] = {"take-over": [], "hand-back": []}
    with (
        tempfile.TemporaryDirectory() as folder,
        contextlib.redirect_stdout(io.StringIO()),
        run_docker_swarm(Path(folder), "trixie", options.managers) as swarm,
    ):
        for _ in range(options.rounds):
            outages["take-over"].append(swarm.measure(*swarm.take_over, "--yes"))
            outages["hand-back"].append(swarm.measure(*HAND_BACK))
        assert not swarm.list_lost_rows()
    for title, seconds in outages.items():
        median = statistics.median(seconds)
        print(f"{title} away {median:.1f} s ({min(seconds):.1f} to {max(seconds):.1f})")
    print(f"at a load of {os.getloadavg()[0]:.1f}")


if __name__ == "__main__":
    main()
