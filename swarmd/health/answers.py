"""Finds the routes whose clients get errors, and the tasks that the proxies have ejected.  Pure.

An *outage* is a period in which a route fails requests.  A task is *ejected* if it gets no requests
for a while because it has failed too many.  A *finding* is a `Problem`, or `Undecided` if it is too
early to tell.  A problem's `follows` is the key of its cause, and its `grace` is how long it must
last before the *receivers* of notifications are told.  No text here comes from a client or a
container.
"""

import shlex
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence

from msgspec.structs import replace

from swarmd.dispatcher.control.versions import canary_share, canary_shares
from swarmd.health.deployments import update_key
from swarmd.health.problem import (
    CERTAIN,
    IMMEDIATE,
    MINUTE,
    SLOW,
    Facts,
    Finding,
    Problem,
    Topic,
    Undecided,
    called,
    logs_command,
    of_service,
    stack_of,
)
from swarmd.health.services import service_key
from swarmd.model.receiver import Severity
from swarmd.model.service import CheckState, Service
from swarmd.model.spec import SECOND
from swarmd.model.task import VACATED, Task
from swarmd.ports import Timestamp
from swarmd.ports.traffic import Ending
from swarmd.routes.ejection import Ejection
from swarmd.routes.outages import Outage
from swarmd.store.view import View

#: Receivers are notified of an outage that has lasted this long. That is within a minute of its
#: first error.
_NOTIFY_AFTER = 44 * SECOND
#: The longest delay between an error and the moment at which it is read.
_READING_DELAY = 6 * SECOND
#: After this long without a failure, a problem says how long ago the last one was.
_NOTABLE_PAUSE = 10 * SECOND
_CAUSES = {
    Ending.ANSWERED: "the status is {status} from {tasks}",
    Ending.DROPPED: "connections to {tasks} close without an answer",
    Ending.TRUNCATED: "the answers of {tasks} break off",
    Ending.INVALID: (
        "the answers of {tasks} are not valid HTTP, or have over 15 KiB or 100 lines of headers: "
        "check the port, --route-protocol and the size of cookies"
    ),
    Ending.TIMED_OUT: "no answer comes from {tasks} within --route-timeout",
    Ending.REFUSED: (
        "nothing listens on port {port} of {tasks}: check the route's port, and that the server "
        "listens on 0.0.0.0"
    ),
    Ending.UNREACHABLE: "connections to port {port} of {tasks} time out: run `swarmd doctor`",
    Ending.NO_TASK: "{service} has no ready task",
    Ending.NO_AUTH: (
        "the auth service of {service} fails, is silent, or answers 404 or 405: look at its tasks, "
        "and check the path of the forward auth"
    ),
    Ending.PROXY_ERROR: "the proxy itself answers {status}: run `swarmd doctor`",
}

#: A stack's name and a network's id.  The stack is included so that planned work in one stack
#: never delays the notification of an outage in another.
_StackNetwork = tuple[str, str]


def find_failed_answers(
    view: View, facts: Facts, others: Sequence[Finding], now: Timestamp
) -> Iterator[Finding]:
    """Yield the findings about failing routes and ejected tasks.

    `others` are the findings from the store's records, which may explain an outage.
    """
    for service_id, ejections in facts.ejections.items():
        if service := view.service(service_id):
            yield _describe_ejections(view, service, ejections, now)
    if not facts.outages:
        return
    findings = {finding.key: finding for finding in others}
    servers = _index_servers(view)
    for (service_id, address), outage in facts.outages.items():
        service = view.service(service_id)
        if service and not service.is_stopped and view.scaled_spec(service).slots != 0:
            problem = of_service(
                view, service, _describe_outage(view, service, address, outage, now)
            )
            backends = _find_backends(view, service, servers)
            finding = _relate_to_backends(view, problem, outage, backends, findings)
            if isinstance(finding, Problem):
                yield from _relate_to_release(view, service, finding, outage, findings)
            else:
                yield finding


def _list_networks(view: View, service: Service) -> list[_StackNetwork]:
    stack = stack_of(view, service)
    return [(stack, network.target) for network in view.spec(service).task_template.networks]


def _index_servers(view: View) -> Mapping[_StackNetwork, Sequence[Service]]:
    servers = defaultdict[_StackNetwork, list[Service]](list)
    for service in view.services().values():
        if not view.spec(service).runs_to_completion:
            for network in _list_networks(view, service):
                servers[network].append(service)
    return servers


def _find_backends(
    view: View, service: Service, servers: Mapping[_StackNetwork, Sequence[Service]]
) -> list[Service]:
    """Return the service, and the servers of its stack that it reaches, directly or not."""
    backends = {service.id: service}
    visited = set[_StackNetwork]()
    pending = _list_networks(view, service)
    while pending:
        if (network := pending.pop()) not in visited:
            visited.add(network)
            for server in servers.get(network, ()):
                backends[server.id] = server
                pending += _list_networks(view, server)
    return list(backends.values())


def _describe_outage(
    view: View, service: Service, address: str, outage: Outage, now: Timestamp
) -> Problem:
    tasks = _list_tasks(view, service, outage.task_ids)
    names = called(view, tasks[0]) if len(tasks) == 1 else f"the tasks of {service.name}"
    if is_canary := _are_canaries(view, service, tasks):
        names = f"the canaries of {service.name}" if len(tasks) > 1 else f"the canary {names}"
    title = f"{address} fails {outage.errors} of {outage.requests} requests"
    cause = ""
    command = f"swarmd route logs {shlex.quote(address.partition('/')[0])}"
    if outage.is_stall:
        title = f"{address} does not answer"
        cause = f"{outage.errors} requests got no answer from {names}"
        command = f"swarmd service logs --tail 50 {service.name}"
        if not any(task.is_wanted and task.is_ready for task in view.tasks_of(service.id).values()):
            cause = f"{outage.errors} requests got no answer, and {service.name} has no ready task"
            command = f"swarmd service explain {service.name}"
    elif outage.cause:
        cause = _CAUSES.get(outage.cause.ending, "").format(
            status=outage.cause.status, port=outage.cause.port, tasks=names, service=service.name
        )
    if is_canary:
        cause = cause or f"the failures come from {names}"
        command = f"swarmd service abort {service.name}"
    if (since_last_failure := now - outage.failed_at) >= _NOTABLE_PAUSE:
        last_failure = f"last such request was {since_last_failure // SECOND} seconds ago"
        cause = f"{cause}. The {last_failure}" if cause else f"the {last_failure}"
    is_bad_release = view.current(service).check_state is CheckState.FAILED
    return Problem(
        key=f"answers/{service.id}/{address}",
        topic=Topic.ROUTE,
        severity=Severity.CRITICAL if 2 * outage.errors >= outage.requests else Severity.WARNING,
        title=title,
        cause=cause,
        command=command,
        since=outage.since,
        follows=update_key(service.id) if is_bad_release else "",
        task_id=tasks[0].id if tasks else "",
    )


def _are_canaries(view: View, service: Service, tasks: Sequence[Task]) -> bool:
    """Return whether all the tasks are canaries, which an abort would remove."""
    if not tasks or canary_share(view, service) is None:
        return False
    return {task.spec_version for task in tasks} <= canary_shares(view, service).keys()


def _relate_to_backends(
    view: View,
    problem: Problem,
    outage: Outage,
    backends: Sequence[Service],
    findings: Mapping[str, Finding],
) -> Finding:
    """Link an outage to the problem that causes it, and decide when receivers hear of it.

    The route may depend on any of `backends`, such as its database.
    """
    # The latest time since which one of the backends has had a ready task.
    backends_ready_at = 0
    is_planned = False
    follows = problem.follows
    for service in backends:
        tasks = view.tasks_of(service.id).values()
        finding = findings.get(service_key(service.id))
        ready_times = [task.running_at for task in tasks if task.is_wanted and task.is_ready]
        if ready_times and not isinstance(finding, Problem):
            backends_ready_at = max(backends_ready_at, min(ready_times))
        elif finding and not ready_times:
            # Only what began at about the time of the outage counts as its cause.  If the outage
            # were linked to an older problem, receivers would get no new message about it.
            changed = [task for task in tasks if abs(task.observed_at - outage.since) < MINUTE]
            is_planned = is_planned or (bool(changed) and _is_planned(finding, changed))
            is_new = isinstance(finding, Problem) and abs(finding.since - outage.since) < MINUTE
            if service.id == problem.service_id or (is_new and problem.stack and not follows):
                follows = finding.key
    if outage.failed_at <= backends_ready_at + _READING_DELAY:
        return Undecided(problem.key)
    failing_for = outage.failed_at - max(outage.since, backends_ready_at)
    is_due = not is_planned and failing_for >= _NOTIFY_AFTER
    return replace(problem, follows=follows, grace=IMMEDIATE if is_due else SLOW)


def _relate_to_release(
    view: View, service: Service, problem: Problem, outage: Outage, findings: Mapping[str, Finding]
) -> Sequence[Finding]:
    """Link an outage to the update that may have caused it.

    A version that fails requests is reported as one incident, from the time when it is first
    suspected until its last task is replaced.
    """
    status = service.update_status
    key = update_key(service.id)
    if status is None or isinstance(findings.get(problem.follows), Problem):
        return [problem]
    state = view.current(service).check_state
    # An outage that was old enough to be notified before the update began has its own incident.
    is_doubted = state is CheckState.DOUBTED and outage.since + _NOTIFY_AFTER > status.started_at
    if not (is_doubted or _has_failed_release(view, service, outage)):
        return [problem]
    if not (status.state.is_under_way or status.state.is_paused or state is CheckState.FAILED):
        is_over = outage.failed_at <= status.completed_at + _READING_DELAY
        return [Undecided(problem.key) if is_over else problem]
    effect = replace(problem, follows=key)
    if isinstance(findings.get(key), Problem):
        return [effect]
    release = Problem(
        key=key,
        topic=Topic.DEPLOYMENT,
        title=f"{service.name} fails requests during its update",
        command=f"swarmd service explain {service.name}",
        since=outage.since,
        grace=SLOW,
    )
    return [of_service(view, service, release), effect]


def _has_failed_release(view: View, service: Service, outage: Outage) -> bool:
    """Return whether a version of the service has failed the check of its answers to requests.

    A failure before this outage counts only if a task of that version is involved in the outage.
    """
    versions = {task.spec_version for task in _list_tasks(view, service, outage.task_ids)}
    return any(
        stored.answers_failed_at >= outage.since or stored.version in versions
        for stored in view.specs_of(service.id).values()
        if stored.answers_failed_at
    )


def _is_planned(finding: Finding, tasks: Sequence[Task]) -> bool:
    """Return whether a service lacks its tasks for an update, a move, a drain or `node vacate`."""
    if isinstance(finding, Undecided) or (finding.grace or 0) >= SLOW:
        return True
    return any(task.status.err == VACATED for task in tasks)


def _describe_ejections(
    view: View, service: Service, ejections: Mapping[str, Ejection], now: Timestamp
) -> Finding:
    """Describe ejected tasks.  Receivers are notified only if one fails again after its return."""
    key = f"ejected/{service.id}"
    ejected_ids = [task_id for task_id, ejection in ejections.items() if ejection.ends_at > now]
    # A task whose ejection has ended is only on trial, and may still be failing.  Clients that
    # bypass the proxies reach it in any case.
    unrecovered_ids = [
        task_id for task_id, ejection in ejections.items() if not ejection.has_recovered
    ]
    if not (tasks := _list_tasks(view, service, ejected_ids or unrecovered_ids)):
        return Undecided(key)
    ejection = ejections[tasks[0].id]
    name = called(view, tasks[0])
    verb = f"and {len(tasks) - 1} more get" if len(tasks) > 1 else "gets"
    problem = Problem(
        key=key,
        topic=Topic.ROUTE,
        title=f"{name} {verb} {'no requests for now' if ejected_ids else 'requests again, on trial'}",
        cause=f"{name} failed {ejection.errors} of {ejection.requests} requests while other tasks "
        f"succeeded. It is tried again after {(ejection.ends_at - ejection.began_at) // SECOND} s",
        command=logs_command(tasks[0]),
        since=ejection.since,
        grace=CERTAIN if ejection.count > 1 else SLOW,
        task_id=tasks[0].id,
    )
    return of_service(view, service, problem)


def _list_tasks(view: View, service: Service, task_ids: Sequence[str]) -> list[Task]:
    """Return those of the reported tasks that belong to the service.

    A node must not be able to have another service's task named, or its log sent to a receiver.
    """
    return [task for task in map(view.task, task_ids) if task and task.service_id == service.id]
