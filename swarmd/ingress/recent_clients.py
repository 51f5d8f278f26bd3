"""Tracks for which services clients have recently connected through this node.

To find a backend's closed connections, the kernel walks its whole conntrack table.  That costs more
than the change of the rules, and is needless on a node that had no connection to the service.
"""

import math
from collections.abc import Collection

from swarmd.ports import Seconds

#: The kernel keeps a closed connection this long, by default.
TIME_WAIT_S: Seconds = 120.0


class RecentClients:
    """The last reading of each counter of new connections, and when it was seen to change."""

    def __init__(self) -> None:
        self._readings: dict[str, tuple[int, Seconds]] = {}

    def keep_only(self, counters: Collection[str]) -> None:
        """Forget the readings of all other counters, once there are more readings than `counters`."""
        if len(self._readings) > len(counters):
            self._readings = {
                name: reading for name, reading in self._readings.items() if name in counters
            }

    def is_used(self, counter: str, count: int | None, now: Seconds) -> bool:
        """Record a counter's value, and return whether it may have counted a recent connection.

        `count` is None if the counter is gone.
        """
        if count is None:
            return True
        last_count, changed_at = self._readings.get(counter, (0, -math.inf))
        if count != last_count:
            self._readings[counter] = count, now
            return True
        return now - changed_at < TIME_WAIT_S
