"""Judges the new version of an ordinary update by its HTTP responses.  It does no I/O.

A *reading* is one poll of the proxies' counters, and the *baseline* is the old tasks' traffic
before the update.

While both versions serve, they are compared over the same readings.  Once the old tasks are gone,
the new tasks are compared with the old tasks' last readings, but only until the new tasks have
shown that they can answer.  So an outage that begins before, during or after the update is not
blamed on the release.  If the old tasks had no traffic, the baseline is empty, and the release
fails only if the new tasks fail nearly all requests.

Responses with status 401 are only reported.  They may come from a newly added login, and a rollback
would open the site to everybody again.

A version that looks worse is first *in doubt*, which holds the update up.  The version fails only
if the readings since the doubt began prove a fault.  Time counts only while a new task is ready.
"""

from bisect import bisect_left
from collections import deque
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from swarmd.model.service import AnswerCheck, CheckState, Figures
from swarmd.model.spec import SECOND
from swarmd.ports.proxy import ANSWER_TIMES_MS
from swarmd.ports.traffic import Tally
from swarmd.routes.verdict import FAR_FACTOR, FAR_MARGIN, WARM_UP, is_far_worse, is_mostly_rejected
from swarmd.routes.windows import OTHER_CLIENTS, Step, sum_steps

#: A service counts as having no traffic if it had fewer than `MIN_BASELINE_REQUESTS` in this period
#: before its update.
BASELINE_PERIOD = 60 * SECOND
MIN_BASELINE_REQUESTS = 8
#: This many requests are enough to judge what a version does now.
_REQUESTS_TO_JUDGE = 10
#: This many requests are enough to put a version in doubt.
_REQUESTS_TO_SUSPECT = 3
#: The longest time that an update waits for enough requests to judge it.
_MAX_WAIT = 21 * SECOND
#: The wait ends early if the traffic has ceased for at least this long.
_MIN_IDLE = 6 * SECOND
#: The longest time, in total, for which doubts hold up one update.
_MAX_DOUBT = 120 * SECOND
#: A doubt ends if no request has arrived for this long.
_DOUBT_IDLE = 30 * SECOND
#: A version that has failed must answer well for this long to pass again.
_RECOVERY = 30 * SECOND
_MAX_STEPS = 200
#: The classes of `Tally.times` before this one are quick answers.
_FIRST_SLOW_CLASS = bisect_left(ANSWER_TIMES_MS, 20_000)


class Reading(NamedTuple):
    """What a service's tasks did since the reading before."""

    #: The time since the previous reading, in nanoseconds.  It is 0 unless a new task is ready.
    duration: int
    new: Tally
    old: Tally
    has_old_tasks: bool = False
    #: failures may have another cause, such as a database that is down
    is_excused: bool = False
    #: one client causes the errors, and a cookie keeps it away from the old tasks
    is_sticky_clients_fault: bool = False
    #: the new tasks' 4xx seem to go only to scanners; see `is_scan`
    is_scanned: bool = False
    #: requests may normally stay unanswered for long; see `is_silence_usual`
    may_be_silent: bool = False


class _Step(NamedTuple):
    time: int
    new: Tally
    old: Tally


class ReleaseWatch:
    """Judges one version of one service, during one leadership term."""

    def __init__(self, check: AnswerCheck, monitor: int, last_old: Iterable[Tally] = ()) -> None:
        """`last_old` are the old tasks' readings so far, the oldest first."""
        self.check = check
        self._warm_up = max(WARM_UP, monitor)
        #: Only the readings that had requests.
        self._steps: deque[_Step] = deque(maxlen=_MAX_STEPS)
        self._last_old = deque(
            (tally for tally in last_old if tally.requests), maxlen=_REQUESTS_TO_SUSPECT
        )
        #: The nanoseconds for which a new task has been ready.  The times below use this clock.
        self._time = 0
        #: When the new tasks last got a request.
        self._last_request_at = 0
        #: When the current doubt began.
        self._doubt_began_at = 0
        #: How long all doubts have lasted together.
        self._doubt_time = 0
        #: When a version that has already failed last looked bad.  Its recovery is timed from then.
        self._failing_at = 0
        self._has_answered = check.state is CheckState.PASSED

    def add(self, reading: Reading) -> None:
        """Take a reading into account, and update the verdict in `check`."""
        if reading.old.requests:
            self._last_old.append(reading.old)
        if not reading.duration:
            return
        self._time += reading.duration
        if reading.new.requests or reading.new.started:
            self._last_request_at = self._time
        if self._last_request_at == self._time or reading.old.requests:
            self._steps.append(_Step(self._time, reading.new, reading.old))
        if self.check.state is CheckState.FAILED:
            self._judge_recovery()
        elif self._is_suspect(reading):
            self._judge_doubt(reading)
        else:
            self._judge_success()

    def _judge_success(self) -> None:
        new, _ = self._sum_last(_REQUESTS_TO_JUDGE)
        self._has_answered |= new.requests >= _REQUESTS_TO_JUDGE and not _count_bad(new)
        self._doubt_began_at = self._time
        usual_gap = BASELINE_PERIOD // max(1, self.check.baseline.requests)
        idle_limit = (
            _DOUBT_IDLE
            if self.check.state is CheckState.DOUBTED
            else _REQUESTS_TO_SUSPECT * usual_gap
        )
        is_idle = self._time - self._last_request_at > max(_MIN_IDLE, idle_limit)
        if new.requests >= _REQUESTS_TO_JUDGE or is_idle or self._time >= _MAX_WAIT:
            self._set_state(CheckState.PASSED, self._describe_login(new))

    def _describe_login(self, new: Tally) -> str:
        if not (new.may_be_login and is_mostly_rejected(to_figures(new), self.check.baseline)):
            return ""
        return (
            f"its new tasks turned away {new.client_errors} of {new.requests} requests, and ask "
            "for a login (401). If that is not intended, roll back"
        )

    def _judge_doubt(self, reading: Reading) -> None:
        self._doubt_time += reading.duration
        if reading.is_sticky_clients_fault or (reading.is_excused and not reading.old.requests):
            self._doubt_began_at = self._time
        is_over = self._doubt_time >= _MAX_DOUBT + self._warm_up
        if cause := self._find_fault(reading):
            self._failing_at = self._time
            self._set_state(CheckState.FAILED, cause)
        elif is_over or self._time - self._last_request_at >= _DOUBT_IDLE:
            self._set_state(CheckState.PASSED)
        else:
            self._set_state(CheckState.DOUBTED)

    def _judge_recovery(self) -> None:
        new, _ = self._sum_last(_REQUESTS_TO_JUDGE)
        if new.requests < _REQUESTS_TO_JUDGE or _looks_worse(new, self._get_baseline()):
            self._failing_at = self._time
        elif self._time - self._failing_at >= _RECOVERY:
            self._has_answered = True
            self._set_state(CheckState.PASSED)

    def _is_suspect(self, reading: Reading) -> bool:
        if self._has_answered and not reading.has_old_tasks:
            return False
        new, old = self._sum_last(_REQUESTS_TO_JUDGE)
        if not new.requests:
            return new.started >= _REQUESTS_TO_SUSPECT and not reading.may_be_silent
        latest_old = sum(_take_last(self._last_old, _REQUESTS_TO_SUSPECT), Tally())
        if _count_bad(latest_old) > 1 and not _looks_worse(new, latest_old):
            return False  # The old tasks fail too, or did so before they stopped.
        old = old if old.requests >= _REQUESTS_TO_JUDGE else self._get_baseline()
        return _looks_worse(new, old) if old.requests else is_mostly_failing(new)

    def _find_fault(self, reading: Reading) -> str:
        """Return the fault that the readings since the doubt began prove, or "" if they prove none."""
        steps = [step for step in self._steps if step.time > self._doubt_began_at]
        new, old = _sum_sides(steps)
        lasted = self._time - self._doubt_began_at
        if not new.requests:
            is_hung = new.started >= _REQUESTS_TO_JUDGE and lasted >= _MAX_DOUBT
            return f"its new tasks answered none of {new.started} requests" if is_hung else ""
        latest_new, _ = self._sum_last(_REQUESTS_TO_SUSPECT)
        if lasted < self._warm_up or not _count_bad(latest_new):
            return ""
        when = "in the same time"
        if not (reading.has_old_tasks and old.requests >= _REQUESTS_TO_JUDGE):
            if self._has_answered or not _looks_worse(new, old):
                return ""
            old = self._get_baseline()
            when = "before the update"
        if not old.requests and new.requests >= _REQUESTS_TO_JUDGE and is_mostly_failing(new):
            return f"its new tasks failed {new.errors} of {new.requests} requests"
        if is_far_worse(to_figures(new), to_figures(old)):
            fault = f"failed {new.errors} of {new.requests} requests"
            old_count = old.errors
        elif (
            not (reading.is_scanned or new.may_be_login)
            and self._has_lost_answers(new, lasted)
            and is_mostly_rejected(to_figures(new), to_figures(old))
        ):
            fault = f"answered {new.client_errors} of {new.requests} requests with 4xx"
            old_count = old.client_errors
        else:
            return ""
        return f"its new tasks {fault}, and the old ones {old_count} of {old.requests} {when}"

    def _has_lost_answers(self, new: Tally, period: int) -> bool:
        """Whether good answers have dropped far below the baseline.

        A scanner adds 404s, but takes no good answers away.
        """
        usual = _count_good(self._get_baseline()) * period / BASELINE_PERIOD
        return _count_good(new) < usual / 4

    def _sum_last(self, count: int) -> tuple[Tally, Tally]:
        """Sum the new and the old tasks' last readings, until the new ones have `count` requests."""
        length = len(_take_last([step.new for step in self._steps], count))
        return _sum_sides(list(self._steps)[len(self._steps) - length :])

    def _get_baseline(self) -> Tally:
        old = self.check.baseline
        return Tally(requests=old.requests, errors=old.errors, client_errors=old.client_errors)

    def _set_state(self, state: CheckState, cause: str = "") -> None:
        self.check = replace(self.check, state=state, cause=cause)


def is_scan(served: Iterable[Step], rejected: Iterable[Step]) -> bool:
    """Whether the new tasks' 4xx go only to a few addresses that the old tasks did not serve.

    `served` are the steps with good answers of old tasks, and `rejected` those with 4xx of new ones.
    """
    visitors = {
        key
        for _, summary in served
        for key, tally in summary.clients.items()
        if tally.successes > tally.client_errors
    }
    return bool(visitors) and not any(
        tally.client_errors > tally.successes
        for key, tally in sum_steps(rejected).clients.items()
        if key in visitors or key == OTHER_CLIENTS
    )


def is_silence_usual(total: Tally, timeout_s: int) -> bool:
    """Whether good answers may take longer than a doubt lasts, as those of long polls do."""
    is_mostly_quick = 2 * sum(total.times[:_FIRST_SLOW_CLASS]) > sum(total.times)
    return timeout_s * SECOND >= _MAX_DOUBT and not is_mostly_quick


def is_mostly_failing(tally: Tally) -> bool:
    """Whether nine requests in ten have failed, which is bad without any comparison."""
    return tally.requests > 0 and 10 * tally.errors >= 9 * tally.requests


def to_figures(tally: Tally) -> Figures:
    """Return the part of a tally that is stored."""
    return Figures(requests=tally.requests, errors=tally.errors, client_errors=tally.client_errors)


def _looks_worse(new: Tally, old: Tally) -> bool:
    """Whether the new tasks look worse, without a test of significance.

    A single failure among good answers does not count.
    """
    bad = _count_bad(new)
    limit = FAR_FACTOR * _count_bad(old) / max(1, old.requests) + FAR_MARGIN
    return bad >= min(2, new.requests) and bad > limit * new.requests


def _count_bad(tally: Tally) -> int:
    """Count the errors.  Add the 4xx if they are nearly all answers, and not due to a login."""
    if to_figures(tally).is_mostly_4xx and not tally.may_be_login:
        return tally.errors + tally.client_errors
    return tally.errors


def _count_good(tally: Tally) -> int:
    return tally.requests - tally.errors - tally.client_errors


def _take_last(tallies: Sequence[Tally], requests: int) -> list[Tally]:
    """Return the last tallies, newest first, until they add up to this many requests."""
    taken = []
    for tally in reversed(tallies):
        taken.append(tally)
        requests -= tally.requests
        if requests <= 0:
            break
    return taken


def _sum_sides(steps: Sequence[_Step]) -> tuple[Tally, Tally]:
    return sum((step.new for step in steps), Tally()), sum((step.old for step in steps), Tally())
