"""A project's homes, and which of them can become one."""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from swarmd.errors import PreconditionError
from swarmd.model.deployment.project import is_compose, short_name
from swarmd.model.node import Node
from swarmd.model.service import Service
from swarmd.model.settings import is_one_off
from swarmd.model.storage.databases import find_database_volumes
from swarmd.model.storage.protection import has_own_settings
from swarmd.model.storage.volumes import SHARED_HOME
from swarmd.store.view import View
from swarmd.volumes.failover import list_spec_obstacles
from swarmd.volumes.lookups import sharers
from swarmd.volumes.mirrors.plan import list_mirrored_volumes
from swarmd.volumes.slots import bound_slots, follows_schedule, list_new_homes


class Home(NamedTuple):
    """Services that stay with the same volumes."""

    owner: Service
    slot: int
    node: Node
    members: Sequence[Service]
    volumes: Sequence[str]
    #: the other nodes that could run it, the best first; none if each replica has its own home
    spares: Sequence[Node]
    #: what in its specs prevents a fail-over
    obstacles: Sequence[str]

    @property
    def subject(self) -> str:
        """`shop_db.1`."""
        return f"{self.owner.name}.{self.slot}"

    def can_run_on(self, node: Node) -> bool:
        """Whether the node is its present one, or a spare."""
        return any(other.id == node.id for other in (self.node, *self.spares))


def list_services(view: View, stack: str) -> list[Service]:
    """The project's lasting services, by name.  Raises PreconditionError for any other stack."""
    services = [item for item in view.services_in(stack) if not is_one_off(view.spec(item).labels)]
    if not services:
        raise PreconditionError(f"{stack} is not deployed: run `swarmd up` first")
    if not any(is_compose(view.spec(service)) for service in services):
        raise PreconditionError(
            f"{stack} was not deployed by `swarmd up`: set --mirror, --failover-max-loss and "
            "--backup on its services instead"
        )
    return sorted(services, key=lambda service: service.name)


def list_homes(view: View, stack: str) -> list[Home]:
    """The project's homes that have volumes.  Those that make the best owner of all come first."""
    own, homes = {service.id for service in list_services(view, stack)}, []
    for owner, slot, node in bound_slots(view):
        if owner.id not in own or not follows_schedule(view, owner, slot):
            continue
        members = [member for member in sharers(view, owner, slot) if member.id in own]
        is_shared = SHARED_HOME in view.spec(owner).labels
        spares = list(list_new_homes(view, owner, slot, node)) if is_shared else []
        obstacles = list(list_spec_obstacles(view, owner, slot, is_mirrored=True))
        if volumes := list_mirrored_volumes(view, owner, slot, node):
            homes.append(Home(owner, slot, node, members, volumes, spares, obstacles))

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
    """Whether a home can become a part of the unit, without costing either its fail-over."""
    first, labels = unit[0], view.spec(home.owner).labels
    if has_own_settings(labels) or SHARED_HOME not in labels.keys() & view.spec(first.owner).labels:
        return False
    if first.obstacles or home.obstacles:
        return False
    places = list_places([*unit, home])
    return len(places) >= (2 if first.spares or home.spares else 1)


def list_places(unit: Sequence[Home]) -> list[Node]:
    """The nodes on which each of these homes could run."""
    nodes = (unit[0].node, *unit[0].spares)
    return [node for node in nodes if all(home.can_run_on(node) for home in unit)]


def join_words(words: Iterable[str]) -> str:
    """`a, b and c`."""
    *first, last = words
    return f"{', '.join(first)} and {last}" if first else last


def name_homes(view: View, homes: Iterable[Home]) -> str:
    """Their services, as the files name them."""
    names = []
    for home in homes:
        suffix = "" if SHARED_HOME in view.spec(home.owner).labels else f".{home.slot}"
        names += [short_name(view.spec(member)) + suffix for member in home.members]
    return join_words(sorted(names))
