"""Cuts a task off from the network when its slot's lease ends, even if swarmd or the engine hangs.

A *slot* is one replica of a service.  Its *lease* is how long it may run without word from the
leader, who may start it on another node afterwards (see `leases`).  A *fence* is an nftables table
in the container's own namespace.  It drops every packet, even of open connections, unless an
element of a set lets it pass.  Each renewal of the lease rewrites that element with a new timeout.
So the kernel closes the fence by itself, and no process has to act.
"""

import logging
from collections.abc import Callable, Iterable, Mapping

from swarmd.agent.leases import LeaseKeeper
from swarmd.agent.local import Local
from swarmd.agent.presence import LocalContainer
from swarmd.agent.worker import Worker
from swarmd.lib.bell import Bell
from swarmd.model.ids import TaskID
from swarmd.model.settings import is_sticky
from swarmd.model.spec import SECOND
from swarmd.model.storage.homes import Lease
from swarmd.ports import Kernel, Timestamp

log = logging.getLogger(__name__)

_TABLE = "inet swarmd_fence"
_REMOVE_FENCE = f"add table {_TABLE}\ndelete table {_TABLE}\n"


def build_fence(open_for: int) -> str:
    """Build the nftables transaction that lets packets pass for `open_for` nanoseconds."""
    lines = [
        f"add table {_TABLE}",
        f"add set {_TABLE} lease {{ type nf_proto; flags timeout; }}",
        f"flush set {_TABLE} lease",
    ]
    if (seconds := open_for // SECOND) > 0:  # a timeout of 0 would never expire
        timeout = f"timeout {seconds}s"
        lines.append(f"add element {_TABLE} lease {{ ipv4 {timeout}, ipv6 {timeout} }}")
    for hook, device in (("input", "iif"), ("output", "oif")):
        lines += [
            f"add chain {_TABLE} {hook} {{ type filter hook {hook} priority 0; }}",
            f"flush chain {_TABLE} {hook}",
            f"add rule {_TABLE} {hook} {device} != lo meta nfproto != @lease drop",
        ]
    return "".join(f"{line}\n" for line in lines)


class Fences:
    """Tracks which containers have a fence, and for which lease it was written.  It does no I/O."""

    def __init__(self) -> None:
        #: the running containers; None until they have been inspected.  Containers of all services
        #: are tracked, because a task's spec may date from before its service became sticky (tied
        #: to the node that has its data)
        self.containers: Mapping[TaskID, LocalContainer] | None = None
        #: the tasks that may have a fence
        self._fenced: set[TaskID] = set()
        #: the id of each task's last fence, and when that closes
        self._written: dict[TaskID, tuple[str, Timestamp]] = {}

    def follow(self, containers: Iterable[LocalContainer]) -> None:
        """Update the tracked containers from the node's current list."""
        running = {
            container.task.id: container
            for container in containers
            if container.pid and not container.state.is_terminal
        }
        if self.containers is None:  # an earlier process may have fenced them
            self._fenced = {
                task_id
                for task_id, container in running.items()
                if is_sticky(container.spec.labels)
            }
        self._fenced &= running.keys()
        self._written = {key: fence for key, fence in self._written.items() if key in running}
        self.containers = running

    def note_write(
        self, task_id: TaskID, fence_id: str, closes_at: Timestamp, *, is_done: bool
    ) -> None:
        """Record an attempt to write a fence."""
        self._fenced.add(task_id)
        if is_done:
            self._written[task_id] = fence_id, closes_at

    def note_removal(self, task_id: TaskID) -> None:
        """Record that a task has no fence any more."""
        self._fenced.discard(task_id)
        self._written.pop(task_id, None)

    def has_fence(self, container: LocalContainer, fence_id: str, now: Timestamp) -> bool:
        """Return whether the container still has a usable fence of this lease, after a failed write.

        A fence that has closed is good enough only for a container that serves no traffic.
        """
        written_id, closes_at = self._written.get(container.task.id, ("", 0))
        return written_id == fence_id and (now < closes_at or not container.is_serving)

    def needs_removal(self, task_id: TaskID, list_tasks: Callable[[], Iterable[Local]]) -> bool:
        """Return whether to remove the fence of a task that has no lease.

        A stopping task keeps its fence, because its replacement may already run on another node.
        """
        return task_id in self._fenced and any(
            local.task.id == task_id and local.is_wanted and not local.memory.stopping
            for local in list_tasks()
        )


class FenceKeeper:
    """Keeps the fences of this node's containers in step with their leases.

    A lease is *confirmed* once it is on disk and all its containers have a fence.  The node's
    description tells the leader which leases are confirmed.  Until the containers have been
    inspected, the leases that the previous process confirmed stay confirmed.
    """

    def __init__(self, kernel: Kernel | None, leases: LeaseKeeper) -> None:
        self._kernel = kernel
        self._leases = leases
        self._fences = Fences()
        self._wakeup = Bell()
        leases.on_change = self._wakeup.ring
        #: the time of the last renewal that `run` has tried to write into all fences
        self._written_renewal: Timestamp = 0

    def is_renewed(self, renewed_at: Timestamp) -> bool:
        """Return whether writing this renewal has been attempted for all fences."""
        if not (self._kernel and self._leases.has_fences):
            return True
        return self._written_renewal >= renewed_at

    def follow(self, containers: Iterable[LocalContainer]) -> None:
        """Update the tracked containers, and schedule a check of their fences."""
        self._fences.follow(containers)
        self._wakeup.ring()

    async def run(
        self, worker: Worker, now: Callable[[], Timestamp], on_change: Callable[[], None]
    ) -> None:
        """Write the fences until cancelled, and call `on_change` when the confirmed leases change."""
        while self._kernel:
            await self._wakeup.wait()
            if self._fences.containers is None:
                continue
            confirmed_ids = self._leases.list_saved_fences()
            renewed_at = self._leases.renewed_at
            for task_id, container in self._fences.containers.items():
                lease = self._leases.find(container.spec, container.task.slot)
                if lease and lease.fence_id:
                    if not await self._renew(container, lease, now()):
                        confirmed_ids -= self._leases.list_fence_ids(lease)
                elif self._fences.needs_removal(task_id, worker.tasks):
                    await self._remove(container)
            self._written_renewal = renewed_at
            if self._leases.confirm(tuple(sorted(confirmed_ids))):
                on_change()

    async def _renew(self, container: LocalContainer, lease: Lease, now: Timestamp) -> bool:
        """Rewrite the container's fence, and return whether it has one for this lease."""
        closes_at = self._leases.find_end(lease)
        is_done = await self._write(container, build_fence(closes_at - now))
        self._fences.note_write(container.task.id, lease.fence_id, closes_at, is_done=is_done)
        return is_done or self._fences.has_fence(container, lease.fence_id, now)

    async def _remove(self, container: LocalContainer) -> None:
        if await self._write(container, _REMOVE_FENCE):
            self._fences.note_removal(container.task.id)

    async def _write(self, container: LocalContainer, transaction: str) -> bool:
        """Apply an nftables transaction in the container's namespace.

        Returns True if it succeeded or the process is gone.  The next renewal retries a failure.
        """
        assert self._kernel is not None
        try:
            await self._kernel.nft(transaction, pid=container.pid)
        except ProcessLookupError:
            return True
        except OSError as error:
            extra = {"task": container.task.id, "reason": str(error)}
            log.warning("could not write a task's fence, trying again", extra=extra)
            return False
        return True
