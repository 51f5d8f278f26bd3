"""Judges how far each service of a deployment is, and whether it can still succeed.

A *slot* is one replica of a service.  A task is *wanted* while it is meant to run.  A *server* is a
service that is meant to keep running, as opposed to a job or a one-shot command.

Some failures are certain, such as an update that was paused or rolled back, or a slot that its
restart policy has given up.  Others could be retried for ever, such as a crash loop or a task
without a node.  These count as failures after `PATIENCE`, or after the service's progress deadline.
The wait starts again with each deployment, which may have corrected the cause in another service.

A service is not done while it is in an acute crash loop (see `crashes`), even if all its tasks run.
The exception is a service that the caller lists in `Judge.excused`.
"""

from collections.abc import Container, Sequence
from enum import StrEnum

import msgspec

from swarmd.agent.statuses import UNHEALTHY
from swarmd.defaults import UPDATE_MONITOR
from swarmd.dispatcher.control.global_services import takes_updates
from swarmd.dispatcher.control.jobs import is_before_its_first_run
from swarmd.dispatcher.control.monitor import (
    find_bad_answers,
    find_pending_check,
    is_exit_success,
)
from swarmd.dispatcher.control.restart import given_up_task, is_given_up, may_run
from swarmd.dispatcher.control.slots import current_tasks, key_of, roster
from swarmd.dispatcher.scheduler.readiness import waiting_for, waits
from swarmd.model.base import docker_name
from swarmd.model.deployment.project import START_DEADLINE, is_compose
from swarmd.model.deployment.rollout import PORT_WAIT, PREPARING, PULL_POLICY, PullPolicy
from swarmd.model.ids import ServiceID
from swarmd.model.names import BUILT, short_image
from swarmd.model.scheduling.dependencies import awaited_names
from swarmd.model.scheduling.schedule import is_scheduled
from swarmd.model.service import Awaited, CheckState, Failure, Service
from swarmd.model.settings import progress_deadline, value
from swarmd.model.spec import SECOND
from swarmd.model.storage.writers import WAITING_FOR_WRITER
from swarmd.model.task import UNPLACED_STATES, UNREACHABLE, PortState, Task, TaskState, ending
from swarmd.ports import Timestamp
from swarmd.stacks.crashes import Crashes, find_crashes, group_by_slot, has_ended_by_itself
from swarmd.stacks.health_wait import find_unhealthy_update
from swarmd.stacks.stopped import find_stopped_servers
from swarmd.store.saves import is_saving
from swarmd.store.view import View

#: How long a service may keep retrying, or stay blocked, before its deployment has failed.
PATIENCE = 60 * SECOND
#: The most running images that one line names.
_MAX_NAMED_IMAGES = 2
#: A replica briefly has no task after every write, until the leader creates one.  So this text is
#: reported only if the state lasts.
_NO_TASK = "a replica has no task of this version"


class State(StrEnum):
    """Where a service stands."""

    WORKING = "working"
    DONE = "done"
    #: The service waits for a user to resume its update, to promote its canary, or to start it.
    WAITING = "waiting"
    #: The service has failed, and its rollback is under way.
    RECOVERING = "recovering"
    FAILED = "failed"


class Progress(msgspec.Struct, frozen=True, kw_only=True, rename=docker_name):
    """One service of a deployment."""

    id: ServiceID
    name: str
    state: State
    #: What the service does now. After a failure, this says what runs now.
    text: str
    #: Why the service has failed.
    cause: str = ""
    #: A task whose log may tell more.
    task_id: str = ""
    #: The slot of that task, or its host name if the service is global.
    slot: str = ""
    #: For a working service, whether all tasks run at their first try, and are only being watched.
    has_started: bool = False
    #: For a service that has not failed, what may be wrong nevertheless.
    warning: str = ""
    #: The number of a server's slots that have stopped, and that its restart policy will not
    #: restart.
    stopped_slots: int = 0
    #: Whether a user has stopped the service.
    is_stopped: bool = False
    #: For a failure, whether the tasks ran but failed their requests.
    has_bad_answers: bool = False
    #: For a working service, how the task `task_id` ended, and for how long it will be retried.
    retry: str = ""
    #: The engines' warnings about the containers of the current version, each once.
    engine_warnings: tuple[str, ...] = ()

    @property
    def has_failed(self) -> bool:
        """Whether its release will not succeed unless somebody acts."""
        return self.state in (State.RECOVERING, State.FAILED)


class Judge:
    """Judges services at one moment, and caches the result for each."""

    def __init__(
        self, view: View, now: Timestamp, timeout: int = 0, excused: Container[ServiceID] = ()
    ) -> None:
        self.view = view
        self.now = now
        #: How many nanoseconds the client is willing to wait, or 0 if it has not said.
        self.timeout = timeout
        #: The services whose crash loops say nothing about the release, and only cause a warning.
        self.excused = excused
        self._progress_by_service: dict[ServiceID, Progress] = {}

    def of(self, service: Service) -> Progress:
        """The progress of a service's current version or run."""
        if service.id not in self._progress_by_service:
            # Stored dependencies may form a cycle. This placeholder ends the recursion in that case.
            placeholder = _ServiceJudge(self, service).build_progress(State.WORKING, "")
            self._progress_by_service[service.id] = placeholder
            self._progress_by_service[service.id] = _ServiceJudge(self, service).progress()
        return self._progress_by_service[service.id]


class _ServiceJudge:
    """Judges one service at one moment. An instance is used for a single call."""

    def __init__(self, judge: Judge, service: Service) -> None:
        self._judge = judge
        self._view = judge.view
        self._service = service
        self._spec = self._view.scaled_spec(service)
        self._patience = progress_deadline(self._spec.labels) or PATIENCE
        if is_compose(self._spec) and awaited_names(self._spec):
            # Under Compose it is usual to exit and be restarted until the database answers.
            self._patience = progress_deadline(self._spec.labels) or max(PATIENCE, judge.timeout)
        status = service.update_status
        self._deployed_at = status.started_at if status else service.meta.updated_at
        self._pending_check = find_pending_check(self._view, service)
        self._all_tasks = list(self._view.tasks_of(service.id).values())
        self._current_tasks = current_tasks(self._view, service)
        self._wanted_tasks = [task for task in self._current_tasks if task.is_wanted]
        exited = [other for other in self._current_tasks if other.state is TaskState.COMPLETE]
        if exited and service.job is None:  # a start may have given the slot another task
            by_age = sorted(self._current_tasks, key=lambda task: task.created_at)
            newest = {key_of(task): task for task in by_age}
            exited = [task for task in exited if newest[key_of(task)] is task]
        self._completed_tasks = exited if exited and self._may_exit() else []
        self._crashes = self._find_crashes()
        counted = () if service.id in judge.excused else self._crashes
        self._crash_loops = {slot.task.id: slot for slot in counted if slot.is_acute(judge.now)}

    def _find_crashes(self) -> list[Crashes]:
        suspect_slots = {
            key_of(other)
            for other in self._current_tasks
            if other.tried_since or has_ended_by_itself(other)
        }
        if not suspect_slots or self._spec.runs_to_completion:
            return []
        slots = group_by_slot(task for task in self._all_tasks if key_of(task) in suspect_slots)
        slot_crashes = (find_crashes(self._view, self._service, slot) for slot in slots.values())
        wanted_ids = {task.id for task in self._wanted_tasks}
        return [crashes for crashes in slot_crashes if crashes and crashes.task.id in wanted_ids]

    def _may_exit(self) -> bool:
        return not self._spec.restarts_after_success and is_exit_success(self._view, self._service)

    def build_progress(self, state: State, text: str, failure: Failure | None = None) -> Progress:
        task = self._view.task(failure.task_id or "") if failure else None
        node = self._view.node(task.node_id) if task and not task.slot else None
        if node:
            slot = node.hostname
        elif task:
            slot = str(task.shown_slot)
        else:
            slot = ""
        return Progress(
            id=self._service.id,
            name=self._service.name,
            state=state,
            text=text,
            cause=failure.cause if failure else "",
            task_id=task.id if task else "",
            slot=slot,
            is_stopped=self._service.is_stopped,
            has_bad_answers=bool(failure and failure.has_bad_answers),
            stopped_slots=len(find_stopped_servers(self._view, self._service, self._judge.now)),
            engine_warnings=self._list_engine_warnings(),
        )

    def _list_engine_warnings(self) -> tuple[str, ...]:
        tasks = (*self._wanted_tasks, *self._completed_tasks)
        return tuple(sorted({text for task in tasks for text in task.status.warnings}))

    def progress(self) -> Progress:
        if self._service.is_stopped:
            is_untried = self._view.current(self._service).is_untried
            return self.build_progress(State.WAITING if is_untried else State.DONE, "stopped")
        if self._service.order:
            return self.build_progress(State.WORKING, "starting")
        return self._judge_tasks()

    def _judge_tasks(self) -> Progress:
        service = self._service
        status = self._service.update_status
        has_schedule = is_scheduled(self._spec.labels)
        if has_schedule or (service.job and is_before_its_first_run(self._view, service)):
            return self.build_progress(State.DONE, "scheduled" if has_schedule else "not run yet")
        if status and status.awaits:
            state = State.WORKING if status.awaits is Awaited.VERDICT else State.WAITING
            return self.build_progress(
                state, self._append_trial(f"{self._describe_running()}; {status.message}")
            )
        if status and (service.was_rolled_back or status.state.is_paused):
            return self._judge_after_failure(status.failure or Failure(cause=status.message))
        if success_text := self._describe_success():
            progress = self.build_progress(State.DONE, self._append_trial(success_text))
            warning = self._describe_closed_port() or self._describe_crash()
            if status and self._judge.now < status.completed_at + PATIENCE:
                warning = warning or status.warning
            return msgspec.structs.replace(progress, warning=warning)
        if failure := self._find_failure():
            return self.build_progress(State.FAILED, self._describe_running(), failure)
        retry = self._find_retry()
        return msgspec.structs.replace(
            self.build_progress(State.WORKING, self._describe_activity(), retry),
            cause="",
            retry=retry.cause if retry else "",
            has_started=self._has_started(),
            warning=self._describe_crash(),
        )

    # ---- success

    def _count_slots(self) -> int:
        if self._spec.slots is not None:
            return self._spec.slots
        if self._service.job is not None and self._current_tasks:
            return len({key_of(task) for task in self._current_tasks if not _is_moot(task)})
        return sum(takes_updates(self._spec, node) for node in self._view.nodes().values())

    def _count_ready(self) -> int:
        """How many slots run the current version, or have done its work."""
        running = (
            []
            if self._spec.runs_to_completion
            else [task for task in self._wanted_tasks if task.is_ready]
        )
        return len({key_of(task) for task in (*running, *self._completed_tasks)})

    def _has_started(self) -> bool:
        is_retried = any(task.tried_since for task in self._wanted_tasks)
        return self._count_ready() >= self._count_slots() and not (
            is_retried or self._crash_loops or self._pending_check
        )

    def _describe_success(self) -> str:
        """Describe the service if its deployment has succeeded, or else return ""."""
        status = self._service.update_status
        slot_count = self._count_slots()
        is_untried = self._view.current(self._service).is_untried
        if self._count_ready() < slot_count or (status and status.state.is_under_way):
            return ""
        if not slot_count:
            return "no task to run" + ("; its first task will be watched" if is_untried else "")
        if self._completed_tasks:
            started_at = min(
                task.tried_since or task.running_at or task.observed_at
                for task in self._completed_tasks
            )
            took_s = (max(task.observed_at for task in self._completed_tasks) - started_at) / SECOND
            return f"completed in {max(1, round(took_s))} s"
        return "" if is_untried or self._crash_loops else self._describe_running()

    def _describe_closed_port(self) -> str:
        for task in self._wanted_tasks:
            if task.status.port_state is PortState.CLOSED:
                return (
                    f"its task {task.status.err}. Check the port, and that the server listens on "
                    f'0.0.0.0. The label {PORT_WAIT} sets another time, or none with ""'
                )
        return ""

    def _describe_crash(self) -> str:
        advice = f"See `swarmd service ps {self._service.name}`"
        if crash_loop := next(
            (slot for slot in self._crashes if slot.is_loop(self._judge.now)), None
        ):
            end_text = ending(crash_loop.last) if crash_loop.last else "ended"
            return f"its task {end_text}, again and again. {advice}"
        recent_crashes = filter(None, (slot.find_recent(self._judge.now) for slot in self._crashes))
        if not (last_crash := max(recent_crashes, key=lambda task: task.observed_at, default=None)):
            return ""
        age_s = max(1, (self._judge.now - last_crash.observed_at) // SECOND)
        return f"{age_s} s ago its task {ending(last_crash)}. {advice}"

    # ---- failure

    def _judge_after_failure(self, failure: Failure) -> Progress:
        status = self._service.update_status
        assert status is not None
        if status.state.is_paused:
            word = "rollback" if status.state.is_rollback else "update"
            return self.build_progress(
                State.FAILED, _join_nonempty(f"{word} paused", self._describe_running()), failure
            )
        image = short_image(self._spec.image)
        counts = f"{self._count_ready()}/{self._count_slots()}"
        text = f"back to {image}, {counts} {'completed' if self._spec.runs_to_completion else 'running'}"
        is_back = self._count_ready() >= self._count_slots()
        if is_back or self._find_failure():
            return self.build_progress(
                State.FAILED, f"{'rolled' if is_back else 'could not roll'} {text}", failure
            )
        # The counts are left out, or a log would repeat the cause whenever they change.
        return self.build_progress(State.RECOVERING, f"rolling back to {image}", failure)

    def _find_failure(self) -> Failure | None:
        if failure := find_bad_answers(
            self._view, self._service, self._view.current(self._service)
        ):
            return failure
        if task := given_up_task(self._view, self._service):
            attempts = len(task.restarts) + 1
            attempts_text = f", {attempts} times" if attempts > 1 and not task.is_overdue else ""
            return Failure(cause=f"its task {ending(task)}{attempts_text}", task_id=task.id)
        for task in self._wanted_tasks:
            if task.status.has_lost_port:
                return Failure(cause=f"its task {ending(task)}", task_id=task.id)
            if self._is_out_of_time(task):
                last_ended = self._find_last_ended(task)
                cause = f"its task {ending(last_ended) if last_ended else 'ended'}, again and again"
                return Failure(cause=cause, task_id=(last_ended or task).id)
            if (
                task.tried_since
                and not task.is_running
                and (last_ended := self._find_timed_out_start(task))
            ):
                return Failure(cause=f"its task {ending(last_ended)}", task_id=last_ended.id)
        return (
            find_unhealthy_update(self._view, self._service, self._judge.now)
            or self._find_blockage()
        )

    def _find_retry(self) -> Failure | None:
        """Return the failure that will be reported if the retries do not succeed in time.

        A rejected task is ignored, because it has no log to show.
        """
        task = next(filter(self._is_retrying, self._wanted_tasks), None)
        last_ended = self._find_last_ended(task) if task else None
        if last_ended is None or last_ended.state is TaskState.REJECTED:
            return None
        retry_notice = (
            f"Retrying for up to {self._patience // SECOND} s, in case it needs another service"
        )
        return Failure(
            cause=f"its task {ending(last_ended)}. {retry_notice}", task_id=last_ended.id
        )

    def _find_timed_out_start(self, task: Task) -> Task | None:
        """The slot's previous task, if that has used up its start deadline."""
        deadline = value(self._spec.labels, START_DEADLINE)
        last = self._find_last_ended(task) if deadline else None
        if last is None or last.observed_at < self._deployed_at:
            return None
        return last if last.status.err == UNHEALTHY and not last.running_at else None

    def _is_retrying(self, task: Task) -> bool:
        """Whether the task is another attempt after a failure.

        Unless a server is in a crash loop, its attempts end with the first task that lasts.
        """
        is_over = self._has_lasted(task) and not self._spec.runs_to_completion
        return task.id in self._crash_loops or bool(task.tried_since and not is_over)

    def _is_out_of_time(self, task: Task) -> bool:
        if not self._is_retrying(task):
            return False
        # A task that crashed late has no `tried_since`. Its slot's first attempt ran long enough to
        # prove the version, so that time is used instead.
        first_tried_at = task.tried_since or self._view.current(self._service).proven_at or 0
        return task.created_at - max(first_tried_at, self._deployed_at) >= self._patience

    def _has_lasted(self, task: Task) -> bool:
        return task.is_running and task.running_at + UPDATE_MONITOR <= self._judge.now

    def _find_last_ended(self, task: Task) -> Task | None:
        ended = (
            other
            for other in self._current_tasks
            if key_of(other) == key_of(task) and has_ended_by_itself(other)
        )
        return max(ended, key=lambda task: task.created_at, default=None)

    def _find_blockage(self) -> Failure | None:
        """Return a failure if a dependency has failed, or if nothing has moved for a long time."""
        view = self._view
        obstacle = self._describe_obstacle()
        if not obstacle or is_saving(view, self._spec):
            return None
        dependencies = list(filter(None, map(view.service_named, awaited_names(self._spec))))
        for wait in waits(view, view.current(self._service), self._judge.now):
            if wait.failure or (wait.service and self._judge.of(wait.service).has_failed):
                return Failure(cause=f"{wait.name} {wait.failure or 'failed'}")
        is_moving = any(_is_in_transit(view, task) for task in self._all_tasks)
        if is_moving or any(
            self._judge.of(dependency).state in (State.WORKING, State.WAITING)
            for dependency in dependencies
            if not dependency.is_stopped
        ):
            return None
        tasks = [
            *self._all_tasks,
            *(
                related_task
                for dependency in dependencies
                for related_task in view.tasks_of(dependency.id).values()
            ),
        ]
        last_change_times = (
            view.contact.since,
            self._service.meta.updated_at,
            *(related_task.meta.updated_at for related_task in tasks),
        )
        return (
            Failure(cause=obstacle)
            if max(last_change_times) + self._patience <= self._judge.now
            else None
        )

    def _describe_obstacle(self) -> str:
        """Explain why a slot has no task that can start, or return "" if nothing is in the way."""
        status = self._service.update_status
        pending = [
            task
            for task in self._wanted_tasks
            if task.state in UNPLACED_STATES or _awaits_writer(task)
        ]
        if error := next((task.status.err for task in pending if task.status.err), ""):
            return error
        if any(task.slot and task.status.err == UNREACHABLE for task in self._wanted_tasks):
            return "a task's node is down, and its restart policy replaces no task"
        if status and status.is_held:
            return waiting_for(
                waits(self._view, self._view.current(self._service), status.started_at)
            )
        filled_slots = {key_of(task) for task in (*self._wanted_tasks, *self._completed_tasks)}
        has_empty_slot = len(filled_slots) < self._count_slots() and not (
            status and status.state.is_under_way
        )
        if not has_empty_slot or self._service.job:
            return ""
        return "its restart policy replaces no task" if self._has_given_up_slot() else _NO_TASK

    def _has_given_up_slot(self) -> bool:
        unfinished = {task.id for task in self._current_tasks} - {
            task.id for task in self._completed_tasks
        }
        return any(
            is_given_up(self._view, self._service, slot, self._judge.now)
            for slot in roster(self._view, self._service).slots.values()
            if slot.newest.id in unfinished
        )

    # ---- descriptions

    def _append_trial(self, text: str) -> str:
        """Append the state of the canary's evaluation to the text, if the update has one."""
        status = self._service.update_status
        return f"{text}; {status.trial.text}" if status and status.trial else text

    def _describe_activity(self) -> str:
        status = self._service.update_status
        ready_count = self._count_ready()
        slot_count = self._count_slots()
        if status and status.is_pulling:
            return f"{self._describe_fetch()} {short_image(self._spec.image)}"
        is_moving = any(
            _is_in_transit(self._view, other) for other in self._all_tasks if not other.is_wanted
        )
        # A task that is stopping may free what is in the way, such as a port of its host.
        if not is_moving and (obstacle := self._describe_obstacle()) not in ("", _NO_TASK):
            return (
                obstacle if not ready_count else f"{ready_count}/{slot_count} running; {obstacle}"
            )
        if self._spec.runs_to_completion:
            text = f"running, {ready_count}/{slot_count} completed" if slot_count > 1 else "running"
        elif self._pending_check is CheckState.DOUBTED:
            text = f"checking failed requests, {ready_count}/{slot_count} updated"
        elif ready_count >= slot_count:
            text = f"verifying, {ready_count}/{slot_count} running"
        elif status:
            text = (
                f"updating, {ready_count}/{slot_count} updated" if self._has_begun() else PREPARING
            )
        else:
            text = f"starting, {ready_count}/{slot_count} running"
        failed_task = next(
            (self._find_last_ended(task) for task in self._wanted_tasks if task.tried_since), None
        )
        starting = (task for task in self._wanted_tasks if task.state is TaskState.STARTING)
        if slow_task := next(
            (task for task in starting if START_DEADLINE in task.status.err), None
        ):
            return f"{text}; a task is {slow_task.status.err}"
        if crash_loop := max(
            self._crash_loops.values(), key=lambda slot: slot.recovery_time, default=None
        ):
            end_text = ending(crash_loop.last) if crash_loop.last else "ended"
            seconds = crash_loop.recovery_time // SECOND
            return f"{text}; a task {end_text}, and the next must run for {seconds} s"
        return f"{text}; a task {ending(failed_task)}" if failed_task else text

    def _has_begun(self) -> bool:
        """Whether the update has made a task that no dependency holds back."""
        status = self._service.update_status
        view = self._view
        if self._completed_tasks or any(task.node_id for task in self._wanted_tasks):
            return True
        is_waiting = status and waits(view, view.current(self._service), status.started_at)
        return bool(self._wanted_tasks) and not is_waiting

    def _describe_fetch(self) -> str:
        """Return the verb for how nodes get the image before an update."""
        if self._spec.image.startswith(BUILT):
            return "copying"
        is_pulled = value(self._spec.labels, PULL_POLICY) != PullPolicy.NEVER
        return "pulling" if is_pulled else "looking for"

    def _describe_running(self) -> str:
        """Return a text such as "3/3 running shop:4", or "" for work that runs to completion."""
        if self._spec.runs_to_completion:
            return ""
        running = [task for task in self._all_tasks if task.is_wanted and task.is_running]
        images = sorted({short_image(self._view.spec_of(task).image) for task in running})
        named = (
            f"{len(images)} versions" if len(images) > _MAX_NAMED_IMAGES else " and ".join(images)
        )
        return f"{len(set(map(key_of, running)))}/{self._count_slots()} running {named}".rstrip()


def _join_nonempty(*parts: str) -> str:
    return ", ".join(filter(None, parts))


def _is_moot(task: Task) -> bool:
    """Whether the swarm stopped a task before it had a result, as on a node that was drained."""
    return not (task.is_wanted or task.is_overdue or has_ended_by_itself(task))


def _is_in_transit(view: View, task: Task) -> bool:
    """Whether the task is starting or ending, so that its state will change by itself."""
    is_serving = task.is_running and task.is_wanted and not view.spec_of(task).runs_to_completion
    return may_run(view, task) and not is_serving and not _awaits_writer(task)


def _awaits_writer(task: Task) -> bool:
    is_starting = task.is_wanted and task.state is TaskState.STARTING
    return is_starting and task.status.message == WAITING_FOR_WRITER


def judged(
    view: View,
    services: Sequence[Service],
    now: Timestamp,
    timeout: int = 0,
    excused: Container[ServiceID] = (),
) -> list[Progress]:
    """The progress of each service."""
    return list(map(Judge(view, now, timeout, excused).of, services))
