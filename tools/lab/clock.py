"""A wall clock that one process has to itself, set from outside while it runs; the machine's stays.

Debian's `faketime` intercepts the C library's calls.  Monotonic clocks, and so all timers, are not
affected.  Python's `time.sleep` fails under it, but the daemon never calls that.
"""

from collections.abc import Mapping
from pathlib import Path

from tools.lab.shell import LabError

#: The process may see a clock change this many seconds late.
SEEN_S = 1
#: The library's folder has the processor's name in it.
_LIBRARIES = "lib/*/faketime/libfaketimeMT.so.1"


class WallClock:
    """A process's wall clock, set through a file that outlives the process."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self.set(0)

    def set(self, by_s: int) -> None:
        """So far from what is right."""
        beside = self._path.with_suffix(".new")  # a process never reads half of it
        beside.write_text(f"{by_s:+}\n")
        beside.replace(self._path)

    def environment(self) -> Mapping[str, str]:
        """Variables of a process that is to have it.  Raises LabError if `faketime` is missing."""
        library = next(Path("/usr").glob(_LIBRARIES), None)
        if library is None:
            raise LabError("faketime is not installed: run `tools/system test`")
        return {
            "LD_PRELOAD": str(library),
            "FAKETIME_TIMESTAMP_FILE": str(self._path),
            "FAKETIME_CACHE_DURATION": str(SEEN_S),
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            # With it, threads wait too long for one another: it compares monotonic times with faked ones.
            "FAKETIME_FORCE_MONOTONIC_FIX": "0",
            "NO_FAKE_STAT": "1",
        }
