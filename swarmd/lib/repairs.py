"""Records a node's recent automatic repairs, and the faults that it cannot repair.

The reconciling loops report here, and `swarmd doctor` and `docker info` show the result.
"""

import logging
from collections import deque
from collections.abc import Iterable, Sequence

import msgspec

log = logging.getLogger(__name__)

#: For how many seconds after a repair it is still shown to users.
TOLD_S = 3600.0
#: How many different repairs are kept.
_MAX_REPAIRS = 20
#: The pause after a full check lasts at least this many times as long as the check.
_PAUSE_FACTOR = 50
#: How many recent checks are used to estimate that duration.
_REMEMBERED_CHECKS = 5


class Repair(msgspec.Struct, frozen=True):
    """An automatic repair: what was repaired, how long ago, and how often."""

    #: Such as "the forwarding entries of network web".
    what: str
    #: seconds since the last time
    ago_s: float
    times: int = 1


class Kept(msgspec.Struct, frozen=True):
    """A snapshot of recent repairs and current failures."""

    repairs: tuple[Repair, ...] = ()
    #: why something is not as it should be, each a sentence without its full stop
    failures: tuple[str, ...] = ()


class Repairs:
    """Records one node's repairs and failures.  Times are on the event loop's clock."""

    def __init__(self) -> None:
        #: For each repaired item: how often, and when last.  The newest comes last.
        self._repairs: dict[str, tuple[int, float]] = {}
        #: The current failure of each loop that has one.
        self._failures: dict[str, str] = {}
        #: The loops that also failed the time before.
        self._failed_twice: set[str] = set()

    def repaired(self, whats: Iterable[str], now: float) -> None:
        """Record and log a repair of each item in `whats`."""
        for what in whats:
            times, last_at = self._repairs.pop(what, (0, -TOLD_S))
            self._repairs[what] = times + 1, now
            # If another program undoes the repair again and again, warn only the first time, and
            # again after an hour without repairs.
            level = logging.WARNING if now - last_at >= TOLD_S else logging.DEBUG
            log.log(level, "repaired what another program had changed", extra={"what": what})
        for what in list(self._repairs)[:-_MAX_REPAIRS]:
            del self._repairs[what]

    def ended(self, who: str, failure: str = "") -> None:
        """Record how a check by the loop named `who` has ended.

        A `failure` becomes that loop's current error.  An empty `failure` clears the error.
        """
        if self._failures.pop(who, None) and failure:
            self._failed_twice.add(who)
        else:
            self._failed_twice.discard(who)
        if failure:
            self._failures[who] = failure

    def warnings(self, known: Sequence[str]) -> tuple[str, ...]:
        """Return the `known` warnings, and one for each other failure that has outlasted a retry."""
        known_texts = [warning.removeprefix("WARNING: ") for warning in known]
        lasting = (failure for who, failure in self._failures.items() if who in self._failed_twice)
        others = (
            failure for failure in lasting if not any(text in failure for text in known_texts)
        )
        return (*known, *(f"WARNING: {failure}" for failure in others))

    def kept(self, now: float) -> Kept:
        """Return the recent repairs, newest first, and the current failures."""
        return Kept(
            repairs=tuple(
                Repair(what, now - at, times)
                for what, (times, at) in reversed(self._repairs.items())
                if now - at < TOLD_S
            ),
            failures=tuple(self._failures.values()),
        )


class Pace:
    """Computes the interval between a loop's full checks, so that expensive checks run less often.

    The cost is that of the quickest recent check.  A slower check waited for a busy host or a lock,
    which is no reason to leave faults unrepaired for longer.
    """

    def __init__(self, period_s: float) -> None:
        self._period_s = period_s
        self._durations_s = deque([0.0], maxlen=_REMEMBERED_CHECKS)

    def pause_after(self, took_s: float) -> float:
        """Record a check's duration and return the pause before the next one."""
        self._durations_s.append(took_s)
        return max(self._period_s, _PAUSE_FACTOR * min(self._durations_s))
