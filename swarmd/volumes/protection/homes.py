"""Finds the services and homes that `swarmd protect NAME` covers, and which homes can be merged.

A *home* is here a group of services that stay on one node with the same volumes.  One of the
services is its *owner*, under whose name the data is backed up and mirrored.  Merged homes (a
*unit*) are copied together, so that each copy has all their data from the same moment.
"""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from swarmd.dispatcher.control.restart import may_run
from swarmd.errors import PreconditionError
from swarmd.lib.connected import find_connected
from swarmd.model.deployment.project import short_name
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.node import Node
from swarmd.model.service import Service
from swarmd.model.settings import (
    is_one_off,
)
from swarmd.model.storage.databases import find_database_volumes
from swarmd.model.storage.homes import list_local_volumes
from swarmd.model.storage.protection import has_own_settings
from swarmd.model.storage.volumes import REPLICA_SUFFIX, SHARED_HOME
from swarmd.model.task import Task
from swarmd.store.view import View
from swarmd.store.volume_records import list_kept_mounts
from swarmd.volumes.failover import list_spec_obstacles
from swarmd.volumes.lookups import sharers
from swarmd.volumes.mirrors.plan import list_mirrored_volumes
from swarmd.volumes.slot_folders import list_saved_folders
from swarmd.volumes.slots import bound_slots, follows_schedule, list_new_homes


class Home(NamedTuple):
    """Services that stay with the same volumes."""

    owner: Service
    slot: int
    node: Node
    members: Sequence[Service]
    volumes: Sequence[str]
    #: the other nodes that could run the home, best first; none if each replica has its own home,
    #: or if it has only host folders, which no mirror copies
    spares: Sequence[Node]
    #: what in its specs prevents a fail-over
    obstacles: Sequence[str]

    @property
    def subject(self) -> str:
        """The name of the home's slot, such as `shop_db.1`."""
        return f"{self.owner.name}.{self.slot}"

    def can_run_on(self, node: Node) -> bool:
        """Return whether the node is the home's current node, or one of its spares."""
        return any(other.id == node.id for other in (self.node, *self.spares))


def list_stack_services(view: View, stack: str) -> list[Service]:
    """Return the stack's services, except those of `swarmd run`, sorted by name."""
    services = (item for item in view.services_in(stack) if not is_one_off(view.spec(item).labels))
    return sorted(services, key=lambda service: service.name)


def list_services(view: View, stack: str) -> list[Service]:
    """Return the services that a name stands for, without the one-offs, sorted by name.

    The name is that of a stack, or else of a service.  A service comes with the others of its stack
    that share its home or its volumes.  Raises PreconditionError if the name matches nothing.
    """
    if services := list_stack_services(view, stack):
        return services
    service = view.service_named(stack)
    if service is None or is_one_off(view.spec(service).labels):
        raise PreconditionError(
            f"there is no stack or service {stack}: see `swarmd service ls`. For a project, run "
            "`swarmd up` first"
        )
    own_stack = view.spec(service).labels.get(NAMESPACE_LABEL)
    groups = group_by_data(view, list_stack_services(view, own_stack) if own_stack else [service])
    return next(group for group in groups if service in group)


def find_stack(view: View, name: str) -> str:
    """Return the stack of the services that a name stands for.

    A service outside any stack becomes a stack with its own name.
    """
    spec = view.spec(list_services(view, name)[0])
    return spec.labels.get(NAMESPACE_LABEL) or spec.name


def group_by_data(view: View, services: Sequence[Service]) -> list[list[Service]]:
    """Group the services that share a home, or a local volume to which one of them writes."""
    specs = list(map(view.spec, services))
    written = {
        mount.source.removesuffix(REPLICA_SUFFIX)
        for spec in specs
        for mount in list_kept_mounts(spec)
    }
    # These are the edges of a graph.  The edge to itself gives a lone service a group of its own.
    links = [(spec.name, spec.name) for spec in specs]
    for spec in specs:
        names = (name for name in list_local_volumes(spec) & written if ".Service." not in name)
        links += [(spec.name, f"volume {name}") for name in names]
        if owner := spec.labels.get(SHARED_HOME):
            links.append((spec.name, f"home {owner}"))
    return [[item for item in services if item.name in names] for names in find_connected(links)]


def list_placed_tasks(view: View, service: Service) -> list[Task]:
    """Return the tasks that have their volumes now, or are about to."""
    tasks = view.tasks_of(service.id).values()
    return [task for task in tasks if task.is_wanted and may_run(view, task)]


def list_homes(view: View, stack: str) -> list[Home]:
    """Return the homes of `list_services` that have named volumes or host folders.

    The homes whose owners are best suited to own a merged home come first.
    """
    service_ids = {service.id for service in list_services(view, stack)}
    homes = []
    for owner, slot, node in bound_slots(view):
        if owner.id not in service_ids or not follows_schedule(view, owner, slot):
            continue
        members = [member for member in sharers(view, owner, slot) if member.id in service_ids]
        folders = list_saved_folders(view, owner, slot, node)
        if not (folders or any(list_kept_mounts(view.spec(member)) for member in members)):
            continue
        is_shared = SHARED_HOME in view.spec(owner).labels
        spares = list(list_new_homes(view, owner, slot, node)) if is_shared else []
        obstacles = list(list_spec_obstacles(view, owner, slot, is_mirrored=True))
        if volumes := list_mirrored_volumes(view, owner, slot, node):
            homes.append(Home(owner, slot, node, members, volumes, spares, obstacles))
        elif folders:
            homes.append(Home(owner, slot, node, members, (), (), obstacles))

    def rank(home: Home) -> tuple[bool, bool, bool, str]:
        spec = view.spec(home.owner)
        is_copied = any(mirror.subject == home.subject for mirror in view.mirrors().values())
        return (
            not has_own_settings(spec.labels),
            not is_copied,
            not find_database_volumes(spec),
            home.subject,
        )

    return sorted(homes, key=rank)


def can_join(view: View, unit: Sequence[Home], home: Home) -> bool:
    """Return whether a home can be merged with those in `unit`, and no fail-over is lost by that."""
    first = unit[0]
    labels = view.spec(home.owner).labels
    if has_own_settings(labels):
        return False
    are_both_shared = SHARED_HOME in labels and SHARED_HOME in view.spec(first.owner).labels
    if not are_both_shared:
        return False
    if first.obstacles or home.obstacles:
        return False
    places = list_places([*unit, home])
    # If either home could fail over so far, the merged home needs a second node too.
    min_places = 2 if first.spares or home.spares else 1
    return len(places) >= min_places


def list_places(unit: Sequence[Home]) -> list[Node]:
    """Return the nodes that could run all of these homes."""
    nodes = (unit[0].node, *unit[0].spares)
    return [node for node in nodes if all(home.can_run_on(node) for home in unit)]


def join_words(words: Iterable[str]) -> str:
    """Join words as in `a, b and c`."""
    *first, last = words
    return f"{', '.join(first)} and {last}" if first else last


def name_homes(view: View, homes: Iterable[Home]) -> str:
    """List the homes' services in a phrase, by the names that the Compose files use."""
    names = []
    for home in homes:
        suffix = "" if SHARED_HOME in view.spec(home.owner).labels else f".{home.slot}"
        names += [short_name(view.spec(member)) + suffix for member in home.members]
    return join_words(sorted(names))
