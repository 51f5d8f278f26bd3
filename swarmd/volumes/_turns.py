"""Decides which operations wait for others, and for how long.  Pure.

An operation is a move, backup or restore of a replica's volumes.  A *home* is the node that has
those volumes.  An *undo* is the restore with which a rollback returns a stack to its data from
before a deployment.  It consists of one operation for each home.
"""

from swarmd.dispatcher.control.restart import may_run
from swarmd.model.cluster import HOUR
from swarmd.model.storage.homes import list_local_volumes
from swarmd.model.storage.operation import Action, Mode, Operation, Phase
from swarmd.model.storage.volumes import SHARED_HOME
from swarmd.ports import Timestamp
from swarmd.store.view import View
from swarmd.volumes._drain_attempts import is_drain_move
from swarmd.volumes.requests import WaitError

#: The longest that a deployment or a rollback waits for a home: two minutes.  A fail-over takes
#: less time.
_MAX_STACK_WAIT = HOUR // 30
_ACTION_ORDER = list(Action)


class TurnError(WaitError):
    """Another operation comes first."""


def make_wait_error(operation: Operation, other: Operation) -> WaitError:
    """Build the error with which an operation waits for `other`.

    The message names no other service, because users who may see only one stack read it too.
    """
    title = f"the {other.title}" if other.service == operation.service else "another operation"
    return TurnError(f"{title} comes first")


def priority_key(operation: Operation) -> tuple[bool, bool, int, Timestamp, str]:
    """Return the key that sorts operations in the order in which they advance."""
    return (
        not operation.is_under_way,
        not operation.is_requested,
        _ACTION_ORDER.index(operation.action),
        operation.queued_at,
        operation.id,
    )


def has_waited_too_long(view: View, operation: Operation, error: WaitError, now: Timestamp) -> bool:
    """Return whether to give up an operation that a release, a stopped stack or a drain waits for.

    Waiting for another operation does not count, because that operation will end.  What else an
    operation waits for, such as a home that is down, may never come.
    """
    if is_drain_move(view, operation):
        return operation.phase is Phase.QUEUED and not isinstance(error, TurnError)
    is_stuck = operation.phase in (Phase.QUEUED, Phase.ONLINE) and not isinstance(error, TurnError)
    return bool(operation.revision) and is_stuck and now - operation.since > _MAX_STACK_WAIT


def may_overtake(operation: Operation, running: Operation) -> bool:
    """Return whether a snapshot, or its restore, need not wait for an operation of its service."""
    if not operation.stays_on_node:
        return False
    if running.slot != operation.slot or running.action in (Action.PRUNE, Action.TRIAL):
        return True
    return operation.mode is Mode.LIVE and running.action in (Action.BACKUP, Action.EXPORT)


def check_removed_tasks(view: View, operation: Operation) -> None:
    """Raise TurnError while a removed service still stops on the volumes, as after a rename."""
    names = {volume.name for volume in operation.volumes}
    for task in view.tasks_on(operation.source).values():
        is_stopping = view.service(task.service_id) is None and may_run(view, task)
        if is_stopping and names & list_local_volumes(view.bound_spec_of(task)):
            raise TurnError("a task of a removed service is stopping on its volumes")


def check_undo(view: View, undo: Operation) -> None:
    """Raise TurnError while an undo must not enter its next phase.

    No home of the stack switches to its restored data until all of them can.
    """
    if undo.phase is Phase.QUEUED:
        # A service that the rollback has removed no longer counts as sharing the home, but its
        # tasks may still use the volumes.
        removed = (
            service_id
            for service_id in view.services_with_tasks()
            if view.service(service_id) is None
        )
        for task in (task for service_id in removed for task in view.tasks_of(service_id).values()):
            if (
                may_run(view, task)
                and view.bound_spec_of(task).labels.get(SHARED_HOME) == undo.service
            ):
                raise TurnError("a task of the later release is stopping")
    elif undo.ahead[:1] == (Phase.SWITCHING,):
        for other in view.operations().values():
            is_ready = other.holds_slot or other.phase is Phase.DONE
            if are_one_undo(undo, other) and not is_ready:
                raise TurnError("another home of its stack is not restored yet")


def are_one_undo(first: Operation, second: Operation) -> bool:
    """Return whether one rollback has queued both operations, which must not wait for each other."""
    is_same_rollback = first.revision == second.revision and first.queued_at == second.queued_at
    return first.is_undo and second.is_undo and is_same_rollback
