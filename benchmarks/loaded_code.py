"""What a daemon's memory consists of before it has any data: its code, by package.

    python -m benchmarks.loaded_code [--rows 8]

This process imports what a worker does, and then what a manager does.  Each growth of its resident
memory is charged to the package whose module is being loaded.  A first run also pays for compiling.
"""

import argparse
import importlib._bootstrap
import re
from collections import Counter
from importlib import import_module
from importlib.machinery import ModuleSpec
from pathlib import Path


def read_resident_mib() -> float:
    match = re.search(r"VmRSS:\s+(\d+)", Path("/proc/self/status").read_text())
    assert match is not None
    return int(match[1]) / 1024


def watch_imports() -> dict[str, float]:
    """Return the MiB of each package, which all later imports add to."""
    sizes: dict[str, float] = Counter()
    loading = ["Python"]
    load = importlib._bootstrap._load_unlocked  # noqa: SLF001 - no public hook surrounds a load

    def charge() -> None:
        sizes[loading[-1]] += read_resident_mib() - sum(sizes.values())

    def load_and_charge(spec: ModuleSpec) -> object:
        charge()
        loading.append(spec.name.partition(".")[0])
        try:
            return load(spec)
        finally:
            charge()
            loading.pop()

    importlib._bootstrap._load_unlocked = load_and_charge  # noqa: SLF001
    return sizes


def main() -> None:
    """Run and print."""
    parser = argparse.ArgumentParser(description="Memory of the daemon's code")
    parser.add_argument("--rows", type=int, default=8)
    options = parser.parse_args()
    sizes = watch_imports()
    import_module("swarmd.cli.main")
    import_module("swarmd.cli.commands.daemon")
    footprint = import_module("swarmd.daemon.footprint")
    footprint.tune_allocator()
    footprint.import_lean_aiohttp()
    import_module("swarmd.daemon.main")
    footprint.compact_loaded_code()
    print(f"{'a worker':20} {read_resident_mib():6.1f}")
    import_module("swarmd.daemon.manager_code")
    print(f"{'a manager':20} {read_resident_mib():6.1f}")
    for package, size in Counter(sizes).most_common(options.rows):
        print(f"  {package:18} {size:6.1f}")


if __name__ == "__main__":
    main()
