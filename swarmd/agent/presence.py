"""Tracks which tasks have a container on this node, for the overlay, mesh and resolver.

A container keeps its last known state while it is inspected again, so that an inspection does not
remove its network rules.
"""

import msgspec

from swarmd.agent.local import Local
from swarmd.agent.port_wait import list_awaited_ports
from swarmd.model.deployment.project import main_address
from swarmd.model.ids import TaskID
from swarmd.model.spec import ServiceSpec
from swarmd.model.task import Task, TaskState
from swarmd.ports import Container

_PRESENT_STATUSES = ("created", "running", "paused", "restarting")


class LocalContainer(msgspec.Struct, frozen=True, kw_only=True):
    """A task's container on this node, created or running."""

    task: Task
    spec: ServiceSpec
    container_id: str
    #: the id of the container's process, or 0 until it runs
    pid: int
    #: the observed state, which may be newer than the manager's in `task.status`
    state: TaskState
    #: whether the task is RUNNING and not being stopped, so that it may get traffic
    is_serving: bool
    #: whether its readiness probe fails or it is paused, which unlike a stop may be temporary
    is_unready: bool = False
    is_paused: bool = False
    #: the address that probes connect to
    address: str = ""
    #: the ports that the task still waits for; see `port_wait`
    awaited_ports: tuple[int, ...] = ()


class Presence:
    """The task containers on this node, and whether they changed since `taken` returned them."""

    def __init__(self) -> None:
        self._containers: dict[TaskID, LocalContainer] = {}
        self._is_changed = True

    def show(self, local: Local) -> None:
        """Update the entry for a task's container from the task's current state."""
        # While an inspection is pending, the entry stays, but the task may stop getting traffic.
        if local.sighting is None:
            previous = self._containers.get(local.task.id)
            if previous is not None and previous.is_serving and not _is_serving(local):
                self._put(msgspec.structs.replace(previous, is_serving=False, state=local.state))
            return
        container = local.sighting.container
        if container is None or container.status not in _PRESENT_STATUSES:
            self.hide(local.task.id)
            return
        entry = LocalContainer(
            task=local.task,
            spec=local.spec,
            container_id=container.id,
            pid=container.pid,
            state=local.state,
            is_serving=_is_serving(local),
            is_unready=local.memory.status.is_unready,
            is_paused=container.status == "paused",
            address=_choose_probe_address(local, container),
            awaited_ports=list_awaited_ports(local),
        )
        self._put(entry)

    def _put(self, entry: LocalContainer) -> None:
        if self._containers.get(entry.task.id) != entry:
            self._containers[entry.task.id] = entry
            self._is_changed = True

    def hide(self, task_id: TaskID) -> None:
        """Remove the entry of a task that no longer has a container."""
        if self._containers.pop(task_id, None) is not None:
            self._is_changed = True

    def taken(self) -> tuple[LocalContainer, ...] | None:
        """Return all containers and reset the change flag; None if nothing has changed."""
        if not self._is_changed:
            return None
        self._is_changed = False
        return tuple(self._containers.values())


def _choose_probe_address(local: Local, container: Container) -> str:
    """Return the container's address in the service's first cluster network, or else in any.

    The loopback address is the last resort, because a server that listens only there would pass
    the probe although no client can reach it.
    """
    main = main_address(local.task, local.spec)
    candidates = (main, *sorted(container.addresses.values()))
    return next((address for address in candidates if address), "127.0.0.1")


def _is_serving(local: Local) -> bool:
    is_running = local.state is TaskState.RUNNING and local.exit_code is None
    return is_running and local.is_wanted and local.memory.stopping is None
