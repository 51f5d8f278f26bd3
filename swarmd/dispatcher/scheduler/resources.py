"""Generic resources: units that an operator declares on a node and tasks claim by kind.

A kind is discrete (a count) or named (a set of values).  A task requests a number of any free
units, or a unit by name.  Its claim records which units it got.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from swarmd.model.ids import TaskID
from swarmd.model.node import Node
from swarmd.model.spec import GenericResource, generic_resource
from swarmd.model.task import Task

#: kind → free count, or free values in order
Free = dict[str, int | list[str]]


def unclaimed(node: Node, tasks: Iterable[Task]) -> Free:
    """What the node declared, without what tasks that may still run have claimed."""
    free: Free = {}
    for declared in node.description.resources.generic_resources if node.description else ():
        _add(free, declared)
    for task in tasks:
        if task.holds_resources:
            for claimed in task.generic_resources:
                _take(free, claimed)
    return free


def unfounded(node: Node, tasks: Iterable[Task]) -> set[TaskID]:
    """Tasks that claim what the node does not have, or not any more; older ones keep theirs."""
    free = unclaimed(node, ())
    lost: set[TaskID] = set()
    claiming = [task for task in tasks if task.holds_resources and task.generic_resources]
    for task in sorted(claiming, key=lambda task: (task.created_at, task.id)):
        if all(_is_free(free, claimed) for claimed in task.generic_resources):
            for claimed in task.generic_resources:
                _take(free, claimed)
        else:
            lost.add(task.id)
    return lost


def can_claim(wanted: Sequence[GenericResource], free: Free) -> bool:
    """Whether every requested count and unit is there."""
    return all(asked.fits(free.get(kind, 0)) for kind, asked in _asked(wanted).items())


def claim(wanted: Sequence[GenericResource], free: Free) -> tuple[GenericResource, ...]:
    """Take the units out of `free`; named ones in their declared order."""
    claims: list[GenericResource] = []
    for kind, asked in _asked(wanted).items():
        have = free[kind]
        if isinstance(have, int):
            free[kind] = have - asked.count
            claims.append(generic_resource(kind, asked.count))
        else:
            others = [value for value in have if value not in asked.units]
            left = others[asked.count :]
            free[kind] = left
            claims.extend(generic_resource(kind, value) for value in have if value not in left)
    return tuple(claims)


@dataclass
class _Asked:
    """What a spec reserves of one kind."""

    #: of any units
    count: int = 0
    #: and these by name
    units: set[str] = field(default_factory=set)

    def fits(self, have: int | list[str]) -> bool:
        """Whether enough units are free, including the named ones."""
        if isinstance(have, int):
            return have >= self.count and not self.units
        return len(have) >= self.count + len(self.units) and self.units.issubset(have)


def _asked(wanted: Sequence[GenericResource]) -> Mapping[str, _Asked]:
    """By kind.  None of a kind is no request: the node may not know the kind."""
    found: defaultdict[str, _Asked] = defaultdict(_Asked)
    for resource in wanted:
        discrete, named = resource.discrete_resource_spec, resource.named_resource_spec
        if discrete is not None and discrete.value > 0:
            found[discrete.kind].count += discrete.value
        elif named is not None:
            found[named.kind].units.add(named.value)
    return found


def _add(free: Free, resource: GenericResource) -> None:
    if resource.discrete_resource_spec is not None:
        spec = resource.discrete_resource_spec
        free[spec.kind] = spec.value
    elif resource.named_resource_spec is not None:
        named = resource.named_resource_spec
        values = free.setdefault(named.kind, [])
        if isinstance(values, list):
            values.append(named.value)


def _is_free(free: Free, claimed: GenericResource) -> bool:
    if claimed.named_resource_spec is not None:
        named = claimed.named_resource_spec
        values = free.get(named.kind)
        return isinstance(values, list) and named.value in values
    spec = claimed.discrete_resource_spec
    have = free.get(spec.kind, 0) if spec is not None else 0
    return spec is None or (isinstance(have, int) and have >= spec.value)


def _take(free: Free, resource: GenericResource) -> None:
    if resource.discrete_resource_spec is not None:
        spec = resource.discrete_resource_spec
        have = free.get(spec.kind, 0)
        if isinstance(have, int):
            free[spec.kind] = have - spec.value
    elif resource.named_resource_spec is not None:
        named = resource.named_resource_spec
        values = free.get(named.kind)
        if isinstance(values, list) and named.value in values:
            values.remove(named.value)
