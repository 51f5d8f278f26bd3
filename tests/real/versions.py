"""Earlier versions of swarmd, as `tests.real.record` kept them in `tests/fixtures`."""

import os
import tarfile
from pathlib import Path

FIXTURES = Path(__file__).parents[1] / "fixtures"
#: The first version, whose state every later one opens.
FIRST = FIXTURES / "435c6bd"
#: Version 0.2.0.
LEVEL_7 = FIXTURES / "2a29bf8"
#: Version 0.3.0.
LEVEL_8 = FIXTURES / "ca2234b0"
#: Version 0.4.0.
LEVEL_9 = FIXTURES / "2dc6703a"
#: Version 0.5.0.
LEVEL_10 = FIXTURES / "a5a71a0e"
#: The latest release, 0.6.0, of feature level 11.
LATEST = FIXTURES / "6bb5cd7c"
#: Every recorded version: one for each feature level that was released.
RECORDED = sorted(folder for folder in FIXTURES.iterdir() if folder.is_dir())
#: The package `swarmd`; the state directories of the hosts `manager` and `worker`; what the API said.
SOURCE = "swarmd.tar.xz"
STATE = "state.tar.xz"
SAID = "said.json"
#: What the daemons have received from each other (`tests.real.message_tap`).
MESSAGES = "messages.json.xz"
#: The subfolder with the recording of `tests.real.record_stack`.
WITH_STACK = "stack"
#: The subfolder with the recording of `tests.real.record_data`.
WITH_DATA = "data"
#: The subfolder with the recording of `tests.real.record_projects`.
WITH_PROJECTS = "projects"
#: The subfolder with the recording of `tests.real.record_plain`.
WITH_PLAIN = "plain"
#: The subfolder with the recording of `tests.real.record_swarm_mode`.
WITH_SWARM_MODE = "swarm_mode"


def upgraded_at_once() -> list[Path]:
    """The versions before the latest that $SWARMD_TEST_FROM names: a commit, or `all`; or else two."""
    name = os.environ.get("SWARMD_TEST_FROM")
    if name is None:
        return [FIRST, LEVEL_10]
    earlier = [folder for folder in RECORDED if folder != LATEST]
    chosen = [folder for folder in earlier if name in (folder.name, "all")]
    if not chosen:
        names = ", ".join(folder.name for folder in earlier)
        raise ValueError(f"SWARMD_TEST_FROM={name} is no earlier version: use {names} or all")
    return chosen


def unpacked(archive: Path, folder: Path) -> Path:
    """The folder, with what is in the archive."""
    with tarfile.open(archive) as packed:
        # Debian 12's Python has no filters, and newer ones warn unless one is chosen.
        packed.extraction_filter = getattr(tarfile, "data_filter", None)
        packed.extractall(folder)
    return folder
