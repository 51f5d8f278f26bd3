"""Decides the writes that take a handover from one stage to the next.

A handover is either a take-over, which moves a project and its data from Docker Compose to the
swarm, or a hand-back, which returns them. `record.id` is the stack's name, and only a take-over has
a `record.order`. docs/design/take-over.md describes the stages. This module does no I/O.
"""

from collections.abc import Container, Iterator, Sequence

from msgspec.structs import replace

from swarmd.api.access.ownership import stack_of
from swarmd.api.writes.expired import remove_members
from swarmd.dispatcher.control.slots import PLACED
from swarmd.dispatcher.control.versions import canary_share
from swarmd.errors import PreconditionError
from swarmd.model.names import APP_RECORD_LABEL
from swarmd.model.service import Order
from swarmd.model.settings import is_one_off
from swarmd.model.storage.handover import Handover, Stage
from swarmd.model.storage.operation import Action
from swarmd.model.task import Task
from swarmd.ports import Timestamp
from swarmd.stacks.branches import add_suspensions
from swarmd.stacks.content import REMOVE, forked, members
from swarmd.stacks.recording import Author, recorded
from swarmd.store.entry import Change, Delete, Kind, PutHandover, PutOperation, PutService
from swarmd.store.view import View
from swarmd.store.volume_records import find_record_on, list_kept_mounts
from swarmd.volumes.lookups import absence, name_of
from swarmd.volumes.take_over.records import Ownership

#: The operations that replace a service's volumes.
_SWITCHING = (Action.MOVE, Action.RESTORE, Action.IMPORT)


def enter(view: View, record: Handover, stage: Stage, now: Timestamp) -> list[Change]:
    """Return the changes that begin a stage."""
    changes: list[Change] = [PutHandover(record=replace(record, stage=stage, since=now))]
    if record.plan_id in view.plans() and not stage.is_before_commit:
        changes.append(Delete(kind=Kind.PLAN, id=record.plan_id))
    return changes


def revert(view: View, record: Handover, error: str, now: Timestamp) -> list[Change]:
    """Give a handover up.  The tasks that a hand-back has stopped start again at once."""
    services = (view.service_named(name) for group in record.services for name in group)
    return [
        *(
            PutService(record=service.resume())
            for service in services
            if service and service.is_stopped
        ),
        *enter(view, replace(record, error=error), Stage.REVERTING, now),
    ]


def abandon(view: View, record: Handover, error: str, now: Timestamp) -> list[Change]:
    """End a handover whose node is gone, or may have got further than the record says."""
    if record.stage is Stage.STARTING:
        return enter(view, replace(record, error="" if record.order else error), Stage.DONE, now)
    changes = revert(view, record, record.error or error, now)
    after = forked(view, changes, now)
    reverted = replace(after.handovers()[record.id], revert_error=error)
    return [*changes, *enter(after, reverted, Stage.REVERTED, now)]


def claim_data(view: View, record: Handover, now: Timestamp) -> list[Change]:
    """Record the volumes that a take-over has filled as current, and bind the services there."""
    assert record.order is not None
    ownership = Ownership(view, record.id, record.node_id, now)
    for copy in record.order.copies:
        ownership.claim(copy.volume)
    ownership.set_homes(record.homes)
    changes = [*ownership.list_changes(), *_outdate_backups(view, record)]
    return [*changes, *enter(view, record, Stage.SWITCHING, now)]


def _outdate_backups(view: View, record: Handover) -> Iterator[Change]:
    """Clear the lists of filled and empty volumes in the backups from before a hand-back.

    These backups hold older data. The next backup is compared with the lists, and must not fail
    because the volumes have changed under Compose.
    """
    assert record.order is not None
    names = {copy.volume for copy in record.order.copies}
    for operation in view.operations().values():
        backup = operation.backup if operation.action is Action.BACKUP else None
        if backup and names & set(backup.filled) and not view.service_named(operation.service):
            outdated = replace(backup, filled=(), empty=())
            yield PutOperation(record=replace(operation, backup=outdated))


def _list_placed_tasks(view: View, stack: str) -> Iterator[Task]:
    for tasks in view.services_with_tasks().values():
        for task in tasks.values():
            if (
                task.state in PLACED
                and view.node(task.node_id)
                and stack_of(view.spec_of(task)) == stack
            ):
                yield task


def check_hand_back(view: View, record: Handover) -> None:
    """Raise PreconditionError unless all tasks can stop, and the planned copies are current."""
    tasks = list(_list_placed_tasks(view, record.id))
    copying_node_ids = {record.node_id, *(item.move.source for item in record.returns)}
    for node_id in sorted(copying_node_ids | {task.node_id for task in tasks}):
        if (node := view.node(node_id)) is None:
            raise PreconditionError("a node with its data was removed")
        if problem := absence(node):
            raise PreconditionError(f"{name_of(node)} {problem}: bring it back, or remove it")
    for item in record.returns:
        current = find_record_on(view, item.volume, item.move.source)
        if item.generation and not (current and current.generation == item.generation):
            raise PreconditionError(f"volume {item.volume} was moved or restored meanwhile")
    check_unshared(view, record.id, {item.volume for item in record.returns})
    _check_at_rest(view, record, tasks)


def check_unshared(view: View, stack: str, volumes: Container[str]) -> None:
    """Raise PreconditionError if a service outside the stack writes to one of the volumes."""
    for spec in map(view.spec, view.services().values()):
        for mount in list_kept_mounts(spec):
            if mount.source in volumes and stack_of(spec) != stack:
                raise PreconditionError(
                    f"{spec.name} writes to volume {mount.source} too: take that mount away first"
                )


def _check_at_rest(view: View, record: Handover, tasks: Sequence[Task]) -> None:
    """Raise PreconditionError if an operation, canary, command or deployment is under way."""
    services = view.services_in(record.id)
    names = {item.volume for item in record.returns}
    for operation in view.open_operations().values():
        is_of_stack = view.service_named(operation.service) in services
        if operation.action in _SWITCHING and (
            is_of_stack or names & {volume.name for volume in operation.volumes}
        ):
            raise PreconditionError(f"the {operation.title} is under way: wait for its end")
    for service in services:
        if canary_share(view, service) is not None:
            raise PreconditionError(f"{service.name} has a canary: promote or abort it")
    for spec in map(view.spec_of, tasks):
        if is_one_off(spec.labels):
            raise PreconditionError(f"the one-off command {spec.name} still runs: let it end")
    if record.stage is Stage.SWITCHING and (
        tasks or not all(service.is_stopped for service in services)
    ):
        raise PreconditionError("a deployment has started its tasks again")


def stop_services(view: View, record: Handover, now: Timestamp) -> list[Change]:
    """Stop the next group of a hand-back's services, or begin the switch if no task is left."""
    running = {task.service_id for task in _list_placed_tasks(view, record.id)}
    all_services = [service.name for service in view.services_in(record.id)]
    for group in (*record.services, all_services):
        services = list(filter(None, map(view.service_named, group)))
        if any(service.id in running or not service.is_stopped for service in services):
            return [
                PutService(record=replace(service, order=Order.STOP))
                for service in services
                if not service.is_stopped
            ]
    return [] if running else enter(view, record, Stage.SWITCHING, now)


def commit_hand_back(view: View, record: Handover, now: Timestamp) -> list[Change]:
    """Remove the stack, and record that Compose has its data."""
    check_hand_back(view, record)
    apps = (
        key
        for key, member in members(view, record.id).items()
        if APP_RECORD_LABEL in member.spec.labels
    )
    removal = remove_members(view, record.id, now, kept={*record.external, *apps})
    author = Author(record.principal, record.run, REMOVE, message="handed back to Compose")
    removal = recorded(view, add_suspensions(view, removal, author, None), now, author)
    ownership = Ownership(forked(view, removal, now), record.id, record.node_id, now)
    for item in record.returns:
        if not item.is_in_place:
            ownership.release(item.volume, [item.move.source], has_own_writes=False)
            if item.destination == item.volume:
                ownership.claim(item.volume, [item.move.source])
    started = enter(view, replace(record, is_returned=True), Stage.STARTING, now)
    return [*removal, *ownership.list_changes(), *started]
