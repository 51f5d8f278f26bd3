"""How long a service with data is away when `docker node update` drains its host.

    python -m benchmarks.drains [--mebibytes 2048] [--files 128] [--changed 2] [--rounds 3]

A single replica has a volume with random data.  Twenty times a second it appends the time to a
ledger there, and overwrites a block in each of the `changed` files.  Each round drains its host.
`away` is the longest gap in that ledger, and `drain` is from the command until the first write on
the other host.  The status is 1 if the new copy lacks a line of the ledger.

Works on a manager and two workers of the lab, and needs twice the data's size on the disk.
"""

import itertools
import os
import statistics
import sys
import tempfile
import time
from pathlib import Path

from benchmarks.peers import arguments, dockerd, hosts, until
from tests.real.swarm import BRIEFLY, RealSwarm

_VOLUME = "data"
_LONGEST_S = 900.0
#: The final copy compares the contents of all files that were written just before the drain.
_LONG_AGO = 10**9
#: All hosts have one kernel, so its uptime is their common clock.
_WRITE = """
trap 'exit 0' TERM
while :; do
    read now _ </proc/uptime; echo "$now" >>/data/ledger
    for file in /data/changed-*; do
        [ -f "$file" ] && dd if=/dev/urandom "of=$file" bs=8192 count=1 conv=notrunc 2>/dev/null
    done
    sleep 0.05
done
"""


def locate_data(swarm: RealSwarm, place: int) -> Path:
    """The volume's directory on a host."""
    return swarm.lab.host_folder(swarm.host(place)) / "docker" / "volumes" / _VOLUME / "_data"


def fill(folder: Path, mebibytes: int, files: int, changed: int) -> None:
    """Write the random data, of which the task then keeps changing some files."""
    for number in range(files):
        path = folder / f"still-{number}"
        with path.open("wb") as file:
            for _ in range(16):
                file.write(os.urandom((mebibytes << 20) // files // 16))
        os.utime(path, (_LONG_AGO, _LONG_AGO))
        if number < changed:
            path.rename(folder / f"changed-{number}")
    os.sync()


def read_ledger(folder: Path) -> list[float]:
    """The times of the task's writes, without a line that it is just writing."""
    return [float(line) for line in (folder / "ledger").read_text().split("\n")[:-1]]


def drain(swarm: RealSwarm, home: int, other: int) -> tuple[float, float, bool]:
    """The seconds of the whole drain, the seconds away, and whether the ledger is whole."""
    old = locate_data(swarm, home)
    new = locate_data(swarm, other)
    began = time.clock_gettime(time.CLOCK_BOOTTIME)
    swarm.docker(1, "node", "update", "--availability=drain", swarm.host(home))
    until(lambda: len(read_ledger(new)) > len(read_ledger(old)), _LONGEST_S, poll_s=0.5)
    before = read_ledger(old)
    after = read_ledger(new)
    pairs = itertools.pairwise(after)
    away_s = max(later - earlier for earlier, later in pairs if later > began)
    swarm.docker(1, "node", "update", "--availability=active", swarm.host(home))
    return after[len(before)] - began, away_s, after[: len(before)] == before


def main() -> int:
    """Run and print."""
    options = arguments(__doc__, mebibytes=2048, files=128, changed=2, rounds=3)
    with hosts(3) as lab, tempfile.TemporaryDirectory() as folder:
        swarm = RealSwarm(lab, Path(dockerd()).with_name("docker"), Path(folder))
        swarm.form(managers=1)
        swarm.docker(1, "node", "update", "--availability=pause", swarm.host(1))
        mount = f"--mount=type=volume,source={_VOLUME},target=/data"
        flags = ("--name=db", "--no-resolve-image", BRIEFLY, mount)
        swarm.docker(1, "service", "create", *flags, "busybox", "sh", "-c", _WRITE)
        home = swarm.settled("db", 1)[0].place
        fill(locate_data(swarm, home), options.mebibytes, options.files, options.changed)
        outages = []
        print(f"{'round':>5}{'drain, s':>10}{'away, s':>10}{'load':>7}")
        for number in range(1, options.rounds + 1):
            other = 3 if home == 2 else 2
            drain_s, away_s, is_whole = drain(swarm, home, other)
            print(f"{number:5}{drain_s:10.2f}{away_s:10.2f}{os.getloadavg()[0]:7.1f}", flush=True)
            if not is_whole:
                print("the new copy lacks writes")
                return 1
            outages.append(away_s)
            for path in locate_data(swarm, home).iterdir():  # only to save room
                path.unlink()
            home = other
        print(f"away for {statistics.median(outages):.2f} s in the median, and no write was lost")
    return 0


if __name__ == "__main__":
    sys.exit(main())
