"""A test's time limit does not count the time that it waits for a processor.

pytest-timeout knows the limit and reports the failure; this plugin keeps the time.  A test that
hangs or computes for ever still fails, however busy the machine is.
"""

import contextlib
import signal
import time
from pathlib import Path

import psutil
import pytest
from pytest_timeout import Settings, timeout_sigalrm

from tools.lab.waits import stretch

#: How often the time is counted within the limit.  Most tests have ended before the first count.
_COUNTS = 10


class _Stopwatch:
    """Stands still while a thread of this process or of a descendant waits for a processor."""

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds
        self._counted_at = time.perf_counter()
        self._waited = _waited()

    def seconds(self) -> float:
        """What it shows now."""
        now = time.perf_counter()
        waited = _waited()
        longest = max((s - self._waited.get(one, 0) for one, s in waited.items()), default=0)
        self._seconds += now - self._counted_at - longest
        self._counted_at = now
        self._waited = waited
        return self._seconds


def _waited() -> dict[str, float]:
    """The seconds that each thread has spent in the kernel's run queue."""
    found = {}
    own = psutil.Process()
    for process in (own, *own.children(recursive=True)):
        with contextlib.suppress(OSError):  # it has ended
            for thread in Path(f"/proc/{process.pid}/task").iterdir():
                found[thread.name] = int((thread / "schedstat").read_text().split()[1]) / 1e9
    return found


def pytest_timeout_set_timer(item: pytest.Item, settings: Settings) -> bool:
    settings = settings._replace(timeout=stretch(settings.timeout))
    stopwatch = None
    interval_s = settings.timeout / _COUNTS

    def count(_number: int, _frame: object) -> None:
        __tracebackhide__ = True
        nonlocal stopwatch
        stopwatch = stopwatch or _Stopwatch(interval_s)
        if stopwatch.seconds() >= settings.timeout:
            timeout_sigalrm(item, settings)
        else:
            signal.setitimer(signal.ITIMER_REAL, interval_s)

    signal.signal(signal.SIGALRM, count)
    signal.setitimer(signal.ITIMER_REAL, interval_s)
    return True


def pytest_timeout_cancel_timer() -> bool:
    signal.setitimer(signal.ITIMER_REAL, 0)
    return True
