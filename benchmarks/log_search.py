"""A node's search of its kept logs, against zgrep on the same files.

    python -m benchmarks.log_search [--mib 1024] [--rounds 3]

Eight tasks have written access logs at the same time.  The search runs in this process, with the
daemon's event loop, files and grep.  The longest turn of that loop is what a heartbeat would wait.
"""

import argparse
import asyncio
import gzip
import random
import resource
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import uvloop

from swarmd.config import KeptLogsConfig
from swarmd.kept_logs.keeper import Keeper
from swarmd.kept_logs.lines import stamp
from swarmd.kept_logs.parts import PART_BYTES, Part
from swarmd.kept_logs.query import Origin, Query, Selector
from swarmd.kept_logs.search import Searcher
from swarmd.linux.disk import LOGS_FOLDER, replace_file
from swarmd.linux.log_files import HostLogFiles
from swarmd.model.ids import ClusterID, ServiceID, TaskID
from swarmd.model.spec import SECOND

TASKS = 8
#: A rare word, an expression, and what a tenth of the lines match.
PATTERNS = ("timeout", "status=5[0-9]+ .*ms=9[0-9]{2}", "POST")
CLUSTER = ClusterID("cluster")
_HOUR = 3600 * SECOND


def hour_of_lines(chance: random.Random, size_bytes: int) -> Iterator[bytes]:
    """About so many bytes, in the first hour of 1970."""
    count = size_bytes // 140
    for number in range(count):
        at = _HOUR * number // count + chance.randrange(1_000_000)
        verb = "POST" if chance.random() < 0.1 else "GET"
        status = "504 upstream timeout" if chance.random() < 0.0005 else "200"
        text = (
            f"10.0.{chance.randrange(4)}.{chance.randrange(250)} {verb} "
            f"/api/orders/{chance.randrange(10**6)} status={status} bytes={chance.randrange(9999)} "
            f"ms={chance.randrange(999)} request={chance.getrandbits(96):024x}"
        )
        yield b"%b stdout F %b\n" % (stamp(at), text.encode())


def write_logs(folder: Path, size_bytes: int) -> int:
    """Returns the size of their text."""
    total = 0
    for task in range(TASKS):
        text = b"".join(hour_of_lines(random.Random(task), min(PART_BYTES, size_bytes // TASKS)))
        origin = Origin(
            stack="shop",
            service="shop_web",
            service_id=ServiceID("web"),
            slot=str(task + 1),
            task_id=TaskID(f"task{task}"),
        )
        for hour in range(-(-size_bytes // TASKS // len(text))):
            first = hour * _HOUR
            data = gzip.compress(text.replace(stamp(0)[:13], stamp(first)[:13]), 6)
            part = Part(
                cluster_id=CLUSTER,
                origin=origin,
                number=hour,
                first=first,
                last=first + _HOUR,
                lines=text.count(b"\n"),
                size_bytes=len(data),
            )
            replace_file(folder / LOGS_FOLDER / part.name, data)
            total += len(text)
    return total


async def search(folder: Path, pattern: str) -> tuple[int, float]:
    """The number of lines, and the CPU time of the loop's longest turn."""
    files = HostLogFiles(folder)
    ports: Any = SimpleNamespace(log_files=files)
    searcher = Searcher(ports, Keeper(ports, KeptLogsConfig(), CLUSTER, list))
    count = 0
    longest_s = 0.0

    async def beat() -> None:
        nonlocal longest_s
        while True:
            before = time.thread_time()
            await asyncio.sleep(0.001)
            longest_s = max(longest_s, time.thread_time() - before)

    async with asyncio.TaskGroup() as group:
        beating = group.create_task(beat())
        async for batch in searcher.search(Query(any_of=(Selector(),), pattern=pattern)):
            count += len(batch.lines)
        beating.cancel()
    files.close()
    return count, longest_s


def zgrep(folder: Path, pattern: str) -> int:
    """The number of lines."""
    command = ["zgrep", "-hE", pattern, *map(str, folder.rglob("*.gz"))]
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, env={"LC_ALL": "C", "PATH": "/usr/bin:/bin"}
    ) as process:
        assert process.stdout is not None
        return sum(1 for _ in process.stdout)


def clocks() -> tuple[float, float]:
    """Wall time, and the CPU time of this process and its children."""
    used = map(resource.getrusage, (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))
    return time.perf_counter(), sum(one.ru_utime + one.ru_stime for one in used)


def memory_mib(field: str) -> float:
    """VmRSS is the present size of this process, and VmHWM its largest."""
    status = Path("/proc/self/status").read_text()
    return int(status.partition(f"{field}:")[2].split()[0]) / 1024


def compare(folder: Path, pattern: str, rounds: int) -> None:
    """Print the medians of the rounds."""
    figures = []
    for _ in range(rounds):
        start = clocks()
        expected = zgrep(folder, pattern)
        middle = clocks()
        count, turn_s = uvloop.run(search(folder, pattern))
        end = clocks()
        assert count == expected, (count, expected)
        theirs, ours = ([b[i] - a[i] for i in (0, 1)] for a, b in ((start, middle), (middle, end)))
        figures.append((ours[0], ours[0] / theirs[0], ours[1], ours[1] / theirs[1], turn_s * 1e3))
    wall_s, wall, cpu_s, cpu, turn_ms = map(statistics.median, zip(*figures, strict=True))
    print(
        f"{pattern}: {count} lines in {wall_s:.1f} s ({wall:.2f} x zgrep), "
        f"{cpu_s:.1f} CPU s ({cpu:.2f} x), longest turn {turn_ms:.0f} ms"
    )


def main() -> None:
    """Write the logs, and compare each pattern."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mib", type=int, default=1024)
    parser.add_argument("--rounds", type=int, default=3)
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        print(f"{write_logs(folder, arguments.mib << 20) >> 20} MiB of text")
        Path("/proc/self/clear_refs").write_text("5")  # resets VmHWM
        before = memory_mib("VmRSS")
        for pattern in PATTERNS:
            compare(folder, pattern, arguments.rounds)
        print(f"the searches took at most {memory_mib('VmHWM') - before:.0f} MiB more memory")


if __name__ == "__main__":
    main()
