"""Decides what is deleted together with a stack whose time to live (TTL) has run out.

Data is deleted only if it provably belongs to that stack alone. `Expiry` is the record of the TTL,
and its id is the stack's name. Nodes have two kinds of records about a stack's data: a home says
that a replica's volumes are on the node, and an old copy is an outdated volume that was left there.
This module does no I/O.
"""

import contextlib
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from fnmatch import fnmatchcase

from swarmd.api.access.ownership import stack_of, stack_of_name
from swarmd.api.writes import network, payload, service
from swarmd.api.writes.transaction import Transaction
from swarmd.errors import InvalidArgumentError, PreconditionError
from swarmd.model.deployment.stack import EXPIRE, Expiry
from swarmd.model.ids import NodeID
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.node import Node, NodeState
from swarmd.model.settings import home_service
from swarmd.model.storage.binding import Binding
from swarmd.model.storage.data_labels import OLD_COPY, make_data_labels
from swarmd.model.storage.folders import STORE_SUFFIX, is_store
from swarmd.model.storage.operation import KEPT_SUFFIX, Action
from swarmd.ports import Timestamp, Volume
from swarmd.stacks.content import KINDS, Key, everything, forked, revisions
from swarmd.stacks.expiring import end_expiry
from swarmd.stacks.recording import Author, purged, recorded
from swarmd.store.entry import Change, Delete, Kind, PutNode
from swarmd.store.node_data import remove_homes, unmark_old
from swarmd.store.view import View
from swarmd.volumes.states import node_volumes

#: The volumes on each node.  A node that did not answer the leader's query has no entry.
type Inventory = Mapping[NodeID, Sequence[Volume]]

PRINCIPAL = "stack expiry"
_MAX_NAMED_VOLUMES = 5


def is_stack_volume(view: View, stack: str, volume: Volume) -> bool:
    """Return whether the volume's label, or else its name, is that of the stack."""
    creator = volume.labels.get(NAMESPACE_LABEL)
    return creator == stack if creator else _is_stack_name(view, stack, volume.name)


def _is_stack_name(view: View, stack: str, name: str) -> bool:
    return name.startswith(f"{stack}_") and stack_of_name(view, name, (stack,)) == stack


def _is_removed_service(view: View, stack: str, name: str) -> bool:
    return _is_stack_name(view, stack, name) and not view.service_named(name)


def list_data_labels(view: View, stack: str, labels: Iterable[str]) -> Iterator[str]:
    """Yield the labels that mark an old copy of the stack, or a home of its removed services."""
    for label in labels:
        name = label.removeprefix(OLD_COPY) if label.startswith(OLD_COPY) else home_service(label)
        if _is_removed_service(view, stack, name):
            yield label


def list_node_data(view: View, stack: str, node: Node) -> list[str]:
    """Return the labels of the homes and old copies that a removed stack has left on the node."""
    return list(list_data_labels(view, stack, make_data_labels(node.homes, node.old_copies)))


def is_busy(view: View, stack: str) -> bool:
    """Return whether a task or an operation of the expired stack may still create a volume."""
    operations = view.open_operations().values()
    if any(_is_stack_name(view, stack, operation.service) for operation in operations):
        return True
    return any(
        task.takes_room and stack_of(view.spec_of(task)) == stack
        for service_id, tasks in view.services_with_tasks().items()
        if view.service(service_id) is None
        for task in tasks.values()
        if (node := view.node(task.node_id)) and node.status.state is NodeState.READY
    )


def _list_bindings(view: View, stack: str) -> list[Binding]:
    """Return the bindings that the stack's removed services have left."""
    left = (
        binding for binding in view.bindings().values() if binding.image.startswith(f"{stack}/")
    )
    return [binding for binding in left if _is_removed_service(view, stack, binding.id)]


def is_disposable(
    view: View, expiry: Expiry, node_id: NodeID, volume: Volume, inventory: Inventory | None = None
) -> bool:
    """Return whether the stack has created this volume, and nobody else has used it.

    The engine labels a volume only when it creates the volume. The stack's label is therefore proof
    on a clean node, which is a node that had no volume of an earlier stack with the same name.

    Two kinds of volume have no label. The first holds the uploaded versions of a project's folder
    (`is_store`), and only `swarmd up` creates it. The second is a copy that a mirror or a restore
    has set aside under another name. Such a copy is disposable if its original is disposable.  An
    anonymous volume is the stack's if the binding of one of its services names it.
    """
    name = KEPT_SUFFIX.sub("", volume.name)
    is_copy = name != volume.name
    if is_copy and inventory is not None and _has_unlisted_data(view, expiry.id, inventory):
        return False
    if is_copy and not all(
        is_disposable(view, expiry, other_id, original)
        for other_id, volumes in (inventory or {}).items()
        for original in volumes
        if original.name == name
    ):
        return False
    is_created = (
        volume.name.startswith(f"{expiry.id}_")
        and (NAMESPACE_LABEL in volume.labels or is_store(name) or is_copy)
        and is_stack_volume(view, expiry.id, volume)
        and node_id in expiry.clean_nodes
    )
    is_anonymous = any(
        name == one.volume for left in _list_bindings(view, expiry.id) for one in left.image_volumes
    )
    if (
        not (is_created or is_anonymous)
        or volume.driver != "local"
        or volume.options
        or not view.node(node_id)
    ):
        return False
    names = (volume.name, name.removesuffix(STORE_SUFFIX))
    if any(fnmatchcase(candidate, shared) for candidate in names for shared in expiry.shared):
        return False
    # The second volume names no containers, so its use follows from the services' specs alone.
    without_containers = Volume(name=volume.name, driver=volume.driver)
    actual_use, use_by_specs = node_volumes(view, {node_id: [volume, without_containers]})
    return not (actual_use.foreign_containers or use_by_specs.used_by)


def _has_unlisted_data(view: View, stack: str, inventory: Inventory) -> bool:
    """Return whether a node that has not answered may have the original of a copy."""
    silent = (node for node in view.nodes().values() if node.id not in inventory)
    return any(list_node_data(view, stack, node) for node in silent)


def remove_objects(
    view: View, expiry: Expiry, now: Timestamp, *, keeps_generated: bool
) -> Sequence[Change]:
    """Return the removal of the stack's objects that nothing else uses, as one revision."""
    changes = remove_members(view, expiry.id, now, keeps_generated=keeps_generated)
    return recorded(view, changes, now, Author(PRINCIPAL, f"expiry {expiry.counted_at}", EXPIRE))


def remove_members(
    view: View,
    stack: str,
    now: Timestamp,
    *,
    keeps_generated: bool = True,
    kept: Container[Key] = (),
) -> Sequence[Change]:
    """Return the removal of any stack's objects that nothing else uses, except those `kept`."""
    write = Transaction(view, now)
    stack_members = [
        (Kind(key[0]), member)
        for key, member in everything(view)
        if member.stack == stack and key not in kept
    ]
    services_first = sorted(stack_members, key=lambda item: -KINDS.index(item[0]))
    for kind, member in services_first:
        if kind is Kind.SERVICE:
            decide = service.remove(member.id)
        elif kind is Kind.NETWORK:
            decide = network.remove(member.id)
        else:
            decide = payload.remove(kind, member.id, force=not keeps_generated)
        with contextlib.suppress(InvalidArgumentError, PreconditionError):  # in use, or generated
            write.add(decide(write.view, now))
    return write.changes


def finish(
    expiry: Expiry, inventory: Inventory, view: View, now: Timestamp, mirrored: Iterable[str] = ()
) -> Sequence[Change]:
    """Return the last changes of an expired stack, or none while a volume may await deletion.

    `mirrored` names the replicas, such as `db.1`, for which a node still had a mirror's snapshots
    before it listed its volumes.
    """
    stack = expiry.id
    if view.expiries().get(stack) != expiry:
        return []
    if (kept_data := _list_kept(view, expiry, inventory)) is None:
        return []
    if mirrors := list(list_data_labels(view, stack, view.mirrors())):
        return [Delete(kind=Kind.MIRROR, id=label) for label in mirrors]
    if any(_is_removed_service(view, stack, slot.rpartition(".")[0]) for slot in mirrored):
        return []
    changes = remove_objects(
        view, expiry, now, keeps_generated=bool(kept_data) or expiry.has_outside_data
    )
    if kept_data:
        more = " and more" if len(kept_data) > _MAX_NAMED_VOLUMES else ""
        event = f"was removed, except for {', '.join(kept_data[:_MAX_NAMED_VOLUMES])}{more}"
        return [*changes, end_expiry(stack, event)]
    return [
        *changes,
        *_forget_homes(view, stack, now),
        *(() if _had_predecessor(view, stack) else purged(forked(view, changes, now), stack)),
        end_expiry(stack, "was removed with its volumes"),
    ]


def _had_predecessor(view: View, stack: str) -> bool:
    """Return whether some revisions may be of an earlier, permanent stack with this name."""
    since = view.expiries()[stack].created_at
    return not since or any(revision.created_at < since for revision in revisions(view, stack))


def list_disposable_backups(
    view: View, expiry: Expiry, inventory: Inventory
) -> dict[str, Timestamp]:
    """Map each service to the time since which its backups hold only data that has expired."""
    stack = expiry.id
    if view.expiries().get(stack) != expiry or expiry.has_outside_data or expiry.shared:
        return {}
    if _list_kept(view, expiry, inventory) != [] or _had_predecessor(view, stack):
        return {}
    members = {item.name for item in view.stack_objects(stack).values() if item.service}
    return {
        operation.service: expiry.created_at
        for operation in view.operations().values()
        if operation.action is Action.BACKUP and operation.service in members
        if _is_removed_service(view, stack, operation.service)
    }


def _list_kept(view: View, expiry: Expiry, inventory: Inventory) -> list[str] | None:
    """Describe the stack's data that stays.  Return None while a volume may await deletion."""
    kept = []
    for node in view.nodes().values():
        if node.id not in inventory:
            if node.id in expiry.clean_nodes and not node.status.has_left:
                return None
            if list_node_data(view, expiry.id, node):
                kept.append(f"its volumes on {node.hostname}")
        for volume in inventory.get(node.id, ()):
            if is_disposable(view, expiry, node.id, volume, inventory):
                return None
            if is_stack_volume(view, expiry.id, volume):
                kept.append(f"volume {volume.name} on {node.hostname}")
    return kept


def _forget_homes(view: View, stack: str, now: Timestamp) -> Iterator[Change]:
    """Yield the changes that delete all records about the data of the stack's removed services."""
    for node in view.nodes().values():
        homes = set(list_data_labels(view, stack, node.homes))
        volumes = {name for name in node.old_copies if _is_removed_service(view, stack, name)}
        if homes or volumes:
            yield PutNode(record=unmark_old(remove_homes(view, node, homes, now), volumes))
    for label in list_data_labels(view, stack, view.losses()):
        yield Delete(kind=Kind.LOSS, id=label)
    for label in list_data_labels(view, stack, view.failovers()):
        yield Delete(kind=Kind.FAILOVER, id=label)
    for binding in _list_bindings(view, stack):
        yield Delete(kind=Kind.BINDING, id=binding.id)
    for operation in view.operations().values():
        if operation.has_ended and _is_removed_service(view, stack, operation.service):
            yield Delete(kind=Kind.OPERATION, id=operation.id)
    for record in view.volumes().values():
        if record.stack == stack and _is_stack_name(view, stack, record.name):
            yield Delete(kind=Kind.VOLUME, id=record.id)
