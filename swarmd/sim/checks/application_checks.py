"""Checks the five rules of deployments (docs/reference/deployments.md) in the application workload.

The checks judge by what the engines really did, and by the names of images: an image named `SICK`
never works.
"""

from collections.abc import Iterator, Set

from swarmd.defaults import UPDATE_MONITOR
from swarmd.dispatcher.control.versions import last_good
from swarmd.model.deployment.stack import AtomicState
from swarmd.model.labels import TASK_ID_LABEL
from swarmd.model.service import Service, UpdateState
from swarmd.model.spec import SECOND, ServiceSpec, UpdateOrder
from swarmd.model.task import Task, TaskState
from swarmd.ports import Container
from swarmd.sim.fakes.engine_state import SICK
from swarmd.sim.workloads.application import (
    DB,
    DUMP,
    DUMP_LIMIT_S,
    MIGRATE,
    NEEDS,
    STACK,
    WEB,
    WORKER,
)
from swarmd.sim.world import Machine, World
from swarmd.stacks.content import open_deployment, revisions
from swarmd.stacks.progress import State, judged
from swarmd.store.view import View

#: For this long after a power cut, new states may still hold decisions that were made before it.
_REPLAY_S = 0.9


class ApplicationChecks:
    """Checks every new state, and every start and end of a container."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._newest: View | None = None
        #: the newest release whose migration has really exited with 0
        self._migrated = -1
        #: The boot count of each host when a database last ran.
        self._boots: list[int] = []
        #: When a state was first seen after all hosts had booted again.
        self._rebooted_at: float | None = None
        #: tasks that their host or engine has stopped
        self._cut_off: set[str] = set()
        #: The service and number of each slot that a broken release added, or took over from an
        #: unfinished release before its task ran.
        self._idle_slots: set[tuple[str, int]] = set()
        self._previous_on_act = world.on_act
        world.on_act = self._on_act
        world.on_newer.append(self._on_newer_state)

    def _on_act(self, machine: Machine, what: str, container: Container) -> None:
        self._previous_on_act(machine, what, container)
        name = container.name.partition(".")[0]
        task_id = container.labels.get(TASK_ID_LABEL, "")
        if what == "exit" and name == MIGRATE and container.exit_code == 0:
            self._migrated = max(self._migrated, _parse_release(container.image))
        if what == "cut off":
            self._cut_off.add(task_id)
        if (
            what == "start"
            and name == WEB
            and self._newest
            and (task := self._newest.task(task_id))
        ):
            needs = _read_needed_migration(self._newest.spec_of(task))
            if needs > self._migrated:
                self._world.violate(
                    f"{WEB}: task {task_id} started before migration {needs} had completed"
                )

    def _on_newer_state(self, before: View | None, view: View, _touched: object) -> None:
        self._newest = view
        has_lost_database = self._has_lost_database()
        if not before:
            return
        for service in view.services().values():
            assert before is not None
            self._note_idle_slots(before, view, service)
            problems = [
                *_check_keeps_what_works(before, view, service),
                *_check_start_first(before, view, service),
                *self._check_interruptions(view, service),
                *_check_finished_work(before, view, service),
            ]
            if service.name == WEB and has_lost_database and _list_placed(before, view, service):
                problems.append("a task was placed by a status from before the power cut")
            for problem in problems:
                self._world.violate(f"{service.name}: {problem}")

    def _note_idle_slots(self, before: View, view: View, service: Service) -> None:
        specs = before.specs_of(service.id)
        tasks = before.tasks_of(service.id).values()
        known = {task.slot for task in tasks if task.desired_state is not TaskState.REMOVE}
        unfinished = {
            task.slot
            for task in tasks
            if task.is_wanted and not task.is_running
            if specs[task.spec_version].is_untried and not _is_sick(before.spec_of(task))
        }
        for task in _list_created(before, view, service):
            if not _is_sick(view.spec_of(task)):
                self._idle_slots.discard((service.name, task.slot))
            elif task.slot not in known or task.slot in unfinished:
                self._idle_slots.add((service.name, task.slot))

    def _has_lost_database(self) -> bool:
        """Whether every host has lost power since a database last ran."""
        machines = self._world.machines
        now = self._world.loop.now
        boots = [machine.host.clock.boots for machine in machines]
        containers = (
            container for machine in machines for container in machine.engine.containers.values()
        )
        if any(
            container.name.startswith(f"{DB}.") and container.status == "running"
            for container in containers
        ):
            self._boots = boots
            self._rebooted_at = None
        if not self._boots or any(map(int.__eq__, boots, self._boots, strict=False)):
            return False
        self._rebooted_at = self._rebooted_at or now
        return now > self._rebooted_at + _REPLAY_S

    def _check_interruptions(self, view: View, service: Service) -> Iterator[str]:
        """Check that a host's fault never counts as a task's result, or fails an update."""
        tasks = view.tasks_of(service.id)
        for task in tasks.values():
            is_result = task.has_failed or task.state is TaskState.COMPLETE
            if task.id in self._cut_off and is_result and not task.is_overdue:
                yield f"task {task.id} was stopped by its host, and counts as {task.state}"
            last = _find_predecessor(view, task)
            if last and last.status.is_interrupted and len(task.restarts) > len(last.restarts):
                yield f"the interruption of task {last.id} used an attempt"
        if service.update_status:
            for task_id in service.update_status.failed_tasks:
                if task_id in tasks and tasks[task_id].status.is_interrupted:
                    yield f"the interruption of task {task_id} failed the update"

    def unsettled(self, view: View) -> str:
        """Return the first problem in the final state, or "" if there is none."""
        managers = (machine.manager for machine in self._world.live() if machine.manager)
        now = max((manager.store.now() for manager in managers), default=view.time)
        problems = [
            *_check_deployments_ended(view, now),
            *_check_replicas_run(view, self._idle_slots),
        ]
        return problems[0] if problems else ""


def _check_keeps_what_works(before: View, view: View, service: Service) -> Iterator[str]:
    """Check that neither a rollback nor a restart brings in a version that has never worked."""
    old = before.service(service.id)
    has_worked = last_good(view, service) or any(
        0 < task.running_at < view.time - UPDATE_MONITOR
        and task.is_running
        and not _is_sick(view.spec_of(task))
        for task in view.tasks_of(service.id).values()
    )
    if service.was_rolled_back and _is_sick(view.spec(service)) and has_worked:
        yield "it was rolled back to a version that has never worked"
    statuses = (old and old.update_status, service.update_status)
    if (
        not all(status and status.state is UpdateState.PAUSED for status in statuses)
        or statuses[0] != statuses[1]
    ):
        return
    for task in _list_created(before, view, service):
        others = [
            other
            for other in before.tasks_of(service.id).values()
            if other.slot == task.slot and other.is_wanted
        ]
        if _is_sick(view.spec_of(task)) and not any(
            _is_sick(before.spec_of(other)) for other in others
        ):
            yield f"task {task.id} brings a broken version into its slot while the update is paused"


def _check_start_first(before: View, view: View, service: Service) -> Iterator[str]:
    """Check that a broken start-first release stops no working task, if there is room."""
    spec = view.scaled_spec(service)
    config = spec.update_config
    placement = spec.task_template.placement
    if not (_is_sick(spec) and config and config.order is UpdateOrder.START_FIRST):
        return
    if placement and placement.max_replicas:
        return
    for task in view.tasks_of(service.id).values():
        old = before.task(task.id)
        nodes = (state.node(task.node_id) for state in (before, view))
        is_stopped = old and old.is_wanted and task.desired_state is TaskState.SHUTDOWN
        is_moved = any(
            other.is_wanted and other.is_running and other.slot == task.slot
            for other in view.tasks_of(service.id).values()
        )
        if (
            is_stopped
            and task.is_running
            and not is_moved
            and all(node and not node.is_invalid for node in nodes)
        ):
            yield f"task {task.id} worked, and was stopped for a version that does not"


def _check_finished_work(before: View, view: View, service: Service) -> Iterator[str]:
    """Check that exiting with 0 fails no update, and that a finished scheduled run stays finished."""
    status = service.update_status
    tasks = view.tasks_of(service.id)
    culprit = (
        tasks.get(status.failure.task_id)
        if status and status.failure and status.failure.task_id
        else None
    )
    if service.name == MIGRATE and culprit and culprit.state is TaskState.COMPLETE:
        yield f"task {culprit.id} did its work, and failed the update"
    if service.name == DUMP and view.spec(service).slots is None:
        for task in _list_created(before, view, service):
            run = [
                other
                for other in before.tasks_of(service.id).values()
                if other.job_iteration == task.job_iteration
            ]
            if run and not any(member.is_wanted for member in run):
                yield f"task {task.id} joins a run that is over"


def _check_deployments_ended(view: View, now: int) -> Iterator[str]:
    """Check that every deployment has ended, and that no atomic one left a broken version."""
    services = view.services_in(STACK)
    if watched := open_deployment(view, STACK):
        yield f"the atomic deployment of revision {watched.number} has not ended"
    for progress in judged(view, services, now):
        if progress.state in (State.WORKING, State.RECOVERING):
            yield f"{progress.name}: its deployment has not ended: {progress.text}"
    newest = revisions(view, STACK)[-1]
    if newest.atomic and newest.atomic.state is AtomicState.STUCK:
        yield f"revision {newest.number} was not taken back: {newest.outcome}"
    for service in services:
        if service.name == DUMP:
            for task in view.tasks_of(service.id).values():
                if task.is_wanted and 0 < task.running_at < now - (DUMP_LIMIT_S + 1) * SECOND:
                    yield f"{DUMP}: task {task.id} outlasts its time limit"


def _check_replicas_run(view: View, idle: Set[tuple[str, int]]) -> Iterator[str]:
    """Check that a failed release costs at most one good replica, as long as a database runs."""
    running = {
        service.name: {
            task.slot
            for task in view.tasks_of(service.id).values()
            if task.is_wanted and task.is_running
        }
        for service in view.services().values()
    }
    ready = sum(node.is_ready for node in view.nodes().values())
    for name, needed in ((WEB, DB), (WORKER, WEB)):
        service = view.service_named(name)
        if service is None or not (
            ready and running[DB] and running[needed] and last_good(view, service)
        ):
            continue
        spec = view.scaled_spec(service)
        is_limited = spec.task_template.placement and spec.task_template.placement.max_replicas
        expected = min(spec.replicas, ready) if is_limited else spec.replicas
        is_paused = service.update_status is not None and service.update_status.state.is_paused
        added = {
            task.slot for task in view.tasks_of(service.id).values() if (name, task.slot) in idle
        }
        if len(running[name] | added) < expected - (is_paused or _is_sick(spec)):
            yield f"{name}: {len(running[name])} of {expected} tasks run"


def _is_sick(spec: ServiceSpec) -> bool:
    return spec.image.startswith(SICK)


def _parse_release(image: str) -> int:
    return int(image.partition("@")[0].partition(":")[2])


def _read_needed_migration(spec: ServiceSpec) -> int:
    container = spec.task_template.container_spec
    assert container is not None
    return int(container.env[0].removeprefix(f"{NEEDS}="))


def _list_created(before: View, view: View, service: Service) -> list[Task]:
    return [task for task in view.tasks_of(service.id).values() if before.task(task.id) is None]


def _list_placed(before: View, view: View, service: Service) -> list[Task]:
    placed = (task for task in view.tasks_of(service.id).values() if task.takes_room)
    return [task for task in placed if not ((old := before.task(task.id)) and old.takes_room)]


def _find_predecessor(view: View, task: Task) -> Task | None:
    """The last earlier task of the same slot and version."""
    earlier = (
        other
        for other in view.tasks_of(task.service_id).values()
        if (other.slot_key, other.spec_version) == (task.slot_key, task.spec_version)
        and other.created_at < task.created_at
    )
    return (
        max(earlier, key=lambda other: other.created_at, default=None) if task.is_wanted else None
    )
