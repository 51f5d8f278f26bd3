"""Applies an action's outcome to the observed and stored state of its task.

The pure counterpart of `task.next_step`.  An engine error ends a task only if it concerns the task
itself: its image, its mounts or its start.  A failed inspection, kill or removal is retried with
backoff.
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
from swarmd.agent.statuses import ended, with_status
from swarmd.agent.task import KILL_AGAIN, Rules, is_alive, is_going
from swarmd.model.labels import TASK_ID_LABEL
from swarmd.model.spec import SECOND
from swarmd.model.storage.writers import WAITING_FOR_WRITER
from swarmd.model.task import TaskState, TaskStatus
from swarmd.ports import Container, Timestamp
from swarmd.wire.container import CLUSTER_LABEL

#: Longest pause between two tries of an action that fails.
_LONGEST_PAUSE = 30 * SECOND
_BLOCKED_RETRY_INTERVAL = 2 * SECOND

#: A task's message while no manager provides its files, for example after a reboot.
WAITING_FOR_FILES = "waiting for a manager: it has the secrets and configs of this task"

#: "No such image: …", "image with reference … was found but does not provide the specified platform".
_NAMES_IMAGE = re.compile(r"\bimage\b(?!-)", re.IGNORECASE)

_ABSENT = Sighting(container=None)


def after(local: Local, action: Action, outcome: Outcome, *, now: Timestamp, rules: Rules) -> Local:
    """The task once `action` has ended with `outcome`."""
    if isinstance(action, DrainConnections):
        return _drained(local, now)
    change: dict[str, object]
    match outcome:
        case Refused() | Lost() | Blocked():
            return _not_done(local, action, outcome, now)
        case Pulled():
            change = _pulled(local, outcome) | {"image_id": outcome.image_id}
        case NetworksReady(networks=networks):
            change = {"networks": networks}
        case FilesReady(files_at=files_at):
            change = {"files_at": files_at}
        case Created(container_id=container_id, lost_image=lost):
            change = _created(local, container_id) | {"lost_image": lost or local.lost_image}
        case Inspected(container=container):
            change = _inspected(local, container, rules)
        case HookPrepared() | HookSeen():
            local, change = after_hook(local, outcome), {}
        case Done():
            change = _done(local, action, now)
        case _:
            assert_never(outcome)
    return msgspec.structs.replace(local, failures=0, **change)


def _not_done(
    local: Local, action: Action, outcome: Refused | Lost | Blocked, now: Timestamp
) -> Local:
    if isinstance(outcome, Blocked):
        if local.state is TaskState.STARTING:  # its lease may have ended it meanwhile
            status = TaskStatus(state=local.state, message=WAITING_FOR_WRITER, err=outcome.message)
            local = with_status(local, status)
        return msgspec.structs.replace(local, retry_at=now + _BLOCKED_RETRY_INTERVAL)
    if isinstance(outcome, Refused):
        return _refused(local, action, outcome, now)
    return _lost(local, action, outcome, now)


def _pulled(local: Local, pulled: Pulled) -> dict[str, object]:
    """The create decides, as an image of that name may be here."""
    if pulled.image_id:
        return {"image": Image.TRIED}
    if local.image is Image.STALE and not pulled.is_late:
        return {"image": Image.TRIED if pulled.digest == local.digest else Image.MISSING}
    if local.digest and (pulled.error or pulled.is_late):
        # The registry has it no more, or is away: the name alone has to do.
        return {"digest": "", "lost_image": local.digest, "image": Image.ASSUMED}
    image = Image.ASSUMED if pulled.is_late else Image.TRIED
    return {"image": image, "pull_error": pulled.error}


def _created(local: Local, container_id: str) -> dict[str, object]:
    # What the engine just said of it; a look of its own would cost a call per task.
    seen = Container(id=container_id, name="", labels={}, status="created")
    spec = local.spec.task_template.container_spec
    if spec is not None and spec.stop_signal:
        seen = msgspec.structs.replace(seen, stop_signal=spec.stop_signal)
    return {
        "memory": _remembering(local, container_id=container_id),
        "sighting": Sighting(container=seen),
        "conflict": "",
        "is_doubtful": False,
        "is_unstarted": True,
        "is_cut_off": False,
        "start_error": "",
        # It was there.  If both are removed before the start, it is pulled again.
        "image": Image.ASSUMED,
    }


def _inspected(local: Local, container: Container | None, rules: Rules) -> dict[str, object]:
    known = local.memory.container_id
    if container is None or not is_of(container, local, rules):
        change: dict[str, object] = {
            "sighting": _ABSENT,
            "is_name_foreign": container is not None,
        }
        if local.state.rank < TaskState.STARTING.rank or local.is_unstarted:
            # It never ran, so another may be made in its place, under a new id.
            change["memory"] = _remembering(local, container_id="")
        return change
    has_ended = not is_alive(container) and container.status != "created"
    is_half_made = container.status == "created" and len(local.task.attachments) > 1
    return {
        "sighting": Sighting(container=container),
        "memory": _remembering(local, container_id=container.id),
        "conflict": "",
        "is_name_foreign": False,
        "is_doubtful": not known and is_half_made,
        "is_cut_off": local.is_cut_off
        and (has_ended or bool(local.start_error or container.error)),
        "is_unstarted": container.status == "created"
        or (is_going(container) and not container.started_at),
    }


def is_of(container: Container, local: Local, rules: Rules) -> bool:
    """Whether a container is this task's: by the labels it was made with, and the recorded id."""
    labels = container.labels
    return (
        labels.get(TASK_ID_LABEL) == local.task.id
        and labels.get(CLUSTER_LABEL) == rules.cluster_id
        and local.memory.container_id in ("", container.id)
    )


def is_in_vain(local: Local, action: Action) -> bool:
    """Whether to cancel a running action because its task is no longer wanted."""
    if isinstance(action, Pull | AwaitNetworks | BringFiles):
        return not local.is_wanted
    # Neither a forced removal nor an expired lease waits for traffic.
    is_fenced = bool(local.memory.stopping and local.memory.stopping.is_fenced)
    return isinstance(action, DrainConnections) and (local.is_condemned or is_fenced)


def _drained(local: Local, now: Timestamp) -> Local:
    """However the wait has ended: a stop waits for nobody any longer."""
    stopping = local.memory.stopping
    if stopping is None or stopping.is_fenced:
        return local
    # What was waited for beyond the least pause is not taken off the grace.
    late = max(0, now - stopping.signal_at)
    stopping = msgspec.structs.replace(
        stopping,
        is_led_away=True,
        signal_at=stopping.signal_at + late,
        kill_at=stopping.kill_at + late,
    )
    return msgspec.structs.replace(local, memory=_remembering(local, stopping=stopping))


def _done(local: Local, action: Action, now: Timestamp) -> dict[str, object]:
    """A start, signal or kill makes the container unknown; a removal makes it absent."""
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
            memory = _remembering(local, container_id="")
            return {"sighting": _ABSENT, "memory": memory, "is_doubtful": False}
        case _:
            pass
    return {"sighting": None, "memory": _remembering(local, stopping=stopping)}


def _refused(local: Local, action: Action, refused: Refused, now: Timestamp) -> Local:
    match action:
        case Create() if refused.status == 409 and "already in use" in refused.message:
            local = msgspec.structs.replace(local, conflict=refused.message, sighting=None)
            return _later(local, now)
        case Create() if _misses_image(refused) and local.image is not Image.TRIED:
            is_known = local.digest and local.image is not Image.MISSING
            image = Image.STALE if is_known else Image.MISSING
            return msgspec.structs.replace(local, image=image, failures=0)
        case Create() | AwaitNetworks() | BringFiles():
            is_unpulled = local.pull_error and _misses_image(refused)
            why = f" (not pulled: {local.pull_error})" if is_unpulled else ""
            return ended(local, TaskState.REJECTED, refused.message + why)
        case Start():
            # The task's fault, unless the container is being removed: a look tells.
            return msgspec.structs.replace(
                local, sighting=None, start_error=refused.message, failures=0
            )
        case Signal():
            # A signal that the engine does not know: the deadline will end it.
            return msgspec.structs.replace(local, failures=0, **_done(local, action, now))
    return _later(msgspec.structs.replace(local, sighting=None), now)


def _misses_image(refused: Refused) -> bool:
    """Whether there is no image here that fits; a network that is missing is a 404 too."""
    return refused.status == 404 and _NAMES_IMAGE.search(refused.message) is not None


def _lost(local: Local, action: Action, lost: Lost, now: Timestamp) -> Local:
    """Nothing is known of the container, unless the action had nothing to do with it."""
    if isinstance(action, BringFiles | Pull) and local.is_wanted:
        message = lost.message if isinstance(action, Pull) else WAITING_FOR_FILES
        local = with_status(local, TaskStatus(state=local.state, message=message))
    if not isinstance(action, Pull | AwaitNetworks | BringFiles):
        local = msgspec.structs.replace(local, sighting=None)
    if isinstance(action, Start):
        local = msgspec.structs.replace(local, is_unstarted=False)
    if isinstance(action, Create):
        # By the next try the node's part of the networks may have been made anew, and the files
        # may have gone.
        local = msgspec.structs.replace(local, networks=None, files_at="")
    return _later(local, now)


def _later(local: Local, now: Timestamp) -> Local:
    """Try again, after a pause that doubles with each failure."""
    pause = min(SECOND << min(local.failures, 10), _LONGEST_PAUSE)
    return msgspec.structs.replace(local, failures=local.failures + 1, retry_at=now + pause)


def _remembering(local: Local, **changes: object) -> Memory:
    return msgspec.structs.replace(local.memory, **changes)
