"""Changes a task's status.  The state only ever advances.

Each function takes a `Local`, which is this node's state for one task, and changes nothing in
place.  The status is in `Local.memory`, the part of that state which is saved on disk.
"""

import re
from collections.abc import Sequence

import msgspec

from swarmd.agent.local import Local, Memory
from swarmd.model.task import EXITED, ContainerStatus, Task, TaskState, TaskStatus, WrittenMount
from swarmd.ports import Container, Timestamp

UNHEALTHY = "dockerexec: unhealthy container"
#: Matches a word that contains a digit, such as a time, a counter or a request id.
_NUMBERED = re.compile(r"\w*\d\w*")


def at_least(local: Local, state: TaskState, message: str) -> Local:
    """Return the task advanced to `state`, unless it has already reached that state."""
    if local.state.rank >= state.rank:
        return local
    return with_status(local, TaskStatus(state=state, message=message))


def ended(local: Local, state: TaskState, err: str, container: Container | None = None) -> Local:
    """Return the task marked failed or rejected, with `err` as the reason.  Its message is kept."""
    previous = local.memory.status
    container_status = previous.container
    if container is not None:
        output = ""
        if err.endswith(UNHEALTHY):
            failed_output = local.memory.stopping.health_output if local.memory.stopping else ""
            output = failed_output or container.health_output
        container_status = ContainerStatus(
            container_id=container.id, exit_code=container.exit_code, health_output=output
        )
    elif container_status is not None:
        container_status = msgspec.structs.replace(container_status, pid=0)
    return with_status(
        local,
        TaskStatus(state=state, message=previous.message, err=err, container=container_status),
    )


def note_exit(local: Local) -> Local:
    """Mark the task unready if it has exited while its engine is down and cannot confirm that."""
    if not local.is_cut_off or local.exit_code is None or local.state is not TaskState.RUNNING:
        return local
    status = msgspec.structs.replace(local.memory.status, is_unready=True, err=EXITED)
    return with_status(local, status)


def with_status(local: Local, status: TaskStatus) -> Local:
    """Return the task with a new status.

    The task is unchanged if the state would go back, or if only the timestamp differs.
    """
    previous = local.memory.status
    if status.state.rank < previous.state.rank:
        return local
    if status.state.is_terminal and (problem := local.memory.pre_stop.problem):
        status = msgspec.structs.replace(status, message=problem, err=status.err or problem)
    if warnings := local.memory.warnings or previous.warnings:
        status = msgspec.structs.replace(status, warnings=warnings)
    if previous.written:
        status = msgspec.structs.replace(status, written=previous.written)
    if msgspec.structs.replace(status, timestamp=previous.timestamp) == previous:
        return local
    return with_memory(local, status=status)


def with_written(local: Local, written: Sequence[WrittenMount]) -> Local:
    """Return the task with further mounts to which it has written."""
    status = local.memory.status
    merged = tuple(dict.fromkeys((*status.written, *written)))
    return with_memory(local, status=msgspec.structs.replace(status, written=merged))


def stamped(local: Local, before: TaskStatus, now: Timestamp) -> TaskStatus:
    """Return the task's new status with a timestamp, and with its run time if it has just ended.

    The run time is the shorter of two measures, because each can only be too long.  The time since
    RUNNING includes the agent's delay in noticing the end.  The container's lifetime includes the
    time that it took to become healthy.
    """
    status = msgspec.structs.replace(local.memory.status, timestamp=now)
    is_still_starting = before.state is TaskState.STARTING and status.state is TaskState.STARTING
    if is_still_starting and before.container:  # only the result of a check has changed
        return msgspec.structs.replace(status, timestamp=before.timestamp)
    if before.state is not TaskState.RUNNING:
        return status
    if not status.state.is_terminal:  # the timestamp stays the time at which the task began to run
        return msgspec.structs.replace(status, timestamp=before.timestamp)
    container = local.container
    lifetime = container.finished_at - container.started_at if container else 0
    durations = (duration for duration in (now - before.timestamp, lifetime) if duration > 0)
    return msgspec.structs.replace(status, ran_for=min(durations, default=0))


def not_behind(memory: Memory | None, task: Task) -> Memory:
    """Return the task's `Memory`, advanced to the manager's status if that is further along.

    The manager's status also wins if it shows a failed probe, which the previous swarmd process has
    reported but had no time to save.
    """
    if memory is None:
        return Memory(task_id=task.id, status=task.status)
    is_undecided = memory.readiness is None and memory.status.state is task.state
    has_missed_failure = is_undecided and task.status.fails_probe and not memory.status.is_unready
    if task.state.rank > memory.status.state.rank or has_missed_failure:
        return msgspec.structs.replace(memory, status=task.status, readiness=None)
    return memory


def with_memory(local: Local, **changes: object) -> Local:
    """Return the task with these fields of its `Memory` replaced."""
    memory = msgspec.structs.replace(local.memory, **changes)
    return msgspec.structs.replace(local, memory=memory)


def choose_health_output(local: Local, container: Container) -> str:
    """Return the health check output to report.

    Each change costs a commit, so the old output is kept if only numbers in it have changed.
    """
    reported = local.memory.status.container
    old = reported.health_output if reported else ""
    new = container.health_output
    has_other_words = _NUMBERED.sub("0", new) != _NUMBERED.sub("0", old)
    return new if new and has_other_words else old
