"""Checks topology constraints, which depend on where other tasks are.

The nodes with one value of a constraint's key form a domain, such as a rack.  The constraints are
UNIQUE, MAX_PER, GROUP_BY, CLUSTER, NEAR and APART.  They are checked when a task is placed.  They
never stop a running task.
"""

from collections import Counter
from collections.abc import Iterable

from swarmd.dispatcher.scheduler.constraints import matches, value_of
from swarmd.dispatcher.scheduler.stateful import homes
from swarmd.model.ids import ServiceID
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.node import Node
from swarmd.model.scheduling.constraints import OF_ANOTHER, Term, topology_terms
from swarmd.model.spec import ServiceSpec
from swarmd.model.task import Task
from swarmd.store.view import View


def groupings(spec: ServiceSpec) -> list[Term]:
    """Return the spec's GROUP_BY constraints."""
    return [term for term in topology_terms(spec) if term.operator == "GROUP_BY"]


def neighbour_names(spec: ServiceSpec) -> list[str]:
    """Return the lower-case names of the services that the spec is NEAR or APART from."""
    terms = (term for term in topology_terms(spec) if term.operator in OF_ANOTHER)
    return [name for term in terms for name in _referenced_names(spec, term)]


def _referenced_names(spec: ServiceSpec, term: Term) -> list[str]:
    """Return the names that NEAR or APART may mean: as written, or else with the stack's prefix."""
    stack = spec.labels.get(NAMESPACE_LABEL)
    names = (term.value, f"{stack}_{term.value}") if stack else (term.value,)
    return [name for name in map(str.lower, names) if name != spec.name.lower()]


def domain(term: Term, node: Node) -> str:
    """Return the node's domain for a constraint."""
    return value_of(term.key, node).lower()


class Tally:
    """The tasks in each domain of one constraint, while a group of tasks is placed."""

    def __init__(self, view: View, like: Task, term: Term, open_nodes: Iterable[Node]) -> None:
        self._term = term
        #: whether the task is pinned to the node with its data (its home); it returns there even if
        #: that leaves the domains of GROUP_BY uneven
        self._has_home = bool(homes(view, like))
        constraints = view.spec_of(like).constraints
        if term.operator in OF_ANOTHER:
            ids = (
                view.id_by_name("service", name)
                for name in _referenced_names(view.spec_of(like), term)
            )
            neighbour_id = next(filter(None, ids), "")
            tasks = view.tasks_of(neighbour_id).values()
            nodes = _task_nodes(view, tasks)
        else:
            own_tasks = _own_tasks(view, like.service_id, term)
            nodes = _task_nodes(view, own_tasks)
            if not self._has_home:
                # A sticky slot that waits for its node keeps its place in the domain.
                nodes += [
                    home for task in own_tasks if not task.node_id for home in homes(view, task)[:1]
                ]
            nodes = [node for node in nodes if matches(constraints, node)]
        self._counts = Counter(domain(term, node) for node in nodes)
        #: for GROUP_BY: the domains that can get tasks
        self._open_domains = {
            domain(term, node) for node in open_nodes if matches(constraints, node)
        }
        #: for GROUP_BY: the number of tasks in the emptiest domain
        self.floor = self._min_count()
        self._emptiest = self._domains_at_floor()

    def domain(self, node: Node) -> str:
        """Return the node's domain."""
        return domain(self._term, node)

    def count(self, node: Node) -> int:
        """Return the number of counted tasks in the node's domain."""
        return self._counts[domain(self._term, node)]

    def allows(self, node: Node) -> bool:
        """Return whether the node may get one more task."""
        count = self.count(node)
        match self._term.operator:
            case "UNIQUE" | "APART":
                return count == 0
            case "MAX_PER":
                return count < int(self._term.value)
            case "GROUP_BY":
                return self._has_home or count <= self.floor
            case "CLUSTER":
                return count > 0 or not self._counts
            case _:
                return count > 0

    def add(self, node: Node) -> None:
        """Count a task that was placed on the node."""
        if self._term.operator not in OF_ANOTHER:
            self._counts[domain(self._term, node)] += 1
            self._emptiest.discard(self.domain(node))
            if not self._emptiest and (minimum := self._min_count()) != self.floor:
                self.floor = minimum
                self._emptiest = self._domains_at_floor()

    def _domains_at_floor(self) -> set[str]:
        return {name for name in self._open_domains if self._counts[name] == self.floor}

    def _min_count(self) -> int:
        """Return the task count of the emptiest domain.

        If fewer domains are open than the constraint expects, the missing ones count as empty.
        """
        if self._term.operator != "GROUP_BY":
            return 0
        expected_domains = int(self._term.value or 1)
        if len(self._open_domains) < expected_domains:
            return 0
        return min(self._counts.get(name, 0) for name in self._open_domains)


def _own_tasks(view: View, service_id: ServiceID, term: Term) -> list[Task]:
    """Return the newest task of each slot, so that no task blocks its own replacement.

    Tasks that were made before the constraint do not count, because an update is about to replace
    them.
    """
    specs = view.specs_of(service_id)
    versions = {version for version in specs if term in topology_terms(specs[version].spec)}
    active = (task for task in view.tasks_of(service_id).values() if task.is_active)
    newest = {task.slot: task for task in sorted(active, key=lambda task: task.created_at)}
    return [task for task in newest.values() if task.spec_version in versions]


def _task_nodes(view: View, tasks: Iterable[Task]) -> list[Node]:
    """Return the node of each placed task, unless the task has to leave it."""
    nodes = (view.node(task.node_id) for task in tasks if task.is_active and task.takes_room)
    return [node for node in nodes if node is not None and not node.is_invalid]
