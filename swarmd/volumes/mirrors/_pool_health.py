"""Finds out whether the pool of a node that is a mirror's source still takes writes."""

import asyncio
import contextlib
import logging
from collections.abc import Callable
from functools import partial

from swarmd.errors import SwarmError
from swarmd.model.spec import SECOND
from swarmd.ports import Seconds
from swarmd.ports.bundle import Ports
from swarmd.ports.pool import Pool

log = logging.getLogger(__name__)

_PROBE_INTERVAL_S: Seconds = 5.0
#: A disk that answers within this time is only slow.
_MAX_SILENCE_S: Seconds = 30.0
#: So is one that completes other writes meanwhile, as in a flush of gigabytes, for this long.
_MAX_BUSY_S: Seconds = 600.0
#: Errors must last this long, and writes confirm them.
_MAX_FAILING_S: Seconds = 10.0


class PoolHealth:
    """`find_path` returns the pool's path; empty if there is none, or no slot relies on it.

    A probe writes only while the pool is suspect: as `is_suspect` says, or after a failure.
    """

    def __init__(
        self, ports: Ports, find_path: Callable[[], str], is_suspect: Callable[[], bool]
    ) -> None:
        self._ports, self._find_path, self._is_suspect = ports, find_path, is_suspect
        #: a probe has not returned in time
        self.is_silent = False
        #: why the pool counts as failed; empty if it does not
        self.problem = ""
        #: see `NodeDescription.pool_failure`
        self.failure = 0
        self._failing_since: Seconds | None = None
        self._logged_error = ""

    async def run(self, on_change: Callable[[], None]) -> None:
        """Probe until cancelled.  A pool that has failed is probed until it works again."""
        path = ""
        while pool := self._ports.pool:
            path = self._find_path() or (path if self.problem else "")
            started_at, error = self._ports.clock.monotonic(), ""
            if path:
                async with asyncio.TaskGroup() as group:
                    watching = group.create_task(self._watch_silence(pool, path, on_change))
                    error = await self._probe(pool, path)
                    watching.cancel()
                self.is_silent = False
            self._note(error, started_at, on_change)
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
        """Give the pool up if the pending probe takes too long, unless its disk is only busy."""
        now, loop = self._ports.clock.monotonic, asyncio.get_running_loop()
        started_at, counts = now(), list[int]()
        set_timer = partial(
            loop.call_later, _MAX_SILENCE_S, self._note_silence, started_at, on_change
        )
        timer = set_timer()
        try:
            while True:
                await asyncio.sleep(_PROBE_INTERVAL_S)
                with contextlib.suppress(SwarmError, OSError):
                    await pool.probe(path, should_write=False)  # a frozen pool holds this one too
                counts = [*counts[-1:], await pool.count_disk_writes(path)]
                if counts[0] != counts[-1] and now() - started_at < _MAX_BUSY_S:
                    timer.cancel()
                    timer = set_timer()
        finally:
            timer.cancel()

    def _note_silence(self, started_at: Seconds, on_change: Callable[[], None]) -> None:
        self.is_silent = True
        self._fail("does not answer", started_at, on_change)

    def _note(self, error: str, started_at: Seconds, on_change: Callable[[], None]) -> None:
        if not error:
            had_failed, self._failing_since = bool(self.problem), None
            self.problem, self.failure = "", 0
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
