"""Decides the writes of `swarmd protect`, which turns a stack's backups and mirrors on or off.

Protected data first needs a home: the node that has a replica's volumes, and on which the replica
therefore runs. Several services can share one home, and one of them is then the home's owner. These
writes replace no task, unless a database's anonymous volume gets a name. This module does no I/O.
"""

from collections.abc import Iterator, Mapping, Sequence

from msgspec.structs import replace

from swarmd.api.cluster import Decide
from swarmd.api.writes import node as node_writes
from swarmd.api.writes import service as service_writes
from swarmd.api.writes.transaction import Transaction
from swarmd.dispatcher.control.kept_settings import add_labels, add_named_volumes, put_at_home
from swarmd.errors import ConflictError, PreconditionError
from swarmd.lib.advice import NextStep
from swarmd.model.deployment.project import is_compose
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.node import Node
from swarmd.model.service import Service
from swarmd.model.settings import home_label
from swarmd.model.spec import Mount, ServiceSpec, VolumeOptions
from swarmd.model.storage.homes import check_copies, check_shared_home, explain_obstacle
from swarmd.model.storage.protection import (
    NO_POLICY,
    NamedVolume,
    NewHome,
    Protection,
    Settings,
    is_protected,
    mark_as_owner,
    protect_specs,
    strip_added_settings,
)
from swarmd.model.storage.volumes import PROTECTED, REPLICA_SUFFIX, SHARED_HOME
from swarmd.ports import Timestamp
from swarmd.stacks.content import open_deployment
from swarmd.stacks.protection import list_last_specs
from swarmd.store.entry import Change, PutService
from swarmd.store.find import find_node
from swarmd.store.view import View
from swarmd.volumes.lookups import homes_of
from swarmd.volumes.protection.homes import (
    find_stack,
    list_homes,
    list_placed_tasks,
    list_services,
    list_stack_services,
)


def is_of_project(view: View, name: str) -> bool:
    """Return whether `swarmd up` has deployed the stack or service of this name."""
    return any(is_compose(view.spec(service)) for service in list_services(view, name))


def check_protectable(view: View, name: str) -> None:
    """Raise PreconditionError if a service cannot become a stack."""
    stack = find_stack(view, name)
    is_new_stack = not view.services_in(stack)
    if is_new_stack and any(spec.name != stack for spec in list_last_specs(view, stack)):
        raise PreconditionError(
            f"{name} would become a stack of its own, but a removed stack has had that name"
        ).with_steps(
            NextStep(
                "free the name",
                ("swarmd", "stack", "rm", "--purge", stack),
                "it deletes that stack's history",
            )
        )


def check_not_deploying(view: View, name: str) -> None:
    """Raise ConflictError during an atomic deployment, whose rollback would undo these writes."""
    stack = find_stack(view, name)
    if open_deployment(view, stack):
        raise ConflictError(f"a deployment of {stack} is under way: try again when it has ended")


def give_homes(name: str, homes: Sequence[NewHome]) -> Decide:
    """Return the write that binds services to the nodes on which a plan has found their data."""

    def decide(view: View, now: Timestamp) -> Sequence[Change]:
        check_protectable(view, name)
        check_not_deploying(view, name)
        stack = find_stack(view, name)
        services = {service.name: service for service in list_services(view, name)}
        write = Transaction(view, now)
        for home in homes:
            if not _is_current(view, services, home):
                raise _make_stale_plan_error(name)
            owner = home.services[0]
            for service in (services[member] for member in home.services):
                named_volumes = [
                    volume for volume in home.named_volumes if volume.service == service.name
                ]
                spec = add_labels(view.spec(service), {NAMESPACE_LABEL: stack})
                spec = add_named_volumes(
                    spec, [_make_mount(stack, volume) for volume in named_volumes]
                )
                spec = put_at_home(spec, owner if home.is_shared else "")
                if service.name != owner:  # drop the settings that it had as a former owner
                    spec = replace(spec, labels=strip_added_settings(spec.labels))
                write.add(list(_relabel(write.view, service, spec, now)))
            for slot, node_id in enumerate(home.nodes, 1):
                _bind(write, owner, slot, find_node(write.view, node_id))
        return write.changes

    return decide


def _make_stale_plan_error(name: str) -> ConflictError:
    return ConflictError(f"{name} has changed since it was planned: try again")


def _is_current(view: View, services: Mapping[str, Service], home: NewHome) -> bool:
    """Return whether the services can still have a home, and no task has gone to another node."""
    if not (home.services and home.nodes and services.keys() >= set(home.services)):
        return False
    nodes = dict(enumerate(home.nodes, 1))
    for service in (services[name] for name in home.services):
        if explain_obstacle(view.spec(service)):
            return False
        for task in list_placed_tasks(view, service):
            home_slot = 1 if home.is_shared else task.slot
            if task.node_id != nodes.get(home_slot):
                return False
    return True


def _make_mount(stack: str, volume: NamedVolume) -> Mount:
    """Return the volume's mount.  As in a project, each replica gets a volume of its own."""
    return Mount(
        type="volume",
        source=volume.name + REPLICA_SUFFIX,
        target=volume.path,
        volume_options=VolumeOptions(labels={NAMESPACE_LABEL: stack}),
    )


def _bind(write: Transaction, owner: str, slot: int, home: Node) -> None:
    """Make the node the slot's only home, as if a user had chosen the copy on it."""
    label = home_label(owner, slot)
    if label not in home.homes:
        _label_node(write, home, {**home.spec.labels, label: "yes"})
    for node in homes_of(write.view, owner, slot):
        if node.id != home.id:
            labels = {key: text for key, text in node.spec.labels.items() if key != label}
            _label_node(write, node, labels)


def _label_node(write: Transaction, node: Node, labels: Mapping[str, str]) -> None:
    write.add(node_writes.put_spec(write.view, node, replace(node.spec, labels=labels), write.now))


def set_protection(stack: str, settings: Settings) -> Decide:
    """Return the write that begins, changes or ends the protection of a stack.

    `stack` may also name one service. Services can share a home only if their data is on the same
    node.
    """

    def decide(view: View, now: Timestamp) -> Sequence[Change]:
        check_protectable(view, stack)
        services = list_stack_services(view, find_stack(view, stack))
        if settings.policies and not services:
            raise _make_stale_plan_error(stack)
        specs = {service.name: view.spec(service) for service in services}
        new_specs = protect_specs(specs, _choose_protection(view, stack, specs, settings))
        write = Transaction(view, now)
        for service in services:
            if new_specs[service.name] != specs[service.name]:
                write.add(list(_relabel(write.view, service, new_specs[service.name], now)))
        if write.changes:
            check_not_deploying(view, stack)
        return write.changes

    return decide


def _choose_protection(
    view: View, name: str, specs: Mapping[str, ServiceSpec], settings: Settings
) -> Protection:
    """Return the labels that say how each service is protected, or none if the protection ends.

    If `name` names one service, the other services of its stack stay as they are.
    """
    selected_names = {service.name for service in list_services(view, name)}
    protection = {}
    for member, spec in specs.items():
        if member not in selected_names:
            protection[member] = {PROTECTED: NO_POLICY, **spec.labels}
        elif member in settings.policies or not settings.policies:
            policy = settings.policies.get(member, NO_POLICY)
            protection[member] = {**spec.labels, PROTECTED: policy}
    for member, owner in settings.owners.items():
        if member not in protection or homes_of(view, member, 1) != homes_of(view, owner, 1):
            raise _make_stale_plan_error(name)
        protection[member][SHARED_HOME] = owner
    # No spec shows whether a host folder has data.
    for home in list_homes(view, name):
        if not home.volumes and home.owner.name in settings.policies:
            protection[home.owner.name] = mark_as_owner(protection[home.owner.name])
    is_ended = not (settings.policies or any(map(is_protected, protection.values())))
    return {} if is_ended else protection


def _relabel(view: View, service: Service, spec: ServiceSpec, now: Timestamp) -> Iterator[Change]:
    """Yield the changes that update the service to `spec`, without starting it if it is stopped."""
    check_shared_home(spec)
    check_copies(spec.labels)
    # The added labels are recorded as coming from a Compose file. If they counted as set by hand,
    # deployments would keep them on a service that no longer owns the home.
    added = {key: text for key, text in spec.labels.items() if key not in view.spec(service).labels}
    update = service_writes.update(
        service.id, service.seen_version, spec, "", auth_from="spec", file_labels=added
    )
    for change in update(view, now):
        if isinstance(change, PutService):  # a stopped service must stay stopped
            yield PutService(record=replace(change.record, order=service.order))
        else:
            yield change
