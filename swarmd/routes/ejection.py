"""Decides which tasks get no requests for a while, because they fail while their peers succeed.

Such a task is *ejected*, and its *peers* are comparable tasks of the same service.  A *reading* is
one poll of the proxies' counters, and a `Tally` counts requests and errors.

The proxies put the servers of ejected tasks into maintenance.  HAProxy's `observe layer7` cannot
take the decision: it compares no server with another, so one client's bad requests would mark all
servers down.  And on a quiet site, a single proxy sees too few requests.
"""

from collections.abc import Callable, Collection, Mapping, Sequence

import msgspec

from swarmd.model.spec import SECOND
from swarmd.ports import Timestamp
from swarmd.ports.proxy import Tasks
from swarmd.ports.traffic import Tally
from swarmd.routes.outages import count_waiting, find_silence, is_one_clients_fault, is_suspect
from swarmd.routes.windows import RECENT, Step, Windows

#: How long a task's first ejection lasts, its second, and all later ones.
_DURATIONS = (30 * SECOND, 60 * SECOND, 90 * SECOND)
#: The probation: for this long after an ejection has ended, less evidence suffices to eject the
#: task again.
_PROBATION = 120 * SECOND
#: The evidence for a first ejection: the minimum number of errors, of readings with errors, and of
#: standard deviations between the task and its peers.
_FIRST_EVIDENCE = (5, 3, 3.5)
#: The same three minimums for a task on probation.
_PROBATION_EVIDENCE = (2, 1, 2.0)
#: At least this share of a task's requests must fail.
_MIN_SHARE = 0.1
#: The task's share of errors must be at least this many times that of its peers.
_MIN_FACTOR = 10
#: The minimum share with a sticky cookie.  All errors of one user then hit one task, and ejecting
#: that task would cost its other users their sessions.
_MIN_STICKY_SHARE = 0.9


class Ejection(msgspec.Struct, frozen=True, kw_only=True):
    """A task that gets no requests, or is on probation after that."""

    #: When the first of its consecutive ejections began.
    since: Timestamp
    began_at: Timestamp
    ends_at: Timestamp
    #: The number of consecutive ejections.
    count: int
    #: The errors that led to the ejection.
    errors: int
    #: The requests among which those errors occurred.
    requests: int
    #: True if the task has answered well since its return.
    has_recovered: bool = False


class Ejections:
    """Follows the tasks from one reading to the next."""

    def __init__(self, windows: Windows) -> None:
        self._windows = windows
        #: The ejections by service id, then by task id.
        self.current: dict[str, dict[str, Ejection]] = {}

    def list_ejected(self) -> list[str]:
        """Return the ids of the tasks that should get no requests now."""
        return [
            task_id
            for ejections in self.current.values()
            for task_id, ejection in ejections.items()
            if ejection.ends_at > self._windows.read_at
        ]

    def update(
        self, service_id: str, groups: Mapping[str, int], timeout_s: int, *, is_sticky: bool = False
    ) -> None:
        """Update a service's ejections after a reading.

        `groups` maps each task that may be ejected to a number.  Tasks with the same number are
        peers.
        """
        now = self._windows.read_at
        ejections = {
            task_id: self._check_recovery(service_id, task_id, ejection)
            for task_id, ejection in self.current.pop(service_id, {}).items()
            if task_id in groups and ejection.began_at <= now < ejection.ends_at + _PROBATION
        }
        ejected = {task_id for task_id, ejection in ejections.items() if ejection.ends_at > now}
        latest_tallies = self._windows.sum_by_task(service_id, now - 1)  # only this reading
        suspects = [
            key
            for key in groups
            if key in latest_tallies and key not in ejected and is_suspect(latest_tallies[key])
        ]
        # Judge only the worst suspect in each reading.  That keeps the work small when all tasks of
        # a large service fail.
        task_id = max(
            suspects, key=lambda key: _count_failed_or_waiting(latest_tallies[key]), default=None
        )
        if task_id and len(ejected) < len(groups) // 2:
            group = {key for key in groups if groups[key] == groups[task_id]}
            peers = group - {task_id, *ejected}
            new_ejection = self._judge(
                service_id, task_id, peers, ejections.get(task_id), timeout_s
            )
            if new_ejection and (
                not is_sticky or new_ejection.errors >= _MIN_STICKY_SHARE * new_ejection.requests
            ):
                ejections[task_id] = new_ejection
        if ejections:
            self.current[service_id] = ejections

    def _check_recovery(self, service_id: str, task_id: str, ejection: Ejection) -> Ejection:
        if ejection.has_recovered or ejection.ends_at > self._windows.read_at:
            return ejection
        tally = self._windows.sum_by_task(service_id, ejection.ends_at).get(task_id, Tally())
        has_recovered = tally.errors < _MIN_SHARE * tally.successes
        return msgspec.structs.replace(ejection, has_recovered=has_recovered)

    def _judge(
        self,
        service_id: str,
        task_id: str,
        peers: Collection[str],
        previous: Ejection | None,
        timeout_s: int,
    ) -> Ejection | None:
        now = self._windows.read_at
        steps = self._windows.list_steps(service_id)
        min_errors, min_readings, deviations = _PROBATION_EVIDENCE if previous else _FIRST_EVIDENCE
        since = max(now - RECENT, previous.ends_at if previous else 0)
        task_tally, failure_times = _count_failures(steps, task_id, since, timeout_s)
        if (
            task_tally.errors < max(min_errors, _MIN_SHARE * task_tally.requests)
            or len(failure_times) < min_readings
        ):
            return None
        before_first_failure = failure_times[0] - 1
        tallies = self._windows.sum_by_task(service_id, before_first_failure)
        peer_tally = _sum_better_half(
            [_keep_reached(tallies[key]) for key in tallies if key in peers]
        )
        if not _is_outlier(task_tally, peer_tally, deviations):
            return None
        if is_one_clients_fault(self._windows, service_id, before_first_failure):
            return None
        count = previous.count + 1 if previous else 1
        duration = _DURATIONS[min(count, len(_DURATIONS)) - 1]
        return Ejection(
            since=previous.since if previous else now,
            began_at=now,
            ends_at=now + duration,
            count=count,
            errors=task_tally.errors,
            requests=task_tally.requests,
        )


def remove_ejected(tasks: Tasks, is_ejected: Callable[[str], bool]) -> Tasks:
    """Return the tasks without the ejected ones.

    At least half of the tasks that are not canaries stay, because other tasks may have stopped
    since the leader decided.
    """
    regular = [address for address, share in tasks.items() if share is None]
    ejected = set(sorted(filter(is_ejected, regular))[: len(regular) // 2])
    return {address: share for address, share in tasks.items() if address not in ejected}


def _count_failed_or_waiting(tally: Tally) -> int:
    """Return how badly a task did in one reading.  Failed connections do not count."""
    waiting = tally.started - tally.requests
    return max(tally.errors, waiting) - tally.unreachable


def _count_failures(
    steps: Sequence[Step], task_id: str, since: Timestamp, timeout_s: int
) -> tuple[Tally, list[Timestamp]]:
    """Return the task's attempts since its first failure, and the times of readings with failures."""
    series = [
        (time, summary.tasks[task_id])
        for time, summary in steps
        if time > since and task_id in summary.tasks
    ]
    if silence := find_silence(series, steps, timeout_s):
        waiting = count_waiting(silence)
        return Tally(requests=waiting, errors=waiting), sorted({time for time, _ in silence})
    times = sorted({time for time, tally in series if tally.errors > tally.unreachable})
    attempts = sum((tally for time, tally in series if times and time >= times[0]), Tally())
    return _keep_reached(attempts), times


def _keep_reached(tally: Tally) -> Tally:
    """Drop failed connections from the tally.

    HAProxy retries them at another task, so they fail no client.
    """
    errors = max(0, tally.errors - tally.unreachable)
    return Tally(requests=errors + tally.successes, errors=errors)


def _sum_better_half(peers: Sequence[Tally]) -> Tally:
    """Sum just over half of the peers, choosing those that fail least.

    That way two bad tasks among many do not excuse each other.
    """
    ranked = sorted(peers, key=lambda tally: tally.errors / max(1, tally.requests))
    return sum(ranked[: len(ranked) // 2 + 1], Tally())


def _is_outlier(own: Tally, others: Tally, deviations: float) -> bool:
    """Return whether the task's error rate is both significantly and much higher than its peers'.

    Significance is decided by the two-proportion z-test.
    """
    if not others.successes:
        return False
    own_share = own.errors / own.requests
    other_share = others.errors / others.requests
    pooled = (own.errors + others.errors) / (own.requests + others.requests)
    variance = pooled * (1 - pooled) * (1 / own.requests + 1 / others.requests)
    is_certain = (own_share - other_share) ** 2 >= deviations**2 * variance
    return is_certain and own_share >= _MIN_FACTOR * other_share
