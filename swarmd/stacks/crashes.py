"""Detects crash loops.

A *slot* is one replica of a service, and gets a new task at each restart.  A slot is in a crash
loop if its tasks keep ending soon after they start.  Deployments and swarmd's list of problems both
use these rules, so a deployment waits for, or warns of, every crash loop in that list.
"""

import itertools
from collections import defaultdict
from collections.abc import Iterable, Sequence

import msgspec

from swarmd.defaults import UPDATE_MONITOR
from swarmd.dispatcher.control.slots import Cleanliness, SlotKey, key_of
from swarmd.model.service import Service
from swarmd.model.spec import SECOND
from swarmd.model.task import Task, TaskState
from swarmd.ports import Timestamp
from swarmd.store.view import View

_MINUTE = 60 * SECOND
#: A slot is in a crash loop after this many consecutive tasks have crashed.
_CRASHES_IN_LOOP = 3
#: A task that ends by itself within this time counts as a crash.
_MAX_LIFETIME = 10 * _MINUTE
#: Restarts that go on for this long are a crash loop too. If the task history is short, they are
#: the only evidence.
_MAX_RETRY_TIME = 30 * SECOND


class Crashes(msgspec.Struct, frozen=True, kw_only=True):
    """The recent crashes in one slot of a long-running service.

    `task` is the slot's newest task, which is a restart.
    """

    task: Task
    #: The previous task, however long it ran, or None if the history lacks it.
    last: Task | None
    #: The consecutive earlier tasks that ended early, the newest first.
    series: Sequence[Task]
    #: Whether a host or engine interrupted the series, which may have removed the cause.
    is_resumed: bool
    #: Whether the version had never worked before this task. The earlier tasks may then only have
    #: been waiting for a dependency.
    is_first_start: bool

    @property
    def recovery_time(self) -> int:
        """How many nanoseconds the task must run before a deployment counts it as recovered.

        The oldest failure is ignored, because that task may have served well for a long time.
        """
        return max(UPDATE_MONITOR, 2 * _longest_lifetime(self._list_failures()[:-1]))

    def is_loop(self, now: Timestamp) -> bool:
        """Whether the slot is in a crash loop, also if its task runs at the moment."""
        if self.is_first_start and self._has_run(self.recovery_time, now):
            return False
        return self.may_recur(now) and not self.is_resumed

    def is_acute(self, now: Timestamp) -> bool:
        """Whether the slot's tasks keep failing, and the newest has not run for `recovery_time`."""
        is_over = self.is_resumed or self._has_run(self.recovery_time, now)
        return self._amounts_to_loop(self._list_failures()) and not is_over

    def may_recur(self, now: Timestamp) -> bool:
        """Whether there was a loop, and the task has not run long enough to show its end."""
        quiet_time = max(_MINUTE, 2 * _longest_lifetime(self.series))
        return self._amounts_to_loop(self.series) and not self._has_run(quiet_time, now)

    def find_recent(self, now: Timestamp) -> Task | None:
        """Return a crash of the last minute, which may be the start of a loop, or None.

        A task that ended right after its start does not count once the next task has started
        successfully.
        """
        last = self.last
        if not (last and last.has_failed and last.running_at) or now - last.observed_at > _MINUTE:
            return None
        has_started = last.ended_within(UPDATE_MONITOR) and self._has_run(UPDATE_MONITOR, now)
        return None if has_started else last

    def _list_failures(self) -> list[Task]:
        """Return the failures in the series.

        An exit with 0 is a failure only if it came right after the start, because queue workers
        often exit with 0 on purpose, to be restarted.
        """
        return [task for task in self.series if task.has_failed or _has_ended_at_once(task)]

    def _amounts_to_loop(self, ended: Sequence[Task]) -> bool:
        since = self.task.tried_since or self.task.created_at
        return len(ended) >= _CRASHES_IN_LOOP or self.task.created_at - since >= _MAX_RETRY_TIME

    def _has_run(self, nanoseconds: int, now: Timestamp) -> bool:
        """Whether the task has run that long.  Neither its end nor its host's death undoes that."""
        task = self.task
        if task.is_terminal:
            return not task.ended_within(nanoseconds)
        return task.state is TaskState.RUNNING and now - task.running_at >= nanoseconds


def group_by_slot(tasks: Iterable[Task]) -> dict[SlotKey, list[Task]]:
    """The tasks of each slot, the newest first."""
    slots = defaultdict[SlotKey, list[Task]](list)
    for task in sorted(tasks, key=lambda task: task.created_at, reverse=True):
        slots[key_of(task)].append(task)
    return slots


def find_crashes(view: View, service: Service, slot: Sequence[Task]) -> Crashes | None:
    """Return the crashes in one slot, or None if its newest task is not a restart.

    `slot` has the slot's tasks, newest first, as `group_by_slot` returns them.
    """
    task, *earlier_tasks = slot
    if not (task.is_wanted and (earlier_tasks or task.restarts)) or is_pause(task, slot):
        return None
    cleanliness = Cleanliness(view, service)
    # Tasks of the current spec are compared only with each other, and so are outdated tasks.
    comparable_tasks = [
        old for old in earlier_tasks if cleanliness.is_clean(old) is cleanliness.is_clean(task)
    ]
    is_resumed = bool(earlier_tasks) and _was_interrupted_early(earlier_tasks[0])
    # Each write of the spec resets `restarts`, even one that changes nothing.
    follows_ended_task = (
        comparable_tasks
        and comparable_tasks[0] is earlier_tasks[0]
        and has_ended_by_itself(comparable_tasks[0])
    )
    if not (task.restarts or is_resumed or follows_ended_task):
        return None
    ended_tasks = list(itertools.filterfalse(_was_interrupted_early, comparable_tasks))
    series = list(itertools.takewhile(_is_crash, ended_tasks))
    proven_at = view.current(service).proven_at
    was_unproven = not proven_at or proven_at >= task.created_at
    return Crashes(
        task=task,
        last=next(iter(ended_tasks), None),
        series=series,
        is_resumed=is_resumed,
        is_first_start=was_unproven and all(map(_has_ended_at_once, series)),
    )


def has_ended_by_itself(task: Task) -> bool:
    """Whether the task failed or exited without being stopped by the swarm or its host."""
    return task.has_failed or task.state is TaskState.COMPLETE


def is_pause(task: Task, slot: Sequence[Task]) -> bool:
    """Whether the task only waits out a long restart delay after a success.

    People use such a delay to run periodic work without a schedule.
    """
    is_long = task.not_before - task.created_at >= _MINUTE
    return is_long and len(slot) > 1 and slot[1].state is TaskState.COMPLETE


def _is_crash(task: Task) -> bool:
    """Whether the task ended early. Exit code 0 counts too: an entrypoint may hide a failure."""
    return has_ended_by_itself(task) and task.ended_within(_MAX_LIFETIME)


def _has_ended_at_once(task: Task) -> bool:
    """Whether the task ended within the time for which an update watches a new task."""
    return task.ended_within(UPDATE_MONITOR)


def _was_interrupted_early(task: Task) -> bool:
    """Whether the task's host or engine stopped before the task could show that it works."""
    return task.status.is_interrupted and task.ended_within(_MAX_LIFETIME)


def _longest_lifetime(tasks: Iterable[Task]) -> int:
    return max((task.observed_at - task.running_at for task in tasks if task.running_at), default=0)
