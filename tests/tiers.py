"""The tiers of the tests, and how they are divided among shards and workers.

Files are named by their path from the project's root.  `tests/selection.py` applies this to pytest.
"""

import hashlib
from collections.abc import Collection, Iterable
from enum import StrEnum
from pathlib import Path

ROOT = Path(__file__).parents[1]
SHARDS = range(1, 13)
ENGINE_FOLDERS = ("tests/real", "tests/compat", "tests/benchmarks")
#: Booted hosts take both processors, so one worker runs this folder, and begins with it.
INSTALL_FOLDER = "tests/real/install"
#: Its tests are seeds and stories that share nothing.
_SIMULATOR_FOLDER = "tests/sim"


class Tier(StrEnum):
    """Says which command runs a test.  A mark of the same name overrides the folder's tier."""

    QUICK = "quick"
    SMOKE = "smoke"
    UPGRADE = "upgrade"
    SLOW = "slow"
    BENCHMARKS = "benchmarks"
    MACHINE = "machine"


#: In the order in which they run.  What only computes comes last, and fills the processors to the end.
FOLDER_TIERS = {
    "tests/real": Tier.SLOW,
    "tests/compat": Tier.SLOW,
    "tests/benchmarks": Tier.BENCHMARKS,
    "tests/machine": Tier.MACHINE,
    "tests/sim": Tier.SLOW,
    "tests/fuzz": Tier.SLOW,
    "tests/unit": Tier.QUICK,
    "tests/house": Tier.QUICK,
}


def get_folder(file: str) -> str:
    """Return the folder directly below `tests` that has the file."""
    return "/".join(file.split("/")[:2])


def get_tier(file: str, marks: Collection[str] = ()) -> Tier | None:
    """Return the tier of a test with these marks, or None if no command runs its folder."""
    default = FOLDER_TIERS.get(get_folder(file))
    return default and next((tier for tier in Tier if tier in marks), default)


def get_unit(test_id: str) -> str:
    """Return what is never divided: as a rule the test's file, whose tests share fixtures."""
    return test_id if get_folder(test_id) == _SIMULATOR_FOLDER else test_id.partition("::")[0]


def assign_shards(test_ids: Iterable[str]) -> dict[str, int]:
    """Deal the units to the shards in turn, so that each shard gets its part of each folder."""
    units = sorted(set(map(get_unit, test_ids)))
    return {unit: SHARDS[place % len(SHARDS)] for place, unit in enumerate(units)}


def choose_shard(root: Path = ROOT) -> int:
    """Derive a shard from the source and the tests, so that a rerun cannot dodge a failure."""
    digest = hashlib.sha256()
    for file in sorted((*root.glob("swarmd/**/*.py"), *root.glob("tests/**/*.py"))):
        digest.update(file.read_bytes())
    return SHARDS[int.from_bytes(digest.digest()) % len(SHARDS)]
