"""Selects the service updates that are judged by their HTTP responses, and sums their traffic.

This module does no I/O.  `release_watch` decides whether such an update has passed or failed.
"""

from collections.abc import Iterator, Mapping, Sequence

from swarmd.dispatcher.control.slots import Cleanliness
from swarmd.dispatcher.control.versions import canary_share, last_good, list_failed_releases
from swarmd.dispatcher.scheduler.readiness import is_up
from swarmd.model.deployment.rollout import ANSWER_CHECK, CheckMode
from swarmd.model.routing.routes import COOKIE, TIMEOUT, routes_of
from swarmd.model.sameness import is_equivalent
from swarmd.model.service import AnswerCheck, CheckState, Figures, Service, StoredSpec
from swarmd.model.settings import value
from swarmd.model.spec import SECOND
from swarmd.ports import Timestamp
from swarmd.ports.traffic import Tally
from swarmd.routes.outages import is_one_clients_fault
from swarmd.routes.release_watch import (
    BASELINE_PERIOD,
    MIN_BASELINE_REQUESTS,
    Reading,
    is_mostly_failing,
    is_scan,
    is_silence_usual,
    to_figures,
)
from swarmd.routes.windows import Step, Windows, sum_steps
from swarmd.store.view import View

#: Failures are excused while another service in the same network is down, but only for this long.
#: After a longer outage, the old version has been answering without that service.
_RECENT_OUTAGE = 300 * SECOND
#: The period in which one client's requests are told from those of the others.
_CLIENT_PERIOD = 12 * SECOND
#: This many failed requests begin the check of a service that had no traffic.
_MIN_ERRORS = 2


def is_watched(view: View, service: Service) -> bool:
    """Whether the service's current version is judged by its answers, if it has traffic."""
    current = view.current(service)
    if not (current.is_untried and routes_of(current.spec)) or service.is_stopped:
        return False
    if current.answers:
        return True
    return (
        value(current.spec.labels, ANSWER_CHECK) != CheckMode.OFF
        and not current.spec.runs_to_completion
        and last_good(view, service) is not None
        and canary_share(view, service) is None
    )


def begin_check(view: View, service: Service, windows: Windows) -> AnswerCheck | None:
    """Return the initial check of an update, or None if the service has no traffic.

    If the old tasks have had too few requests, the check takes over the baseline of the previous or
    a failed release.  So a release that follows a bad release is compared with the last good one.
    Traffic that begins with the update, as when a service wakes from zero, counts only if it fails.
    """
    recent_steps = windows.list_steps(service.id, _get_baseline_start(windows))
    recent = sum_steps(recent_steps)
    new, old = _sum_new_and_old(view, service, recent.tasks)
    if old.requests >= MIN_BASELINE_REQUESTS:
        return AnswerCheck(state=CheckState.AWAITED, baseline=to_figures(old))
    previous = view.stored_spec(service.id, service.previous_spec_version or service.spec_version)
    for stored in (previous, *list_failed_releases(view, service)):
        if stored and stored.answers and recent_steps:
            return AnswerCheck(state=CheckState.AWAITED, baseline=stored.answers.baseline)
    # Check the clients' errors too, because a single refused request makes several failed attempts
    # at the tasks.
    if is_mostly_failing(new) and min(new.errors, recent.total.errors) >= _MIN_ERRORS:
        return AnswerCheck(state=CheckState.DOUBTED, baseline=Figures())
    return None


def list_old_readings(view: View, service: Service, windows: Windows) -> Iterator[Tally]:
    """Yield what the old tasks did in each of the recent readings."""
    for _, summary in windows.list_steps(service.id, _get_baseline_start(windows)):
        _, old = _sum_new_and_old(view, service, summary.tasks)
        yield old


def read_release(view: View, service: Service, windows: Windows, since: Timestamp) -> Reading:
    """Return what both versions did in the readings after `since`."""
    new, old = _sum_new_and_old(view, service, windows.sum_by_task(service.id, since))
    cleanliness = Cleanliness(view, service)
    versions = view.specs_of(service.id)
    now = windows.read_at
    ready_tasks = [
        task for task in view.tasks_of(service.id).values() if task.is_wanted and task.is_ready
    ]
    last_good_spec = last_good(view, service)
    labels = view.spec(service).labels
    steps = windows.list_steps(service.id)
    is_clients_fault = is_one_clients_fault(windows, service.id, now - _CLIENT_PERIOD)
    total = sum((summary.total for _, summary in steps), Tally())
    return Reading(
        duration=max(0, now - since) if any(map(cleanliness.is_clean, ready_tasks)) else 0,
        new=new,
        old=old,
        has_old_tasks=any(
            _has_worked(versions[task.spec_version], last_good_spec) for task in ready_tasks
        ),
        is_excused=_is_neighbour_down(view, service, now) or is_clients_fault,
        is_sticky_clients_fault=is_clients_fault and bool(value(labels, COOKIE)),
        is_scanned=_is_scanned(view, service, steps),
        may_be_silent=is_silence_usual(total, value(labels, TIMEOUT)),
    )


def may_ask_for_login(view: View, service: Service, windows: Windows) -> bool:
    """Whether the current version's 4xx may come from a login.

    That is so if enough of them are 401, or if the leader has not seen any 4xx yet.
    """
    new, _ = _sum_new_and_old(view, service, windows.sum_by_task(service.id, 0))
    return new.may_be_login


def _is_scanned(view: View, service: Service, steps: Sequence[Step]) -> bool:
    clean = Cleanliness(view, service)
    new_ids = {task.id for task in view.tasks_of(service.id).values() if clean.is_clean(task)}
    served = []
    rejected = []
    for step in steps:
        _, summary = step
        tallies = summary.tasks.items()
        if any(tally.successes for task_id, tally in tallies if task_id not in new_ids):
            served.append(step)
        if any(tally.client_errors for task_id, tally in tallies if task_id in new_ids):
            rejected.append(step)
    return is_scan(served, rejected)


def _get_baseline_start(windows: Windows) -> Timestamp:
    return windows.read_at - BASELINE_PERIOD


def _sum_new_and_old(
    view: View, service: Service, tallies: Mapping[str, Tally]
) -> tuple[Tally, Tally]:
    """Return the sums for the current version's tasks, and for those of versions that have worked."""
    clean = Cleanliness(view, service)
    versions = view.specs_of(service.id)
    good = last_good(view, service)
    new = old = Tally()
    for task in view.tasks_of(service.id).values():
        if tally := tallies.get(task.id):
            # A clean task was made from the service's current spec, or an equivalent one.
            if clean.is_clean(task):
                new += tally
            elif _has_worked(versions[task.spec_version], good):
                old += tally
    return new, old


def _has_worked(stored: StoredSpec, good: StoredSpec | None) -> bool:
    """Whether this version has worked, or is equivalent to the last good one.

    If a service is scaled during its update, only the later of the two versions is marked as
    proven.
    """
    return not stored.is_untried or (good is not None and is_equivalent(stored.spec, good.spec))


def _is_neighbour_down(view: View, service: Service, now: Timestamp) -> bool:
    """Whether another long-running service in a shared network has lately lost all its tasks."""
    networks = {network.target for network in view.spec(service).task_template.networks}
    if networks:
        for other in view.services().values():
            spec = view.spec(other)
            shares_network = any(
                network.target in networks for network in spec.task_template.networks
            )
            if other.id == service.id or spec.runs_to_completion or not shares_network:
                continue
            tasks = view.tasks_of(other.id).values()
            if tasks and not any(task.is_ready and is_up(view, task) for task in tasks):
                newest_task = max(tasks, key=lambda task: task.created_at)
                if (newest_task.tried_since or newest_task.meta.updated_at) + _RECENT_OUTAGE > now:
                    return True
    return False
