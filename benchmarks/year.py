"""A year's number of releases and previews in the simulator.  It fails if anything still grows.

    python -m benchmarks.year [--releases 1825] [--samples 36]

Three managers run the whole daemon.  Each release ships a new image to a routed service by `up`.
Between two releases the clocks skip a fifth of a day, a scheduled job runs, and a mirrored database
is backed up.  Two of five releases also deploy a preview with an image, a route and a mirrored
database, and let it expire.  A disk has 40 GB, of which 10 are taken.  An image counts as 300 MB.

A sample counts the items of each collection in the daemons, and the hosts' files, images, containers,
networks and volumes.  It also counts the process's objects by type, and sums their sizes as the heap.
Something grows if it is greater throughout the run's last sixth than ever in the fourth, by more than
1% and ten items.

Six limits that would take most of the year or more to reach are lowered (`_LIMITS`), and caches of a
limited size are emptied for a sample.  Raft's timers are slower, and those of routine work faster.
"""

import functools
import gc
import logging
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

import msgspec
import pytest

from benchmarks.peers import arguments
from swarmd.raft.records import Log
from tests.sim.ageing import DISK_BYTES, Site, open_site

_OTHER_BYTES = 10 * 10**9
_LIMITS = {
    "dispatcher.feed.plane_log.KEPT_CHANGES": 2_000,
    "images.arrivals.MOST_BYTES": 2 << 20,
    "model.storage.homes.MOST_CHANGES": 10,
    "routes.meter._MAX_FORMER_ADDRESSES": 100,
    "store.tables.RESULTS_KEPT": 300,
    "usage.recorder.MOST_IDLE": 10,
}
_CACHED = type(functools.cache(int))
#: By so many items, counts differ with the moment of a sample.
_NOISE = 10
_COLUMNS = ("images", "kept logs", "backups", "bytes in raft", "heap")


def measure_heap(site: Site, samples: list[Counter[str]]) -> Counter[str]:
    """Without the samples, the simulated files, and Raft's log, whose swings would hide a leak."""
    for cached in gc.get_objects():
        if type(cached) is _CACHED and cached.cache_info().maxsize:
            cached.cache_clear()
    gc.collect()
    disks = [host.host.disk for host in site.world.machines]
    skipped = [samples, *samples, *(disk.logs for disk in disks)]
    skipped += (log.entries for log in gc.get_objects() if type(log) is Log)
    for file in (file for disk in disks for file in disk.files.values()):
        skipped += (file.seen, file.durable)
    seen = set(map(id, skipped))
    pending = gc.get_objects()
    kinds = Counter[type]()
    size = 0
    seen |= {id(seen), id(pending), id(skipped)}
    while pending:
        if id(value := pending.pop()) not in seen:
            seen.add(id(value))
            kinds[kind := type(value)] += 1
            size += len(value) if kind is msgspec.Raw else sys.getsizeof(value)
            pending += gc.get_referents(value)
            if not gc.is_tracked(value):
                pending += (
                    getattr(value, name) for name in vars(kind).get("__struct_fields__", ())
                )
    counts = Counter(heap=size)
    for kind, count in kinds.items():
        if str(kind.__module__).startswith(("swarmd.", "asyncio.")):
            counts[f"objects of {kind.__module__}.{kind.__name__}"] += count
    return counts


def list_growing(counts: Sequence[Counter[str]]) -> list[str]:
    """What is clearly greater in all of the last third of the counts than in any of the first."""
    third = len(counts) // 3
    return sorted(
        key
        for key in counts[-1]
        if third
        and min(new[key] for new in counts[-third:])
        > 1.01 * max(old[key] for old in counts[:third]) + _NOISE
    )


def main() -> None:
    """Run and print."""
    options = arguments(__doc__, releases=1825, samples=36)
    logging.disable(logging.WARNING)
    gc.set_threshold(50_000)
    for name, limit in _LIMITS.items():
        pytest.MonkeyPatch().setattr(f"swarmd.{name}", limit)
    due = {options.releases * (index + 1) // options.samples for index in range(options.samples)}
    samples = list[Counter[str]]()
    fullest = 0
    print("releases   CPU s  fullest disk", *(f"{name:>14}" for name in _COLUMNS))
    with tempfile.TemporaryDirectory() as folder, open_site(Path(folder), _OTHER_BYTES) as site:
        for number in range(1, options.releases + 1):
            site.release(has_preview=number % 5 in (1, 3))
            fullest = max(fullest, *(site.measure_disk(h).used_bytes for h in site.world.machines))
            if number in due:
                samples.append(site.count_all() + measure_heap(site, samples))
                figures = (f"{samples[-1][name]:14}" for name in _COLUMNS)
                print(
                    f"{number:8} {time.process_time():7.0f} {fullest / DISK_BYTES:13.0%}",
                    *figures,
                    flush=True,
                )
        print(", ".join(f"{count} {name}" for name, count in site.done.items()))
        site.end_preview()
        site.user.wait(60)
        print(status := site.ok("status").partition("Last changes")[0])
    late = samples[len(samples) // 2 :]
    growing = list_growing(late)
    for name in growing:
        print(f"{name}: from {late[0][name]} to {late[-1][name]}")
    print(f"{len(growing)} of {len(late[-1])} counts grow")
    sys.exit(bool(growing) or "Nothing is wrong" not in status)


if __name__ == "__main__":
    main()
