"""Enlarges a node's pool as its data grows, and reports a fault if the pool is filling up.

A *pool* is the btrfs file system in which a node keeps mirrored volumes.  It lies on a device or in
a file.  Only a pool in a file can grow automatically.
"""

import asyncio
import logging
from collections.abc import Callable, Iterator

from swarmd.errors import SwarmError
from swarmd.lib.golang import size_text
from swarmd.model.faults import Fault, FaultKind
from swarmd.model.storage.pool_growth import Shortage, count_reserve, find_shortage
from swarmd.ports import Seconds
from swarmd.ports.bundle import Ports
from swarmd.ports.pool import PoolInfo
from swarmd.volumes.local import SPARE_BYTES
from swarmd.volumes.mirrors.pool import grow_if_due

log = logging.getLogger(__name__)

_GROWTH_INTERVAL_S: Seconds = 2.0
_IDLE_INTERVAL_S: Seconds = 5.0
_RETRY_INTERVAL_S: Seconds = 15.0
#: The pool reports a fault at these percentages of the space that copies may use.  A pool that
#: should grow reports earlier, because from half full on it has no room for a restore.
_FIXED_FAULT_PERCENT = 65
_GROWING_FAULT_PERCENT = 50
#: A fault ends only when usage is this many percentage points below its threshold, because usage
#: varies as snapshots are taken and deleted.
_RECOVERY_PERCENT = 5


class PoolGrowth:
    """Grows the pool in the background.  `get_info` returns the result of its last inspection."""

    def __init__(self, ports: Ports, get_info: Callable[[], PoolInfo | None]) -> None:
        self._ports = ports
        self._get_info = get_info
        #: why the last attempt has failed; empty if it has not
        self._error = ""
        self._is_filling = False

    async def run(self) -> None:
        """Grow the pool whenever that is due, and finish any interrupted growth, until cancelled."""
        while self._ports.pool:
            info = self._get_info()
            if info and info.file and (info.file.grows or info.file.unfinished_bytes):
                await self._grow(info.path)
                await asyncio.sleep(_RETRY_INTERVAL_S if self._error else _GROWTH_INTERVAL_S)
            else:
                self._error = ""
                await asyncio.sleep(_IDLE_INTERVAL_S)

    async def _grow(self, path: str) -> None:
        try:
            await grow_if_due(self._ports, path)
        except (SwarmError, OSError) as error:
            if str(error) != self._error:
                log.warning("could not grow the pool", extra={"reason": str(error)})
            self._error = str(error)
        else:
            self._error = ""

    def list_faults(self, info: PoolInfo) -> Iterator[Fault]:
        """Report a pool that is running out of space and cannot grow.

        A pool on the engine's own disk is left out, because the leader monitors that disk.
        """
        shortage = Shortage.ERROR if self._error else find_shortage(info)
        if info.space.free_bytes < SPARE_BYTES:
            shortage = shortage or Shortage.ERROR
        fault_percent = (
            _GROWING_FAULT_PERCENT if info.file and info.file.grows else _FIXED_FAULT_PERCENT
        )
        if self._is_filling:
            fault_percent -= _RECOVERY_PERCENT
        used = info.space.used_bytes
        total = info.space.total_bytes
        usable = total - SPARE_BYTES
        self._is_filling = bool(shortage) and 100 * used >= fault_percent * usable
        if not (shortage and self._is_filling and info.is_separate):
            return
        detail = f"{size_text(info.space.free_bytes)} are free"
        if shortage is Shortage.ERROR:
            detail += f", and it has not grown: {self._error or 'that takes too long'}"
        elif shortage is Shortage.RESERVE and info.file:
            reserve = size_text(count_reserve(info.file.disk))
            detail += f", and it cannot grow, because its disk keeps {reserve} for the engine"
        percent = max(100 * used // (total or 1), 1)
        yield Fault(kind=FaultKind.POOL, subject=shortage, detail=detail, count=percent)
