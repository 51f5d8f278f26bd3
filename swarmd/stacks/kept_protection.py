"""Decides what a client's spec keeps although it omits it.  Pure.

`docker stack deploy` sends each service alone, in any order, and with only the labels of its file.
A spec that lacks the label `PROTECTED` therefore gets its home and its settings back. A spec that
has the label comes from a client that knows about protection, such as `swarmd up` or `service
update`, and stays as it is.

The same holds for the volumes and homes that the take-over of a Docker swarm has added, and for
the homes that a stack file has inherited from `swarmd up`.  `keep_protection` decides all that.

`keep_omitted` then adds the guards of routes, the addresses of ports and the settings that were made
by hand.  They come from the stored spec, or from a predecessor, as after a rename.
"""

import enum
from collections.abc import Iterator, Sequence
from itertools import takewhile
from typing import NamedTuple

import msgspec

from swarmd.dispatcher.control.kept_settings import (
    add_labels,
    describe_kept_protection,
    keep_data_settings,
    keep_named_volumes,
    list_local_data,
    put_at_home,
)
from swarmd.dispatcher.scheduler.constraints import matches
from swarmd.errors import PreconditionError
from swarmd.lib.advice import Advice, NextStep
from swarmd.model.deployment.project import ADOPTED_LABEL, is_compose, read_adopted_paths
from swarmd.model.ids import NodeID
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.node import NodeState
from swarmd.model.routing import routes
from swarmd.model.routing.kept_access import (
    Inherited,
    Openings,
    describe_kept_access,
    keep_access,
    restore_access,
)
from swarmd.model.service import Service
from swarmd.model.settings import (
    BACKUP,
    COPY_SETTINGS,
    FOLLOW_IMAGE,
    MOVE_AFTER,
    STICKY,
    describe_kept_settings,
    home_label,
    is_one_off,
    is_sticky,
    move_after,
)
from swarmd.model.spec import ModeKind, ServiceSpec
from swarmd.model.storage.homes import can_share_home, explain_obstacle, list_local_volumes
from swarmd.model.storage.operation import REPLACING_ACTIONS
from swarmd.model.storage.protection import (
    Protection,
    add_protection,
    has_own_settings,
    has_same_copies,
    is_protected,
    strip_added_settings,
    strip_protection,
)
from swarmd.model.storage.volumes import KEPT_HOME, MIRROR, PROTECTED, SHARED_HOME
from swarmd.stacks.manual_settings import list_manual_settings
from swarmd.stacks.predecessors import (
    find_data_predecessors,
    find_inherited_addresses,
    map_route_predecessors,
)
from swarmd.stacks.protection import find_protection, list_last_specs
from swarmd.store.find import refer_to_node
from swarmd.store.homes import homes_of, is_owner
from swarmd.store.shared_volumes import Outsider, list_outsiders
from swarmd.store.view import View
from swarmd.store.volume_records import (
    find_current_node,
    list_kept_mounts,
    list_own_volumes,
    make_home_label,
)

#: An update can drop something only from a service that has one of these labels.
KEPT_LABELS = (PROTECTED, ADOPTED_LABEL, KEPT_HOME)


class Kept(NamedTuple):
    """The spec to store, and the warnings on how it differs from the one that was sent."""

    spec: ServiceSpec
    warnings: Sequence[str] = ()


class Origin(enum.Enum):
    """Where a client's spec comes from, which tells what an omission means."""

    #: a stack's files, sent by swarmd, which says so
    FILES = enum.auto()
    #: the stored spec, changed by a user: what it lacks was removed on purpose
    EDIT = enum.auto()
    #: anything else, such as `docker stack deploy`
    UNKNOWN = enum.auto()


# ---- guards, addresses and manual settings


def keep_omitted(
    view: View, service: Service | None, sent: ServiceSpec, origin: Origin, openings: Openings
) -> Kept:
    """Complete the spec of a new or updated service with all that it omits of what was closed."""
    if service and origin is Origin.EDIT:
        return Kept(sent)
    stored = view.spec(service) if service else None
    predecessors = list(map_route_predecessors(view, sent).values())
    # A guard covers all routes of a service.  So one that has other routes inherits none.
    if stored and len(predecessors) < len(routes.routes_of(sent)):
        predecessors = []
    inherited = Inherited(predecessors, find_inherited_addresses(view, sent))
    closed = keep_access(stored, sent, openings, inherited)
    if service:
        spec, warnings = keep_manual_settings(view, service, closed, origin)
    else:
        spec, warnings = _inherit_copies(view, closed)
    return Kept(spec, [*describe_kept_access(sent, closed), *warnings])


def keep_closed_in_rollback(view: View, target: ServiceSpec) -> Kept:
    """Complete a spec that the rollback of a stack restores, so that it opens nothing."""
    service = view.service_named(target.name)
    predecessors = list(map_route_predecessors(view, target).values())
    inherited = Inherited(predecessors, find_inherited_addresses(view, target))
    spec = restore_access(view.spec(service) if service else None, target, inherited)
    return Kept(spec, list(describe_kept_access(target, spec)))


def keep_manual_settings(view: View, service: Service, sent: ServiceSpec, origin: Origin) -> Kept:
    """Add the settings that were made by hand.

    Of an unknown origin, these may be from an earlier file.  So the settings that protect nothing
    are not kept then.
    """
    stored = view.spec(service)
    labels = [label for label in list_manual_settings(view, service) if label not in sent.labels]
    if origin is Origin.UNKNOWN:
        labels = [label for label in labels if not label.startswith((FOLLOW_IMAGE, MOVE_AFTER))]
    if routes.FORWARD_AUTH not in sent.labels:
        labels = [label for label in labels if label != routes.FORWARD_AUTH_HEADERS]
    if not labels:
        return Kept(sent)
    spec = _add_copies(stored, sent, labels)
    if origin is Origin.UNKNOWN:
        return Kept(spec, [_describe_omitted_settings(spec, labels)])
    return Kept(spec, [describe_kept_settings(spec.name, labels)])


def _inherit_copies(view: View, sent: ServiceSpec) -> Kept:
    """Give a new service the backups and the mirror that a removed one has made of its volumes."""
    is_owner_of_home = sent.labels.get(SHARED_HOME, sent.name) == sent.name
    if not is_owner_of_home or explain_obstacle(sent) or is_one_off(sent.labels):
        return Kept(sent)
    for former in find_data_predecessors(view, sent):
        if former.labels.get(SHARED_HOME, former.name) != former.name:
            continue  # only the owner of a home has such settings
        own_labels = strip_protection(former.labels)
        has_copies = own_labels.get(BACKUP) or own_labels.get(MIRROR)
        labels = [
            label
            for label in own_labels
            if label.startswith(COPY_SETTINGS) and label not in sent.labels
        ]
        if not (has_copies and labels):
            break
        spec = _add_copies(former, sent, labels)
        return Kept(spec, [_describe_omitted_settings(spec, labels)])
    return Kept(sent)


def _add_copies(former: ServiceSpec, sent: ServiceSpec, labels: Sequence[str]) -> ServiceSpec:
    """Return the spec with these labels of `former`, and with the home that copies need."""
    spec = add_labels(sent, {label: former.labels[label] for label in labels})
    needs_home = any(spec.labels[label] for label in labels if label in (BACKUP, MIRROR))
    if not needs_home or STICKY in spec.labels or is_compose(spec):
        return spec
    has_shared_home = former.labels.get(SHARED_HOME) == former.name
    return put_at_home(spec, spec.name if has_shared_home else "")


def _describe_omitted_settings(spec: ServiceSpec, labels: Sequence[str]) -> str:
    names = ", ".join(sorted(labels))
    step = NextStep("to end that, give each label an empty value under deploy.labels")
    return str(Advice(f"{spec.name} keeps {names}, which its new spec omits", [step]))


# ---- a stack's protection, its volumes and its homes


def find_protected_stack(view: View, stored: ServiceSpec | None, sent: ServiceSpec) -> str:
    """Return the stack whose protection or volumes the sent spec may have dropped, or ""."""
    if sent.mode.kind not in (ModeKind.REPLICATED, ModeKind.GLOBAL) or is_one_off(sent.labels):
        return ""
    if stored:
        return stored.labels.get(NAMESPACE_LABEL, "")
    # `up` has already asked the user, before its take-over or its plan gave the data a home.
    if is_compose(sent):
        return ""
    # Protecting a service that belongs to no stack turns it into a stack of the same name.
    is_own_stack = sent.name in view.stacks() and sent.name in find_protection(view, sent.name)
    return sent.labels.get(NAMESPACE_LABEL) or (sent.name if is_own_stack else "")


def keep_protection(view: View, stack: str, stored: ServiceSpec | None, sent: ServiceSpec) -> Kept:
    """Complete the spec of a new or updated service. `stack` comes from `find_protected_stack`.

    Raises PreconditionError if the service would have its data on two nodes.
    """
    protection = find_protection(view, stack)
    if not protection and stored is None:
        return _join_kept_home(view, stack, sent)
    if not protection or sent.mode.kind is ModeKind.GLOBAL:
        return _keep_volumes(stored, sent)
    spec = add_labels(sent, {NAMESPACE_LABEL: stack})
    if PROTECTED in sent.labels:
        return Kept(spec, [] if spec == sent else [describe_kept_protection(spec)])
    last_specs = [other for other in list_last_specs(view, stack) if PROTECTED in other.labels]
    if stored is None:
        last_specs = _drop_outdated_exception(last_specs, sent)
    previous = next((other for other in last_specs if other.name == sent.name), None)
    protection = {other.name: other.labels for other in last_specs}
    warnings: Sequence[str] = ()
    if previous is None or is_protected(previous.labels):
        if previous:
            spec = keep_named_volumes(previous, spec)
        spec = _keep_home(view, previous, spec, last_specs)
        if SHARED_HOME in spec.labels and SHARED_HOME not in sent.labels:
            # The policy is still missing, which shows that the spec is protected.
            protected = _add_settings(view, spec, protection)
            owner, warnings = _settle_shared_volumes(view, stored, previous, protected)
            spec = put_at_home(spec, owner)
        if previous and KEPT_HOME in previous.labels and is_sticky(spec.labels):
            spec = add_labels(spec, {KEPT_HOME: previous.labels[KEPT_HOME]})
    else:
        spec, warnings = _keep_volumes(stored, spec)
    spec = _add_settings(view, spec, protection)
    return Kept(spec, [*warnings, *_describe_protection(view, previous, sent, spec)])


def _drop_outdated_exception(
    last_specs: Sequence[ServiceSpec], sent: ServiceSpec
) -> list[ServiceSpec]:
    """Forget that a removed service was unprotected, if its volume has been protected since.

    The service then counts as new. `last_specs` has the newer specs first.
    """
    names = list_local_volumes(sent)
    newer = takewhile(lambda other: other.name != sent.name, last_specs)
    if any(is_protected(other.labels) and names & list_local_volumes(other) for other in newer):
        return [
            other for other in last_specs if other.name != sent.name or is_protected(other.labels)
        ]
    return list(last_specs)


def _keep_volumes(stored: ServiceSpec | None, sent: ServiceSpec) -> Kept:
    """Keep the volumes that swarmd has named, and the home from a take-over or from `up`."""
    if stored is None or is_compose(stored) or is_compose(sent):
        return Kept(sent)
    if ADOPTED_LABEL in sent.labels or KEPT_HOME in sent.labels:
        return Kept(sent)
    if keep_named_volumes(stored, sent) is sent and KEPT_HOME not in stored.labels:
        return Kept(sent)
    spec = keep_data_settings({sent.name: sent}, [stored], None)[sent.name]
    return Kept(spec, list(_describe_kept_volumes(sent, spec)))


def _join_kept_home(view: View, stack: str, sent: ServiceSpec) -> Kept:
    """Put a new service, such as a renamed one, at the kept home whose volume it mounts."""
    home_spec = _find_kept_home_spec(view, stack, sent)
    if home_spec is None or is_sticky(sent.labels) or _has_slot_volumes(sent):
        return Kept(sent)
    spec = keep_data_settings({sent.name: sent}, [home_spec], None)[sent.name]
    if not is_sticky(spec.labels):
        return Kept(sent)
    if view.service_named(home_spec.name) is None:
        spec = put_at_home(spec, _choose_owner(view, spec, home_spec))
    spec = add_labels(spec, {KEPT_HOME: "yes"})
    return Kept(spec, list(_describe_kept_volumes(sent, spec)))


def _find_kept_home_spec(view: View, stack: str, sent: ServiceSpec) -> ServiceSpec | None:
    """Return the spec that shares a volume with `sent`, and has a home that no stack file states.

    That may be a service of `swarmd up` which the client has yet to update.  If no service mounts
    the volume, the one that was removed last counts, because a client prunes before it creates.
    """
    names = list_local_volumes(sent)
    sharers = [spec for spec in list_last_specs(view, stack) if names & list_local_volumes(spec)]
    deployed = [spec for spec in sharers if view.service_named(spec.name)]
    for spec in deployed or sharers[:1]:
        if spec.labels.get(SHARED_HOME) and (KEPT_HOME in spec.labels or is_compose(spec)):
            return spec
    return None


def _describe_kept_volumes(sent: ServiceSpec, spec: ServiceSpec) -> Iterator[str]:
    if paths := ", ".join(sorted(read_adopted_paths(spec.labels))):
        place = ", and stays on the node with it" if is_sticky(spec.labels) else ""
        yield (
            f"{spec.name} keeps its volume at {paths}{place}. To start on other data, mount "
            "another volume there"
        )
    elif is_sticky(spec.labels) and not is_sticky(sent.labels):
        yield (
            f"{spec.name} stays on the node with its data. To confirm or end that, give it the "
            f"label {STICKY}=yes or {STICKY}=no"
        )
    yield from _describe_kept_order(sent, spec)


def _describe_kept_order(sent: ServiceSpec, spec: ServiceSpec) -> Iterator[str]:
    if (spec.update_config, spec.rollback_config) != (sent.update_config, sent.rollback_config):
        yield f"{spec.name} keeps the order stop-first, so that two tasks never write to its data"


def _keep_home(
    view: View, previous: ServiceSpec | None, spec: ServiceSpec, last_specs: Sequence[ServiceSpec]
) -> ServiceSpec:
    """Return the spec with the home of its data, unless its own labels say where it runs."""
    if spec.labels.get(STICKY) == "no" or spec.labels.get(SHARED_HOME) or move_after(spec.labels):
        return spec
    if home_spec := _find_home_spec(view, spec, last_specs):
        is_shared = home_spec.labels.get(SHARED_HOME) and not _has_slot_volumes(spec)
        return put_at_home(spec, _choose_owner(view, spec, home_spec) if is_shared else "")
    # Only the nodes know what an external volume is, or where a volume without a home has its data.
    # So the service gets a home only if it has a new volume that its stack declares.
    existing_volumes = _list_homeless_volumes(view, last_specs)
    if previous:
        existing_volumes |= list_local_volumes(previous)
    has_new_volume = any(
        mount.stack and mount.source not in existing_volumes for mount in list_kept_mounts(spec)
    )
    if not has_new_volume or explain_obstacle(spec):
        return spec
    return put_at_home(spec, spec.name if can_share_home(spec) else "")


def _list_homeless_volumes(view: View, last_specs: Sequence[ServiceSpec]) -> set[str]:
    """Return the volumes that services without a home have mounted, such as a renamed service."""
    names = {name for record in view.slot_volumes().values() for name in record.names}
    return names.union(
        *(list_local_volumes(spec) for spec in last_specs if not is_sticky(spec.labels))
    )


def _has_slot_volumes(spec: ServiceSpec) -> bool:
    return any(".Task.Slot" in name for name in list_local_volumes(spec))


def _find_home_spec(
    view: View, spec: ServiceSpec, last_specs: Sequence[ServiceSpec]
) -> ServiceSpec | None:
    """Return the spec whose home holds the data of `spec`, or None.

    That is the service's own former spec, or else another spec with the same volume.
    """
    sticky = [
        other for other in last_specs if is_sticky(other.labels) and is_protected(other.labels)
    ]
    for former_spec in (other for other in sticky if other.name == spec.name):
        has_sharers = any(service.name != spec.name for service in view.sharers(spec.name))
        if (
            has_sharers
            or list_kept_mounts(spec)
            or list_local_data(former_spec) & list_local_data(spec)
        ):
            return former_spec
    names = list_local_volumes(spec)
    sharing = (other for other in sticky if names & list_local_volumes(other))
    return next((other for other in sharing if other.labels.get(SHARED_HOME)), None)


def _choose_owner(view: View, spec: ServiceSpec, home_spec: ServiceSpec) -> str:
    """Choose the service that owns the shared home of `spec`.

    That is normally the owner which `home_spec` names. If that one is gone, it is another owner
    whose home is the node with the data, or else the service itself.
    """
    former_owner = home_spec.labels[SHARED_HOME]
    if _is_out_of_reach(view, former_owner):
        return former_owner
    others = [
        view.spec(service) for service in view.sharers(former_owner) if service.name != spec.name
    ]
    names = list_local_volumes(spec)
    shares_volume = any(names & list_local_volumes(other) for other in others)
    if former_owner == spec.name or (has_own_settings(spec.labels) and not shares_volume):
        return spec.name
    is_deployed = view.service_named(spec.name) is not None
    if is_deployed and is_owner(view, former_owner):
        return former_owner
    data_node_ids = _locate_data(view, home_spec)
    # After `stack rm`, the owner may be the next to return.
    is_awaited = (
        home_spec.name == spec.name and not is_deployed and not view.service_named(former_owner)
    )
    if (is_awaited or is_owner(view, former_owner)) and data_node_ids <= _list_homes(
        view, former_owner
    ):
        return former_owner
    for service in view.services_in(spec.labels[NAMESPACE_LABEL]):
        is_heir = is_owner(view, service.name) and is_protected(view.spec(service).labels)
        if is_heir and data_node_ids and data_node_ids == _list_homes(view, service.name):
            return service.name
    return spec.name


def _settle_shared_volumes(
    view: View, stored: ServiceSpec | None, previous: ServiceSpec | None, spec: ServiceSpec
) -> tuple[str, list[str]]:
    """Return the owner of the home for a spec that may use another home's volume, and warnings.

    Only this service can change its home here.  The client still has to update the others, and
    could not if their versions had changed.
    """
    owner = spec.labels[SHARED_HOME]
    stack = spec.labels[NAMESPACE_LABEL]
    namesake = view.service_named(owner)
    if namesake and view.spec(namesake).labels.get(NAMESPACE_LABEL) != stack:
        return owner, []  # the caller may have no right to learn of that home
    others = [view.spec(service) for service in view.sharers(owner) if service.name != spec.name]
    outsiders = [
        outsider
        for outsider in list_outsiders(view, [spec, *others])
        if _is_settled(view, _get_owner(view, outsider))
    ]
    if not outsiders or not is_protected(spec.labels):
        return owner, []
    former_volumes = list_local_volumes(stored) if stored else set()
    new_volumes = list_local_volumes(spec) - former_volumes
    for outsider in outsiders:
        if outsider.volume in new_volumes and _is_settled(view, owner):
            _check_same_node(view, spec, outsider)
    outsider = outsiders[0]
    new_owner = _get_owner(view, outsider)
    is_alone = owner == spec.name and not others
    if is_alone and previous and _can_join(view, previous, spec, new_owner):
        backup = NextStep("back it up there", ("swarmd", "volume", "backup", f"{new_owner}.1"))
        cause = (
            f"{spec.name} joins the home of {new_owner}, which has volume {outsider.volume} too. "
            "Its earlier backups do not follow it"
        )
        return new_owner, [str(Advice(cause, (backup,)))]
    name = outsider.service.name
    warning = (
        f"{name} uses volume {outsider.volume} too, but does not share the home of {owner}. "
        f"Unless this deployment changes that, run `swarmd protect {stack}`"
    )
    return owner, [warning]


def _get_owner(view: View, outsider: Outsider) -> str:
    """Return the owner of the outsider's protected home, or "" if it shares none."""
    labels = view.spec(outsider.service).labels
    return labels.get(SHARED_HOME, "") if is_protected(labels) else ""


def _is_settled(view: View, owner: str) -> bool:
    """Whether the owner has one home, which is up and has not lost its data."""
    has_one_home = is_owner(view, owner) and len(_list_homes(view, owner)) == 1
    is_lost = home_label(owner, 1) in view.losses()
    return has_one_home and not is_lost and not _is_out_of_reach(view, owner)


def _can_join(view: View, previous: ServiceSpec, spec: ServiceSpec, owner: str) -> bool:
    """Whether a service that is alone in its home keeps its data and copies at the owner's home."""
    if has_own_settings(spec.labels) or home_label(spec.name, 1) in view.losses():
        return False
    owner_service = view.service_named(owner)
    if not (owner_service and has_same_copies(view.spec(owner_service).labels, previous.labels)):
        return False
    for operation in view.open_operations().values():
        if operation.action in REPLACING_ACTIONS and operation.service in (spec.name, owner):
            return False
    homes = _list_homes(view, owner)
    if view.service_named(spec.name) and _list_homes(view, spec.name) != homes:
        return False
    return _locate_data(view, previous) == homes


def _check_same_node(view: View, spec: ServiceSpec, outsider: Outsider) -> None:
    """Raise PreconditionError unless the homes of the spec and the outsider are on one node."""
    owner = spec.labels[SHARED_HOME]
    other_owner = _get_owner(view, outsider)
    (home,) = homes_of(view, home_label(owner, 1))
    (other_home,) = homes_of(view, home_label(other_owner, 1))
    if home.id == other_home.id:
        return
    again = (NextStep("deploy again"),)
    moves = [
        NextStep(
            f"bring the data of {name} to {node.hostname}",
            ("swarmd", "volume", "move", f"{name}.1", refer_to_node(view, node)),
            "its services stop briefly",
            then=again,
        )
        for name, node in ((other_owner, home), (owner, other_home))
        if all(matches(view.spec(member).constraints, node) for member in view.sharers(name))
    ]
    unconstrain = NextStep("first deploy constraints that allow both on one node", then=again)
    raise PreconditionError(
        f"{spec.name} has its data on {home.hostname}, but {outsider.service.name} has volume "
        f"{outsider.volume} on {other_home.hostname}"
    ).with_steps(*(moves or [unconstrain]))


def _is_out_of_reach(view: View, owner: str) -> bool:
    """Whether the owner's home is down or lost, so that it may have to be restored.

    The owner must not change then, because its mirror and its loss are recorded under its name.
    """
    label = home_label(owner, 1)
    if homes := homes_of(view, label):
        return all(node.status.state is NodeState.DOWN for node in homes)
    loss = view.losses().get(label)
    return loss is not None and not loss.is_accepted


def _list_homes(view: View, owner: str) -> set[NodeID]:
    return {node.id for node in homes_of(view, home_label(owner, 1))}


def _locate_data(view: View, home_spec: ServiceSpec) -> set[NodeID]:
    """Return the nodes that hold the service's volumes, or else its homes.

    The two can differ, because the home of a removed service may have moved without its volumes.
    """
    homes = homes_of(view, make_home_label(home_spec, 1))
    volumes = list_own_volumes(view, home_spec, 1, next(iter(homes), None))
    current = (find_current_node(view, volume.record) for volume in volumes if volume.record)
    return {node.id for node in current if node} or {node.id for node in homes}


def find_inherited_home(view: View, spec: ServiceSpec) -> NodeID | None:
    """Return the node with a protected service's data, if the service is about to own that home."""
    is_new_owner = spec.labels.get(SHARED_HOME) == spec.name and not is_owner(view, spec.name)
    if not (is_new_owner and is_protected(spec.labels)) or is_compose(spec):
        return None
    home_spec = _find_home_spec(
        view, spec, list_last_specs(view, spec.labels.get(NAMESPACE_LABEL, ""))
    )
    if home_spec is None or home_spec.labels.get(SHARED_HOME, spec.name) == spec.name:
        return None
    nodes = _locate_data(view, home_spec)
    return nodes.pop() if len(nodes) == 1 else None


def drop_passed_settings(view: View, old: ServiceSpec, new: ServiceSpec) -> ServiceSpec:
    """Return the old spec without the copies that the owner of its new home makes from now on."""
    owner = view.service_named(new.labels.get(SHARED_HOME, new.name))
    if owner is None or owner.name == new.name:
        return old
    owner_labels = view.spec(owner).labels
    # The client chooses the owner's name, and must learn nothing about another stack.
    is_same_stack = owner_labels.get(NAMESPACE_LABEL) == old.labels.get(NAMESPACE_LABEL)
    if is_same_stack and has_same_copies(owner_labels, old.labels):
        return msgspec.structs.replace(old, labels=strip_added_settings(old.labels))
    return old


def _add_settings(view: View, spec: ServiceSpec, protection: Protection) -> ServiceSpec:
    members = [*map(view.spec, view.sharers(spec.name)), spec]
    labels = add_protection(
        {member.name: msgspec.to_builtins(member) for member in members}, protection
    )
    return msgspec.structs.replace(spec, labels=labels[spec.name])


def _describe_protection(
    view: View, previous: ServiceSpec | None, sent: ServiceSpec, spec: ServiceSpec
) -> Iterator[str]:
    name = spec.name
    stack = spec.labels[NAMESPACE_LABEL]
    if not is_protected(spec.labels):
        return
    if not is_sticky(spec.labels):
        is_new = previous is None or list_local_volumes(previous) != list_local_volumes(spec)
        if is_new and list_kept_mounts(spec) and spec.labels.get(STICKY) != "no":
            remedy = explain_obstacle(spec) or f"run `swarmd protect {stack}` when it has started"
            yield f"the protection of {stack} does not cover the volumes of {name}: {remedy}"
        return
    if previous:
        yield describe_kept_protection(spec)
    else:
        yield f"{name} is protected like its stack. To end that, run `swarmd protect --off {stack}`"
    yield from _describe_kept_order(sent, spec)
    owner = spec.labels.get(SHARED_HOME, name)
    for home in homes_of(view, home_label(owner, 1)):
        if not matches(spec.constraints, home):
            yield (
                f"the constraints of {name} exclude {home.hostname}, which has its data. It moves "
                "with that data, or stops if no other node can take it: see `swarmd volume ps`"
            )
    if owner == name or is_owner(view, owner):
        return
    if _is_out_of_reach(view, owner):
        yield (
            f"{name} waits for the data of {owner}, whose node is away. Only a stack that has "
            f"{owner} can restore that: if this deployment has removed it, deploy the former file"
        )
    else:
        yield (
            f"{owner} makes the copies of {name}. If this deployment does not create it, run "
            f"`swarmd protect {stack}`"
        )
