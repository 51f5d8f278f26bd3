"""How long the package takes to build, and three hosts that have Docker to become a swarm.

    python -m benchmarks.install [--rounds 3]

The build is that of a first `node add`, with its downloads in the cache.  The hosts are new in each
round, and have Debian 13 with `docker.io`.  `node add` installs all else that they need, from a folder.
"""

import contextlib
import io
import os
import statistics
import tempfile
import time
from pathlib import Path

from benchmarks.peers import arguments
from swarmd.lib.caches import get_cache_folder
from swarmd.packager import build, sources
from tests.real.debian_hosts import boot_site
from tests.real.packages import newest


def time_build() -> float:
    """Seconds."""
    architecture = sources.get_machine_architecture()
    for cached in get_cache_folder().glob(f"packages/*_{architecture}-*.deb"):
        cached.unlink()
    began = time.perf_counter()
    build.provide_deb(architecture, str)
    return time.perf_counter() - began


def time_node_add() -> float:
    """Seconds until the command has ended, with its check of the swarm."""
    with (
        tempfile.TemporaryDirectory() as folder,
        contextlib.redirect_stdout(io.StringIO()),
        boot_site(Path(folder), "trixie") as site,
    ):
        package = site.install_command(newest())
        site.on_each(lambda host: host.apt("install", "docker.io"))
        os.sync()
        began = time.perf_counter()
        site.swarmd("node", "add", "--package", package, *site.logins)
        return time.perf_counter() - began


def main() -> None:
    """Run and print."""
    options = arguments(__doc__, rounds=3)
    for name, measure in (("build", time_build), ("node add", time_node_add)):
        times = [measure() for _ in range(options.rounds)]
        print(f"{name:10}{statistics.median(times):5.1f} s ({min(times):.1f} to {max(times):.1f})")


if __name__ == "__main__":
    main()
