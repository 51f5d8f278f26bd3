"""Stops the tasks that may be moved to another node, once the leader has been silent too long.

A *slot* is one replica of a service, such as `db.1`, and its *home* is the node that has its data.
A slot's *lease* is how long its home may keep running it without hearing from the leader.  The
leader moves the slot only after that time, so two copies never run at once.  Leases are keyed by
the slot's *home label*, a string made of the service's name and the slot's number.

Each heartbeat that the leader answers renews all leases, counted from when the heartbeat was sent.
The leases and that time are saved on disk, so a restart of swarmd extends no lease.  Before a
planned stop of swarmd, the leader grants an extension, which puts the renewal time in the future.

A lease has two lengths.  After `stop_after` its tasks are asked to stop, and after `kill_after` they
must be dead.  A lease with a `fence_id` is also enforced by the kernel (see `fences`).
"""

import logging
from collections.abc import Callable
from functools import partial

from swarmd.agent.records import ClockOrigin
from swarmd.agent.state import has_leases_of_boot, load_fence_ids, load_leases, write_leases
from swarmd.agent.task import fenced
from swarmd.agent.worker import Worker
from swarmd.lib.bell import Bell
from swarmd.model.ids import ClusterID
from swarmd.model.settings import home_label
from swarmd.model.spec import ServiceSpec
from swarmd.model.storage.homes import NO_LEASES, Lease, Leases
from swarmd.model.storage.volumes import home_slot
from swarmd.ports import Disk, Timestamp

log = logging.getLogger(__name__)

#: Renewals are saved about this many times within the shortest lease.
_SAVES_PER_LEASE = 5


class LeaseKeeper:
    """The leases of this node's slots.  Times are those of the agent's `SteadyClock`."""

    def __init__(self, disk: Disk, cluster_id: ClusterID) -> None:
        self._disk = disk
        self._cluster_id = cluster_id
        self._leases = NO_LEASES
        #: the time from which all leases count
        self.renewed_at: Timestamp = 0
        #: the value of `renewed_at` that is on disk
        self.saved_at: Timestamp = 0
        self._saved_leases = NO_LEASES
        #: when every earlier lease that a restart could load from disk has expired
        self._former_leases_end: Timestamp = 0
        self._origin: ClockOrigin | None = None
        self._save_wakeup = Bell()
        #: the home labels of fenced leases that expired unnoticed, for example while this process
        #: hung
        self._expired_unnoticed: set[str] = set()
        #: the leases whose fences are all written, for the node's description
        self.fence_ids: tuple[str, ...] = ()
        #: called when leases are learned or saved, and when those with a fence are renewed
        self.on_change: Callable[[], None] = lambda: None

    def load(self, now: Timestamp, origin: ClockOrigin | None = None) -> None:
        """Read the file.  Blocks; raises OSError."""
        self._leases, renewed_at = load_leases(self._disk, self._cluster_id, origin)
        self._origin = origin
        if renewed_at > now and not has_leases_of_boot(self._disk, self._cluster_id, origin):
            # The clock was set back across a reboot, so the age of the leases is unknown.  If a slot
            # may have failed over, they count as expired.
            renewed_at = 0 if self.has_fences else now
        self.renewed_at = self.saved_at = renewed_at
        self._saved_leases = self._leases
        # The previous process's fences are still in place, and close by themselves unless this
        # process renews them.
        self.fence_ids = load_fence_ids(self._disk, self._cluster_id)

    def learn(self, leases: Leases) -> bool:
        """Store the leases that the leader sent, and return whether they changed."""
        former = self._leases
        self._leases = leases
        is_new = leases != former
        if is_new:
            earlier_leases = (*former.values(), *self._saved_leases.values())
            longest = max((lease.kill_after for lease in earlier_leases), default=0)
            self._former_leases_end = max(self._former_leases_end, self.renewed_at + longest)
            self._save_wakeup.ring()
            self.on_change()
        return is_new

    def confirm(self, fence_ids: tuple[str, ...]) -> bool:
        """Set and save `fence_ids`, and return whether they have changed."""
        is_new = fence_ids != self.fence_ids
        self.fence_ids = fence_ids
        if is_new:
            self._save_wakeup.ring()
        return is_new

    @property
    def has_fences(self) -> bool:
        """Whether a slot of this node may fail over."""
        return any(lease.fence_id for lease in self._leases.values())

    def find(self, spec: ServiceSpec, slot: int) -> Lease | None:
        """Return a slot's lease, or None.  Services that share a home share one lease."""
        return self._leases.get(_get_home_label(spec, slot)) if self._leases else None

    def list_saved_fences(self) -> set[str]:
        """Return the fence ids of the leases that would survive a restart of swarmd."""
        return set(map(self._find_saved_fence, self._leases)) - {""}

    def list_fence_ids(self, lease: Lease) -> set[str]:
        """Return this lease's fence id, and the ids on disk for its slots, which may be older."""
        labels = (label for label in self._leases if self._leases[label] == lease)
        return {lease.fence_id, *map(self._find_saved_fence, labels)}

    def _find_saved_fence(self, label: str) -> str:
        """Return the fence id of the slot's saved lease, or "" if there is none.

        A revoked lease counts without being saved, once every lease that a restart could load has
        expired.  This matters because the disk may be the very thing that has failed.
        """
        lease = self._leases[label]
        saved = self._saved_leases.get(label)
        if lease.is_revoked and self.renewed_at >= self._former_leases_end:
            return lease.fence_id
        return saved.fence_id if saved and lease.fence_id else ""

    def renew(self, sent_at: Timestamp, extension: int = 0) -> None:
        """Renew all leases from `sent_at`, the send time of a message that the leader answered."""
        for label, lease in self._leases.items():
            if lease.fence_id and sent_at - self.renewed_at >= lease.stop_after:
                self._expired_unnoticed.add(label)
        self.renewed_at = max(self.renewed_at, sent_at + extension)
        save_interval = self.find_shortest() // _SAVES_PER_LEASE
        if self._leases and sent_at - self.saved_at > save_interval:
            self.save()
        if self.has_fences:
            self.on_change()

    def save(self) -> None:
        """Schedule writing the last renewal to disk."""
        self._save_wakeup.ring()

    @property
    def labels(self) -> tuple[str, ...]:
        """The home labels of the leases."""
        return tuple(self._leases)

    def find_shortest(self) -> int:
        """Return the length of the shortest lease that is not revoked, or 0 if there is none."""
        return min((lease.stop_after for lease in self._list_valid()), default=0)

    def _list_valid(self) -> list[Lease]:
        return [lease for lease in self._leases.values() if not lease.is_revoked]

    def find_end(self, lease: Lease) -> Timestamp:
        """Return when the lease's tasks must be dead or cut off."""
        return 0 if lease.is_revoked else self.renewed_at + lease.kill_after

    def enforce(self, worker: Worker, now: Timestamp) -> Timestamp | None:
        """End the tasks whose lease has expired.  Returns when the next one can expire."""
        age = now - self.renewed_at
        kill_times = dict.fromkeys(self._expired_unnoticed, now)
        for label, lease in self._leases.items():
            if age >= lease.stop_after or lease.is_revoked:
                # `find_end` is 0 for a revoked lease, whose tasks are killed at once.
                kill_times[label] = self.find_end(lease) or now
        self._expired_unnoticed.clear()
        if kill_times:
            for task in worker.assigned():
                spec = worker.spec_of(task.id)
                kill_at = kill_times.get(_get_home_label(spec, task.slot)) if spec else None
                if kill_at is not None:
                    worker.change(task.id, partial(fenced, now=now, kill_at=kill_at), now)
        # An expired lease counts with its full length, because a renewal would restart it.
        remaining = [
            lease.stop_after - age if age < lease.stop_after else lease.stop_after
            for lease in self._list_valid()
        ]
        return now + min(remaining) if remaining else None

    async def run(self) -> None:
        """Keep the file up to date, until cancelled.  An outdated file only ends a lease sooner."""
        while True:
            await self._save_wakeup.wait()
            leases = self._leases
            renewed_at = self.renewed_at
            write = partial(
                write_leases, self._disk, self._cluster_id, leases, renewed_at, self._origin
            )
            try:
                await self._disk.run(partial(write, fence_ids=self.fence_ids))
            except OSError as error:
                log.warning(
                    "could not write the leases of this node's slots to the disk",
                    extra={"reason": str(error)},
                )
            else:
                self.saved_at = renewed_at
                self._saved_leases = leases
                self.on_change()


def _get_home_label(spec: ServiceSpec, slot: int) -> str:
    return home_label(*home_slot(spec.labels, spec.name, slot))
