"""Accounts for generic resources: units that an operator declares on a node, and tasks claim.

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

#: The free units of each kind: a count, or the free values in order.
Free = dict[str, int | list[str]]


def unclaimed(node: Node, tasks: Iterable[Task]) -> Free:
    """Return what the node has declared, less the claims of the tasks that may still run."""
    free: Free = {}
    if node.description:
        for declared in node.description.resources.generic_resources:
            _add(free, declared)
    for task in tasks:
        if task.holds_resources:
            for claimed in task.generic_resources:
                _subtract(free, claimed)
    return free


def unfounded(node: Node, tasks: Iterable[Task]) -> set[TaskID]:
    """Return the tasks whose claims the node cannot satisfy.  Older tasks take precedence."""
    free = unclaimed(node, ())
    invalid: set[TaskID] = set()
    claiming = [task for task in tasks if task.holds_resources and task.generic_resources]
    for task in sorted(claiming, key=lambda task: (task.created_at, task.id)):
        if all(_is_free(free, claimed) for claimed in task.generic_resources):
            for claimed in task.generic_resources:
                _subtract(free, claimed)
        else:
            invalid.add(task.id)
    return invalid


def can_claim(wanted: Sequence[GenericResource], free: Free) -> bool:
    """Return whether every requested count and unit is there."""
    return all(
        request.fits(free.get(kind, 0)) for kind, request in _requests_by_kind(wanted).items()
    )


def claim(wanted: Sequence[GenericResource], free: Free) -> tuple[GenericResource, ...]:
    """Take the requested units out of `free` and return them.  Named units go in declared order."""
    claims: list[GenericResource] = []
    for kind, request in _requests_by_kind(wanted).items():
        available = free[kind]
        if isinstance(available, int):
            free[kind] = available - request.count
            claims.append(generic_resource(kind, request.count))
        else:
            others = [value for value in available if value not in request.units]
            remaining = others[request.count :]
            free[kind] = remaining
            claims.extend(
                generic_resource(kind, value) for value in available if value not in remaining
            )
    return tuple(claims)


@dataclass
class _Request:
    """What a spec reserves of one kind."""

    #: the number of unnamed units
    count: int = 0
    #: further units, requested by name
    units: set[str] = field(default_factory=set)

    def fits(self, available: int | list[str]) -> bool:
        """Return whether enough units are free, including the named ones."""
        if isinstance(available, int):
            return available >= self.count and not self.units
        return len(available) >= self.count + len(self.units) and self.units.issubset(available)


def _requests_by_kind(resources: Sequence[GenericResource]) -> Mapping[str, _Request]:
    """Sum the requests by kind.  A count of zero is skipped: the node may not know the kind."""
    requests: defaultdict[str, _Request] = defaultdict(_Request)
    for resource in resources:
        discrete = resource.discrete_resource_spec
        named = resource.named_resource_spec
        if discrete is not None and discrete.value > 0:
            requests[discrete.kind].count += discrete.value
        elif named is not None:
            requests[named.kind].units.add(named.value)
    return requests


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
    available = free.get(spec.kind, 0) if spec is not None else 0
    return spec is None or (isinstance(available, int) and available >= spec.value)


def _subtract(free: Free, resource: GenericResource) -> None:
    if resource.discrete_resource_spec is not None:
        spec = resource.discrete_resource_spec
        available = free.get(spec.kind, 0)
        if isinstance(available, int):
            free[spec.kind] = available - spec.value
    elif resource.named_resource_spec is not None:
        named = resource.named_resource_spec
        values = free.get(named.kind)
        if isinstance(values, list) and named.value in values:
            values.remove(named.value)
