"""Applies an action's outcome to the observed and stored state of its task.

An *action* is one step for a task, such as creating its container, and `task.next_step` chooses it.
The *outcome* is how that step has ended.  This module does no I/O.  A task's state is a `Local`:
its `sighting` is the last inspection of the container, and its `memory` is what is saved on disk.
Setting `sighting` to None makes the agent inspect the container again.  An engine error ends a task
only if it concerns the task itself: its image, its mounts or its start.  A failed inspection, kill
or removal is retried with backoff.
"""

import re
from typing import assert_never

import msgspec

from swarmd.agent.actions import (
    Action,
    AwaitNetworks,
    Blocked,
    BringFiles,
    Create,
    Created,
    Done,
    DrainConnections,
    FilesReady,
    HookPrepared,
    HookSeen,
    Inspected,
    Kill,
    Lost,
    NetworksReady,
    Outcome,
    Pull,
    Pulled,
    Refused,
    Remove,
    Signal,
    Start,
)
from swarmd.agent.hooks import after_hook
from swarmd.agent.local import Image, Local, Memory, Sighting
from swarmd.agent.statuses import ended, with_memory, with_status
from swarmd.agent.task import KILL_AGAIN, Rules, is_alive, is_going
from swarmd.model.labels import TASK_ID_LABEL
from swarmd.model.spec import SECOND
from swarmd.model.task import TaskState, TaskStatus
from swarmd.ports import Container, Timestamp
from swarmd.wire.container import CLUSTER_LABEL

#: The upper limit of the backoff for a failing action.
_MAX_RETRY_INTERVAL = 30 * SECOND
_MAX_BACKOFF_DOUBLINGS = 10
_BLOCKED_RETRY_INTERVAL = 2 * SECOND

#: A task's message while no manager provides its files, for example after a reboot.
WAITING_FOR_FILES = "waiting for a manager: it has the secrets and configs of this task"

#: Matches the engine's errors "No such image: …" and "image with reference … was found but does not
#: provide the specified platform".
_IMAGE_ERROR = re.compile(r"\bimage\b(?!-)", re.IGNORECASE)

_ABSENT = Sighting(container=None)


def after(local: Local, action: Action, outcome: Outcome, *, now: Timestamp, rules: Rules) -> Local:
    """Return the task's state after `action` has ended with `outcome`."""
    if isinstance(action, DrainConnections):
        return _finish_drain(local, outcome, now)
    changes: dict[str, object]
    match outcome:
        case Refused() | Lost() | Blocked():
            return _handle_failure(local, action, outcome, now)
        case Pulled():
            changes = _changes_after_pull(local, outcome) | {"image_id": outcome.image_id}
        case NetworksReady(networks=networks):
            changes = {"networks": networks}
        case FilesReady(files_at=files_at):
            changes = {"files_at": files_at}
        case Created(lost_image=lost_image):
            local = with_memory(local, warnings=outcome.warnings)
            changes = _changes_after_create(local, outcome)
            changes["lost_image"] = lost_image or local.lost_image
        case Inspected(container=container):
            changes = _changes_after_inspect(local, container, rules)
        case HookPrepared() | HookSeen():
            local = after_hook(local, outcome)
            changes = {}
        case Done():
            changes = _changes_after_success(local, action, now)
        case _:
            assert_never(outcome)
    return msgspec.structs.replace(local, failures=0, **changes)


def _handle_failure(
    local: Local, action: Action, outcome: Refused | Lost | Blocked, now: Timestamp
) -> Local:
    if isinstance(outcome, Blocked):
        if local.state is TaskState.STARTING:  # its lease may have ended it meanwhile
            status = TaskStatus(state=local.state, message=outcome.summary, err=outcome.message)
            local = with_status(local, status)
        return msgspec.structs.replace(local, retry_at=now + _BLOCKED_RETRY_INTERVAL)
    if isinstance(outcome, Refused):
        return _handle_refusal(local, action, outcome, now)
    return _handle_lost_call(local, action, outcome, now)


def _changes_after_pull(local: Local, pulled: Pulled) -> dict[str, object]:
    """Return the fields that a pull changes.

    A failed pull does not reject the task.  The create decides that, because an image of that name
    may exist locally.
    """
    if pulled.image_id:
        return {"image": Image.TRIED}
    if local.image is Image.STALE and not pulled.is_late:
        # The tag was pulled.  If that did not bring the wanted digest, the digest is pulled next.
        return {"image": Image.TRIED if pulled.digest == local.digest else Image.MISSING}
    if local.digest and (pulled.error or pulled.is_late):
        # The registry no longer has the digest, or is unreachable: fall back to the tag.
        return {"digest": "", "lost_image": local.digest, "image": Image.ASSUMED}
    image = Image.ASSUMED if pulled.is_late else Image.TRIED
    return {"image": image, "pull_error": pulled.error}


def _changes_after_create(local: Local, created: Created) -> dict[str, object]:
    # Infer the state from the engine's response; an inspection would cost a call per task.
    container = Container(
        id=created.container_id,
        name="",
        labels={},
        status="created",
        has_hosts_file=created.has_hosts_file,
    )
    spec = local.spec.task_template.container_spec
    if spec is not None and spec.stop_signal:
        container = msgspec.structs.replace(container, stop_signal=spec.stop_signal)
    return {
        "memory": _update_memory(local, container_id=container.id),
        "sighting": Sighting(container=container),
        "conflict": "",
        "is_doubtful": False,
        "is_unstarted": True,
        "is_cut_off": False,
        "start_error": "",
        # The image exists now.  If it is deleted with the container before the start, it is pulled
        # again.
        "image": Image.ASSUMED,
    }


def _changes_after_inspect(
    local: Local, container: Container | None, rules: Rules
) -> dict[str, object]:
    recorded_id = local.memory.container_id
    if container is None or not is_of(container, local, rules):
        changes: dict[str, object] = {
            "sighting": _ABSENT,
            "is_name_foreign": container is not None,
        }
        if local.state.rank < TaskState.STARTING.rank or local.is_unstarted:
            # The container never ran, so another may be created in its place, under a new id.
            changes["memory"] = _update_memory(local, container_id="")
        return changes
    has_ended = not is_alive(container) and container.status != "created"
    may_lack_networks = container.status == "created" and len(local.task.attachments) > 1
    is_down = has_ended or bool(local.start_error or container.error)
    is_removed_before_start = is_going(container) and not container.started_at
    is_unstarted = container.status == "created" or is_removed_before_start
    return {
        "sighting": Sighting(container=container),
        "memory": _update_memory(local, container_id=container.id),
        "conflict": "",
        "is_name_foreign": False,
        "is_doubtful": not recorded_id and may_lack_networks,
        "is_cut_off": local.is_cut_off and is_down,
        "is_unstarted": is_unstarted,
    }


def is_of(container: Container, local: Local, rules: Rules) -> bool:
    """Return whether a container belongs to this task, judging by its labels and the recorded id."""
    labels = container.labels
    return (
        labels.get(TASK_ID_LABEL) == local.task.id
        and labels.get(CLUSTER_LABEL) == rules.cluster_id
        and local.memory.container_id in ("", container.id)
    )


def is_in_vain(local: Local, action: Action) -> bool:
    """Return whether to cancel a running action because its task is no longer wanted."""
    if isinstance(action, Pull | AwaitNetworks | BringFiles):
        return not local.is_wanted
    # Draining is pointless if the task is unassigned (condemned), so that its container is removed
    # by force, or if its lease has expired (fenced), so that it must stop at once.
    is_fenced = bool(local.memory.stopping and local.memory.stopping.is_fenced)
    return isinstance(action, DrainConnections) and (local.is_condemned or is_fenced)


def _finish_drain(local: Local, outcome: Outcome, now: Timestamp) -> Local:
    """Mark the task as drained, whatever the outcome, so that its stop waits no longer."""
    stopping = local.memory.stopping
    if stopping is None or stopping.is_fenced:
        return local
    skips_delay = isinstance(outcome, Done) and outcome.skips_signal_delay
    signal_at = now if skips_delay else max(now, stopping.signal_at)
    grace = stopping.kill_at - stopping.signal_at
    stopping = msgspec.structs.replace(
        stopping, is_led_away=True, signal_at=signal_at, kill_at=signal_at + grace
    )
    return msgspec.structs.replace(local, memory=_update_memory(local, stopping=stopping))


def _changes_after_success(local: Local, action: Action, now: Timestamp) -> dict[str, object]:
    """Return the fields that a `Done` outcome changes.

    After a start, signal or kill, the container must be inspected again.  After a removal it is
    known to be gone.
    """
    stopping = local.memory.stopping
    match action:
        case Start():
            return {"sighting": None, "is_unstarted": False}
        case Signal() if stopping is not None:
            stopping = msgspec.structs.replace(stopping, is_signalled=True)
        case Kill() if stopping is not None:
            stopping = msgspec.structs.replace(
                stopping, is_signalled=True, kill_at=now + KILL_AGAIN
            )
        case Remove():
            memory = _update_memory(local, container_id="")
            return {"sighting": _ABSENT, "memory": memory, "is_doubtful": False}
        case _:
            pass
    return {"sighting": None, "memory": _update_memory(local, stopping=stopping)}


def _handle_refusal(local: Local, action: Action, refused: Refused, now: Timestamp) -> Local:
    """Apply an engine error: reject the task if it is at fault, or else prepare the next step."""
    match action:
        case Create() if refused.status == 409 and "already in use" in refused.message:
            local = msgspec.structs.replace(local, conflict=refused.message, sighting=None)
            return _schedule_retry(local, now)
        case Create() if _is_missing_image(refused) and local.image is not Image.TRIED:
            should_pull_tag_first = local.digest and local.image is not Image.MISSING
            image = Image.STALE if should_pull_tag_first else Image.MISSING
            return msgspec.structs.replace(local, image=image, failures=0)
        case Create() | AwaitNetworks() | BringFiles():
            is_due_to_pull = local.pull_error and _is_missing_image(refused)
            detail = f" (not pulled: {local.pull_error})" if is_due_to_pull else ""
            return ended(local, TaskState.REJECTED, refused.message + detail)
        case Start():
            # This is the task's fault, unless an inspection shows the container being removed.
            return msgspec.structs.replace(
                local, sighting=None, start_error=refused.message, failures=0
            )
        case Signal():
            # The engine does not know the signal; the container is killed at the deadline.
            return msgspec.structs.replace(
                local, failures=0, **_changes_after_success(local, action, now)
            )
    return _schedule_retry(msgspec.structs.replace(local, sighting=None), now)


def _is_missing_image(refused: Refused) -> bool:
    """Return whether the error means that no local image fits.  A missing network is a 404 too."""
    return refused.status == 404 and _IMAGE_ERROR.search(refused.message) is not None


def _handle_lost_call(local: Local, action: Action, lost: Lost, now: Timestamp) -> Local:
    """Retry an unanswered action, and forget the container's state if it may have changed."""
    if isinstance(action, BringFiles | Pull) and local.is_wanted:
        message = lost.message if isinstance(action, Pull) else WAITING_FOR_FILES
        local = with_status(local, TaskStatus(state=local.state, message=message))
    if not isinstance(action, Pull | AwaitNetworks | BringFiles):
        local = msgspec.structs.replace(local, sighting=None)
    if isinstance(action, Start):
        local = msgspec.structs.replace(local, is_unstarted=False)
    if isinstance(action, Create):
        # Before the next attempt, the node may have recreated its networks or lost the files.
        local = msgspec.structs.replace(local, networks=None, files_at="")
    return _schedule_retry(local, now)


def _schedule_retry(local: Local, now: Timestamp) -> Local:
    """Schedule a retry with exponential backoff."""
    doublings = min(local.failures, _MAX_BACKOFF_DOUBLINGS)
    pause = min(SECOND * 2**doublings, _MAX_RETRY_INTERVAL)
    return msgspec.structs.replace(local, failures=local.failures + 1, retry_at=now + pause)


def _update_memory(local: Local, **changes: object) -> Memory:
    return msgspec.structs.replace(local.memory, **changes)
