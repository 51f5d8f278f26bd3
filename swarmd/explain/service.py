"""Explains why a service has not converged, and suggests a remedy.

The explanation names the tasks' failures, and why each node refuses a waiting task.  This module
runs the scheduler's own filters, so its reasons are the ones that really keep the tasks waiting.
It does no I/O.
"""

import re
import shlex
from collections.abc import Mapping, Sequence
from itertools import groupby

import msgspec

from swarmd.agent.port_wait import list_probed_ports
from swarmd.autoscale.scaler import current_scaling
from swarmd.dispatcher.control.monitor import find_pending_check
from swarmd.dispatcher.control.rollback import judge_rollback
from swarmd.dispatcher.control.slots import Cleanliness, SlotKey, current_tasks, key_of
from swarmd.dispatcher.scheduler.filters import Needs, candidate, own_counts, pipeline, priority_of
from swarmd.dispatcher.scheduler.quota import stack_of, summary, waiting_for_room
from swarmd.dispatcher.scheduler.readiness import unmet
from swarmd.dispatcher.scheduler.refusals import Gap, Refusal
from swarmd.dispatcher.scheduler.stateful import (
    doubt,
    find_data_node,
    held_back,
    homes,
    is_restorable,
)
from swarmd.dispatcher.swarm_logins import login_of
from swarmd.explain._ports import describe_port_holder
from swarmd.lib.golang import duration_text
from swarmd.lib.printable import quote_word
from swarmd.model.containers.container_options import options_of
from swarmd.model.names import STACK_IMAGE_LABEL, login_advice, short_image
from swarmd.model.scheduling.autoscale import policy_of
from swarmd.model.scheduling.schedule import (
    is_scheduled,
    schedule_of,
    skips_runs,
    unknown_zone_problem,
)
from swarmd.model.service import Awaited, CheckState, Service, UpdateState
from swarmd.model.settings import TIME_ZONE
from swarmd.model.spec import SECOND, ServiceSpec
from swarmd.model.task import FAILED_STATES, UNREACHABLE, Task, TaskState
from swarmd.ports import Timestamp
from swarmd.store.view import View
from swarmd.wire.times import rfc3339

#: The most distinct failures that are shown: those of the current spec first, then the most
#: frequent.
_MAX_FAILURES = 5
#: A task that has been starting for this long is reported as the cause.
_SLOW_START = 5 * SECOND
#: The most alternative changes that are suggested.
_MAX_CHANGES = 3
#: The most nodes that are named for a choice.
_MAX_CHOICES = 5
#: Matches the parts of an engine's error that differ from container to container: the task's name
#: (`web.3.<id>`), ids, veth names, and the source port of a query.  Digests are kept, because they
#: identify the image.
_CONTAINER_SPECIFIC = re.compile(
    r"(\.\d+)?\.[0-9a-z]{25}\b|\b[0-9a-z]{25}\b|(?<!sha256:)\b[0-9a-f]{12,64}\b|\bveth[0-9a-f]{7}\b"
    r"|:\d+(?=->)"
)


class NodeSays(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """A node, with all its reasons to refuse one more task."""

    hostname: str
    refusals: tuple[Refusal, ...]
    #: whether it has the data of the waiting task's slot
    has_data: bool = False

    @property
    def cost(self) -> float:
        """How much has to change before the node takes the task."""
        return sum(sum(gap.cost for gap in refusal.gaps) or 1 for refusal in self.refusals)

    @property
    def unmet_constraints(self) -> set[str]:
        """The constraints that the node does not meet."""
        return {gap.constraint for refusal in self.refusals for gap in refusal.gaps} - {""}

    @property
    def commands(self) -> list[tuple[str, ...]]:
        """The arguments of the commands after which it takes the task; none if no commands do."""
        if not all(refusal.remedy for refusal in self.refusals):
            return []
        words = shlex.split(" && ".join(refusal.remedy for refusal in self.refusals))
        word_groups = groupby(words, lambda word: word == "&&")
        return [tuple(command) for is_separator, command in word_groups if not is_separator]


class Failure(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """A recent error of tasks that ended or are waiting, and how many have it."""

    #: the latest error text; texts that differ only in the container count as one
    text: str
    count: int
    #: The node of the latest failure.
    hostname: str
    #: The time of the latest failure.
    time: str
    #: Whether the failure belongs to a spec that has been replaced since, or to a job's earlier
    #: run.
    is_replaced: bool
    #: the latest task, if it failed after its container was made
    task: str = ""


class Autoscaled(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """The autoscaler's decision (see `Scaling`), beside the numbers in the spec."""

    replicas: int
    why: str
    problem: str
    bound: str
    declared: int
    min: int
    max: int


class Explanation(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """Why one service is, or is not, in its desired state."""

    service: str
    wanted: int
    running: int
    #: tasks without a node
    waiting: int
    #: The update's message if it has stopped.
    update: str = ""
    #: The canary's statistics, and what follows from them.
    canary: str = ""
    #: the service runs its previous spec again, after an update
    is_rolled_back: bool = False
    #: why the leader took the last update back
    rollback_cause: str = ""
    #: tasks of a job's latest run that have completed; None if it is no job
    completed: int | None = None
    #: Each node's reasons to refuse a task.  Empty unless tasks are waiting.
    nodes: tuple[NodeSays, ...] = ()
    failures: tuple[Failure, ...] = ()
    #: commands after which a node would take a task, or that undo a paused update; empty if no commands can do it
    remedy: str = ""
    #: alternatives after each of which a node would take a task, cheapest first
    changes: tuple[str, ...] = ()
    #: what to fix first; empty if the service has converged, or its tasks are just starting
    cause: str = ""
    autoscaling: Autoscaled | None = None
    #: When a scheduled job runs next, in its time zone.
    next_run: str = ""
    #: the next run cannot start before the current one has ended
    is_next_run_blocked: bool = False
    #: Whether the service runs to completion although it is not a job.
    is_one_shot: bool = False
    #: its operations under way, its last backups, and what is wrong with them
    data: tuple[str, ...] = ()
    #: what its stack has booked of its quota; empty without one
    quota: str = ""
    #: the addresses of its HTTP routes
    routes: tuple[str, ...] = ()
    #: The engines' warnings about the containers of current tasks, each with its nodes.
    warnings: tuple[str, ...] = ()


def explain(view: View, service: Service, now: Timestamp = 0) -> Explanation:
    """Explain the state of a service `now`; by default, at the view's last change."""
    tasks = [task for task in view.tasks_of(service.id).values() if task.status.err != UNREACHABLE]
    wanted_tasks = [task for task in tasks if task.is_wanted]
    waiting = [task for task in wanted_tasks if task.status.state is TaskState.PENDING]
    nodes = refusing_nodes(view, service, waiting)
    status = service.update_status
    state = status.state if status is not None else None
    blocker = _describe_blocker(view, service, waiting)
    troubled_tasks = [task for task in tasks if not task.is_running and task.status.err != blocker]
    is_stopped = status and status.shown_state.is_paused and status.awaits is not Awaited.PROMOTION
    return Explanation(
        service=service.name,
        wanted=len({task.id for task in wanted_tasks} - {task.replaces for task in waiting}),
        running=sum(task.is_running for task in wanted_tasks),
        waiting=len(waiting),
        update=status.message if status is not None and is_stopped else "",
        canary=_describe_canary(service),
        is_rolled_back=state is UpdateState.ROLLBACK_COMPLETED,
        completed=_count_completed(view, service),
        is_one_shot=service.job is None and view.spec(service).runs_to_completion,
        nodes=nodes,
        autoscaling=_describe_autoscaling(view, service),
        quota=summary(view, stack_of(view.spec(service))),
        changes=cheapest_changes(nodes),
        rollback_cause=status.failure.cause
        if status and status.failure and service.was_rolled_back
        else "",
        cause=_describe_stop(service)
        or blocker
        or _describe_answers(view, service)
        or _find_cause(view, service, now or view.time)
        or _describe_unready(view, wanted_tasks)
        or _describe_missing_run(view, service),
        failures=_list_failures(view, service, troubled_tasks),
        warnings=_list_warnings(view, wanted_tasks),
        remedy=shortest_remedy(nodes)
        or (_suggest_rollback(view, service) if state is UpdateState.PAUSED else ""),
    )


def _describe_stop(service: Service) -> str:
    if not service.is_stopped:
        return ""
    return (
        f"a user has stopped it: `swarmd start` or `swarmd service update {service.name}` starts it"
    )


def _describe_answers(view: View, service: Service) -> str:
    current = view.current(service)
    if current.answers and current.check_state is CheckState.FAILED:
        return (
            f"{current.answers.cause}. Deploy a corrected version, or if that is intended, run "
            f"`swarmd service update --answer-check off {service.name}`"
        )
    is_doubted = find_pending_check(view, service) is CheckState.DOUBTED
    return "its new tasks have failed requests, so the update waits for more" if is_doubted else ""


def _suggest_rollback(view: View, service: Service) -> str:
    """The command that takes a paused update back; empty if there is no safe one."""
    rollback_target = judge_rollback(
        view, service, is_guarded=bool(view.current(service).answers_failed_at)
    ).to
    if rollback_target is None:
        return ""
    flag = "" if rollback_target.version == service.previous_spec_version else " --last-good"
    return f"swarmd service rollback{flag} {service.name}"


def with_next_run(found: Explanation, labels: Mapping[str, str], now: Timestamp) -> Explanation:
    """Add when a scheduled job runs next."""
    schedule = schedule_of(labels)
    if schedule is None or (due := schedule.next_after(now)) is None:
        return found
    is_blocked = found.wanted > 0 and skips_runs(labels)
    return msgspec.structs.replace(
        found, next_run=schedule.told(due), is_next_run_blocked=is_blocked
    )


def _describe_missing_run(view: View, service: Service) -> str:
    """Why a job that has or had a schedule starts no run."""
    labels = view.spec(service).labels
    if service.job and service.job.awaits_run:
        return f"its schedule was removed before its first run: `swarmd service run {service.name}` starts one"
    if service.job and is_scheduled(labels) and schedule_of(labels) is None:
        return unknown_zone_problem(labels[TIME_ZONE], "no run comes due")
    return ""


def _find_cause(view: View, service: Service, now: Timestamp) -> str:
    """Return the error in the slots that lack a running task of the current spec.

    A failure comes before a lack of nodes, because more nodes would only fail the same way.
    """
    tasks = current_tasks(view, service)
    settled_slots = {
        key_of(task) for task in tasks if task.is_wanted and task.is_running
    } | _completed_slots(view, service)
    latest_error_by_slot = {
        key_of(task): task
        for task in sorted(tasks, key=lambda task: task.created_at)
        if key_of(task) not in settled_slots
        and task.status.err
        and (task.is_wanted or task.state in FAILED_STATES)
    }
    slow_tasks = [
        task
        for task in tasks
        if key_of(task) not in settled_slots
        and _is_slow(task, latest_error_by_slot.get(key_of(task)), now)
    ]
    for task in slow_tasks:
        latest_error_by_slot.pop(key_of(task), None)
    if failures := _list_failures(view, service, list(latest_error_by_slot.values())):
        return _failure_text(view, service, failures[0], list(latest_error_by_slot.values()))
    if slow_tasks:
        return _describe_slow_start(view, slow_tasks, now)
    if not latest_error_by_slot and service.job is None and _restarts_after_success(tasks):
        return (
            "its command exits with status 0 and is restarted. "
            "Keep it in the foreground, or run it once with --mode replicated-job"
        )
    return next((task.status.err for task in latest_error_by_slot.values()), "")


def _failure_text(view: View, service: Service, failure: Failure, tasks: Sequence[Task]) -> str:
    text = f"on {failure.hostname}: {failure.text}" if failure.hostname else failure.text
    text = name_image_id(view.spec(service), text)
    for task in tasks:
        if task.status.err == failure.text and (holder := describe_port_holder(view, task)):
            return f"{text}. {holder}"
    # Advise a login only if the task got no container.  Otherwise the text is the output of a
    # process or a health check, which may mention logins for other reasons.
    is_refused = any(
        task.status.err == failure.text and not task.status.container for task in tasks
    )
    image = view.spec(service).image
    has_login = bool(service.registry_auth)
    scope = login.scope if (login := login_of(view, image)) else ""
    advice = login_advice(failure.text, image, has_login=has_login, of_swarm=scope)
    return f"{text}. {advice}" if advice and is_refused else text


def name_image_id(spec: ServiceSpec, text: str) -> str:
    """An error with the image's tag beside its id.  A take-over deploys images by their ids."""
    written = spec.labels.get(STACK_IMAGE_LABEL, spec.image)
    if written == spec.image or not spec.image.startswith("sha256:"):
        return text
    return text.replace(spec.image, f"{written} ({short_image(spec.image)})")


def _is_slow(task: Task, failed_predecessor: Task | None, now: Timestamp) -> bool:
    """Whether a task stays in STARTING, and has got further than the one that failed before it."""
    if not task.is_wanted or task.state is not TaskState.STARTING:
        return False
    predecessor_lifetime = (
        failed_predecessor.observed_at - failed_predecessor.created_at
        if failed_predecessor and failed_predecessor.status.container
        else 0
    )
    return now - task.observed_at >= max(_SLOW_START, predecessor_lifetime)


def _describe_slow_start(view: View, tasks: Sequence[Task], now: Timestamp) -> str:
    """How long tasks have been starting, and what the health check of the oldest one says."""
    task = min(tasks, key=lambda task: (not task.has_process, task.observed_at, task.id))
    node = view.node(task.node_id)
    container = task.status.container
    where = f"on {node.hostname if node else task.node_id}"
    spent = duration_text((now - task.observed_at) // SECOND * SECOND)
    who = "1 task has" if len(tasks) == 1 else f"{len(tasks)} tasks have"
    if task.status.err:
        why = f"the one {where} is {task.status.err}"
        if container and container.health_output:
            why += f"; its health check printed: {container.health_output}"
    elif container is None:
        why = f"the engine {where} has not started the container yet"
    elif container.health_output:
        why = f"the health check {where} printed: {container.health_output}"
    elif options_of(view.spec_of(task)).ready:
        why = f"the health check or readiness probe {where} has not passed yet"
    else:
        why = _describe_wait(view.spec_of(task), where)
    return f"{who} been starting for {spent}; {why}"


def _describe_wait(spec: ServiceSpec, where: str) -> str:
    """Describe what a starting task waits for.

    Only the node knows whether the image has a health check, which replaces the wait for a port.
    """
    container = spec.task_template.container_spec
    ports = list_probed_ports(spec)
    test = container.healthcheck.test if container and container.healthcheck else ()
    if not ports or (test and test[0] != "NONE"):
        return f"the health check {where} has not passed yet"
    why = f"the one {where} has not answered on port {' or '.join(map(str, ports))} yet"
    return why if test else f"{why}, or has not passed its image's health check, if there is one"


def _describe_unready(view: View, wanted: Sequence[Task]) -> str:
    """How many running tasks get no traffic, and why the first one gets none."""
    tasks = [task for task in wanted if task.status.is_unready]
    if not tasks:
        return ""
    task = min(tasks, key=lambda task: (task.slot, task.id))
    node = view.node(task.node_id)
    who = "1 task runs but gets" if len(tasks) == 1 else f"{len(tasks)} tasks run but get"
    where = node.hostname if node else task.node_id
    return f"{who} no traffic; the one on {where} {task.status.unreadiness}"


def _restarts_after_success(tasks: Sequence[Task]) -> bool:
    """Whether a task is about to replace one that exited with status 0."""
    oldest_first = sorted(tasks, key=lambda task: task.created_at)
    last_ended_by_slot = {key_of(task): task for task in oldest_first if task.is_terminal}
    starting_slots = {
        key_of(task)
        for task in tasks
        if task.is_wanted and not (task.is_running or task.is_terminal)
    }
    return any(
        task.state is TaskState.COMPLETE
        for key, task in last_ended_by_slot.items()
        if key in starting_slots
    )


def _list_warnings(view: View, tasks: Sequence[Task]) -> tuple[str, ...]:
    hostnames: dict[str, set[str]] = {}
    for task in tasks:
        for warning in task.status.warnings:
            node = view.node(task.node_id)
            hostnames.setdefault(warning, set()).add(node.hostname if node else task.node_id)
    return tuple(
        f"on {', '.join(sorted(names))}: {warning}" for warning, names in sorted(hostnames.items())
    )


def _describe_canary(service: Service) -> str:
    """Describe the canary.  After a rollback this is empty, as its cause has the statistics."""
    status = service.update_status
    if status is None or status.failure:
        return ""
    waits = status.message if status.awaits in (Awaited.VERDICT, Awaited.PROMOTION) else ""
    return "; ".join(filter(None, (waits, status.trial.text if status.trial else "")))


def _describe_blocker(view: View, service: Service, waiting: Sequence[Task]) -> str:
    """Which other service holds up the pending tasks or the update; empty if none does."""
    if not waiting:
        status = service.update_status
        is_open = status is not None and (status.state.is_under_way or status.is_held)
        return unmet(view, service, status.started_at) if status and is_open else ""
    nominating_hosts = {
        task_id: node.hostname for node in view.nodes().values() for task_id in node.nominees
    }
    if priority_of(view, service.id) and all(task.id in nominating_hosts for task in waiting):
        names = ", ".join(sorted({nominating_hosts[task.id] for task in waiting}))
        return f"waiting for tasks to stop on {names}, where room is held for this service"
    sharing = (task for task in waiting if options_of(view.spec_of(task)).shared)
    since = min(task.created_at for task in waiting)
    return unmet(view, service, since) or next((task.status.err for task in sharing), "")


def _describe_autoscaling(view: View, service: Service) -> Autoscaled | None:
    spec = view.spec(service)
    if (policy := policy_of(spec)) is None:
        return None
    decision = msgspec.structs.asdict(current_scaling(view, service))
    return Autoscaled(**decision, declared=spec.replicas, min=policy.minimum, max=policy.maximum)


def _count_completed(view: View, service: Service) -> int | None:
    return len(_completed_slots(view, service)) if view.spec(service).runs_to_completion else None


def _completed_slots(view: View, service: Service) -> set[SlotKey]:
    """Return the slots whose work is done.  A service that runs for ever has none."""
    tasks = current_tasks(view, service) if view.spec(service).runs_to_completion else ()
    return {key_of(task) for task in tasks if task.state is TaskState.COMPLETE}


def refusing_nodes(view: View, service: Service, waiting: Sequence[Task]) -> tuple[NodeSays, ...]:
    """Each node's reasons to refuse the first waiting task; for a global task, its own node's."""
    if not waiting or _describe_blocker(view, service, waiting):
        return ()
    over_quota = waiting_for_room(view, service, waiting)
    task = min(waiting, key=lambda task: (task.id in over_quota, task.slot, task.id))
    if task.id in over_quota:
        return ()  # its error names the quota
    if doubt(view, service, task.slot) or (homes(view, task) and is_restorable(view, task)):
        return ()  # its error says how to decide
    if held_back(view, service, [task]) and all(node.is_ready for node in homes(view, task)):
        return ()  # it waits for another task, not for a node
    spec = view.spec_of(task)
    filters = pipeline(view, task)
    needs = Needs.of(spec)
    task_counts = own_counts(view, service.id)
    data_nodes = _find_data_nodes(view, task)
    node_reports = []
    for node in view.nodes().values():
        if task.node_id in ("", node.id):
            placed_task = task if task.node_id else None
            count = task_counts.get(node.id, 0)
            if placed_task is not None:  # the task must not count against itself
                count -= 1
            candidate_node = candidate(view, node, needs, own=count, excluding=placed_task)
            refusals = tuple(
                node_filter.tell(candidate_node)
                for node_filter in filters
                if not node_filter.passes(candidate_node)
            )
            name = node.hostname or node.id
            node_reports.append(
                NodeSays(hostname=name, refusals=refusals, has_data=node.id in data_nodes)
            )
    return tuple(sorted(node_reports, key=lambda says: (says.cost, says.hostname)))


def _find_data_nodes(view: View, task: Task) -> set[str]:
    """Return the slot's homes, or else the node on which it has to run for its data."""
    node = find_data_node(view, task)
    return {node.id} if node else {home.id for home in homes(view, task)}


def _list_failures(view: View, service: Service, tasks: Sequence[Task]) -> tuple[Failure, ...]:
    cleanliness = Cleanliness(view, service)
    failures: dict[tuple[str, bool], Failure] = {}
    for task in sorted(tasks, key=lambda task: task.observed_at):
        is_stuck = task.is_wanted and task.node_id and task.state is not TaskState.PENDING
        text = task.status.err
        if text and (task.status.state in FAILED_STATES or is_stuck):
            node = view.node(task.node_id)
            is_replaced = not cleanliness.is_clean(task)
            kind = _CONTAINER_SPECIFIC.sub("…", text), is_replaced
            failures[kind] = Failure(
                text=task.status.full_error,
                count=failures[kind].count + 1 if kind in failures else 1,
                hostname=node.hostname if node else "",
                time=rfc3339(task.observed_at),
                is_replaced=is_replaced,
                task=task.id if task.state is TaskState.FAILED and task.status.container else "",
            )
    ranked = sorted(failures.values(), key=lambda failure: (failure.is_replaced, -failure.count))
    return tuple(ranked[:_MAX_FAILURES])


def cheapest_changes(nodes: Sequence[NodeSays]) -> tuple[str, ...]:
    """For nodes sorted by cost, the changes that would place a task: one for each kind of obstacle.

    A node that lacks the slot's data is left out.  A change that affects the data says so.
    """
    changes_by_filters: dict[frozenset[str], str] = {}
    for node in nodes:
        if not node.refusals:
            return ()
        gaps = [gap for refusal in node.refusals for gap in refusal.gaps]
        if any(gap.is_away_from_home for gap in gaps):
            continue
        filters = frozenset(gap.filter for gap in gaps)
        has_change_for_each_refusal = all(refusal.gaps for refusal in node.refusals)
        is_covered_by_cheaper_node = any(seen <= filters for seen in changes_by_filters)
        if has_change_for_each_refusal and not is_covered_by_cheaper_node:
            changes_by_filters[filters] = _describe_change(node, gaps)
    return tuple(changes_by_filters.values())[:_MAX_CHANGES]


def _describe_change(node: NodeSays, gaps: Sequence[Gap]) -> str:
    change = " and ".join(gap.change for gap in gaps)
    if all(gap.constraint for gap in gaps):
        return f"in the service's placement, {change}"
    caution = ", with care for the data" if any(gap.risks_data for gap in gaps) else ""
    return f"{node.hostname}{caution}: {change}"


def choose_nodes_to_change(nodes: Sequence[NodeSays]) -> list[NodeSays]:
    """Return the node that the advice should make eligible.  `nodes` are sorted by cost.

    Only the node with the slot's data counts, if there is one.  Otherwise it is the one that lacks
    least.  Several are returned if they lack the same labels: only the user knows which deserves them.
    """
    preferred = [node for node in nodes if node.has_data] or nodes
    mendable = [node for node in preferred if node.commands]
    if not (mendable and mendable[0].unmet_constraints):
        return mendable[:1]
    cheapest = mendable[0]
    return [
        node
        for node in mendable
        if node.cost == cheapest.cost and node.unmet_constraints == cheapest.unmet_constraints
    ]


def format_choice(nodes: Sequence[NodeSays]) -> str:
    """Name the nodes of which the user has to choose one."""
    more = ", …" if len(nodes) > _MAX_CHOICES else ""
    return ", ".join(quote_word(node.hostname) for node in nodes[:_MAX_CHOICES]) + more


def shortest_remedy(nodes: Sequence[NodeSays]) -> str:
    """The commands that make a node of `choose_nodes_to_change` eligible; empty if none do."""
    chosen = choose_nodes_to_change(nodes)
    if not chosen:
        return ""
    if len(chosen) == 1:
        return " && ".join(refusal.remedy for refusal in chosen[0].refusals)
    commands = " && ".join(shlex.join((*args[:-1], "NODE")) for args in chosen[0].commands)
    # Without the semicolon, an interactive zsh would take the comment for arguments.
    return f"{commands};    # choose NODE from {format_choice(chosen)}"
