"""Decides whether the dependencies of a service are met, so that its tasks may be placed.

Dependencies only delay starts.  A running task is never stopped because a dependency went away.

A version of a service is *untried* until it has been seen to work.  An untried version waits for
the versions that were deployed with it: the current version of each dependency, provided that it
was not rolled back.  A version that has worked accepts any version of a long-running dependency,
and does not wait again for one that must complete, such as a migration.  So its tasks can restart
even while another service's release fails.

An optional dependency is awaited only while it is on its way to being met, without a retry or a
person's help.  So a problem with an optional dependency never blocks the services that name it.

A new version may also wait for a *save*: a snapshot or backup of its stack's data that is taken
before a release.
"""

from collections.abc import Sequence
from typing import NamedTuple

from swarmd.dispatcher.control.restart import given_up_task
from swarmd.dispatcher.control.slots import current_tasks, key_of
from swarmd.dispatcher.control.spared import is_serving_unattended
from swarmd.dispatcher.scheduler.constraints import matches
from swarmd.dispatcher.scheduler.quota import waiting_for_room
from swarmd.dispatcher.scheduler.stateful import held_back
from swarmd.model.containers.container_options import options_of
from swarmd.model.deployment.project import is_compose
from swarmd.model.deployment.rollout import SAVE_BEFORE_RELEASE
from swarmd.model.ids import ServiceID
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.node import NodeState
from swarmd.model.scheduling.dependencies import Condition, awaited_names, dependencies, is_optional
from swarmd.model.scheduling.schedule import is_scheduled
from swarmd.model.service import Service, StoredSpec
from swarmd.model.settings import DEPENDS_ON_OPTIONAL, SCHEDULE
from swarmd.model.spec import ServiceSpec
from swarmd.model.storage.saves import NOT_SAVED, UNDECIDED
from swarmd.model.task import NOT_HEALTHY, UNPLACED_STATES, Task, TaskState
from swarmd.ports import Timestamp
from swarmd.store.data_location import find_awaited_volume
from swarmd.store.saves import find_awaited_save
from swarmd.store.view import View

#: The `Wait.name` of a wait for the stack's data to be saved.
_DATA = "the data"
#: The `Wait.name` of that same wait, while the save needs a person's decision about a lost volume.
_LOST_DATA = f"{UNDECIDED}: see `swarmd status`"
#: The beginning of the error of a task that is held back.
_WAITING = "waiting for "
_GOALS = {
    Condition.STARTED: "start",
    Condition.HEALTHY: "be healthy",
    Condition.COMPLETED: "complete",
}


class Wait(NamedTuple):
    """A condition that is not met."""

    name: str
    #: None if there is no service of that name
    service: Service | None
    condition: Condition
    #: why it cannot be met without intervention, such as "failed"; empty while it still can
    failure: str = ""

    def __str__(self) -> str:
        if self.name == _LOST_DATA:
            return self.name
        goal = _GOALS[self.condition] if self.service else "be created"
        goal = "be saved" if self.name == _DATA else goal
        return f"{self.name} to {goal}" + (f", but it {self.failure}" if self.failure else "")


def unmet(view: View, service: Service, since: Timestamp) -> str:
    """Describe the unmet dependencies of a task that has waited from the time `since`.

    Return an empty string if the task may start.
    """
    return waiting_for(waits(view, view.current(service), since))


def waiting_for(found: Sequence[Wait]) -> str:
    """Format the conditions as the error of a pending task."""
    return _WAITING + ", ".join(map(str, found)) if found else ""


def waits(view: View, stored: StoredSpec, since: Timestamp) -> list[Wait]:
    """Return the unmet conditions of a task of this version that has waited from time `since`."""
    outlook = _Outlook(view, since)
    return [
        wait
        for wait in _list_unmet(view, stored, since)
        if not is_optional(stored.spec, wait.name) or outlook.will_be_met(wait)
    ]


def list_watched_names(view: View, spec: ServiceSpec) -> list[str]:
    """Return the names of the services on which the result of `waits` depends.

    These include the services that an optional dependency waits for.
    """
    names = awaited_names(spec)
    if DEPENDS_ON_OPTIONAL not in spec.labels:
        return names
    watched: dict[str, None] = {}
    while names:
        name = names.pop()
        if name not in watched and (service := view.service_named(name)):
            names += awaited_names(view.spec(service))
        watched[name] = None
    return list(watched)


class _Outlook:
    """Decides whether unmet conditions are about to be met, without a retry or anybody's help."""

    def __init__(self, view: View, since: Timestamp) -> None:
        self._view = view
        self._since = since
        self._will_be_met_by_service: dict[ServiceID, bool] = {}

    def will_be_met(self, wait: Wait) -> bool:
        if wait.failure:
            return False
        if wait.service is None:
            return wait.name == _DATA  # a save ends by itself, but nobody creates a missing service
        if wait.service.id not in self._will_be_met_by_service:
            # Assume "no" meanwhile.  That ends the recursion in a cycle, which a rollback can
            # create.
            self._will_be_met_by_service[wait.service.id] = False
            self._will_be_met_by_service[wait.service.id] = self._is_service_coming(wait.service)
        return self._will_be_met_by_service[wait.service.id]

    def _is_service_coming(self, service: Service) -> bool:
        is_paused = service.update_status is not None and service.update_status.state.is_paused
        if service.is_stopped or is_paused:
            return False
        tasks = current_tasks(self._view, service)
        if active := [task for task in tasks if task.is_active]:
            return any(self._is_task_coming(service, task) for task in active)
        runs_later = is_scheduled(self._view.spec(service).labels) or (
            service.job and service.job.awaits_run
        )
        return not runs_later and (not tasks or bool(service.order))

    def _is_task_coming(self, service: Service, task: Task) -> bool:
        view = self._view
        if task.tried_since:
            return False
        if task.state in UNPLACED_STATES:
            return self._may_be_placed(service, task)
        # The probe of a new version fails until its server listens.
        is_unready = task.status.is_unready and not view.current(service).is_untried
        is_sick = is_unready or task.status.has_lost_port or task.status.err.startswith(NOT_HEALTHY)
        return is_confirmed(view, task) and not is_sick

    def _may_be_placed(self, service: Service, task: Task) -> bool:
        """Return whether a pending task is about to be placed.

        A wait may have ended since the task's error was written, so each wait is decided anew.
        """
        view = self._view
        stored = self._view.current(service)
        unmet_waits = _list_unmet(view, stored, self._since)
        required = (wait for wait in unmet_waits if not is_optional(stored.spec, wait.name))
        if not all(map(self.will_be_met, required)):
            return False
        former_tasks = (
            other for other in view.tasks_of(service.id).values() if not other.is_wanted
        )
        if any(other.takes_room and is_confirmed(view, other) for other in former_tasks):
            return True  # its room and its data are about to be free
        if held_back(view, service, [task]) or waiting_for_room(view, service, [task]):
            return False
        return not task.status.err or task.status.err.startswith(_WAITING)


def _list_unmet(view: View, stored: StoredSpec, since: Timestamp) -> list[Wait]:
    if save := find_awaited_save(view, stored):
        problem = save.problem and (
            f"{NOT_SAVED} ({save.problem}). Correct that and deploy again, or do without by "
            f"the service label {SAVE_BEFORE_RELEASE}=no"
        )
        is_undecided = not problem and _awaits_decision(view, stored)
        return [Wait(_LOST_DATA if is_undecided else _DATA, None, Condition.COMPLETED, problem)]
    unmet_waits = []
    for name, condition in dependencies(stored.spec).items():
        dependency = view.service_named(name)
        if dependency is None:
            unmet_waits.append(Wait(name, None, condition))
        elif (failure := _check_dependency(view, stored, dependency, condition, since)) is not None:
            unmet_waits.append(Wait(name, dependency, condition, failure))
    return unmet_waits


def _awaits_decision(view: View, stored: StoredSpec) -> bool:
    """Return whether the stack's save waits for a person's decision about a volume."""
    return any(
        find_awaited_volume(view, service, slot)
        for service in view.services_in(stored.spec.labels.get(NAMESPACE_LABEL, ""))
        for slot in range(1, view.scaled_spec(service).replicas + 1)
    )


def _check_dependency(
    view: View, stored: StoredSpec, dependency: Service, condition: Condition, since: Timestamp
) -> str | None:
    """Return None if the condition is met, "" if it still may be, or else why it will not."""
    spec = stored.spec
    is_completion = condition is Condition.COMPLETED
    if is_completion and stored.proven_at and not spec.runs_to_completion:
        return None
    is_stopped_unfinished = is_completion and dependency.is_stopped  # stopping does not complete it
    dependency_spec = (
        view.spec(dependency) if is_stopped_unfinished else view.scaled_spec(dependency)
    )
    if _wants_no_task(view, dependency_spec):
        return None
    dependency_stack = view.spec(dependency).labels.get(NAMESPACE_LABEL)
    is_same_stack = spec.labels.get(NAMESPACE_LABEL) == dependency_stack
    is_same_release = stored.is_untried and is_same_stack and not is_scheduled(spec.labels)
    if is_same_release and dependency.was_rolled_back:
        return "was rolled back"
    is_paused = dependency.update_status is not None and dependency.update_status.state.is_paused
    if is_same_release and is_paused and not is_completion:
        return "failed"
    # A migration must not reach a server that is about to be replaced, also in a rollback.
    is_being_replaced = bool(
        dependency.update_status and dependency.update_status.state.is_under_way
    )
    is_one_shot = spec.runs_to_completion and not is_scheduled(spec.labels)
    needs_current_version = is_same_release or (is_one_shot and is_being_replaced and is_same_stack)
    if is_completion:
        is_met = has_completed(view, dependency)
    else:
        is_met = _is_met(view, dependency, condition, since, is_current=needs_current_version)
        is_met = is_met and not _awaits_first_check(view, spec, dependency)
    if is_met:
        return None
    has_failed = (is_paused and is_completion) or _has_given_up(view, dependency, condition)
    return "failed" if has_failed else ""


def _awaits_first_check(view: View, spec: ServiceSpec, dependency: Service) -> bool:
    """Return whether the dependency may be listening, while its name still refuses connections.

    A service's name leads to a task only after the task's first health check has passed, whereas
    under Docker Compose the name works at once.  So a project's service waits for that check.  A
    failed check ends the wait, since the check may need the dependent service.  A service whose
    namespaces or volumes the spec shares is not awaited, because it is not reached by its name.
    """
    if not is_compose(spec) or dependency.name in options_of(spec).shared or dependency.job:
        return False
    tasks = [task for task in view.tasks_of(dependency.id).values() if is_up(view, task)]
    return bool(tasks) and not any(task.is_running or task.status.err for task in tasks)


def _has_given_up(view: View, dependency: Service, condition: Condition) -> bool:
    if is_scheduled(view.spec(dependency).labels) or given_up_task(view, dependency) is None:
        return False
    tasks = view.tasks_of(dependency.id).values()
    return condition is Condition.COMPLETED or not any(task.is_wanted for task in tasks)


def is_up(view: View, task: Task) -> bool:
    """Return whether the task is wanted and its process runs, though it may not be healthy yet."""
    return task.is_active and task.has_process and is_confirmed(view, task)


def is_confirmed(view: View, task: Task) -> bool:
    """Return whether the task's status is reliable, because its node would have reported its end.

    After a power cut, for example, a task that has ended still seems to run.
    """
    node = view.node(task.node_id)
    if node is None or node.status.state is NodeState.DOWN:
        return False
    return node.status.engine_reachable and not view.contact.is_silent(node.id)


def _is_met(
    view: View, dependency: Service, condition: Condition, since: Timestamp, *, is_current: bool
) -> bool:
    """Return whether the dependency has started or is healthy, as the condition asks.

    If `is_current` is set, tasks of its old versions do not count.
    """
    tasks = (
        current_tasks(view, dependency)
        if is_current
        else list(view.tasks_of(dependency.id).values())
    )
    # A silent node would not learn the new task's address.
    if any(
        is_serving_unattended(view, task) and not view.contact.is_silent(task.node_id)
        for task in tasks
    ):
        return True
    if condition is Condition.HEALTHY:
        return any(task.is_ready and is_up(view, task) for task in tasks)
    runs_later = view.spec(dependency).labels.get(SCHEDULE) or (
        dependency.job and dependency.job.awaits_run
    )
    if runs_later or any(is_up(view, task) for task in tasks):
        return True
    # A short command has started too, even if nobody saw it run.
    if any(task.is_active for task in tasks):
        return any(task.state is TaskState.COMPLETE and task.observed_at >= since for task in tasks)
    return any(task.state in (TaskState.COMPLETE, TaskState.FAILED) for task in tasks)


def _wants_no_task(view: View, spec: ServiceSpec) -> bool:
    if spec.slots is not None:
        return spec.slots == 0
    return not any(matches(spec.constraints, node) for node in view.nodes().values())


def has_completed(view: View, service: Service) -> bool:
    """Return whether a task of the current spec or run exited with 0 in each slot."""
    tasks = current_tasks(view, service)
    done = {key_of(task) for task in tasks if task.state is TaskState.COMPLETE}
    slots = view.spec(service).slots
    if slots is not None:
        return len(done) >= slots
    nodes = (view.node(task.node_id) for task in tasks)
    return bool(done) and all(node.id in done for node in nodes if node and not node.is_invalid)


def may_finish(view: View, service: Service) -> bool:
    """Return whether the service is expected to exit with 0.

    That is the case if another service waits for it to complete, or mounts its volumes with
    `volumes_from`.
    """
    for spec in map(view.spec, view.services().values()):
        names = [name for name, until in dependencies(spec).items() if until is Condition.COMPLETED]
        names += [source.service for source in options_of(spec).volumes_from]
        if service.name.lower() in map(str.lower, names):
            return True
    return False


def cycle_problem(view: View, spec: ServiceSpec) -> str:
    """Explain how the spec would make its service wait for itself, or return "" if it would not."""
    own_name = spec.name.lower()
    paths = [[own_name, name] for name in awaited_names(spec)]
    seen: set[str] = set()
    while paths:
        path = paths.pop()
        if path[-1] == own_name:
            return f"dependency cycle: {' → '.join(path)}. Remove one of these dependencies"
        dependency = view.service_named(path[-1])
        if dependency is not None and dependency.id not in seen:
            seen.add(dependency.id)
            paths.extend([*path, name] for name in awaited_names(view.spec(dependency)))
    return ""
