"""Containers outside the swarm that write to the data of a task.  Pure."""

from collections.abc import Iterable, Iterator

from swarmd.health.node_faults import is_working
from swarmd.health.problem import CERTAIN, SLOW, Facts, Finding, Problem, Topic, Undecided, called
from swarmd.lib.advice import chain_steps, join_commands
from swarmd.model.faults import Fault, FaultKind
from swarmd.model.ids import NodeID
from swarmd.model.node import Node, NodeState
from swarmd.model.receiver import Severity
from swarmd.model.service import Service
from swarmd.model.storage.writers import (
    SIDECAR_LABEL,
    Conflict,
    advise_stopping_writer,
    describe_source,
    find_conflicts,
    needs_guard,
)
from swarmd.model.task import Task
from swarmd.ports.engine import Writer
from swarmd.store.view import View


def list_guarded_tasks(view: View, service: Service) -> list[Task]:
    """Return the service's tasks whose nodes have to be asked for foreign writers."""
    tasks = view.tasks_of(service.id).values() if needs_guard(view.spec(service)) else ()
    return [task for task in tasks if task.node_id and task.is_wanted and not task.is_terminal]


def list_checkable_nodes(view: View, node_ids: Iterable[NodeID]) -> list[Node]:
    """Return those of the nodes that should be able to list their writers."""
    return [
        node
        for node in filter(None, map(view.node, sorted(node_ids)))
        if node.status.state is NodeState.READY
    ]


def find_unchecked_nodes(view: View, facts: Facts) -> Iterator[Problem]:
    """Yield a warning for each node that did not list its writers, unless it is away."""
    for node in list_checkable_nodes(view, facts.unchecked - facts.unreachable):
        yield Problem(
            key=f"writer/{node.id}",
            topic=Topic.WRITER,
            title=f"{node.hostname} did not list its containers in time",
            cause="Its swarmd or engine is busy, or the leader cannot connect to it. Meanwhile a "
            "container that writes to the data of its tasks goes unnoticed",
            command="swarmd doctor",
            grace=SLOW,
            node_id=node.id,
        )


def _read_faults(task: Task, faults: Iterable[Fault]) -> tuple[list[Conflict], list[Writer]]:
    """Return the task's reported conflicts, and stand-ins for the tasks that run beside them."""
    conflicts = []
    running = []
    for fault in faults:
        task_id, _, container_id = fault.subject.partition("/")
        if fault.kind == FaultKind.FOREIGN_WRITER and task_id == task.id:
            name, _, source = fault.detail.partition(" ")
            foreign = Writer(id=container_id, name=name, sources=(source,))
            conflicts.append(Conflict(foreign, source))
            if fault.count:
                running.append(Writer(id="", name="", sources=(source,), task_id=task.id))
    return conflicts, running


def find_foreign_writers(view: View, service: Service, facts: Facts) -> Iterator[Finding]:
    """Yield a problem for each node on which a container conflicts with a task of the service.

    A node's heartbeats are older than its list of writers, so they count only without a list.
    """
    for task in list_guarded_tasks(view, service):
        key = f"writer/{service.id}/{task.node_id}"
        node = view.node(task.node_id)
        writers = facts.writers.get(task.node_id)
        report = facts.reports.get(task.node_id)
        if node is not None and writers is not None:
            task_writer = next((writer for writer in writers if writer.task_id == task.id), None)
            conflicts = (
                list(find_conflicts(task_writer, view.spec(service).labels, writers))
                if task_writer
                else []
            )
        elif node is not None and report is not None and is_working(node):
            conflicts, writers = _read_faults(task, report.faults)
        else:
            yield Undecided(key)
            continue
        if not conflicts:
            continue
        names = ", ".join(conflict.foreign.name for conflict in conflicts)
        stops = (
            advise_stopping_writer(conflict.foreign, writers, node.hostname)
            for conflict in conflicts
        )
        way = chain_steps(*stops)
        effect = (
            "Two writers damage a database: end the container, then check the data"
            if any(writer.task_id == task.id and writer.is_running for writer in writers)
            else "The task starts once the container has stopped"
        )
        yield Problem(
            key=key,
            topic=Topic.WRITER,
            severity=Severity.CRITICAL,
            title=f"another container writes to the data of {called(view, task)}",
            cause=f"{describe_source(conflicts[0].source)} is also mounted by {names}. {effect}. "
            f"A deliberate sidecar needs the label {SIDECAR_LABEL}=yes, or a read-only mount",
            command=join_commands(way),
            steps=(way,),
            grace=CERTAIN,
            node_id=node.id,
        )
