"""Remembers the slots whose home is or was this host.

A *slot* is one replica of a service, such as `db.1`, and its *home* is the node that has its data.
The managers may forget a home when they are restored from a backup, or when the host joins again.
So the host keeps a file that survives `swarm leave`.
"""

import asyncio
import logging
from functools import partial

from swarmd.agent.state import load_homes, write_homes
from swarmd.lib.bell import Bell
from swarmd.model.ids import ClusterID
from swarmd.model.storage.homes import NO_CHANGES, HomeChanges, merged
from swarmd.ports import Disk

log = logging.getLogger(__name__)

#: The pause after a failed write.
_RETRY_INTERVAL_S = 10.0


class HomeMemory:
    """When this host got or lost each home in one swarm, whatever its node id was at the time."""

    def __init__(self, disk: Disk, cluster_id: ClusterID) -> None:
        self._disk = disk
        self._cluster_id = cluster_id
        self.changes = NO_CHANGES
        self._save_wakeup = Bell()

    def load(self) -> None:
        """Read the file.  Blocks; raises OSError."""
        self.changes = load_homes(self._disk, self._cluster_id)

    def learn(self, told: HomeChanges) -> None:
        """Merge the leader's changes of homes, unless this host knows of later ones."""
        if (changes := merged(self.changes, told)) != self.changes:
            self.changes = changes
            self._save_wakeup.ring()

    async def run(self) -> None:
        """Keep the file up to date, until cancelled."""
        while True:
            await self._save_wakeup.wait()
            try:
                await self._disk.run(
                    partial(write_homes, self._disk, self._cluster_id, self.changes)
                )
            except OSError as error:
                log.error(  # noqa: TRY400  no trace needed
                    "could not write the homes of this node's slots to the disk, trying again",
                    extra={"reason": str(error)},
                )
                await asyncio.sleep(_RETRY_INTERVAL_S)
                self._save_wakeup.ring()
