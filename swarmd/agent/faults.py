"""Decides which of a node's faults the leader is told of, and counts OOM kills.

Times are on the event loop's clock.
"""

import itertools
from collections import Counter, deque
from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from swarmd.model.faults import MAX_DETAIL_CHARS, MAX_FAULTS_PER_KIND, Fault, FaultKind
from swarmd.model.ids import ServiceID, TaskID
from swarmd.ports import Seconds

#: A fault is reported once it has lasted this long, which is a little under two heartbeats.  Most
#: faults, such as those of a restart, clear sooner.
_MIN_AGE_S: Seconds = 9.0
#: These are reported at once.  They are certain, and the leader would blame the network meanwhile.
_CERTAIN_KINDS = (FaultKind.STATE_DISK, FaultKind.ADVERTISED_PORT)
#: After a task's last OOM kill, the fault lasts for twice the longest pause between its kills, but
#: at least this long.
_MIN_OOM_FAULT_S = 90.0
#: A task's OOM kills are forgotten this long after the last one.
_FORGET_OOM_AFTER_S = 3600.0
#: The times of this many kills are kept per task.
_MAX_KILL_TIMES = 100


class StandingFaults:
    """Tracks how long each fault has lasted.

    The node does this, and not the leader, so that a fault keeps its age when the leader changes.
    """

    def __init__(self) -> None:
        self._first_seen_at: dict[tuple[str, str], Seconds] = {}

    def select(self, faults: Iterable[Fault], now: Seconds) -> tuple[Fault, ...]:
        """Record all current faults, and return those that have lasted long enough to report."""
        current = {(fault.kind, fault.subject): fault for fault in faults}
        self._first_seen_at = {key: self._first_seen_at.get(key, now) for key in current}
        selected = []
        counts = Counter[str]()
        for key, fault in current.items():
            age_s = now - self._first_seen_at[key]
            is_due = age_s >= _MIN_AGE_S or fault.kind in _CERTAIN_KINDS
            if is_due and counts[fault.kind] < MAX_FAULTS_PER_KIND:
                counts[fault.kind] += 1
                detail = fault.detail[:MAX_DETAIL_CHARS]
                selected.append(replace(fault, detail=detail, age_s=int(age_s)))
        return tuple(selected)


class OomKills:
    """Counts the engine's `oom` events.  A container survives the kill of a child process."""

    def __init__(self) -> None:
        #: kills since the daemon started, including those of main processes
        self.totals = Counter[ServiceID]()
        self._counts = Counter[TaskID]()
        self._times: dict[TaskID, deque[Seconds]] = {}

    def record(self, service_id: ServiceID, task_id: TaskID, now: Seconds) -> None:
        """Count one kill."""
        self.totals[service_id] += 1
        self._counts[task_id] += 1
        self._times.setdefault(task_id, deque(maxlen=_MAX_KILL_TIMES)).append(now)

    def forget(self, task_id: TaskID) -> None:
        """Drop a task whose container has ended, which its status already reports."""
        self._times.pop(task_id, None)
        self._counts.pop(task_id, None)

    def list_faults(self, now: Seconds) -> Iterator[Fault]:
        """Yield a fault for each task whose last OOM kill is recent enough that more may follow."""
        for task_id, times in list(self._times.items()):
            since_last_kill_s = now - times[-1]
            pauses_s = (later - earlier for earlier, later in itertools.pairwise(times))
            longest_pause_s = max(pauses_s, default=0)
            if since_last_kill_s >= _FORGET_OOM_AFTER_S:
                self.forget(task_id)
            elif since_last_kill_s < max(_MIN_OOM_FAULT_S, 2 * longest_pause_s):
                yield Fault(kind=FaultKind.OOM_KILLS, subject=task_id, count=self._counts[task_id])
