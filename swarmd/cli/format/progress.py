"""Computes a service's progress lines, and whether the wait for it is over.  Pure.

A service has converged when every task it wants is running and no update is under way.  Docker's
own client then waits five more seconds "to verify that tasks are stable".  This one does not,
because the leader's update monitor does that, and reports a failure as a paused update or a
rollback.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from swarmd.cli.format.tables import Json, parse_time, short_id
from swarmd.lib.printable import one_line

#: Numbers the task states from 1, in the order of a task's life.  Those after "running" are final.
STATES = {
    state: number
    for number, state in enumerate(
        (
            "new",
            "allocated",
            "pending",
            "assigned",
            "accepted",
            "preparing",
            "ready",
            "starting",
            "running",
            "complete",
            "shutdown",
            "failed",
            "rejected",
        ),
        start=1,
    )
}
RUNNING = STATES["running"]

_MAX_BARS = 20
_BAR_WIDTH = 50
_ERROR_WIDTH = 75
_STATE_WIDTH = max(map(len, STATES))
_UPDATING = ("updating", "rollback_started")
_PAUSED = {"paused": "service update paused", "rollback_paused": "service rollback paused"}


@dataclass(frozen=True, slots=True)
class Line:
    """One line of the display; a later line with the same name takes its place."""

    name: str
    text: str

    def __str__(self) -> str:
        return f"{self.name}: {self.text}"


@dataclass(frozen=True, slots=True)
class Progress:
    """What to show now.

    Attributes:
        lines: overall progress first, then a line for each task if they are few.
        is_done: the service has converged, or its rollback has ended.
        error: why the wait has failed; empty if it has not.
        is_rolled_back: the service runs again as it did before its last update.
        notice: why the wait is over although the service has not converged.
        warnings: the engines' warnings about the awaited containers.
    """

    lines: tuple[Line, ...]
    is_done: bool
    error: str = ""
    is_rolled_back: bool = False
    notice: str = ""
    warnings: tuple[str, ...] = ()


def progress(service: Json, tasks: Sequence[Json], nodes: Sequence[Json]) -> Progress:
    """Compute a service's progress from one snapshot.

    `tasks` are those that are up to date with the service's spec.  `nodes` are all of the
    cluster's.
    """
    status = service.get("UpdateStatus") or {}
    state = status.get("State", "")
    message = status.get("Message", "")
    canary_lines = (Line("canary", status["Trial"]),) if status.get("Trial") else ()
    # A canary waits either for the leader's automatic verdict, or for the user's promotion.
    if status.get("Awaits") == "verdict":
        return Progress((Line("update", message), *canary_lines), is_done=False)
    if status.get("Awaits") == "promotion":
        return Progress(canary_lines, is_done=True, notice=f"The {message}")
    if state in _PAUSED:
        return Progress((), is_done=False, error=f"{_PAUSED[state]}: {message}")
    is_rolling_back = state.startswith("rollback")
    mode = service["Spec"]["Mode"]
    live_nodes = {node["ID"] for node in nodes if node.get("Status", {}).get("State", "") != "down"}
    if "ReplicatedJob" in mode or "GlobalJob" in mode:
        task_progress = _job_progress(service, tasks)
    elif "Replicated" in mode:
        task_progress = _replicated_progress(
            mode["Replicated"], tasks, live_nodes, is_rolling_back=is_rolling_back
        )
    else:
        task_progress = _global_progress(tasks, live_nodes, is_rolling_back=is_rolling_back)
    if state == "rollback_started":  # The warning is shown once the rollback has ended.
        message = message.partition("; warning: ")[0]
    rollback_lines = (Line("rollback", message),) if is_rolling_back and message else ()
    are_tasks_done = task_progress.is_done or _has_finished(service["Spec"], tasks)
    is_done = are_tasks_done and state not in _UPDATING
    is_rolled_back = is_done and is_rolling_back
    warning_lines = (
        (Line("update", message),) if state == "completed" and "; warning: " in message else ()
    )
    lines = task_progress.lines + (rollback_lines or canary_lines) + warning_lines
    return Progress(lines, is_done, task_progress.error, is_rolled_back)


def run_progress(service: Json, tasks: Sequence[Json], run: int) -> Progress:
    """Compute a job run's progress after a later one has begun.  `tasks` are those of all runs."""
    job_progress = _job_progress({**service, "JobStatus": {"JobIteration": {"Index": run}}}, tasks)
    run_tasks = [task for task in tasks if run_of(task) == run]
    is_done = job_progress.is_done
    if "GlobalJob" in service["Spec"]["Mode"]:  # a task that the later run stopped counts too
        is_done &= all(map(_has_completed, _group_tasks(run_tasks, "NodeID").values()))
    if is_done or _is_active([task for task in run_tasks if _is_meant_to_run(task)]):
        return Progress(job_progress.lines, is_done)
    error = (
        "this run was not seen to complete, and a later one has begun. To see how it ended: "
        f"swarmd service runs {service['Spec']['Name']}"
    )
    return Progress(job_progress.lines, is_done=False, error=error)


def given_up(service: Json, tasks: Sequence[Json]) -> list[Json]:
    """Return the failed tasks that will not be restarted.

    The result is empty until every other replica runs or has completed.
    """
    mode = service["Spec"]["Mode"].get("Replicated")
    if mode is None or (service.get("UpdateStatus") or {}).get("State") in _UPDATING:
        return []
    unremoved = [task for task in tasks if task["DesiredState"] != "remove"]
    slots = _group_tasks(unremoved, "Slot").values()
    failed_tasks = []
    good_slots = 0
    for slot in slots:
        newest = slot[0]
        if _is_given_up([newest]) and not any(map(_is_meant_to_run, slot)):
            failed_tasks.append(newest)
        if any(map(_is_running, slot)) or _has_completed([newest]):
            good_slots += 1
    are_all_settled = len(failed_tasks) + good_slots == len(slots) == mode.get("Replicas", 1)
    return failed_tasks if are_all_settled else []


def _has_finished(spec: Json, tasks: Sequence[Json]) -> bool:
    """Whether every replica has exited with 0 and will not be restarted, as after a migration."""
    policy = spec.get("TaskTemplate", {}).get("RestartPolicy") or {}
    if policy.get("Condition", "any") == "any":
        return False
    if "Global" in spec["Mode"]:
        by_node = _by_node(tasks).values()
        return bool(by_node) and all(_has_completed(slot[:1]) for slot in by_node)
    if "Replicated" not in spec["Mode"]:
        return False
    slots = _group_tasks(tasks, "Slot").values()
    finished = sum(_has_completed(slot[:1]) for slot in slots)
    return bool(finished == spec["Mode"]["Replicated"].get("Replicas", 1))


def _replicated_progress(
    mode: Json, tasks: Sequence[Json], live_nodes: set[str], *, is_rolling_back: bool
) -> Progress:
    replicas = mode.get("Replicas", 1)
    usable = [task for task in tasks if not task.get("NodeID") or task["NodeID"] in live_nodes]
    by_slot = _pick_current_tasks(usable, "Slot")
    running = sum(map(_is_running, by_slot.values()))
    overall = _format_overall(running, replicas, is_rolling_back=is_rolling_back)
    bars: list[Line] = []
    if replicas <= _MAX_BARS:
        slots = [by_slot[slot] for slot in sorted(by_slot)][:replicas]
        texts = [_format_bar(task) for task in slots] + [" "] * (replicas - len(slots))
        bars = [Line(f"{number}/{replicas}", text) for number, text in enumerate(texts, start=1)]
    return Progress((overall, *bars), running == replicas)


def _global_progress(
    tasks: Sequence[Json], live_nodes: set[str], *, is_rolling_back: bool
) -> Progress:
    """Compute a global service's progress over the nodes that the scheduler gave a task."""
    eligible = live_nodes & _by_node(tasks).keys()
    by_node = _pick_current_tasks(
        [task for task in tasks if task.get("NodeID") in eligible], "NodeID"
    )
    if not by_node:
        return Progress((Line("overall progress", "waiting for new tasks"),), is_done=False)
    running = sum(map(_is_running, by_node.values()))
    overall = _format_overall(running, len(by_node), is_rolling_back=is_rolling_back)
    bars: list[Line] = []
    if len(by_node) <= _MAX_BARS:
        bars = [Line(short_id(str(node)), _format_bar(by_node[node])) for node in sorted(by_node)]
    return Progress((overall, *bars), running == len(by_node))


def _job_progress(service: Json, tasks: Sequence[Json]) -> Progress:
    """Compute a job's progress from its completed, active and finally failed slots."""
    iteration = run_of(service.get("JobStatus"))
    mode = service["Spec"]["Mode"].get("ReplicatedJob")
    run_tasks = [task for task in tasks if run_of(task) == iteration]
    slots = _by_node(run_tasks) if mode is None else _group_tasks(run_tasks, "Slot")
    if mode is None and not slots:
        return Progress((Line("job progress", "waiting for tasks"),), is_done=False)
    total = len(slots) if mode is None else mode.get("TotalCompletions", 1)
    completed = sum(map(_has_completed, slots.values()))
    lines = [Line("job progress", f"{completed:{len(str(total))}} out of {total} complete")]
    if mode is not None:
        max_active = min(mode.get("MaxConcurrent", 1), total - completed)
        active = sum(map(_is_active, slots.values()))
        lines.append(Line("active tasks", f"{active} out of {max_active} tasks"))
    if total <= _MAX_BARS:
        lines.extend(
            Line(
                short_id(place) if isinstance(place, str) else f"{place + 1}/{total}",
                _describe_job_slot(slot),
            )
            for place, slot in sorted(slots.items())
        )
    failed = sum(map(_is_given_up, slots.values()))
    if failed and completed + failed >= total:
        error = (
            f"job ended with {completed} out of {total} complete: its restart policy or time limit "
            f"allows no retry.  More: swarmd service explain {service['Spec']['Name']}"
        )
        return Progress(tuple(lines), is_done=False, error=error)
    return Progress(tuple(lines), is_done=completed >= total)


def _group_tasks(tasks: Sequence[Json], key: str) -> dict[int | str, list[Json]]:
    """Group the tasks by `key`, which is "Slot" or "NodeID", newest first.

    This module calls either kind of group a slot, so `slot[0]` is always the newest task.
    """
    groups: dict[int | str, list[Json]] = {}
    for task in sorted(tasks, key=lambda task: parse_time(task["CreatedAt"]), reverse=True):
        groups.setdefault(task.get(key, 0), []).append(task)
    return groups


def _by_node(tasks: Sequence[Json]) -> dict[int | str, list[Json]]:
    """Group the tasks by node, leaving out nodes whose task the swarm stopped and did not replace.

    Such nodes are down, drained, or no longer meet the service's constraints.
    """
    return {
        node: slot
        for node, slot in _group_tasks(tasks, "NodeID").items()
        if any(map(_is_meant_to_run, slot))
        or slot[0]["Status"]["State"] in ("complete", "failed", "rejected")
    }


def _is_meant_to_run(task: Json) -> bool:
    return task["DesiredState"] not in ("shutdown", "remove")


def _has_completed(slot: Sequence[Json]) -> bool:
    return any(task["Status"]["State"] == "complete" for task in slot)


def _is_active(slot: Sequence[Json]) -> bool:
    return any(STATES.get(task["Status"]["State"], 99) <= RUNNING for task in slot)


def _is_given_up(slot: Sequence[Json]) -> bool:
    """Whether the slot's last attempt failed, and no other is to come."""
    has_failed = slot[0]["Status"]["State"] in ("failed", "rejected")
    return has_failed and not any(map(_is_meant_to_run, slot)) and not _has_completed(slot)


def _describe_job_slot(slot: Sequence[Json]) -> str:
    """Return "complete", or else the progress bar of the slot's newest task."""
    return "complete" if _has_completed(slot) else _format_bar(slot[0])


def run_of(holder: Json | None) -> int:
    """Return the number of the job run in a task, or in a job's status."""
    index = ((holder or {}).get("JobIteration") or {}).get("Index", 0)
    assert isinstance(index, int)
    return index


def _pick_current_tasks(tasks: Sequence[Json], key: str) -> Mapping[int | str, Json]:
    """Pick for each slot or node the task with the lowest desired, and then observed, state.

    There are several after a failure, and during an update that starts the new task first.
    """
    current: dict[int | str, Json] = {}
    for task in tasks:
        place = task.get(key, 0)
        rank = _rank(task)
        has_known_states = 0 not in rank
        if has_known_states and (place not in current or rank < _rank(current[place])):
            current[place] = task
    return current


def _rank(task: Json) -> tuple[int, int]:
    """Return the numbers of the desired and the observed state.  An unknown state has 0."""
    return STATES.get(task["DesiredState"], 0), STATES.get(task["Status"]["State"], 0)


def _is_running(task: Json) -> bool:
    return STATES[task["DesiredState"]] <= RUNNING and task["Status"]["State"] == "running"


def _format_overall(running: int, wanted: int, *, is_rolling_back: bool) -> Line:
    prefix = "rolling back update: " if is_rolling_back else ""
    return Line("overall progress", f"{prefix}{running} out of {wanted} tasks")


def _format_bar(task: Json) -> str:
    error = one_line(task["Status"].get("Err", "").replace("\n", " "))
    if error:
        return error if len(error) <= _ERROR_WIDTH else error[: _ERROR_WIDTH - 1] + "…"
    state: str = task["Status"]["State"]
    desired, observed = _rank(task)
    if observed > RUNNING or desired > STATES["complete"]:
        return " "
    filled = _BAR_WIDTH * STATES[state] // RUNNING
    return f"{state:<{_STATE_WIDTH}} [{'=' * filled}>{' ' * (_BAR_WIDTH - filled)}]"
