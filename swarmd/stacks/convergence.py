"""When a command on a single service stops waiting, by the verdict of `progress`.

It differs from a deployment where scripts for Docker expect that.  A first version counts as soon as
its tasks run, an update is followed to its end, and tasks may wait for a node without a limit.
"""

import msgspec

from swarmd.dispatcher.control.restart import given_up_task
from swarmd.dispatcher.control.slots import current_tasks
from swarmd.model.base import docker_name
from swarmd.model.ids import Version
from swarmd.model.sameness import is_same_work
from swarmd.model.service import Awaited, Service
from swarmd.ports import Timestamp
from swarmd.stacks.progress import Judge, Progress, State
from swarmd.store.view import View


class Convergence(msgspec.Struct, frozen=True, kw_only=True, rename=docker_name):
    """The answer to a client that waits for one service."""

    #: never RECOVERING
    state: State
    #: what it does now, or why it has failed
    text: str
    #: the state is that of the version to which a rollback has returned
    is_rolled_back: bool
    #: of the current spec
    version: int = 0
    #: a client has asked for other tasks than those of the version that the caller waits for
    is_superseded: bool = False


def judge_convergence(view: View, service: Service, now: Timestamp, since: int = 0) -> Convergence:
    """Judge the service's current version.  `since` is the one that the caller saw last."""
    is_superseded = _is_superseded(view, service, since)
    status = service.update_status
    is_rolled_back = False
    if status and status.state.is_rollback:
        is_rolled_back = not (status.state.is_under_way or status.state.is_paused)
    if is_rolled_back:
        service = msgspec.structs.replace(service, update_status=None)
    progress = Judge(view, now).of(service)
    state = _decide(view, service, progress)
    text = progress.cause or progress.text
    if state is State.FAILED and given_up_task(view, service):
        text += ", and its restart policy allows no other"
    return Convergence(
        state=state,
        text=text,
        is_rolled_back=is_rolled_back,
        version=service.spec_version,
        is_superseded=is_superseded,
    )


def _is_superseded(view: View, service: Service, since: int) -> bool:
    """A rollback leads to a lower version.  One that is no longer stored has left no task."""
    if not 0 < since < service.spec_version:
        return False
    seen = view.stored_spec(service.id, Version(since))
    return seen is None or not is_same_work(seen.spec, view.spec(service))


def _decide(view: View, service: Service, progress: Progress) -> State:
    status = service.update_status
    if progress.is_stopped or (status and status.awaits is Awaited.PROMOTION):
        return State.WAITING
    if status and (status.state.is_paused or status.awaits is Awaited.RESUME):
        return State.FAILED
    if status and status.state.is_under_way:
        return State.WORKING  # after a failure, its failure action is still to come
    tasks = current_tasks(view, service)
    slots = view.scaled_spec(service).slots
    wanted = [task for task in tasks if task.is_expected]
    if progress.has_failed:
        is_blocked = not progress.task_id and not all(task.is_running for task in wanted)
        return State.WORKING if is_blocked else State.FAILED
    # A global service needs a node, and the leader may not have stopped surplus replicas yet.
    is_scaled = bool(tasks) if slots is None else len({task.slot for task in wanted}) <= slots
    has_arrived = progress.state is State.DONE or progress.has_started
    return State.DONE if has_arrived and is_scaled else State.WORKING
