"""Turns the faults that nodes report in their heartbeats into problems.  Pure.

Faults concern a node's proxy, its networks, the daemon's background loops, out-of-memory kills, and
*take-overs*, which move a project from Docker Compose into the swarm.  Text that a node has written
goes only into a problem's `cause`.  The title and the command are built from the leader's records.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from swarmd.dispatcher.control.published import find_route_blockers
from swarmd.health.problem import CERTAIN, Facts, Problem, Topic, called, logs_command, of_service
from swarmd.lib.golang import size_text
from swarmd.lib.printable import quote_word
from swarmd.model.deployment.project import TAKEN_FROM_LABEL
from swarmd.model.faults import Fault, FaultKind, fault_key
from swarmd.model.ids import ServiceID, TaskID
from swarmd.model.node import Node, NodeState
from swarmd.model.receiver import Severity
from swarmd.model.routing.routes import routes_of
from swarmd.model.settings import is_one_off
from swarmd.model.spec import SECOND
from swarmd.model.task import Task
from swarmd.ports import Timestamp
from swarmd.store.find import refer_to_node
from swarmd.store.view import View

#: The grace time of a fault that a node reports: how long it must last before anybody is notified.
#: It is short, because a node reports a fault only after ten seconds.
REPORTED = 15 * SECOND
#: Without a limit, the list would grow with the product of nodes and stacks.
_MAX_PROXIES_PER_STACK = 10


class Reported(NamedTuple):
    """A fault, the node that has it, and when it began."""

    node: Node
    fault: Fault
    since: Timestamp


class _Wording(NamedTuple):
    topic: Topic
    severity: Severity
    #: `{}` stands for the node's name
    title: str
    #: `{}` stands for the node's id
    command: str


_WORDINGS = {
    FaultKind.PROXY: _Wording(
        Topic.PROXY, Severity.CRITICAL, "the proxy of {} fails", "swarmd node logs --tail 50 {}"
    ),
    FaultKind.PROXY_HANGS: _Wording(
        Topic.PROXY,
        Severity.WARNING,
        "the proxy of {} keeps hanging",
        "swarmd node logs --tail 50 {}",
    ),
    FaultKind.PROXY_PORT: _Wording(
        Topic.PROXY, Severity.WARNING, "the proxy of {} lacks a port", "swarmd route ls"
    ),
    FaultKind.FLOATING_ROUTER: _Wording(
        Topic.FLOATING_ADDRESS,
        Severity.WARNING,
        "{} cannot hold the floating address",
        "swarmd node logs --tail 50 {}",
    ),
    FaultKind.FLOATING_CLAIM: _Wording(
        Topic.FLOATING_ADDRESS,
        Severity.CRITICAL,
        "the floating address may not lead to its holder {}",
        "swarmd node logs --tail 50 {}",
    ),
    FaultKind.NETWORK: _Wording(
        Topic.NETWORK, Severity.WARNING, "{} cannot set up a network or port", "swarmd doctor"
    ),
    FaultKind.ADVERTISED_PORT: _Wording(
        Topic.NETWORK,
        Severity.CRITICAL,
        "{} does not answer at the port that it advertises",
        "swarmd doctor",
    ),
    FaultKind.CRASHING_LOOP: _Wording(
        Topic.DAEMON,
        Severity.CRITICAL,
        "a part of swarmd keeps crashing on {}",
        "swarmd node logs --tail 50 {}",
    ),
}


def is_working(node: Node) -> bool:
    """Return whether a node's swarmd and engine are up.  If not, its outage explains its faults."""
    return node.status.state is NodeState.READY and node.status.engine_reachable


def list_reported(view: View, facts: Facts) -> list[Reported]:
    """Return the faults of all working nodes, sorted by host name."""
    reported = [
        Reported(node, fault, report.received_at - fault.age_s * SECOND)
        for node_id, report in facts.reports.items()
        if report.faults and (node := view.node(node_id)) and is_working(node)
        for fault in report.faults
    ]
    return sorted(reported, key=lambda item: (item.node.hostname, item.node.id))


def find_node_faults(view: View, reported: Sequence[Reported]) -> Iterator[Problem]:
    """Yield a problem for each node and kind of fault, and for each service that is affected."""
    groups = defaultdict[tuple[FaultKind, str], list[Reported]](list)
    for item in reported:
        if (kind := FaultKind(item.fault.kind)) in _WORDINGS:
            groups[kind, item.node.id].append(item)
    blocker = next(iter(find_route_blockers(view)), None) if groups else None
    for (kind, node_id), items in groups.items():
        wording = _WORDINGS[kind]
        yield Problem(
            key=fault_key(kind, node_id),
            topic=wording.topic,
            severity=wording.severity,
            title=wording.title.format(items[0].node.hostname or node_id),
            cause="; ".join(item.fault.detail for item in items),
            command=wording.command.format(quote_word(refer_to_node(view, items[0].node))),
            since=min(item.since for item in items),
            grace=REPORTED,
            follows=f"route-ports/{blocker.id}" if blocker and kind is FaultKind.PROXY_PORT else "",
            node_id=node_id,
        )
    yield from _find_unserved_stacks(view, reported)
    yield from _find_refused_routes(view, reported)
    yield from _find_oom_kills(view, reported)
    yield from _find_unfinished_take_overs(view, reported)


def _find_unserved_stacks(view: View, reported: Sequence[Reported]) -> Iterator[Problem]:
    """Report a failing proxy for each stack with routes, for users who see only their stack."""
    failing = [item for item in reported if item.fault.kind == FaultKind.PROXY]
    for stack in filter(None, view.stacks_with_services() if failing else ()):
        has_routes = any(routes_of(view.spec(service)) for service in view.services_in(stack))
        if not has_routes:
            continue
        for node, _, since in failing[:_MAX_PROXIES_PER_STACK]:
            yield Problem(
                key=f"stack-proxy/{stack}/{node.id}",
                topic=Topic.PROXY,
                severity=Severity.CRITICAL,
                title=f"the routes of {stack} have no working proxy on {node.hostname}",
                command="swarmd route ls",
                since=since,
                follows=fault_key(FaultKind.PROXY, node.id),
                stack=stack,
            )


def _find_refused_routes(view: View, reported: Sequence[Reported]) -> Iterator[Problem]:
    """Report refused routes, but not the proxy's reason, which may quote its configuration."""
    refusals = (item for item in reversed(reported) if item.fault.kind == FaultKind.REFUSED_ROUTE)
    # The list is reversed, so that the first node's refusal is the one that the dictionary keeps.
    refusal_by_service = {item.fault.subject: item for item in refusals}
    for service_id, item in refusal_by_service.items():
        if (service := view.service(service_id)) and routes_of(view.spec(service)):
            problem = Problem(
                key=f"refused-route/{service.id}",
                topic=Topic.ROUTE,
                severity=Severity.CRITICAL,
                title=f"a route of {service.name} is not served",
                cause=f"the proxy of {item.node.hostname} refuses its options or its certificate",
                command="swarmd route ls",
                since=item.since,
                grace=REPORTED,
            )
            yield of_service(view, service, problem)


def _find_unfinished_take_overs(view: View, reported: Sequence[Reported]) -> Iterator[Problem]:
    """Report projects that neither Docker Compose nor the swarm runs in full, or that both run."""
    for node, fault, since in reported:
        project = fault.subject
        name = node.hostname or node.id
        if fault.kind == FaultKind.ABANDONED_TAKE_OVER:
            specs = map(view.spec, view.services_in(project))
            count = sum(TAKEN_FROM_LABEL in spec.labels for spec in specs)
            if count >= max(fault.count, 1):
                continue
            title = f"a take-over on {name} was not completed"
            command = "swarmd up --take-over"
            cause = (
                f"Docker Compose's containers of {project} are stopped, and the swarm has {count} of "
                f"its {fault.count} services. No data is lost. Do not start Compose: repeat the "
                "command in the project's folder, with the same flags"
            )
        elif fault.kind == FaultKind.FAILED_REVERT and not view.services_in(project):
            title = f"Docker Compose on {name} is not back after a failed take-over"
            command = f"docker compose ls --all    # on {quote_word(name)}"
            cause = (
                f"containers of {project} are stopped ({fault.detail}). No data is lost. Correct "
                "that, and start them with Docker Compose"
            )
        elif fault.kind == FaultKind.COMPOSE_RUNS and view.services_in(project):
            title = f"{project} also runs under Docker Compose on {name}"
            command = f"docker compose ls    # on {quote_word(name)}"
            cause = "what its containers write there does not reach the swarm. Stop them, and whatever has started them"
        else:
            continue
        yield Problem(
            key=f"{fault.kind}/{node.id}/{project}",
            topic=Topic.DEPLOYMENT,
            severity=Severity.CRITICAL,
            title=title,
            cause=cause,
            command=command,
            since=since,
            grace=CERTAIN,
            stack=project,
            node_id=node.id,
        )


def _find_oom_kills(view: View, reported: Sequence[Reported]) -> Iterator[Problem]:
    by_service = defaultdict[ServiceID, list[tuple[Task, Reported]]](list)
    for item in reported:
        task = view.tasks_on(item.node.id).get(TaskID(item.fault.subject))
        if (
            item.fault.kind == FaultKind.OOM_KILLS
            and task
            and task.is_wanted
            and not task.is_terminal
        ):
            by_service[task.service_id].append((task, item))
    for service_id, kills in by_service.items():
        service = view.service(service_id)
        if service is None or is_one_off(view.spec(service).labels):
            continue
        task, _ = max(kills, key=lambda pair: pair[1].fault.count)
        count = sum(item.fault.count for _, item in kills)
        # The engine may send several events for one kill, or one for several.
        events = "1 out-of-memory event" if count == 1 else f"{count} out-of-memory events"
        others = f" and {len(kills) - 1} more" if len(kills) > 1 else ""
        problem = Problem(
            key=f"memory/{service_id}",
            topic=Topic.MEMORY,
            title=f"{service.name} runs out of memory",
            cause=f"the engine has reported {events} in {called(view, task)}{others}. "
            f"{_advise_on_memory(view, task)}",
            command=logs_command(task),
            since=min(item.since for _, item in kills),
            grace=CERTAIN,
            task_id=task.id,
        )
        yield of_service(view, service, problem)


def _advise_on_memory(view: View, task: Task) -> str:
    resources = view.spec_of(task).task_template.resources
    if limit := resources and resources.limits and resources.limits.memory_bytes:
        return (
            f"Let it use less, or raise its memory limit of {size_text(limit)} unless its host is "
            "short of memory"
        )
    return "It has no memory limit, so its host is short of memory"
