"""Runs all finders of problems, and works out which problem has caused which.  Pure.

A finder yields a `Problem`, or `Undecided` if it is too early both for an alarm and for an
all-clear.  A problem's `follows` is the key of the problem that has caused it.  Its `grace` is how
long it must last before anybody is notified; `IMMEDIATE`, `SLOW` and `PLANNED` are such durations.
"""

from collections.abc import Iterable, Iterator, Mapping

import msgspec
from msgspec.structs import replace

from swarmd.explain.hiding import hide_quoted_values
from swarmd.health import deployments, hosts, jobs, upkeep
from swarmd.health._docker_socket import find_socket_problems
from swarmd.health._handovers import find_stalled_handovers
from swarmd.health._image_copies import find_single_images
from swarmd.health.answers import find_failed_answers
from swarmd.health.branches import find_branch_problems
from swarmd.health.clocks import find_wrong_clocks
from swarmd.health.crowding import find_crowded_node
from swarmd.health.data_moves import find_unmoved_data
from swarmd.health.earlier_data import find_earlier_backups, find_renamed_projects
from swarmd.health.encryption import find_plain_traffic
from swarmd.health.expiries import find_stalled_expiries
from swarmd.health.failovers import examine_failovers
from swarmd.health.floating import find_floating_problems
from swarmd.health.guards import find_guard_gaps
from swarmd.health.left_data import find_left_data
from swarmd.health.losses import (
    find_doubts,
    find_homes_without_data,
    find_losses,
    find_lost_owners,
    find_mirror_conflicts,
    find_unusable_volumes,
)
from swarmd.health.mirrors import find_mirror_problems
from swarmd.health.node_faults import find_node_faults, list_reported
from swarmd.health.paths import find_blocked_paths
from swarmd.health.problem import (
    IMMEDIATE,
    PLANNED,
    SLOW,
    Facts,
    Finding,
    Problem,
    Topic,
    of_service,
)
from swarmd.health.services import Examiner, service_key
from swarmd.health.slow_starts import find_stalled_update
from swarmd.health.tokens import find_expiring_tokens
from swarmd.health.writers import find_foreign_writers, find_unchecked_nodes
from swarmd.model.receiver import Severity
from swarmd.model.scheduling.dependencies import awaited_names
from swarmd.model.service import Service
from swarmd.model.settings import is_one_off
from swarmd.ports import Crypto, Timestamp
from swarmd.stacks.progress import Judge
from swarmd.store.view import View
lazy from swarmd.health import images

#: A task's error or its health check's output may be long.
_MAX_CAUSE_CHARS = 500
_TASK_TOPICS = (Topic.REPLICAS, Topic.CRASH_LOOP)


class Found(msgspec.Struct, frozen=True):
    """What is wrong at one moment."""

    #: The problems by key. The most severe root cause comes first, and each is followed by its
    #: effects.
    problems: Mapping[str, Problem]
    #: The keys of all problems, and of all findings that are `Undecided`.
    unresolved: frozenset[str]
    #: the ids of the services that are scaled to 0
    at_zero: frozenset[str] = frozenset()


def find(view: View, facts: Facts, crypto: Crypto, now: Timestamp) -> Found:
    """Examine the whole swarm."""
    return relate_findings(view, facts, examine(view, facts, crypto, now), now)


def relate_findings(
    view: View, facts: Facts, examined: Iterable[Finding | None], now: Timestamp
) -> Found:
    """Make the list of problems from all that `examine` has yielded."""
    findings = [finding for finding in examined if finding is not None]
    findings += list(find_failed_answers(view, facts, findings, now))
    unresolved = frozenset(finding.key for finding in findings)
    found_problems = {finding.key: finding for finding in findings if isinstance(finding, Problem)}
    causes = {
        key: _find_direct_cause(view, problem, found_problems)
        for key, problem in found_problems.items()
    }
    problems = {}
    undecided = unresolved - found_problems.keys()
    for key, problem in found_problems.items():
        root = _find_root_cause(key, causes)
        grace = problem.grace
        if grace and problem.service_id and deployments.stack_key(problem.stack) in undecided:
            grace = max(grace, SLOW)  # wait for the deployment's outcome before notifying
        cause = _hide_values(view, problem)[:_MAX_CAUSE_CHARS]
        problems[key] = replace(
            problem, cause=cause, grace=grace, follows="" if root == key else root
        )
    for problem in [problem for problem in problems.values() if problem.follows]:
        root_problem = _raise_severity(problems[problem.follows], problem)
        problems[problem.follows] = _withdraw_all_clear(root_problem, problem)

    def order(problem: Problem) -> tuple[bool, str, str, bool, str]:
        root = problems[problem.follows or problem.key]
        return (
            root.severity is Severity.WARNING,
            root.title,
            root.key,
            root is not problem,
            problem.title,
        )

    scaled_to_zero = (
        key for key, service in view.services().items() if view.scaled_spec(service).slots == 0
    )
    return Found(
        {problem.key: problem for problem in sorted(problems.values(), key=order)},
        unresolved,
        frozenset(scaled_to_zero),
    )


def examine(view: View, facts: Facts, crypto: Crypto, now: Timestamp) -> Iterator[Finding | None]:
    """Yield the findings.  A None marks a point at which the caller may pause in a large swarm.

    The order matters: a problem replaces an earlier one with the same key.
    """
    yield from hosts.findings(view, facts, now)
    yield from find_losses(view, now)
    yield from find_left_data(view)
    yield from find_renamed_projects(view, now)
    yield from find_lost_owners(view)
    yield from find_unmoved_data(view)
    yield from examine_failovers(view, now)
    yield from find_wrong_clocks(view, facts)
    yield from find_doubts(view)
    yield from find_homes_without_data(view)
    yield None
    yield from find_mirror_conflicts(view)  # replaces a problem of `find_doubts`
    yield from find_unusable_volumes(view, now)
    yield from find_unchecked_nodes(view, facts)
    reported = list_reported(view, facts)
    yield from find_node_faults(view, reported)
    yield from find_mirror_problems(view, reported, now)
    yield None
    yield from find_blocked_paths(view, reported, facts, now)
    yield from find_plain_traffic(view)
    yield from find_floating_problems(view, reported)
    judge = Judge(view, now)
    examiner = Examiner(judge)
    for service in view.services().values():
        if service.is_stopped or is_one_off(view.spec(service).labels):
            continue
        is_job = view.spec(service).runs_to_completion
        task_findings = (
            jobs.findings(view, service, examiner, now) if is_job else examiner.server(service)
        )
        for finding in (
            *task_findings,
            *find_stalled_update(view, service, now),  # `of_update` may replace this problem
            *deployments.of_update(service, judge),
            *_find_image_problems(view, service),
            *find_single_images(view, service, now),
            *find_crowded_node(view, service),
            *find_guard_gaps(view, service),
            *find_socket_problems(view, service, reported),
            *find_foreign_writers(view, service, facts),
        ):
            yield of_service(view, service, finding) if isinstance(finding, Problem) else finding
        yield None
    for stack in view.stacks():
        yield from deployments.of_stack(view, stack, now)
        yield None
    yield from find_branch_problems(view, now)  # a failed commit replaces its stack's problem
    yield from upkeep.backups(view, now)
    yield from upkeep.examine_last_backups(view, now)
    yield from find_earlier_backups(view)  # this replaces the need for a new backup
    yield from upkeep.find_closed_repositories(view)
    yield from upkeep.find_twin(view, now)
    yield from upkeep.routes(view, crypto, now)
    yield from find_stalled_expiries(view, now)
    yield from find_stalled_handovers(view, now)
    yield from find_expiring_tokens(view, now)
    yield from upkeep.find_leftover_txt_records(view)
    yield from upkeep.logins(view)
    yield from upkeep.receivers(view)


def _hide_values(view: View, problem: Problem) -> str:
    """Return the cause without the values of variables, which a task's error may quote."""
    if problem.service_id:
        return hide_quoted_values(view, problem.service_id, problem.cause)
    cause = problem.cause
    if problem.topic is Topic.DEPLOYMENT and problem.stack:
        for service in view.services_in(problem.stack):
            cause = hide_quoted_values(view, service.id, cause)
    return cause


def _find_image_problems(view: View, service: Service) -> Iterator[Problem]:
    if service.following:
        yield from images.find_image_problems(view, service, service.following)


def _find_direct_cause(view: View, problem: Problem, problems: Mapping[str, Problem]) -> str:
    """Return the key of the problem that directly causes this one, or an empty string."""
    service = view.service(problem.service_id)
    candidate_keys = [problem.follows]
    if service and problem.topic is Topic.DEPLOYMENT:
        candidate_keys.append(deployments.stack_key(problem.stack))
    elif service and problem.key == service_key(service.id):
        status = service.update_status
        if status and (status.state.is_paused or status.state.is_under_way):
            candidate_keys.append(deployments.update_key(service.id))
        dependencies = filter(None, map(view.service_named, awaited_names(view.spec(service))))
        dependency_problems = filter(
            None, (problems.get(service_key(other.id)) for other in dependencies)
        )
        if problem.topic in _TASK_TOPICS:
            candidate_keys += (
                dependency_problem.key
                for dependency_problem in dependency_problems
                if dependency_problem.severity is Severity.CRITICAL
            )
    return next((key for key in candidate_keys if key in problems), "")


def _find_root_cause(key: str, causes: Mapping[str, str]) -> str:
    """Return the key of the problem at the start of the chain of causes.

    Stored dependencies may form a cycle, in which each problem is its own root.
    """
    root = key
    seen = {key}
    while causes[root]:
        root = causes[root]
        if root in seen:
            return key
        seen.add(root)
    return root


def _withdraw_all_clear(root: Problem, effect: Problem) -> Problem:
    """Take back the root problem's "you need not do anything" if its effect needs a person."""
    if root.needs_action is False and effect.needs_action:
        outlook = f"{root.outlook}, but {effect.title}; you need to act"
        return replace(root, outlook=outlook, needs_action=True)
    return root


def _raise_severity(root: Problem, effect: Problem) -> Problem:
    """Give the root problem its effect's severity and urgency.

    Some root problems, such as a drained node, have a `grace` of None and notify nobody.  Once such
    a problem has an effect, receivers are notified of it too.
    """
    severity = Severity.CRITICAL if effect.severity is Severity.CRITICAL else root.severity
    if effect.grace == IMMEDIATE:
        return replace(root, severity=severity, grace=IMMEDIATE)
    return replace(root, severity=severity, grace=PLANNED if root.grace is None else root.grace)
