"""Sends nodes their expected data plane digest every few seconds: the loop of `digests`."""

import asyncio
from collections.abc import Callable

from swarmd.dispatcher.feed.digests import PlaneDigests
from swarmd.dispatcher.feed.planes import PlaneLog
from swarmd.lib.repairs import Pace
from swarmd.ports import Clock, Seconds
from swarmd.store.store import Store

#: Interval between digests; longer if they are slow to compute.
PERIOD_S: Seconds = 5.0


class DigestLoop:
    """Computes the data plane digests periodically during one leadership term."""

    def __init__(self, log: PlaneLog, store: Store, clock: Clock) -> None:
        self.core = PlaneDigests(log)
        self._store, self._clock = store, clock

    async def run(self, has_learned: asyncio.Event, wake: Callable[[], None]) -> None:
        """Run until cancelled; `wake` is called after each round, so that sessions send digests."""
        await has_learned.wait()
        took_s: Seconds = 0.0
        pace = Pace(PERIOD_S)
        while True:
            await asyncio.sleep(pace.pause_after(took_s))
            began = self._clock.monotonic()
            for _ in self.core.tell(self._store.view()):
                await asyncio.sleep(0)
            wake()
            took_s = self._clock.monotonic() - began
