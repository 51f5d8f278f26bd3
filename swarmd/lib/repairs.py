"""Records a node's recent automatic repairs, and the faults that it cannot repair.

The reconciling loops report here, and `swarmd doctor` and `docker info` show the result.
"""

import logging
from collections import deque
from collections.abc import Iterable, Sequence

import msgspec

log = logging.getLogger(__name__)

#: How long a repair is reported, and how many different repairs are kept.
TOLD_S = 3600.0
_MOST = 20
#: Full checks take no more than this part of the time, judged by so many of them.
_PART = 50
_CHECKS = 5


class Repair(msgspec.Struct, frozen=True):
    """An automatic repair: what was repaired, how long ago, and how often."""

    #: "the forwarding entries of network web"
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
        #: what → (times, the last of them); the newest last
        self._repairs: dict[str, tuple[int, float]] = {}
        #: who keeps something right → why it cannot
        self._failures: dict[str, str] = {}
        #: who also failed the time before
        self._lasting: set[str] = set()

    def repaired(self, whats: Iterable[str], now: float) -> None:
        """Record and log a repair of each item in `whats`."""
        for what in whats:
            times, at = self._repairs.pop(what, (0, -TOLD_S))
            self._repairs[what] = times + 1, now
            # Where somebody undoes it again and again, that is said once an hour.
            level = logging.WARNING if now - at >= TOLD_S else logging.DEBUG
            log.log(level, "repaired what another program had changed", extra={"what": what})
        for what in list(self._repairs)[:-_MOST]:
            del self._repairs[what]

    def ended(self, who: str, failure: str = "") -> None:
        """Record the result of a check by `who`; an empty `failure` means success."""
        if self._failures.pop(who, None) and failure:
            self._lasting.add(who)
        else:
            self._lasting.discard(who)
        if failure:
            self._failures[who] = failure

    def warnings(self, known: Sequence[str]) -> tuple[str, ...]:
        """The `known` warnings, and one for each other failure that a second try did not end."""
        said = [warning.removeprefix("WARNING: ") for warning in known]
        lasting = (failure for who, failure in self._failures.items() if who in self._lasting)
        others = (failure for failure in lasting if not any(text in failure for text in said))
        return (*known, *(f"WARNING: {failure}" for failure in others))

    def kept(self, now: float) -> Kept:
        """The recent repairs, newest first, and the current failures."""
        return Kept(
            repairs=tuple(
                Repair(what, now - at, times)
                for what, (times, at) in reversed(self._repairs.items())
                if now - at < TOLD_S
            ),
            failures=tuple(self._failures.values()),
        )


class Pace:
    """Spaces out full checks that are expensive.

    The quickest recent check counts as their cost.  A slower one waited for a busy host or a lock,
    which is no reason to leave faults unrepaired for longer.
    """

    def __init__(self, period_s: float) -> None:
        self._period_s = period_s
        self._took_s = deque([0.0], maxlen=_CHECKS)

    def pause_after(self, took_s: float) -> float:
        """Record a check's duration and return the pause before the next one."""
        self._took_s.append(took_s)
        return max(self._period_s, _PART * min(self._took_s))
