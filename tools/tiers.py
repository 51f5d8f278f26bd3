"""The tiers of the tests, and the shards of the slow tier (docs/design/contributing.md).

Files are named by their path from the project's root.  `tests/selection.py` applies this to pytest.
"""

import hashlib
import json
import zlib
from collections.abc import Collection, Iterable, Mapping
from enum import StrEnum
from pathlib import Path

from tools import imports

ROOT = Path(__file__).parents[1]
SHARDS = range(1, 31)
#: The mark of a long list of independent cases, such as seeds.  The shards take them in turn.
STRIPED = "striped"
_DURATIONS = ROOT / "tests" / "durations.json"
#: Assumed for a file that has no recorded duration yet: one without engines, and one with them.
_DEFAULT_DURATION_S = 10.0
_DEFAULT_ENGINE_DURATION_S = 200.0
#: A test file boots hosts with systemd if it imports this module, directly or not.
_BOOTING_MODULE = "tests/real/booted.py"
#: This one boots them in another process.
_BOOTING_BENCHMARK = "tests/benchmarks/test_booted_hosts.py"
#: So many files advance at once on two processors.  Those with engines wait much of their time.
_ENGINE_PARALLELISM = 2.5
_COMPUTING_PARALLELISM = 2.0

#: Seconds by file, for each tier and for `STRIPED`.
Durations = Mapping[str, Mapping[str, float]]


class Tier(StrEnum):
    """Says which command runs a test.  A mark of the same name overrides the folder's tier."""

    QUICK = "quick"
    SMOKE = "smoke"
    UPGRADE = "upgrade"
    SLOW = "slow"
    MACHINE = "machine"


#: What the run of a shard selects.  Only the last one is divided.
SHARD_TIERS = (Tier.SMOKE, Tier.UPGRADE, Tier.SLOW)
QUICK_FOLDERS = ("tests/house", "tests/unit")
#: These tests know no real time, so they may wait for a processor as long as it takes.
COMPUTING_FOLDERS = ("tests/sim", "tests/fuzz")
ENGINE_FOLDERS = ("tests/real", "tests/compat", "tests/benchmarks")
_FOLDER_TIERS = {
    **dict.fromkeys(QUICK_FOLDERS, Tier.QUICK),
    **dict.fromkeys((*COMPUTING_FOLDERS, *ENGINE_FOLDERS), Tier.SLOW),
    "tests/machine": Tier.MACHINE,
}


def get_folder(file: str) -> str:
    """Return the folder directly below `tests` that has the file."""
    return "/".join(file.split("/")[:2])


def get_tier(file: str, marks: Collection[str] = ()) -> Tier | None:
    """Return the tier of a test with these marks, or None if no command runs its folder."""
    default = _FOLDER_TIERS.get(get_folder(file))
    return default and next((tier for tier in Tier if tier in marks), default)


def list_test_files(root: Path = ROOT) -> list[str]:
    """Return all files that pytest would take for tests."""
    patterns = ("tests/**/test_*.py", "tests/**/*_test.py")
    return sorted({str(file.relative_to(root)) for glob in patterns for file in root.glob(glob)})


def list_booting_files(root: Path = ROOT) -> list[str]:
    """Return the test files that boot hosts with systemd, and so get the machine to themselves."""
    return [
        file
        for file in list_test_files(root)
        if get_folder(file) in ENGINE_FOLDERS
        if file == _BOOTING_BENCHMARK or root / _BOOTING_MODULE in imports.find_used(root, file)
    ]


def share_time(file: str, seconds: float) -> float:
    """Return how much tests of this duration prolong a run, if others run beside them."""
    has_engines = get_folder(file) in ENGINE_FOLDERS
    return seconds / (_ENGINE_PARALLELISM if has_engines else _COMPUTING_PARALLELISM)


def estimate_costs(files: Iterable[str], durations: Durations) -> dict[str, float]:
    """Return the seconds by which each file prolongs its shard.

    Quick tests count too, because the shard repeats them with a second version of Python.
    Nothing runs beside a file that boots hosts.
    """
    booting = list_booting_files()
    costs = {}
    for file in files:
        if any(file in recorded for recorded in durations.values()):
            seconds = sum(durations.get(tier, {}).get(file, 0) for tier in (Tier.QUICK, Tier.SLOW))
        elif get_folder(file) in ENGINE_FOLDERS:
            seconds = _DEFAULT_ENGINE_DURATION_S
        else:
            seconds = _DEFAULT_DURATION_S
        costs[file] = seconds if file in booting else share_time(file, seconds)
    return costs


def assign_shards(files: Iterable[str], durations: Durations) -> dict[str, int]:
    """Give each file, the costliest first, to the shard that has the least to do."""
    costs = estimate_costs(files, durations)
    loads = dict.fromkeys(SHARDS, 0.0)
    shards = {}
    for file in sorted(costs, key=lambda file: (-costs[file], file)):
        shards[file] = min(SHARDS, key=loads.__getitem__)
        loads[shards[file]] += costs[file]
    return shards


def assign_stripe(file: str, position: int) -> int:
    """Return the shard of a striped case.  Each file begins at another, as most have few cases."""
    return SHARDS[(zlib.crc32(file.encode()) + position) % len(SHARDS)]


def choose_shard(root: Path = ROOT) -> int:
    """Derive a shard from the source and the tests, so that a rerun cannot dodge a failure."""
    digest = hashlib.sha256()
    for file in sorted((*root.glob("swarmd/**/*.py"), *root.glob("tests/**/*.py"))):
        digest.update(file.read_bytes())
    return SHARDS[int.from_bytes(digest.digest()) % len(SHARDS)]


def load_durations() -> Durations:
    """Read the recorded durations."""
    return dict(json.loads(_DURATIONS.read_text()))


def merge_durations(recorded: Durations, measured: Durations, files: Collection[str]) -> Durations:
    """Replace what a run has measured, and drop the files that are not among `files`.

    A file that has run loses its entry in each measured tier in which it no longer has a test.
    """
    kept = set(files).difference(*measured.values())
    merged = {
        tier: {
            file: seconds[file] for file in seconds.keys() & (kept if tier in measured else files)
        }
        for tier, seconds in recorded.items()
    }
    for tier, seconds in measured.items():
        merged.setdefault(tier, {}).update({file: round(seconds[file], 1) for file in seconds})
    return merged


def save_durations(measured: Durations) -> None:
    """Record the durations of a run."""
    merged = merge_durations(load_durations(), measured, list_test_files())
    _DURATIONS.write_text(json.dumps(merged, indent=1, sort_keys=True) + "\n")
