"""Stops the tasks of slots that may move elsewhere, once the node has lost the leader for too long.

Each heartbeat that the leader answers renews all leases, from the moment at which it was sent.  The
leases and that moment are on the disk too, so a restart of swarmd extends none.
"""

import logging
from functools import partial

from swarmd.agent.state import load_leases, write_leases
from swarmd.agent.task import fenced
from swarmd.agent.worker import Worker
from swarmd.lib.bell import Bell
from swarmd.model.ids import ClusterID
from swarmd.model.settings import home_label
from swarmd.model.storage.homes import NO_LEASES, Leases
from swarmd.ports import Disk, Timestamp

log = logging.getLogger(__name__)

#: A renewal is written when this part of the shortest lease has passed since the last write.
_SAVED_PART = 4


class LeaseKeeper:
    """The leases of this node's slots.  Times are those of the agent's `SteadyClock`."""

    def __init__(self, disk: Disk, cluster_id: ClusterID) -> None:
        self._disk, self._cluster_id = disk, cluster_id
        self._leases = NO_LEASES
        self._renewed_at: Timestamp = 0
        self._saved_at: Timestamp = 0
        self._unsaved = Bell()

    def load(self, now: Timestamp) -> None:
        """Read the file.  Blocks; raises OSError."""
        self._leases, renewed_at = load_leases(self._disk, self._cluster_id)
        self._renewed_at = self._saved_at = min(renewed_at, now)

    def learn(self, leases: Leases) -> bool:
        """Take what the leader tells; returns whether that is new."""
        is_new, self._leases = leases != self._leases, leases
        if is_new:
            self._unsaved.ring()
        return is_new

    def renew(self, sent_at: Timestamp) -> None:
        """The leader has answered a message that was sent then."""
        self._renewed_at = max(self._renewed_at, sent_at)
        if self._leases and sent_at - self._saved_at > self._shortest() // _SAVED_PART:
            self._unsaved.ring()

    def _shortest(self) -> int:
        return min(lease.stop_after for lease in self._leases.values())

    def enforce(self, worker: Worker, now: Timestamp) -> Timestamp | None:
        """End the tasks whose lease has expired.  Returns when the next one can expire."""
        age = now - self._renewed_at
        if self._leases and age >= self._shortest():
            for task in worker.assigned():
                spec = worker.spec_of(task.id)
                lease = self._leases.get(home_label(spec.name, task.slot)) if spec else None
                if lease and age >= lease.stop_after:
                    kill_at = self._renewed_at + lease.kill_after
                    worker.change(task.id, partial(fenced, now=now, kill_at=kill_at), now)
        # After a renewal, an expired lease runs again.
        left = (
            one.stop_after - (age if age < one.stop_after else 0) for one in self._leases.values()
        )
        return now + min(left) if self._leases else None

    async def run(self) -> None:
        """Keep the file up to date, until cancelled.  An outdated file only ends a lease sooner."""
        while True:
            await self._unsaved.wait()
            leases, at = self._leases, self._renewed_at
            try:
                await self._disk.run(
                    partial(write_leases, self._disk, self._cluster_id, leases, at)
                )
            except OSError as error:
                log.warning(
                    "could not write the leases of this node's slots to the disk",
                    extra={"reason": str(error)},
                )
            else:
                self._saved_at = at
