"""Queues the newest status of each task for the leader, and decides when to send them.

Rolling updates and clients wait for RUNNING, READY and final states, so these are urgent.  The other
states are only displayed, and go with the next report, within a second.  A status stays queued until
a manager acknowledges exactly that status.
"""

from collections.abc import Iterable

from swarmd.agent.assigned import SpecKey
from swarmd.model.assignment import FoundImage, StatusUpdate
from swarmd.model.ids import TaskID
from swarmd.model.task import TaskState, TaskStatus
from swarmd.ports import Timestamp


class Outbox:
    """The task statuses and image digests that no manager has acknowledged yet."""

    def __init__(self, patience: Timestamp) -> None:
        #: nanoseconds for which a non-urgent status may stay queued
        self._max_delay = patience
        self._statuses: dict[TaskID, TaskStatus] = {}
        #: digests and ids of images, which go along with the next report
        self._images: dict[SpecKey, FoundImage] = {}
        #: when the next report is due; None while nothing is queued
        self.due_at: Timestamp | None = None

    def put(
        self, task_id: TaskID, status: TaskStatus, now: Timestamp, *, more_start: bool = False
    ) -> None:
        """Queue a task's status, replacing any older one.

        `more_start` says that other tasks are starting on this node.  A RUNNING status then waits
        briefly, to share a report with their statuses.  Each report of a running task costs a
        commit, and changes the load balancers' tables on every node.
        """
        self._statuses[task_id] = status
        due_at = now if is_urgent(status.state) else now + self._max_delay
        if more_start and status.state is TaskState.RUNNING:
            due_at = now + self._max_delay // 4
        self.due_at = due_at if self.due_at is None else min(self.due_at, due_at)

    def found(self, version: SpecKey, digest: str = "", *, image_id: str = "") -> None:
        """Queue the digest that was pulled for a spec version, or else the id of its local image."""
        if digest or version not in self._images:
            service_id, spec_version = version
            self._images[version] = FoundImage(
                service_id=service_id, version=spec_version, digest=digest, image_id=image_id
            )

    def images(self) -> tuple[FoundImage, ...]:
        """Return the queued images.  They stay queued until acknowledged."""
        return tuple(self._images.values())

    def take(self, count: int) -> tuple[StatusUpdate, ...]:
        """Return up to `count` statuses, oldest first.  They stay queued until acknowledged."""
        oldest = list(self._statuses.items())[:count]
        return tuple(StatusUpdate(task_id=task_id, status=status) for task_id, status in oldest)

    def acknowledge(
        self, updates: Iterable[StatusUpdate], images: Iterable[FoundImage] = ()
    ) -> None:
        """Drop what a manager has received.  Statuses that changed meanwhile stay queued."""
        for image in images:
            version = (image.service_id, image.version)
            if self._images.get(version) == image:
                del self._images[version]
        for update in updates:
            if self._statuses.get(update.task_id) == update.status:
                del self._statuses[update.task_id]
        if not self._statuses:
            self.due_at = None

    def forget(self, task_id: TaskID) -> None:
        """Drop a task's queued status."""
        self._statuses.pop(task_id, None)
        if not self._statuses:
            self.due_at = None


def is_urgent(state: TaskState) -> bool:
    """Return whether to report this state at once, because the leader's next step depends on it."""
    return state in (TaskState.READY, TaskState.RUNNING) or state.is_terminal
