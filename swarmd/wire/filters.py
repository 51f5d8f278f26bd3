"""The filters of lists: which objects a client wants to see.

Several values of one key are alternatives, and different keys must all match.  Labels are the
exception: every given label must be there.  A name or an id matches if it begins with the value.
Source: moby daemon/cluster/filters.go, swarmkit manager/controlapi.
"""

from collections.abc import Collection, Mapping

from swarmd.errors import UnclassifiedError
from swarmd.model.base import Labels
from swarmd.model.labels import has_labels
from swarmd.model.node import Node, Role
from swarmd.model.payload import Payload
from swarmd.model.service import Service
from swarmd.model.spec import ServiceSpec
from swarmd.model.task import Task, TaskState, task_name

#: key → values
Filters = Mapping[str, tuple[str, ...]]

SERVICE_KEYS = frozenset({"id", "label", "mode", "name", "runtime"})
NODE_KEYS = frozenset({"id", "label", "membership", "name", "node.label", "role"})
TASK_KEYS = frozenset(
    {"_up-to-date", "desired-state", "id", "label", "name", "node", "runtime", "service"}
)
PAYLOAD_KEYS = frozenset({"id", "label", "name", "names"})

_MEMBERSHIPS = frozenset({"accepted", "pending"})


# ---- services


def service_matches(service: Service, spec: ServiceSpec, filters: Filters) -> bool:
    """Whether the service passes the filters."""
    return (
        _matches_prefix(filters.get("id"), service.id)
        and _matches_prefix(filters.get("name"), spec.name)
        and has_labels(spec.labels, filters.get("label", ()))
        and _matches_exactly(filters.get("mode"), spec.mode.kind.value)
        and _matches_exactly(filters.get("runtime", ("container",)), "container")
    )


# ---- nodes


def check_node_filters(filters: Filters) -> None:
    """Raises UnclassifiedError for an unknown role or membership."""
    for value in filter(None, filters.get("role", ())):
        if value.lower() not in (Role.MANAGER, Role.WORKER):
            raise UnclassifiedError(f"Invalid role filter: '{value}'")
    for value in filter(None, filters.get("membership", ())):
        if value.lower() not in _MEMBERSHIPS:
            raise UnclassifiedError(f"Invalid membership filter: '{value}'")


def node_matches(node: Node, filters: Filters) -> bool:
    """Whether the node passes the filters.  `label` refers to its engine's labels."""
    engine_labels: Labels = node.description.engine.labels if node.description else {}
    roles = {value.lower() for value in filters.get("role", ()) if value}
    memberships = {value.lower() for value in filters.get("membership", ()) if value}
    names = filters.get("name")
    return (
        _matches_prefix(filters.get("id"), node.id)
        and (_matches_prefix(names, node.hostname) or _matches_prefix(names, node.spec.name))
        and has_labels(engine_labels, filters.get("label", ()))
        and has_labels(node.spec.labels, filters.get("node.label", ()))
        and (not roles or node.spec.role in roles)
        and (not memberships or "accepted" in memberships)
    )


# ---- tasks


def check_task_filters(filters: Filters) -> None:
    """Raises UnclassifiedError for an unknown state."""
    for value in filter(None, filters.get("desired-state", ())):
        if value.lower() not in set(TaskState):
            raise UnclassifiedError(f"Invalid desired-state filter: '{value}'")


def wants_up_to_date(filters: Filters) -> bool:
    """Whether to leave out the tasks that an update would replace.

    Any value turns the filter on.
    """
    return bool(filters.get("_up-to-date"))


def task_matches(task: Task, spec: ServiceSpec, filters: Filters) -> bool:
    """Whether a task passes the filters that need only the task and its spec.

    The caller handles `service` and `node` (references) and `_up-to-date` (needs the service).
    """
    states = {value.lower() for value in filters.get("desired-state", ()) if value}
    return (
        _matches_prefix(filters.get("id"), task.id)
        and _matches_prefix(filters.get("name"), task_name(task, spec.name))
        and has_labels(spec.labels, filters.get("label", ()))
        and (not states or task.shown_desired_state in states)
        and _matches_exactly(filters.get("runtime") or None, "container", "")
    )


# ---- secrets and configs


def payload_matches(payload: Payload, filters: Filters) -> bool:
    """Whether the secret or config passes the filters.

    `id`, `name` and `names` are alternatives.
    """
    name = payload.spec.name
    has_name_filter = any(filters.get(key) for key in ("id", "name", "names"))
    is_named = (
        name in filters.get("names", ())
        or name.startswith(filters.get("name", ()))
        or payload.id.startswith(filters.get("id", ()))
    )
    if has_name_filter and not is_named:
        return False
    return has_labels(payload.spec.labels, filters.get("label", ()))


# ---- helpers


def _matches_prefix(prefixes: Collection[str] | None, text: str) -> bool:
    return not prefixes or any(map(text.startswith, prefixes))


def _matches_exactly(values: Collection[str] | None, *texts: str) -> bool:
    return not values or any(text in values for text in texts)
