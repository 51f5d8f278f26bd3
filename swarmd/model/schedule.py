"""When a job's runs are due: cron's five fields, in a time zone.

As in Debian's cron, a time that daylight saving skips is due right after the gap.  A time that it
repeats is due once.
"""

import zoneinfo
from collections.abc import Mapping
from datetime import UTC, datetime
from functools import lru_cache

import msgspec
from cronsim import CronSim, CronSimError

from swarmd.errors import InvalidArgumentError
from swarmd.model.settings import CATCH_UP, CONCURRENCY, SCHEDULE, TIME_ZONE, TIMETABLE
from swarmd.ports import Timestamp

_SECOND: Timestamp = 10**9
#: Words for what many mean.
_WORDS = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}
_FIELDS = 5


class Schedule(msgspec.Struct, frozen=True):
    """A cron expression and its time zone, such as `0 3 * * *` in `Europe/Berlin`."""

    expression: str
    zone: str = "UTC"

    def next_after(self, moment: Timestamp) -> Timestamp | None:
        """The first due time after a moment; None if none comes."""
        for due in CronSim(self._fields, self._local(moment)):
            # Where an hour comes twice, what is after a moment by the clock on the wall may be before it.
            if (at := _timestamp(due)) > moment:
                return at
        return None

    def last_due(self, moment: Timestamp) -> Timestamp:
        """The latest due time at or before a moment; 0 if there is none."""
        earlier = CronSim(self._fields, self._local(moment + _SECOND), reverse=True)
        last = next((at for due in earlier if (at := _timestamp(due)) <= moment), 0)
        # In a repeated hour, a later time on the wall clock may have passed already.
        while (following := self.next_after(last)) is not None and following <= moment:
            last = following
        return last

    def told(self, moment: Timestamp) -> str:
        """Format a time in the schedule's time zone."""
        return f"{self._local(moment):%Y-%m-%d %H:%M %Z}"

    @property
    def _fields(self) -> str:
        return _WORDS.get(self.expression.lower(), self.expression)

    def _local(self, moment: Timestamp) -> datetime:
        zone = UTC if self.zone == "UTC" else zoneinfo.ZoneInfo(self.zone)
        return datetime.fromtimestamp(moment // _SECOND, zone)


def _timestamp(moment: datetime) -> Timestamp:
    return int(moment.timestamp()) * _SECOND


@lru_cache(maxsize=1024)
def read_schedule(expression: str, zone: str) -> Schedule:
    """Parse a cron expression and a time zone.

    Raises InvalidArgumentError, which says what is wrong.
    """
    schedule = Schedule(" ".join(expression.split()), zone or "UTC")
    if len(schedule._fields.split()) != _FIELDS:
        raise InvalidArgumentError(
            f"schedule {expression!r}: write minute, hour, day of the month, month and day of the week, "
            "as in `0 3 * * *`, or one of " + ", ".join(sorted(_WORDS))
        )
    try:
        is_ever = schedule.next_after(0) is not None
    except CronSimError as error:
        raise InvalidArgumentError(
            f"schedule {expression!r}: {error}. Write a minute (0-59), an hour (0-23), "
            "a day that the month has, a month (1-12) and a day of the week (0-7)"
        ) from error
    except (zoneinfo.ZoneInfoNotFoundError, ValueError, OSError) as error:
        raise InvalidArgumentError(
            f"time zone {zone!r} is not known: write it as in Europe/Berlin"
        ) from error
    if not is_ever:
        raise InvalidArgumentError(f"schedule {expression!r} never comes due")
    return schedule


def schedule_of(labels: Mapping[str, str]) -> Schedule | None:
    """The schedule in a job's labels; None if absent or invalid: the job runs once, at once."""
    if not labels.get(SCHEDULE):
        return None
    try:
        return read_schedule(labels[SCHEDULE], labels.get(TIME_ZONE, ""))
    except InvalidArgumentError:
        return None  # written before the label had a meaning


def skips_runs(labels: Mapping[str, str]) -> bool:
    """Whether a due run is skipped while an earlier one is active."""
    return labels.get(CONCURRENCY) not in ("replace", "allow")


def overlaps_runs(labels: Mapping[str, str]) -> bool:
    """Whether the tasks of earlier runs continue beside a new run."""
    return labels.get(CONCURRENCY) == "allow"


def catches_up(labels: Mapping[str, str]) -> bool:
    """Whether a missed run still starts, however late."""
    return labels.get(CATCH_UP) == "yes"


def check_schedule(labels: Mapping[str, str], *, is_job: bool) -> None:
    """Raise InvalidArgumentError if a schedule label is invalid."""
    if labels.get(SCHEDULE):
        if not is_job:
            raise InvalidArgumentError(
                "a schedule is for jobs: add --mode replicated-job or global-job"
            )
        read_schedule(labels[SCHEDULE], labels.get(TIME_ZONE, ""))
    for name in (TIME_ZONE, CONCURRENCY, CATCH_UP):
        if name == TIME_ZONE and TIMETABLE in labels:
            continue
        if labels.get(name) and not labels.get(SCHEDULE):
            raise InvalidArgumentError(f"label {name} needs a schedule: add label {SCHEDULE}")
    if (wish := labels.get(CONCURRENCY, "")) not in ("", "forbid", "replace", "allow"):
        raise InvalidArgumentError(f"label {CONCURRENCY}={wish}: write forbid, replace or allow")
