"""Finds the volume and the node of an import or export.  Pure.

An import or export copies a tar archive into or out of one volume.  Usually a sticky service mounts
that volume: each of its *slots* (replicas, such as `db.1`) stays on its *home*, the node with its
data.  Otherwise the volume is *unmounted*: its service is not deployed, or the volume holds old
data that a move or restore has set aside.  No task is stopped for an unmounted volume.
"""

import posixpath
from collections.abc import Sequence

from swarmd.dispatcher.control.draft import Draft
from swarmd.dispatcher.control.versions import untried
from swarmd.dispatcher.scheduler.lost_data import explain_loss
from swarmd.errors import InvalidArgumentError, PreconditionError
from swarmd.model.ids import ServiceID, Version, id_from
from swarmd.model.names import dns_name_problem
from swarmd.model.node import Node
from swarmd.model.scheduling.constraints import check_placement
from swarmd.model.service import Service
from swarmd.model.settings import home_label, home_service
from swarmd.model.spec import (
    ContainerSpec,
    Placement,
    Replicated,
    ServiceMode,
    ServiceSpec,
    TaskSpec,
)
from swarmd.model.storage.folders import check_import_target, get_subpath, is_store
from swarmd.model.storage.operation import (
    INCOMING_INFIX,
    KEPT_SUFFIX,
    Action,
    Operation,
    SlotVolume,
)
from swarmd.model.storage.volumes import VOLUME_NAME
from swarmd.store.data_location import find_old_copies, whereabouts
from swarmd.store.entry import PutService, PutSpec
from swarmd.store.view import View
from swarmd.volumes.lookups import absence, name_of
from swarmd.volumes.slots import (
    best_node,
    expanded,
    find_slot,
    refusal,
    slot_volumes,
    split_slot,
    volume_mounts,
)
from swarmd.volumes.states import is_mounted


def parse_undeployed(reference: str, volume: str) -> tuple[str, int]:
    """Parse the service and slot for an import before deployment.  Raises InvalidArgumentError."""
    name, slot = split_slot(reference)
    if not name or dns_name_problem(name):
        raise InvalidArgumentError("name the slot that will mount the volume, such as shop_db.1")
    if not VOLUME_NAME.fullmatch(volume) or INCOMING_INFIX in volume:
        raise InvalidArgumentError("name the volume in full and without templates")
    return name, slot or 1


def select_volume(view: View, reference: str, wanted: str, node: Node) -> SlotVolume:
    """Return the volume that a slot's reference names, or that its service mounts.

    `wanted` is a name or a mount's target, and may be empty if the service has one volume.
    Raises SwarmError.
    """
    owner, slot = find_slot(view, reference)
    local = slot_volumes(view, owner, slot, node, writable_only=False, skip_binds=True)
    by_name = {volume.name: volume for volume in local}
    service_name, named_slot = split_slot(reference)
    if service := view.service_named(service_name):
        spec = view.bound_spec(service)
        slot = named_slot or slot
        mounts = {
            posixpath.normpath(mount.target): expanded(mount.source, spec, service, slot, node)
            for mount, _ in volume_mounts(spec)
            if not is_store(mount.source)
        }
    else:
        mounts = {reference: reference}
    mounts = {target: name for target, name in mounts.items() if name in by_name}
    if not mounts:
        raise PreconditionError(f"{reference} has no named local volume: mount one")
    names = {
        name
        for target, name in mounts.items()
        if not wanted or posixpath.normpath(wanted) in (target, name)
    }
    if len(names) != 1:
        choices = " or ".join(f"{reference}:{target}" for target in mounts)
        raise InvalidArgumentError(f"name one volume of {reference}: write {choices}")
    return by_name[names.pop()]


def check_whole(view: View, reference: str, wanted: str, volume: str) -> None:
    """Refuse an import that names a mount of only a part of the selected volume.

    `reference` and `wanted` are as for `select_volume`, and `volume` is the name of its result.
    An import that names the volume itself, and not a mount, means the whole volume.
    """
    service_name, _ = split_slot(reference)
    if service := view.service_named(service_name):
        for mount in view.bound_spec(service).mounts:
            is_meant = not wanted or posixpath.normpath(wanted) == posixpath.normpath(mount.target)
            if is_meant and mount.source == volume:
                check_import_target(service.name, mount.target, volume, get_subpath(mount))


def select_node(view: View, operation: Operation, constraints: Sequence[str]) -> Node:
    """Return the node that the user named, or else the slot's home, or else choose a new home.

    `constraints` are the placement constraints of a service that is not deployed yet.  Raises
    SwarmError.
    """
    if node := view.node(operation.node_id) or _find_home(view, operation):
        return node
    if operation.action is Action.EXPORT:
        raise PreconditionError(f"{operation.subject} has never run, so it has no data")
    if operation.is_unmounted:
        node = _place_undeployed(view, operation, constraints)
    else:
        node = best_node(view, *find_slot(view, operation.subject), None)
    if node is None:
        raise PreconditionError(f"no node can run {operation.subject} now: name one with --node")
    return node


def _place_undeployed(view: View, operation: Operation, constraints: Sequence[str]) -> Node | None:
    """Choose a node by scheduling a placeholder.  Nodes with other data of the stack come first."""
    service_id = ServiceID(id_from("stand-in", operation.run))
    version = Version(1)
    placement = Placement(constraints=tuple(constraints))
    spec = ServiceSpec(
        name=service_id,
        labels={},
        task_template=TaskSpec(force_update=0, container_spec=ContainerSpec(), placement=placement),
        mode=ServiceMode(replicated=Replicated(replicas=1)),
    )
    check_placement(spec)
    service = Service(id=service_id, name=service_id, spec_version=version)
    draft = Draft(view, view.time)
    draft.add([PutSpec(record=untried(service_id, version, spec)), PutService(record=service)])
    stack_prefix = operation.service.partition("_")[0] + "_"
    for node in draft.after.nodes().values():
        has_stack_data = any(home_service(label).startswith(stack_prefix) for label in node.homes)
        if has_stack_data and not (absence(node) or refusal(draft.after, service, 1, node)):
            return node
    return best_node(draft.after, service, 1, None)


def _find_home(view: View, operation: Operation) -> Node | None:
    """Return the slot's home, or None if it has no data.  Raises PreconditionError if uncertain."""
    label = home_label(operation.service, operation.slot)
    location = whereabouts(view, label)
    loss = view.losses().get(label)
    if len(location.homes) > 1 or location.is_in_doubt:
        raise PreconditionError(
            f"it is not certain which node has the data of {operation.subject}: see "
            f"`swarmd service explain {operation.service}`"
        )
    if loss and not location.homes and not loss.is_accepted:
        raise PreconditionError().with_advice(explain_loss(view, loss, None))
    return location.homes[0] if location.homes else None


def reads_old_copy(view: View, operation: Operation) -> bool:
    """Return whether the operation exports an old copy on a node that is not the slot's home.

    A move, a fail-over or a mirror leaves such copies behind.
    """
    node = view.node(operation.node_id)
    name = operation.volumes[0].name
    is_old = bool(KEPT_SUFFIX.search(name) or (node and name in node.old_copies))
    is_home = node is not None and home_label(operation.service, operation.slot) in node.homes
    return operation.action is Action.EXPORT and is_old and not is_home


def check_node(view: View, operation: Operation) -> Node | None:
    """Raise PreconditionError unless the operation's node can begin.  Returns the slot's home."""
    node = view.node(operation.node_id)
    home = _find_home(view, operation)
    if node is None:
        raise PreconditionError("its node was removed from the swarm")
    subject = operation.subject
    name = name_of(node)
    if home and home.id != node.id and not reads_old_copy(view, operation):
        raise PreconditionError(
            f"{subject} has its home on {name_of(home)}, not on {name}: try again without --node"
        )
    if reason := absence(node):
        raise PreconditionError(f"{name} {reason}: try again when it is back")
    if operation.is_unmounted:
        check_unmounted(view, operation)
    elif home is None:
        service, slot = find_slot(view, subject)
        is_outdated = node in find_old_copies(view, view.bound_spec(service), slot)
        doubt = "may have an old copy" if is_outdated else ""
        if reason := refusal(view, service, slot, node) or doubt:
            raise PreconditionError(
                f"{subject} cannot run on {name}, which {reason}: name another one with --node"
            )
    return home


def check_unmounted(view: View, operation: Operation) -> None:
    """Raise PreconditionError if a service mounts the supposedly unmounted volume."""
    name = operation.volumes[0].name
    if operation.adds_to_store or reads_old_copy(view, operation):
        return
    if is_mounted(view, view.nodes()[operation.node_id], name):
        raise PreconditionError(f"a service mounts volume {name} now: try again with that service")
