"""Sends each node the expected checksum of its network configuration every few seconds.

The module `digests` computes these checksums, and explains how a node uses them.
"""

import asyncio
from collections.abc import Callable

from swarmd.dispatcher.feed.digests import PlaneDigests
from swarmd.dispatcher.feed.plane_log import PlaneLog
from swarmd.lib.repairs import Pace
from swarmd.lib.turns import in_turns
from swarmd.ports import Clock, Seconds
from swarmd.store.store import Store

#: The interval between digests.  It grows if they are slow to compute.
PERIOD_S: Seconds = 5.0


class DigestLoop:
    """Computes the data plane digests periodically during one leadership term."""

    def __init__(self, log: PlaneLog, store: Store, clock: Clock) -> None:
        self.core = PlaneDigests(log)
        self._store = store
        self._clock = clock

    async def run(self, has_learned: asyncio.Event, wake: Callable[[], None]) -> None:
        """Run until cancelled; `wake` is called after each round, so that sessions send digests."""
        await has_learned.wait()
        pace = Pace(PERIOD_S)
        pause_s = pace.pause_after(0.0)
        while True:
            await asyncio.sleep(pause_s)
            if not self.core.is_due(self._store.glance()):
                continue
            started_at = self._clock.monotonic()
            async for _ in in_turns(self.core.tell(self._store.view())):
                pass
            wake()
            pause_s = pace.pause_after(self._clock.monotonic() - started_at)
