"""Decides when a command such as `service update` stops waiting for its service.

The decision builds on `progress`, which judges the services of a deployment.  It differs in three
ways, because scripts written for Docker expect them: a new service succeeds as soon as its tasks
run, an update is followed to its end, and tasks may wait for a node without a time limit.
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

    #: The state of the service, which is never RECOVERING.
    state: State
    #: What the service does now, or why it has failed.
    text: str
    #: Whether a rollback has finished. `state` then describes the version that it restored.
    is_rolled_back: bool
    #: The version of the current spec.
    version: int = 0
    #: Whether a client has since replaced the awaited version with one that needs other tasks.
    is_superseded: bool = False
    #: The engines' warnings about the containers of the current version, each once.
    engine_warnings: tuple[str, ...] = ()


def judge_convergence(view: View, service: Service, now: Timestamp, since: int = 0) -> Convergence:
    """Judge the service's current version.  `since` is the version that the caller saw last."""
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
        engine_warnings=progress.engine_warnings,
    )


def _is_superseded(view: View, service: Service, since: int) -> bool:
    """Whether a later version needs other tasks than the version `since`.

    A rollback does not count, because it leads to a lower version. A version that is no longer
    stored has no tasks left, so it counts as superseded.
    """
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
        return State.WORKING  # if a task has failed, the update has yet to pause or roll back
    tasks = current_tasks(view, service)
    slots = view.scaled_spec(service).slots
    expected_tasks = [task for task in tasks if task.is_expected]
    if progress.has_failed:
        is_blocked = not progress.task_id and not all(task.is_running for task in expected_tasks)
        return State.WORKING if is_blocked else State.FAILED
    # A global service needs a node, and the leader may not have stopped surplus replicas yet.
    is_scaled = (
        bool(tasks) if slots is None else len({task.slot for task in expected_tasks}) <= slots
    )
    has_arrived = progress.state is State.DONE or progress.has_started
    return State.DONE if has_arrived and is_scaled else State.WORKING
