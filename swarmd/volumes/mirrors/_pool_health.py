"""Finds out whether a node's pool still accepts writes, and whether its data can be read.

A *pool* is the btrfs file system in which a node keeps mirrored volumes.  `PoolHealth` probes it
every few seconds, so that replicas can fail over from a pool that has failed.  `PoolScrubs` has
btrfs verify its checksums once a month.
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable, Iterator
from functools import partial

from swarmd.errors import SwarmError
from swarmd.model.faults import Fault, FaultKind
from swarmd.model.spec import SECOND
from swarmd.ports import Seconds, Timestamp
from swarmd.ports.bundle import Ports
from swarmd.ports.pool import Pool, PoolInfo, Scrub

log = logging.getLogger(__name__)

_PROBE_INTERVAL_S: Seconds = 5.0
#: A disk that answers within this time is only slow.
_MAX_SILENCE_S: Seconds = 30.0
#: The longer timeout for a disk that still completes other writes, as in a flush of gigabytes.
_MAX_BUSY_S: Seconds = 600.0
#: A pool has failed once its probes have failed for this long.  Test writes confirm the errors.
_MAX_FAILING_S: Seconds = 10.0
_DAY = 86_400 * SECOND
_SCRUB_INTERVAL = 30 * _DAY
#: How often to check whether a scrub is due.
_SCRUB_POLL_S: Seconds = 60.0
#: The pause after a scrub that has failed.
_SCRUB_RETRY_S: Seconds = 3600.0
#: The first scrub waits this long after a start, when the tasks need the disk.
_FIRST_SCRUB_DELAY_S: Seconds = 900.0


class PoolHealth:
    """Probes the pool, and tracks whether it has failed.

    `find_path` returns the pool's path, or "" if there is no pool or no slot relies on it.  A probe
    writes only if `is_suspect` returns True, or after a failure.
    """

    def __init__(
        self, ports: Ports, find_path: Callable[[], str], is_suspect: Callable[[], bool]
    ) -> None:
        self._ports = ports
        self._find_path = find_path
        self._is_suspect = is_suspect
        #: whether a probe has not returned in time
        self.is_silent = False
        #: why the pool counts as failed; empty if it does not
        self.problem = ""
        #: the nanoseconds that it took to notice the pool's failure, or 0 if the pool works
        self.failure = 0
        self._failing_since: Seconds | None = None
        self._logged_error = ""

    async def run(self, on_change: Callable[[], None]) -> None:
        """Probe until cancelled.  A pool that has failed is probed until it works again."""
        path = ""
        while pool := self._ports.pool:
            path = self._find_path() or (path if self.problem else "")
            started_at = self._ports.clock.monotonic()
            error = ""
            if path:
                async with asyncio.TaskGroup() as group:
                    watching = group.create_task(self._watch_silence(pool, path, on_change))
                    error = await self._probe(pool, path)
                    watching.cancel()
                self.is_silent = False
            self._record_probe(error, started_at, on_change)
            await asyncio.sleep(_PROBE_INTERVAL_S)

    async def _probe(self, pool: Pool, path: str) -> str:
        should_write = self._is_suspect() or self._failing_since is not None
        try:
            return await pool.probe(path, should_write=should_write)
        except (SwarmError, OSError) as error:
            if str(error) != self._logged_error:
                log.warning("could not probe the pool", extra={"reason": str(error)})
            self._logged_error = str(error)
            return ""

    async def _watch_silence(self, pool: Pool, path: str, on_change: Callable[[], None]) -> None:
        """Mark the pool as failed if the pending probe takes too long, unless its disk is only busy."""
        now = self._ports.clock.monotonic
        loop = asyncio.get_running_loop()
        started_at = now()
        previous_writes: int | None = None
        set_timer = partial(
            loop.call_later, _MAX_SILENCE_S, self._note_silence, started_at, on_change
        )
        timer = set_timer()
        try:
            while True:
                await asyncio.sleep(_PROBE_INTERVAL_S)
                with contextlib.suppress(SwarmError, OSError):
                    await pool.probe(path, should_write=False)  # a frozen pool blocks this too
                writes = await pool.count_disk_writes(path)
                is_disk_busy = previous_writes is not None and writes != previous_writes
                previous_writes = writes
                if is_disk_busy and now() - started_at < _MAX_BUSY_S:
                    timer.cancel()
                    timer = set_timer()
        finally:
            timer.cancel()

    def _note_silence(self, started_at: Seconds, on_change: Callable[[], None]) -> None:
        self.is_silent = True
        self._fail("does not answer", started_at, on_change)

    def _record_probe(self, error: str, started_at: Seconds, on_change: Callable[[], None]) -> None:
        if not error:
            had_failed = bool(self.problem)
            self._failing_since = None
            self.problem = ""
            self.failure = 0
            if had_failed:
                on_change()
        elif self._failing_since is None:
            self._failing_since = started_at
        elif started_at - self._failing_since >= _MAX_FAILING_S:
            self._fail(f"takes no writes ({error})", self._failing_since, on_change)

    def _fail(self, reason: str, since: Seconds, on_change: Callable[[], None]) -> None:
        if not self.problem:
            log.error("the pool has failed", extra={"reason": reason})
            self.problem = f"its pool {reason}: check that disk, and the kernel's log"
            self.failure = int((self._ports.clock.monotonic() - since) * SECOND)
            on_change()


def _is_scrub_due(last: Scrub, now: Timestamp) -> bool:
    """Return whether to scrub now.  A damaged pool is scrubbed daily, to notice a repair soon."""
    interval = _DAY if last.has_found_damage else _SCRUB_INTERVAL
    age = now - last.at
    return age < 0 or age >= interval  # a negative age means that the clock was set back


class PoolScrubs:
    """Scrubs the node's pool, unless that is a part of a file system which swarmd does not own."""

    def __init__(self, ports: Ports, get_info: Callable[[], PoolInfo | None]) -> None:
        self._ports = ports
        self._get_info = get_info
        #: the last scrub, or None until its record is read from the pool
        self.last: Scrub | None = None
        #: why the last attempt has failed; empty if it has not
        self.error = ""

    async def run(self) -> None:
        """Scrub whenever it is due, until cancelled."""
        clock = self._ports.clock
        not_before = clock.monotonic() + _FIRST_SCRUB_DELAY_S
        while pool := self._ports.pool:
            await asyncio.sleep(_SCRUB_POLL_S)
            info = self._get_info()
            if info is None or info.problem or not info.is_separate:
                self.last = None
                self.error = ""
                continue
            self.last = self.last or await pool.read_scrub(info.path)
            if clock.monotonic() >= not_before and _is_scrub_due(self.last, clock.wall()):
                try:
                    self.last = await pool.scrub(info.path)
                    self.error = ""
                except (SwarmError, OSError) as error:
                    self.error = str(error)
                    not_before = clock.monotonic() + _SCRUB_RETRY_S

    def list_faults(self) -> Iterator[Fault]:
        """Yield the fault of a pool that is damaged, or could not be scrubbed."""
        if self.last and self.last.has_found_damage:
            yield Fault(kind=FaultKind.POOL_SCRUB, count=1)
        elif self.error:
            yield Fault(kind=FaultKind.POOL_SCRUB, detail=self.error)
