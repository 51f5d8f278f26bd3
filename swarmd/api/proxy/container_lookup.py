"""Decides which container of the swarm a name or id means.  Pure.

Only the managers assign the names of tasks.  Ids and all other names are reported by nodes, and a
node may lie.  So if the reports of two nodes match one reference, neither wins, and the reference
is refused.  A node is called silent if it has not reported its containers.
"""

import contextlib
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from swarmd.errors import AmbiguousError, ConflictError, NotFoundError, UnavailableError
from swarmd.lib.printable import one_line
from swarmd.model.ids import NodeID
from swarmd.model.node import NodeState
from swarmd.model.task import Task
from swarmd.store import find
from swarmd.store.entry import Kind
from swarmd.store.view import View

_HEX = re.compile(r"[0-9a-f]{1,64}")
#: A task's name consists of its service, its slot or node id, and optionally its own id.
_TASK_NAME = re.compile(r"([^.]+)\.([0-9]+|[0-9a-z]{25})(\.[^.]+)?")
_SHORT_ID_CHARS = 12
#: A shorter reference is not matched against all ids, because in a large swarm a name such as `db`
#: is always the prefix of some id.
_SHORTEST_PREFIX = 3
_MAX_NAMED = 5


class Inventory(NamedTuple):
    """The standalone containers of the other nodes."""

    #: Each node's last reported containers, as ids by name.
    containers: Mapping[NodeID, Mapping[str, str]]
    #: The working nodes that have never reported their containers.
    silent: Collection[NodeID] = ()


class Match(NamedTuple):
    """A container that a reference may mean."""

    node_id: NodeID
    container_id: str
    is_task: bool


def is_task_name(view: View, reference: str) -> bool:
    """Whether the name is reserved for a task, even while that task has no container."""
    parts = _TASK_NAME.fullmatch(reference)
    return parts is not None and view.service_named(parts[1]) is not None


def of_task(task: Task | None) -> Match | None:
    """The task's container, if it has one."""
    if task is None or task.status.container is None:
        return None
    return Match(task.node_id, task.status.container.container_id, is_task=True)


def matches(view: View, inventory: Inventory, reference: str) -> list[Match]:
    """The containers that a reference may mean, if it is not a task's name."""
    named = [
        Match(node_id, names[reference], is_task=False)
        for node_id, names in inventory.containers.items()
        if reference in names and not _is_id(reference)
    ]
    if not _HEX.fullmatch(reference):
        return named
    if len(reference) < _SHORTEST_PREFIX:
        task = of_task(find.find_container(view, reference))
        # "db" may be a name on a silent node.  And it is no cause to call a node that is down.
        is_meant = task and not inventory.silent and not _is_down(view, task.node_id)
        return named or ([task] if task and is_meant else [])
    return list(dict.fromkeys((*named, *_match_prefix(view, inventory, reference))))


def _is_down(view: View, node_id: NodeID) -> bool:
    node = view.node(node_id)
    return node is None or node.status.state is NodeState.DOWN


def _match_prefix(view: View, inventory: Inventory, prefix: str) -> Iterator[Match]:
    for task in view.tasks():
        if (container := task.status.container) and container.container_id.startswith(prefix):
            yield Match(task.node_id, container.container_id, is_task=True)
    for node_id, names in inventory.containers.items():
        for container_id in names.values():
            if container_id.startswith(prefix):
                yield Match(node_id, container_id, is_task=False)


def _is_id(reference: str) -> bool:
    return len(reference) >= _SHORT_ID_CHARS and _HEX.fullmatch(reference) is not None


def choose(view: View, inventory: Inventory, reference: str, found: Sequence[Match]) -> Match:
    """Return the only match.

    Raises ConflictError if there are several, and UnavailableError if a silent node may have
    another.
    """
    if len(found) > 1:
        raise ConflictError(
            f"container {reference} is ambiguous: {describe(view, found)}. "
            "Use its id, or run the command on its node"
        )
    if inventory.silent and not _is_id(reference):
        raise UnavailableError(
            f"container {reference} may be ambiguous. {silence(view, inventory)}. "
            f"Use the id if you mean {describe(view, found)}"
        )
    return found[0]


def other_kind(view: View, reference: str) -> str:
    """Return the kind of the swarm's object with this name or id, or an empty string."""
    finders: dict[Kind, Callable[[View, str], Any]] = {
        Kind.TASK: find.find_task,
        Kind.SERVICE: find.find_service,
        Kind.NODE: find.find_node,
        Kind.NETWORK: find.find_network,
        Kind.SECRET: lambda view, reference: find.find_payload(view, Kind.SECRET, reference),
        Kind.CONFIG: lambda view, reference: find.find_payload(view, Kind.CONFIG, reference),
    }
    for kind, finder in finders.items():
        with contextlib.suppress(NotFoundError, AmbiguousError):
            record = finder(view, reference)
            if len(reference) > _SHORTEST_PREFIX or not record.id.startswith(reference):
                return kind
    return ""


def task_advice(view: View, reference: str) -> str:
    """Suggest task names if a reference that matches no container starts with a service's name."""
    service = view.service_named(reference.partition(".")[0])
    if service is None:
        return ""
    running = [task for task in view.tasks_of(service.id).values() if task.is_running]
    if not running:
        return f"No task of the service {service.name} runs"
    names = (
        f"{task.short_name(service.name)} on {_hostname(view, task.node_id)}" for task in running
    )
    return f"Name a task of the service: {_join_first(names)}"


def describe(view: View, found: Iterable[Match]) -> str:
    """Return the short ids of the matches, each with its node."""
    return _join_first(
        f"{match.container_id[:_SHORT_ID_CHARS]} on {_hostname(view, match.node_id)}"
        for match in found
    )


def silence(view: View, inventory: Inventory) -> str:
    """A sentence that names the nodes whose containers are unknown."""
    names = _join_first(_hostname(view, node_id) for node_id in inventory.silent)
    return f"These nodes have not listed their containers: {names}"


def _hostname(view: View, node_id: NodeID) -> str:
    node = view.node(node_id)
    return node.hostname if node and node.hostname else node_id


def _join_first(texts: Iterable[str]) -> str:
    ordered = sorted(texts)
    more = f" and {len(ordered) - _MAX_NAMED} more" if len(ordered) > _MAX_NAMED else ""
    return one_line(", ".join(ordered[:_MAX_NAMED]) + more)
