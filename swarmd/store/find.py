"""Resolves a client's reference: full id, then exact name, then id prefix (Engine API).

Names are unique regardless of case, but a reference must match exactly: removing `a` must not
remove `A`.
"""

from collections.abc import Callable, Iterable, Sequence
from itertools import filterfalse

from swarmd.errors import AmbiguousError, InvalidArgumentError, NotFoundError
from swarmd.lib.advice import NextStep, chain_steps
from swarmd.model.assignment import ManagerAddress
from swarmd.model.ids import ServiceID
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.network import Network
from swarmd.model.node import Node, NodeState, Role
from swarmd.model.node_names import choose_reference
from swarmd.model.node_steps import advise_removing
from swarmd.model.payload import Config, Payload, Secret
from swarmd.model.service import Service
from swarmd.model.task import Task, TaskState
from swarmd.store.entry import Kind
from swarmd.store.marks import MANAGING, with_name
from swarmd.store.rows import ROW_OF
from swarmd.store.view import View


def find_service(view: View, reference: str) -> Service:
    """Find a service.  Raises NotFoundError or AmbiguousError, like the other finders here."""
    return _find(view, Kind.SERVICE, reference, view.service, view.services().values())


def find_network(view: View, reference: str) -> Network:
    """Find a cluster network; the engine's own networks are not known here."""
    return _find(view, Kind.NETWORK, reference, view.network, view.networks().values())


def find_payload(view: View, kind: Kind, reference: str) -> Payload:
    """Find a secret or config: any revision by its id, or the newest by its name."""
    if kind is Kind.SECRET:
        return _find(view, kind, reference, view.secret, view.secrets().values())
    return _find(view, kind, reference, view.config, view.configs().values())


def find_newest(view: View, kind: Kind, name: str) -> Payload | None:
    """Return the newest revision of the secret or config with exactly this name, or None."""
    object_id = view.id_by_name(kind, name) or ""
    found = view.secret(object_id) if kind is Kind.SECRET else view.config(object_id)
    return found if found is not None and found.spec.name == name else None


def check_new(view: View, kind: Kind, identity: str) -> None:
    """Raise InvalidArgumentError if a new object's id, derived from the request id, is taken."""
    has_tasks = kind is Kind.SERVICE and view.tasks_of(ServiceID(identity))  # it would adopt them
    if has_tasks or ROW_OF[kind].find(view, identity) is not None:
        raise InvalidArgumentError(
            f"the id of this request was used before and made {kind} {identity}: send it with another"
        )


def find_node(view: View, reference: str) -> Node:
    """Find a node to read from or to give work to.

    If several nodes have that name and only one is not down, that one is meant.

    Code that removes a node, or takes something from it, must use `find_unique_node`.
    """
    living = list(filter(_is_living, view.nodes_marked(with_name(reference))))
    if view.node(reference) is None and len(living) == 1:
        return living[0]
    return find_unique_node(view, reference)


def find_unique_node(view: View, reference: str) -> Node:
    """Find a node by its id, by a name that no other node has, or by a prefix of its id."""
    node = view.node(reference)
    if node is not None:
        return node
    named = list(view.nodes_marked(with_name(reference)))
    if len(named) > 1:
        error = AmbiguousError("node", reference, len(named), hint=_describe_namesakes(named))
        raise error.with_steps(*_advise_on_namesakes(named))
    return named[0] if named else _find_by_prefix(Kind.NODE, reference, view.nodes().values())


def refer_to_node(view: View, node: Node) -> str:
    """Return the name or id that identifies this node in a printed command, not yet quoted."""
    if view.node(node.hostname):  # a command would take the name for that id
        return node.id
    namesakes = (node, *view.nodes_marked(with_name(node.hostname)))
    return choose_reference(node.id, {other.id: node.hostname for other in namesakes})


def _is_living(node: Node) -> bool:
    return node.status.state is not NodeState.DOWN


def _describe_namesakes(nodes: Sequence[Node]) -> str:
    candidates = ", ".join(
        f"{node.id} is a {node.spec.role} that is {node.status.state}" for node in nodes
    )
    return f"{candidates}. Give the id of the one that you mean instead of the name"


def _advise_on_namesakes(nodes: Sequence[Node]) -> list[NextStep]:
    """Advise removing the nodes that a host has left behind, if one node of that name lives."""
    if sum(map(_is_living, nodes)) != 1:
        return []
    removals = (
        advise_removing(
            node.id,
            "a former node",
            ", if it is down for good",
            is_manager=node.spec.role is Role.MANAGER,
        )
        for node in filterfalse(_is_living, nodes)
    )
    return [chain_steps(*removals)]


def find_task(view: View, reference: str) -> Task:
    """Find a task by id or id prefix; tasks have no names of their own."""
    task = view.task(reference)
    if task is not None:
        return task
    ids = view.task_ids(reference) if reference else []
    if len(ids) > 1:
        raise AmbiguousError("task", reference, len(ids))
    found = view.task(ids[0]) if ids else None
    if found is None:
        raise NotFoundError("task", reference)
    return found


def find_named_task(view: View, reference: str) -> Task:
    """Find a task by id, full name or slot: `web.2` is the newest task in that slot."""
    if "." not in reference:
        return find_task(view, reference)
    name, _, place = reference.partition(".")
    place, _, task_id = place.partition(".")
    tasks = view.tasks_of(find_service(view, name).id).values()
    matches = [task for task in tasks if task.is_at(place) and task.id.startswith(task_id)]
    if not matches:
        raise NotFoundError("task", reference)
    return max(matches, key=lambda task: task.created_at)


def find_container(view: View, reference: str) -> Task | None:
    """Find a task by its container's id, id prefix or name, or by a slot such as `web.2`.

    In a slot the running task is preferred, then the newest.  An id prefix must be unique.
    """
    prefix, _, suffix = reference.rpartition(".")
    task = view.task(suffix)
    if task is not None and prefix:
        name, _, place = prefix.rpartition(".")
        return task if (name, place) == (_service_name(view, task), task.place_name) else None
    service = view.service_named(prefix)
    if service is not None and service.name == prefix:
        in_slot = [task for task in view.tasks_of(service.id).values() if task.is_at(suffix)]
        with_container = [task for task in in_slot if task.status.container is not None]
        return max(
            with_container,
            key=lambda task: (task.state is TaskState.RUNNING, task.created_at),
            default=None,
        )
    if reference.strip("0123456789abcdef"):
        return None  # a worker could report any name as its container's id
    found = [task for task in view.tasks() if _has_container(task, reference)]
    return found[0] if len(found) == 1 else None


def _service_name(view: View, task: Task) -> str:
    service = view.service(task.service_id)
    return service.name if service is not None else ""


def _has_container(task: Task, prefix: str) -> bool:
    """Return whether the task has a container whose id starts with `prefix`."""
    container = task.status.container
    return container is not None and bool(prefix) and container.container_id.startswith(prefix)


def _find[T: (Node, Service, Network, Secret, Config)](
    view: View, kind: Kind, reference: str, by_id: Callable[[str], T | None], items: Iterable[T]
) -> T:
    """Resolve a reference as a full id, then as an exact name, then as an id prefix."""
    found = by_id(reference)
    if found is None:
        named = by_id(view.id_by_name(kind, reference) or "")
        found = named if named is not None and _name_of(named) == reference else None
    if found is None:
        candidates = list(items)
        found = _find_by_prefix(kind, reference, candidates)
        _check_short_name(view, kind, reference, found, candidates)
    return found


def _check_short_name[T: (Node, Service, Network, Secret, Config)](
    view: View, kind: Kind, reference: str, found: T, items: Iterable[T]
) -> None:
    """Refuse an id prefix that a stack also uses as a short name.

    A name such as `db` is the beginning of one id in 1,296.
    """
    suffix = f"_{reference}"
    for item in items:
        name = _name_of(item)
        if name.endswith(suffix) and _stack_of(view, item) + suffix == name != _name_of(found):
            hint = "it begins an id, and a stack has that name too. Give the full name or id"
            raise AmbiguousError(kind, reference, 2, hint=hint)


def _stack_of(view: View, item: Node | Service | Network | Secret | Config) -> str:
    labels = view.spec(item).labels if isinstance(item, Service) else item.spec.labels
    return labels.get(NAMESPACE_LABEL, "")


def _name_of(item: Node | Service | Network | Secret | Config) -> str:
    return item.name if isinstance(item, Service) else item.spec.name


def _find_by_prefix[T: (Node, Service, Network, Secret, Config)](
    kind: Kind, reference: str, items: Iterable[T]
) -> T:
    """Return the only item with this id prefix.  Raises AmbiguousError, NotFoundError."""
    matches = [item for item in items if reference and item.id.startswith(reference)]
    if len(matches) > 1:
        raise AmbiguousError(kind, reference, len(matches))
    if not matches:
        raise NotFoundError(kind, reference)
    return matches[0]


def managers_of(view: View) -> tuple[ManagerAddress, ...]:
    """Return the addresses of all managers, which an agent may ask for the leader."""
    return tuple(
        ManagerAddress(node_id=node.id, raft_id=node.member.raft_id, address=node.member.address)
        for node in view.nodes_marked(MANAGING)
        if node.member is not None
    )
