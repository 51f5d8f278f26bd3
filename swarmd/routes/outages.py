"""Decides from the proxies' recent counters which routes fail their clients.

A *reading* is one poll of the counters, and `Windows` keeps the recent readings.  A `Step` is the
time and the counts of one reading.  In a *stall*, requests arrive but none is answered.

Errors count only if they go on: a burst, or a few on a quiet site, are no outage.  Errors that a
scanner or a single client brings on itself are ignored.  Answers from 400 to 499 count neither as
errors nor as successes.
"""

from bisect import bisect_left
from collections.abc import Callable, Collection, Mapping, Sequence
from itertools import takewhile

import msgspec
from msgspec.structs import replace

from swarmd.model.spec import SECOND
from swarmd.ports import Timestamp
from swarmd.ports.proxy import ANSWER_TIMES_MS, RouteKey
from swarmd.ports.traffic import Tally
from swarmd.routes.windows import OTHER_CLIENTS, RECENT, Cause, Step, Summary, Windows, sum_steps

#: A reading counts as failing if at least this share of its requests are errors.
_MIN_SHARE = 0.02
#: Each row has a minimum duration, number of readings with errors, and share of errors.  An outage
#: must meet all minimums of one row.
_THRESHOLDS = ((15 * SECOND, 5, 0.05), (30 * SECOND, 3, 0.2), (45 * SECOND, 8, _MIN_SHARE))
#: A longer time without an error ends an outage, if a request has succeeded since.
_MAX_GAP = 25 * SECOND
#: Without any success, an outage is forgotten this long after its last error.
_MAX_IDLE = 90 * SECOND
#: A site counts as quiet if its requests are further apart than this on average.  A site with ten
#: requests a minute, which are 6 s apart, is not quiet.
_QUIET_INTERVAL = 7.5 * SECOND
#: Requests that arrive in this many readings, while none is answered, are a stall.
_MIN_STALLED_READINGS = 5
#: The fewest good answers in all that `_find_main_client` needs.  Even a scanner gets a few, such
#: as the home page.
_MIN_MAIN_SUCCESSES = 5
#: The main client is no scanner if it has more errors than this for each good answer.
_MAX_ERRORS_PER_SUCCESS = 3

#: The tallies of a route or a task with the times of their readings, the oldest first.
Series = Sequence[tuple[Timestamp, Tally]]


class Outage(msgspec.Struct, frozen=True, kw_only=True):
    """A route that fails."""

    #: The time of the first reading with failures.
    since: Timestamp
    #: The time of the latest reading with failures.
    failed_at: Timestamp
    #: The errors and requests of the last two minutes at most.  In a stall, both are the number of
    #: requests that wait.
    errors: int
    requests: int
    is_stall: bool = False
    #: The most frequent cause, if failures were logged.
    cause: Cause | None = None
    #: the tasks that have failed, the worst first
    task_ids: tuple[str, ...] = ()
    #: The client that got most good answers before the outage; see `_find_main_client`.  It is
    #: stored here because the readings that show it expire during a long outage.
    main_client: int | None = None


class Outages:
    """Follows the routes from one reading to the next."""

    def __init__(self, windows: Windows) -> None:
        self._windows = windows
        self.current: dict[RouteKey, Outage] = {}

    def update(self, timeouts: Mapping[RouteKey, int]) -> None:
        """Judge these routes after a reading, and forget all others.  Time-outs are in seconds."""
        before = self.current
        self.current = {}
        now = self._windows.read_at
        for key, timeout_s in timeouts.items():
            service_id, address = key
            steps = self._windows.list_steps(service_id, address=address)
            previous = before.get(key)
            outage = _find_errors(steps, now, previous)
            if outage is None or now - outage.failed_at > _MAX_GAP:
                outage = _find_stall(steps, timeout_s) or outage
            if outage and previous:
                outage = replace(outage, since=min(outage.since, previous.since))
            outage = outage or previous
            if outage and not _is_over(outage, steps, now):
                self.current[key] = outage


def is_suspect(tally: Tally) -> bool:
    """Whether a reading with this tally can be part of an outage."""
    return bool(tally.errors or (tally.started and not tally.requests))


def is_one_clients_fault(windows: Windows, service_id: str, since: Timestamp) -> bool:
    """Whether scanners or a single client have caused most of the service's errors after `since`."""
    summary = sum_steps(windows.list_steps(service_id, since))
    culprits = _find_culprits(summary, _find_main_client(windows.list_steps(service_id)))
    return 2 * _count_errors_of(culprits, summary) > summary.total.errors


def find_silence(attempts: Series, steps: Sequence[Step], timeout_s: int) -> Series:
    """Return the last readings, if requests have piled up in them for a third of the time-out.

    The result is empty if `steps` show that successful requests can take equally long, as they do
    with long polling.
    """
    silent = takewhile(lambda item: item[1].requests <= item[1].errors, reversed(attempts))
    run = _find_last_run(list(silent)[::-1], lambda tally: tally.started > 0)
    if len(run) < _MIN_STALLED_READINGS or 3 * _measure_duration(run) < timeout_s * SECOND:
        return ()
    first_slow_class = bisect_left(ANSWER_TIMES_MS, timeout_s * 1000 // 3)
    has_slow_answers = any(any(summary.total.times[first_slow_class:]) for _, summary in steps)
    if has_slow_answers or count_waiting(run) < _MIN_STALLED_READINGS:
        return ()
    return run


def _measure_duration(series: Series) -> int:
    """Return the time from the first reading to the last."""
    first_at, _ = series[0]
    last_at, _ = series[-1]
    return last_at - first_at


def count_waiting(attempts: Series) -> int:
    """Count the attempts that have begun and not ended."""
    return sum(tally.started - tally.requests for _, tally in attempts)


def _is_over(outage: Outage, steps: Sequence[Step], now: Timestamp) -> bool:
    has_served = any(summary.total.successes for time, summary in steps if time > outage.failed_at)
    max_age = _MAX_GAP if has_served else _MAX_IDLE
    age = now - outage.failed_at
    return age < 0 or age > max_age  # the age is negative if the swarm's time was set back


def _find_stall(steps: Sequence[Step], timeout_s: int) -> Outage | None:
    silent = takewhile(lambda step: not step[1].total.successes, reversed(steps))
    attempts = [(time, _sum_attempts(summary)) for time, summary in silent][::-1]
    run = find_silence(attempts, steps, timeout_s)
    started = sum(tally.started for _, tally in run)
    if not run or _is_quiet(started, _measure_duration(run)):
        return None
    waiting = count_waiting(run)
    since, _ = run[0]
    failed_at, _ = run[-1]
    return Outage(since=since, failed_at=failed_at, errors=waiting, requests=waiting, is_stall=True)


def _sum_attempts(summary: Summary) -> Tally:
    """Sum the attempts of all tasks.

    Requests that wait for a service to wake have reached no task, so they come from the total.
    """
    if not summary.tasks:
        return Tally(started=summary.total.started)
    return sum(summary.tasks.values(), Tally())


def _find_errors(steps: Sequence[Step], now: Timestamp, previous: Outage | None) -> Outage | None:
    outage = _apply_thresholds([step for step in steps if step[0] > now - RECENT], ())
    if outage is None:
        return None
    run = [step for step in steps if step[0] >= outage.since]
    main_client = (previous.main_client if previous else None) or _find_main_client(steps)
    # The first reading also has answers from before the first error.
    summary = sum_steps(run[1:])
    if (outage := _apply_thresholds(run, _find_culprits(summary, main_client))) is None:
        return None
    failed = [task_id for task_id, tally in summary.tasks.items() if tally.errors]
    return replace(
        outage,
        cause=max(summary.causes, key=summary.causes.__getitem__, default=None),
        task_ids=tuple(sorted(failed, key=lambda task_id: -summary.tasks[task_id].errors)),
        main_client=main_client,
    )


def _apply_thresholds(steps: Sequence[Step], culprits: Collection[int]) -> Outage | None:
    """Return the longest outage that ends with the last error, ignoring the errors of `culprits`."""
    series = []
    for time, summary in steps:
        errors = summary.total.errors - _count_errors_of(culprits, summary)
        series.append((time, Tally(requests=errors + summary.total.successes, errors=errors)))
    run = _find_last_run(series, _has_many_errors)
    if not run:
        return None
    failed_at, _ = run[-1]
    outage = None
    errors = 0
    requests = 0
    readings = 0
    for time, tally in reversed(run):
        errors += tally.errors
        requests += tally.requests
        readings += _has_many_errors(tally)
        duration = failed_at - time
        is_bad = _has_many_errors(tally) and any(
            duration >= min_duration and readings >= min_readings and errors >= share * requests
            for min_duration, min_readings, share in _THRESHOLDS
        )
        if is_bad and not _is_quiet(requests, duration):
            outage = Outage(since=time, failed_at=failed_at, errors=errors, requests=requests)
    return outage


def _has_many_errors(tally: Tally) -> bool:
    """Whether a reading has more errors than the few that a busy site always has."""
    return tally.requests > 0 and tally.errors >= _MIN_SHARE * tally.requests


def _is_quiet(requests: int, duration: int) -> bool:
    return (requests - 1) * _QUIET_INTERVAL < duration


def _find_last_run(series: Series, is_bad: Callable[[Tally], bool]) -> Series:
    """Return the last run of bad readings, which begins after the last long gap between bad ones."""
    indexes = [index for index, (_, tally) in enumerate(series) if is_bad(tally)]
    if not indexes:
        return ()
    times = [time for time, _ in series]
    last = indexes.pop()
    first = last
    while indexes and times[first] - times[indexes[-1]] <= _MAX_GAP:
        first = indexes.pop()
    return series[first : last + 1]


def _find_main_client(steps: Sequence[Step]) -> int | None:
    """Return the client that got over half of the good answers, if there is one.

    It may be a load balancer with all real clients behind it.
    """
    clients = sum_steps(steps).clients
    successes = sum(tally.successes for tally in clients.values())
    if successes < _MIN_MAIN_SUCCESSES:
        return None
    return next((key for key, tally in clients.items() if 2 * tally.successes > successes), None)


def _find_culprits(summary: Summary, main_client: int | None) -> set[int]:
    """Return the clients that cause their own errors.

    These are scanners, which mostly get 4xx.  The client with the most errors counts too, if all
    other clients get good answers and it is not the main client.
    """
    clients = {key: tally for key, tally in summary.clients.items() if key != OTHER_CLIENTS}
    culprits = {key for key, tally in clients.items() if 2 * tally.client_errors > tally.requests}
    if main_client is not None and main_client in culprits:
        main = clients[main_client]
        if main.errors > _MAX_ERRORS_PER_SUCCESS * main.successes:
            culprits.remove(main_client)
    worst = max(clients, key=lambda key: clients[key].errors, default=None)
    if worst is not None and worst != main_client:
        others = sum((tally for key, tally in summary.clients.items() if key != worst), Tally())
        if others.errors < _MIN_SHARE * others.successes:
            culprits.add(worst)
    return culprits


def _count_errors_of(culprits: Collection[int], summary: Summary) -> int:
    """Estimate from the log how many errors the culprits have caused.

    A failure to connect to a task is never counted as a client's fault.
    """
    culprit_tallies = [summary.clients[key] for key in culprits if key in summary.clients]
    caused = sum(max(0, tally.errors - tally.unreachable) for tally in culprit_tallies)
    logged = sum(tally.errors for tally in summary.clients.values())
    return round(summary.total.errors * caused / logged) if caused else 0
