"""Builds the leader's orders for a node, and records the node's reports.  Pure.

An *operation* is a move, backup or restore of a replica's volumes, and runs in phases.  The leader
first tells a node only which operations it takes part in.  When the node begins a phase, it asks
for that phase's `Order`, which has the details.  So the credentials for backups go only to a node
that needs them now.
"""

from collections.abc import Sequence

import msgspec

from swarmd.agent.actions import Pull
from swarmd.agent.pulls import make_pre_pull
from swarmd.defaults import NODE_PORT
from swarmd.dispatcher.control.logins import login_for
from swarmd.dispatcher.images import list_mirrored_versions, list_moving_versions, references
from swarmd.dispatcher.swarm_logins import header, login_of
from swarmd.errors import NotPermittedError, PreconditionError
from swarmd.lib.printable import one_line
from swarmd.model.names import NAMESPACE_LABEL, registry_of
from swarmd.model.node import Node, Role
from swarmd.model.service import StoredSpec
from swarmd.model.settings import BACKUP_COMMAND, BACKUP_KEEP, RESTORE_COMMAND, value
from swarmd.model.storage.credentials import add_key_advice
from swarmd.model.storage.operation import Action, Backup, Operation, Phase
from swarmd.model.storage.saves import KEPT_DAYS
from swarmd.peers.pool import address_of
from swarmd.ports import Crypto, Timestamp
from swarmd.store.entry import Change, PutOperation
from swarmd.store.losses import find_last_backup
from swarmd.store.saves import find_data
from swarmd.store.view import View
from swarmd.volumes._leases import is_source_fenced
from swarmd.volumes.ancestry import find_ancestry
from swarmd.volumes.former_names import find_former_names
from swarmd.volumes.lookups import name_of
from swarmd.volumes.messages import FormerRepository, Order, Report
from swarmd.volumes.phases import fail_or_hold, failed, retry_or_fail
from swarmd.volumes.repository import SNAPSHOT_ID, location_of, repository_of
from swarmd.volumes.slot_folders import list_folders_of_others
from swarmd.volumes.slots import list_divided_volumes, list_dumped_volumes

_MAX_PROBLEM_CHARS = 600
_MAX_NAME_CHARS = 255
_MAX_WARNINGS = 5
_MAX_BYTES = 1 << 62


def _find_pending(view: View, node_id: str, report: Report) -> Operation | None:
    """Return the report's operation, if it is waiting for this node in that phase."""
    operation = view.open_operations().get(report.id)
    if operation is None or operation.node_id != node_id:
        return None
    is_same_phase = operation.run == report.run and operation.phase == report.phase
    return operation if is_same_phase and operation.awaits_node else None


def order_for(view: View, crypto: Crypto, node_id: str, report: Report) -> Order:
    """Build the order of the phase that a report names.  Raises SwarmError."""
    operation = _find_pending(view, node_id, report)
    node = view.node(node_id)
    if operation is None or node is None or not (operation.service or node.role is Role.MANAGER):
        raise NotPermittedError("this node has no such work")
    if operation.phase is Phase.SWITCHING or operation.has_archive:
        return Order()
    if operation.starts_empty:
        return Order(folders_of_others=list_folders_of_others(view, operation, node))
    if operation.reads_mirror or operation.is_in_place or operation.stays_on_node:
        return Order()
    if operation.action is Action.MOVE:
        if (source := view.node(operation.source)) is None:
            raise PreconditionError("the data's home was removed from the swarm")
        versions = list_moving_versions(view, operation) if operation.phase is Phase.ONLINE else ()
        return Order(
            source_address=address_of(source, f"0.0.0.0:{NODE_PORT}"),
            images=tuple(_list_pulls(view, crypto, stored) for stored in versions),
        )
    service = view.service_named(operation.service)
    labels = view.bound_spec(service).labels if service else {}
    command_setting = BACKUP_COMMAND if operation.action is Action.BACKUP else RESTORE_COMMAND
    last_backup = find_last_backup(view, (operation.service, operation.slot))
    keep = value(labels, BACKUP_KEEP)
    stack = labels.get(NAMESPACE_LABEL, "")
    if find_data(view, stack).complete:
        # Keep the backups from before deployments for as long as a rollback may need them.
        keep = {**keep, "within": KEPT_DAYS + 1}
    return Order(
        ancestry=find_ancestry(view.cluster) if view.cluster else None,
        repository=repository_of(view, crypto, operation.service),
        command=value(labels, command_setting) or (),
        keep=keep,
        stack=stack,
        dumped=list_dumped_volumes(view, service, operation.slot, node) if service else (),
        divided=(
            list_divided_volumes(view, service, operation.slot, node)
            if service and operation.reads_dump
            else ()
        ),
        keeps_warnings=True,
        former=_list_former_repositories(view, crypto, operation),
        folders_of_others=list_folders_of_others(view, operation, node),
        is_renamed=bool(last_backup and last_backup.former_names),
    )


def make_mirror_order(view: View, crypto: Crypto, node_id: str, mirror_id: str) -> Order:
    """Build the order with the images that the node keeps ready for a mirror.

    It lists images only if the node is the mirror's target or has its copy.
    """
    mirror = view.mirrors().get(mirror_id)
    versions = list_mirrored_versions(view, mirror, node_id) if mirror else ()
    return Order(images=tuple(_list_pulls(view, crypto, stored) for stored in versions))


def _list_former_repositories(
    view: View, crypto: Crypto, operation: Operation
) -> tuple[FormerRepository, ...]:
    """List former repositories, only if the backup to read may be there.  Raises SwarmError."""
    backup_to_read = (
        operation.backup if operation.action in (Action.RESTORE, Action.TRIAL) else None
    )
    last_backup = find_last_backup(view, (operation.service, operation.slot))
    if backup_to_read is None or last_backup is None:
        return ()
    names = find_former_names(view, operation.service, operation.slot)
    is_inherited = backup_to_read.id in names.values()
    if backup_to_read.id == last_backup.id and not is_inherited:
        return ()
    return tuple(
        FormerRepository(
            service=name, last_id=last_id, repository=repository_of(view, crypto, name)
        )
        for name, last_id in names.items()
    )


def _list_pulls(view: View, crypto: Crypto, stored: StoredSpec) -> tuple[Pull, ...]:
    image = stored.spec.image
    service = view.services()[stored.service_id]
    auth = header(crypto, login_of(view, image), login_for(view, service, registry_of(image)))
    return tuple(make_pre_pull(stored, reference, auth) for reference in references(stored))


def accepted(view: View, node_id: str, report: Report, now: Timestamp) -> Sequence[Change]:
    """Return the changes that record a report.  There are none if the report's phase is over."""
    operation = _find_pending(view, node_id, report)
    node = view.node(node_id)
    if operation is None or node is None:
        return ()
    return _record_report(view, operation, node, report, now)


def _record_report(
    view: View, operation: Operation, node: Node, report: Report, now: Timestamp
) -> Sequence[Change]:
    if report.error:
        reason = f"on {name_of(node)}: {one_line(report.error)}"[:_MAX_PROBLEM_CHARS]
        reason = add_key_advice(location_of(view), reason)
        if report.has_found_damage and (operation.check_part or operation.stays_on_node):
            operation = msgspec.structs.replace(operation, has_found_damage=True)
        if report.is_interrupted or _has_lost_task(view, operation):
            return retry_or_fail(view, operation, reason, now)
        return fail_or_hold(view, operation, reason, now)
    changed = msgspec.structs.replace(
        operation,
        done_bytes=_clamp_size(report.done_bytes),
        total_bytes=_clamp_size(report.total_bytes) or operation.total_bytes,
        is_reported=report.is_done,
        kept=tuple(
            one_line(name)[:_MAX_NAME_CHARS] for name in report.kept[: len(operation.volumes)]
        ),
    )
    if report.warnings:
        texts = (one_line(text)[:_MAX_PROBLEM_CHARS] for text in report.warnings[:_MAX_WARNINGS])
        changed = msgspec.structs.replace(changed, warnings=tuple(texts))
    if report.has_last_round and operation.reads_mirror and is_source_fenced(view, operation):
        changed = msgspec.structs.replace(changed, has_last_round=True)
    reported_backup = report.backup
    if (
        reported_backup
        and operation.mode
        and report.is_done
        and SNAPSHOT_ID.fullmatch(reported_backup.id)
    ):
        names = [volume.name for volume in operation.volumes]
        empty = (
            *(name for name in names if name not in reported_backup.filled),
            *(path for path in operation.folders if path in reported_backup.empty),
        )
        backup = Backup(
            id=reported_backup.id,
            mode=operation.mode,
            slot=operation.slot,
            at=operation.since,
            location=location_of(view),
            size_bytes=_clamp_size(reported_backup.size_bytes),
            filled=tuple(
                name for name in (*names, *operation.folders) if name in reported_backup.filled
            ),
            empty=empty,
            former_names=operation.backup.former_names if operation.backup else {},
            is_snapshot=operation.uses_snapshots,
            twin_at=0 if operation.service else min(max(reported_backup.twin_at, 0), now),
        )
        changed = msgspec.structs.replace(changed, backup=backup)
        if report.unsaved:
            return failed(view, changed, one_line(report.unsaved)[:_MAX_PROBLEM_CHARS], now)
    return () if changed == operation else [PutOperation(record=changed)]


def _has_lost_task(view: View, operation: Operation) -> bool:
    """Return whether the task that makes or loads the operation's dump was stopped, as by an update."""
    return bool(operation.container_id) and not any(
        task.is_wanted and task.status.container.container_id == operation.container_id
        for task in view.tasks_on(operation.node_id).values()
        if task.status.container and task.is_running
    )


def _clamp_size(size_bytes: int) -> int:
    return min(max(size_bytes, 0), _MAX_BYTES)
