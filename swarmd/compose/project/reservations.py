"""Leaves out the reservations for which a service's nodes are too small, even when they are empty.

Under Compose a reservation never keeps a container from starting, but in a swarm the task would
stay pending forever.  A reservation that fits some node is kept, with the meaning that it has in a
swarm.  So this never changes a service that is already running.
"""

import copy
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Literal, NamedTuple

from swarmd.compose import model
from swarmd.compose.data_notes import pins
from swarmd.compose.dialects.relations import name_in
from swarmd.compose.load import Loaded
from swarmd.compose.notes import Note, Severity
from swarmd.compose.project.data import Group, Swarm
from swarmd.lib.golang import nano_cpus, size_text


class _Resource(NamedTuple):
    #: The key in `deploy.resources.reservations`.
    key: Literal["cpus", "memory"]
    #: The field in a node's `Resources`.
    field: str
    parse: Callable[[str], int]
    describe: Callable[[int], str]


#: Memory comes first, because Compose passes it on to the engine, and ignores reserved CPUs.
_RESOURCES = (
    _Resource("memory", "MemoryBytes", int, lambda amount: f"{size_text(amount)} of memory"),
    _Resource("cpus", "NanoCPUs", nano_cpus, lambda amount: f"{amount / 1e9:g} CPUs"),
)


def fit_reservations(loaded: Loaded, stack: str, swarm: Swarm, groups: Sequence[Group]) -> Loaded:
    """Return the project without the reservations that fit no node, and with a note on each."""
    homes = {name: group.node_id for group in groups for name in group.services}
    services = dict(loaded.model["services"])
    notes = list(loaded.notes)
    for name, service in loaded.model["services"].items():
        deploy = service.get("deploy", {})
        if not (reservations := deploy.get("resources", {}).get("reservations")):
            continue
        sizes = _list_sizes(swarm, deploy, homes.get(name_in(stack, name), ""))
        if excess := dict(_find_excess(reservations, sizes)):
            services[name] = _remove_reservations(service, excess)
            notes += (
                _make_note(loaded, name, resource, largest_amount)
                for resource, largest_amount in excess.items()
            )
    return replace(loaded, model={**loaded.model, "services": services}, notes=tuple(notes))


def _list_sizes(swarm: Swarm, deploy: model.Deploy, home: str) -> list[Mapping[str, int]]:
    """Return the resources of the nodes to which a service is tied, or else of all nodes.

    Nodes that are down count too.
    """
    node_ids = {home} if home else set(swarm.nodes)
    constraints = deploy.get("placement", {}).get("constraints", [])
    for key, value in pins({"TaskTemplate": {"Placement": {"Constraints": constraints}}}):
        if key == "node.hostname":
            node_ids &= set(swarm.find_named(value))
        elif key == "node.id":
            node_ids &= {value}
    return [swarm.nodes[key].get("Description", {}).get("Resources", {}) for key in node_ids]


def _find_excess(
    reservations: model.Reservations, sizes: Sequence[Mapping[str, int]]
) -> Iterator[tuple[_Resource, int]]:
    """Yield each reservation that fits no node, with the largest amount that would fit.

    Only the nodes that fit the earlier resources are considered for a later one.
    """
    if not sizes or not all(size.get(resource.field) for size in sizes for resource in _RESOURCES):
        return  # an unknown node may be large enough
    for resource in _RESOURCES:
        wanted = resource.parse(reservations.get(resource.key, "0"))
        if fitting := [size for size in sizes if size[resource.field] >= wanted]:
            sizes = fitting
        else:
            yield resource, max(size[resource.field] for size in sizes)


def _remove_reservations(service: model.Service, excess: Mapping[_Resource, int]) -> model.Service:
    """Return the service as if its file lacked these keys, so that deleting them replaces no task."""
    service = copy.deepcopy(service)
    resources = service["deploy"]["resources"]
    for resource in excess:
        del resources["reservations"][resource.key]
    if not resources["reservations"]:
        del resources["reservations"]
    return service


def _make_note(loaded: Loaded, name: str, resource: _Resource, largest_amount: int) -> Note:
    at = loaded.place("services", name, "deploy", "resources", "reservations", resource.key)
    if resource.key == "memory" and at.document.depth(at.path) < len(at.path):
        at = loaded.place("services", name, "mem_reservation")
    why = (
        f"no node for it has more than {resource.describe(largest_amount)}, so it runs without this "
        "reservation: lower it, or remove it"
    )
    return at.remark(Severity.IGNORED, why)
