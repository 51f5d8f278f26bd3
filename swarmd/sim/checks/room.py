"""Checks placement with an independent implementation of the scheduler's conditions.

It uses neither the product's filters nor its index of used resources, because those are what it
checks.
"""

import re
from collections.abc import Iterator, Mapping

import msgspec

from swarmd.model.node import Node
from swarmd.model.spec import Reservations, ServiceSpec
from swarmd.model.task import Task
from swarmd.store.view import View


class Room(msgspec.Struct, frozen=True):
    """A node's unreserved memory and CPU."""

    memory_bytes: int
    nano_cpus: int


def fits(view: View, node: Node, task: Task) -> bool:
    """Whether the task could go to the node now."""
    spec = view.spec_of(task)
    needs = reserved(spec)
    free = room(view, node)
    return (
        node.is_ready
        and may_be_on(spec, node)
        and (not needs.memory_bytes or needs.memory_bytes <= free.memory_bytes)
        and (not needs.nano_cpus or needs.nano_cpus <= free.nano_cpus)
        and not {*host_ports(spec)} & {*ports_taken(view, node)}
    )


def may_be_on(spec: ServiceSpec, node: Node) -> bool:
    """Whether the node satisfies the constraints.  Supports only those that the workload uses."""
    placement = spec.task_template.placement
    constraints = placement.constraints if placement else ()
    return all(_holds(constraint, node) for constraint in constraints)


def value_on(key: str, node: Node) -> str:
    """The node's value for the key of a constraint."""
    values_by_key: Mapping[str, str] = {
        "node.id": node.id,
        "node.role": node.role.value,
        "node.hostname": node.hostname,
        "node.labels.zone": node.spec.labels.get("zone", ""),
    }
    return values_by_key[key]


def _holds(constraint: str, node: Node) -> bool:
    if "||" in constraint:
        return any(_holds(side, node) for side in constraint.split("||"))
    key, operator, *values = re.findall(r"[=!]=|!in|[^\s=!(),]+", constraint)
    value = value_on(key, node)
    match operator:
        case "==" | "IS" | "in":
            return value in values
        case "!=" | "!in":
            return value not in values
        case "LIKE":
            return re.fullmatch(values[0], value) is not None
        case _:  # a topology constraint, which `fleet_checks` checks further
            return bool(value)


def room(view: View, node: Node) -> Room:
    """The node's unreserved resources; a negative amount is a violation."""
    resources = node.description.resources if node.description else None
    needs = [
        reserved(view.spec_of(task))
        for task in view.tasks_on(node.id).values()
        if _takes_room(task)
    ]
    return Room(
        (resources.memory_bytes if resources else 0) - sum(need.memory_bytes for need in needs),
        (resources.nano_cpus if resources else 0) - sum(need.nano_cpus for need in needs),
    )


def reserved(spec: ServiceSpec) -> Reservations:
    """The resources that one task reserves."""
    resources = spec.task_template.resources
    return (resources and resources.reservations) or Reservations()


def host_ports(spec: ServiceSpec) -> Iterator[int]:
    """Ports that a task binds on its node."""
    return (port.published_port for port in spec.ports if not port.is_ingress)


def ports_taken(view: View, node: Node) -> list[int]:
    """The ports that tasks bind on the node; a duplicate is a violation."""
    tasks = view.tasks_on(node.id).values()
    return [port for task in tasks if _takes_room(task) for port in host_ports(view.spec_of(task))]


def _takes_room(task: Task) -> bool:
    """Whether the task has, or will have, a container on its node."""
    return task.takes_room
