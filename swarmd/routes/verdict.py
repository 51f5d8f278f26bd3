"""Judges a canary, or another new version, by comparing its responses with the old tasks'.

`Figures` count one side's requests, errors and response times.

Rates of errors and of slow answers are compared with confidence intervals, so that chance decides
nothing:

- A canary is *worse* if the lower bound of its rate exceeds the upper bound of the old tasks' rate
  by a margin (Wilson's interval of a proportion).
- It is *as good* if its rate is within that margin, and the upper bound of the difference is not
  much above it (Newcombe's interval of a difference).
- Otherwise it waits.  A canary is not promoted merely because it has not been proved worse.
"""

import math
from collections.abc import Iterator
from enum import Enum
from itertools import accumulate, zip_longest

from swarmd.model.service import Figures
from swarmd.model.spec import SECOND
from swarmd.ports.proxy import ANSWER_TIMES_MS

#: A new task may fail for this long while it starts and warms up.
WARM_UP = 60 * SECOND
#: The requests that the canaries need for a promotion.
LEAST_REQUESTS = 100
#: The requests that each side needs for any comparison.
FEW_REQUESTS = 20
#: Fewer errors or slow answers are always put down to chance.
_MIN_BAD = 5
#: The width of a confidence interval, in standard deviations.
_Z_SCORE = 2.0
#: A check before the verdict is due needs a wider interval, because there are many such checks.
_EARLY_Z_SCORE = 4.0
#: The canaries may have this multiple of the old tasks' proportion, plus one of the two margins
#: below.
_FACTOR = 1.1
_ERROR_MARGIN = 0.01
_SLOW_MARGIN = 0.1
#: By how much the upper confidence bound may exceed a margin, for a canary that counts as equally
#: good.  `LEAST_REQUESTS` requests without an error stay within this.
_UNCERTAINTY = 0.04
#: Messages name the time within which this share of the answers came.
_PERCENTILE = 0.9
#: The factor and the margin for an ordinary update, whose user has asked for no close comparison.
FAR_FACTOR = 2.0
FAR_MARGIN = 0.05
#: The margin for 4xx responses.  It is wide, so that a service whose clients already got many 4xx
#: before is not judged by them.
_REJECTED_MARGIN = 0.2


class Verdict(Enum):
    """What becomes of a canary."""

    OPEN = "open"
    TOO_LITTLE_TRAFFIC = "too little traffic"
    PROMOTE = "promote"
    ABORT = "abort"


def judge(
    new: Figures, old: Figures, *, is_due: bool, may_be_login: bool = False
) -> tuple[Verdict, str]:
    """Return the verdict, and its grounds as a clause.

    `is_due` says that the canaries have run long enough for a promotion.  With `may_be_login`, 4xx
    responses abort no canary, because they may come from a newly added login.
    """
    figures = f"canaries: {_describe_figures(new)}; old tasks: {_describe_figures(old)}"
    may_promote = is_due and new.requests >= LEAST_REQUESTS
    if min(new.requests, old.requests) >= FEW_REQUESTS:
        z_score = _Z_SCORE if may_promote else _EARLY_Z_SCORE
        if fault := _find_fault(new, old, z_score, may_be_login=may_be_login):
            return Verdict.ABORT, f"the canaries {fault} ({figures})"
        if is_mostly_rejected(new, old, z_score):
            text = f"the canaries {_describe_4xx(new)}: if that is a new login, promote them"
            return Verdict.TOO_LITTLE_TRAFFIC if is_due else Verdict.OPEN, f"{text} ({figures})"
        if may_promote and (suspicion := _find_suspicion(new, old)):
            text = f"the canaries may {suspicion}, so the verdict waits for more requests"
            return Verdict.TOO_LITTLE_TRAFFIC, f"{text} ({figures})"
        if may_promote:
            return Verdict.PROMOTE, f"the canaries did as well as the old tasks ({figures})"
    if not is_due:
        return Verdict.OPEN, figures
    needs = f"the canaries need {LEAST_REQUESTS} requests, and the old tasks {FEW_REQUESTS}"
    return Verdict.TOO_LITTLE_TRAFFIC, f"too little traffic: {needs} ({figures})"


def is_far_worse(new: Figures, old: Figures) -> bool:
    """Whether the new tasks fail so much more often that an ordinary update has failed."""
    new_errors = (new.errors, new.requests)
    old_errors = (old.errors, old.requests)
    return _is_worse(new_errors, old_errors, FAR_MARGIN, _Z_SCORE, FAR_FACTOR)


def is_mostly_rejected(new: Figures, old: Figures, doubt: float = _Z_SCORE) -> bool:
    """Whether nearly all answers have turned into 4xx.  `doubt` is in standard deviations."""
    new_4xx = (new.client_errors, new.requests)
    old_4xx = (old.client_errors, old.requests)
    return new.is_mostly_4xx and _is_worse(new_4xx, old_4xx, _REJECTED_MARGIN, doubt)


def _find_fault(new: Figures, old: Figures, z_score: float, *, may_be_login: bool) -> str:
    if _is_worse((new.errors, new.requests), (old.errors, old.requests), _ERROR_MARGIN, z_score):
        return "failed more often"
    if not may_be_login and is_mostly_rejected(new, old, z_score):
        return _describe_4xx(new)
    if any(_is_worse(*sides, _SLOW_MARGIN, z_score) for sides in _count_slow(new, old)):
        return "answered more slowly"
    return ""


def _describe_4xx(figures: Figures) -> str:
    return f"answered {figures.client_errors} of {figures.requests} requests with 4xx"


def _find_suspicion(new: Figures, old: Figures) -> str:
    """Return a fault that the figures do not rule out yet.

    Return "" if all are ruled out.  If both sides fail nearly all requests, their rates are equal,
    but that does not show that the canaries work.
    """
    new_errors = (new.errors, new.requests)
    old_errors = (old.errors, old.requests)
    has_few_successes = new.requests - new.errors < FEW_REQUESTS
    if has_few_successes or not _is_as_good(new_errors, old_errors, _ERROR_MARGIN):
        return "fail more often"
    new_4xx = (new.client_errors, new.requests)
    old_4xx = (old.client_errors, old.requests)
    if new.is_mostly_4xx and not _is_as_good(new_4xx, old_4xx, _REJECTED_MARGIN):
        return "answer with 4xx more often"
    if not all(_is_as_good(*sides, _SLOW_MARGIN) for sides in _count_slow(new, old)):
        return "answer more slowly"
    return ""


def _count_slow(new: Figures, old: Figures) -> Iterator[tuple[tuple[int, int], tuple[int, int]]]:
    """Yield (slow answers, all answers) of the new and the old tasks, for each class of times.

    Each class ends at twice the time of the one before, and the new tasks are allowed one class
    more.
    """
    for number in range(1, len(ANSWER_TIMES_MS)):
        new_slow = sum(new.times[number + 1 :])
        old_slow = sum(old.times[number:])
        yield (new_slow, sum(new.times)), (old_slow, sum(old.times))


def _is_as_good(new: tuple[int, int], old: tuple[int, int], margin: float) -> bool:
    """Whether the new proportion is within the margin of the old.  Each side is (bad ones, all)."""
    new_bad, new_count = new
    old_bad, old_count = old
    if not (new_bad and old_count):
        return True
    new_rate = new_bad / new_count
    old_rate = old_bad / old_count
    excess = new_rate - _FACTOR * old_rate - margin
    uncertainty = math.hypot(
        _wilson_bound(*new, _Z_SCORE) - new_rate,
        _FACTOR * (old_rate - _wilson_bound(*old, -_Z_SCORE)),
    )
    return excess <= 0 and excess + uncertainty <= _UNCERTAINTY


def _is_worse(
    new: tuple[int, int],
    old: tuple[int, int],
    margin: float,
    z_score: float,
    factor: float = _FACTOR,
) -> bool:
    """Whether the new proportion is significantly above the old.  Each side is (bad ones, all)."""
    new_bad, new_count = new
    old_bad, old_count = old
    if new_bad < _MIN_BAD or not old_count:
        return False
    lowest_new_rate = _wilson_bound(new_bad, new_count, -z_score)
    highest_old_rate = _wilson_bound(old_bad, old_count, z_score)
    return lowest_new_rate > highest_old_rate * factor + margin


def _wilson_bound(bad: int, count: int, z_score: float) -> float:
    """Return the highest likely proportion or, with a negative `z_score`, the lowest."""
    spread = math.sqrt(bad * max(0, count - bad) / count + z_score**2 / 4)
    return (bad + z_score**2 / 2 + z_score * spread) / (count + z_score**2)


def _describe_figures(figures: Figures) -> str:
    text = f"{figures.errors} of {figures.requests} requests failed"
    if not (answers := sum(figures.times)):
        return text
    within = zip(ANSWER_TIMES_MS, accumulate(figures.times), strict=False)
    limit_ms = next((ms for ms, count in within if count >= _PERCENTILE * answers), None)
    duration = f"up to {limit_ms} ms" if limit_ms else "minutes"
    return f"{text}, {_PERCENTILE:.0%} took {duration}"


def plus(one: Figures, other: Figures, factor: int = 1) -> Figures:
    """Return the sum of two figures or, with `factor` -1, their difference."""
    times = zip_longest(one.times, other.times, fillvalue=0)
    return Figures(
        requests=one.requests + factor * other.requests,
        errors=one.errors + factor * other.errors,
        times=tuple(mine + factor * theirs for mine, theirs in times),
        client_errors=one.client_errors + factor * other.client_errors,
    )
