"""Cron schedules, which say when a job's runs or a service's backups are due.

As in Debian's cron, a time that daylight saving skips is due right after the gap.  A time that it
repeats is due once.  A schedule whose minute or hour begins with `*` just follows the wall clock.
"""

import zoneinfo
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime, timedelta, tzinfo
from functools import lru_cache

import msgspec
from cronsim import CronSim, CronSimError

from swarmd.errors import InvalidArgumentError
from swarmd.model.settings import (
    BACKUP,
    BACKUP_TRIAL,
    CATCH_UP,
    CONCURRENCY,
    FOLLOW_IMAGE,
    SCHEDULE,
    TIME_ZONE,
    TIMETABLE,
    value,
)
from swarmd.ports import Timestamp

_SECOND: Timestamp = 10**9
#: The shorthands for common schedules.
_SHORTHANDS = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}
_FIELD_COUNT = 5
#: Enough to list every minute, hour and day.
_MAX_CHARACTERS = 1024
#: The search ends after this many years, because daylight saving may skip every time that matches.
_MAX_SEARCH_YEARS = 50
#: 2026-01-01.  The check whether a schedule ever comes due starts here and not in 1970, because a
#: time that a zone skips today may have existed under its earlier rules.
_PRESENT_RULES: Timestamp = 1_767_225_600 * _SECOND


class Schedule(msgspec.Struct, frozen=True):
    """A cron expression and its time zone, such as `0 3 * * *` in `Europe/Berlin`."""

    expression: str
    zone: str = "UTC"

    def next_after(self, moment: Timestamp) -> Timestamp | None:
        """Return the first due time after a moment, or None if there is none."""
        candidates: list[Timestamp] = []
        for times in self._walk(moment, reverse=False):
            candidates += [at for at in times if at > moment]
            if times[0] > moment:
                break
        return min(candidates, default=None)

    def last_due(self, moment: Timestamp) -> Timestamp:
        """Return the latest due time at or before a moment, or 0 if there is none."""
        return _cached_last_due(self, moment)

    def _find_last_due(self, moment: Timestamp) -> Timestamp:
        candidates: list[Timestamp] = []
        for times in self._walk(moment + _SECOND, reverse=True):
            candidates += [at for at in times if at <= moment]
            if times[-1] <= moment:
                break
        return max(candidates, default=0)

    def _walk(self, moment: Timestamp, *, reverse: bool) -> Iterator[list[Timestamp]]:
        """Yield, for each matching wall-clock time, the sorted moments at which it is due.

        cronsim gets no time zone.  With one, it loses runs or never returns if the clock changes
        by half an hour, in the middle of an hour, or just before midnight.
        """
        local = self._local(moment)
        # Within a repeated hour, the walk must include the other pass through that hour.
        offsets = [local.replace(fold=fold).utcoffset() or timedelta() for fold in (0, 1)]
        offset = max(offsets) if reverse else min(offsets)
        start = local.astimezone(UTC).replace(tzinfo=None) + offset
        is_fixed = self.is_fixed
        for wall in CronSim(self._fields, start, reverse=reverse):
            if abs(wall.year - start.year) > _MAX_SEARCH_YEARS:
                return
            times = self._first_moment_from(wall) if is_fixed else self._moments(wall)
            if times:
                yield times

    def _first_moment_from(self, wall: datetime) -> list[Timestamp]:
        """Return the first moment at which the wall clock shows this time or a later one."""
        while not (times := self._moments(wall)):
            wall += timedelta(minutes=1)
        return times[:1]

    def _moments(self, wall: datetime) -> list[Timestamp]:
        """Return the moments at which the wall clock shows this time: none, one or two."""
        candidates = {_timestamp(wall.replace(tzinfo=self._zone, fold=fold)) for fold in (0, 1)}
        return sorted(at for at in candidates if self._local(at).replace(tzinfo=None) == wall)

    def told(self, moment: Timestamp) -> str:
        """Format a time in the schedule's time zone."""
        return f"{self._local(moment):%Y-%m-%d %H:%M %Z}"

    @property
    def is_fixed(self) -> bool:
        """Whether the minutes and hours are named, so that daylight saving skips no run."""
        minute_and_hour = self._fields.split()[:2]
        return not any(field.startswith("*") for field in minute_and_hour)

    @property
    def _fields(self) -> str:
        return _SHORTHANDS.get(self.expression.lower(), self.expression)

    @property
    def _zone(self) -> tzinfo:
        return UTC if self.zone == "UTC" else zoneinfo.ZoneInfo(self.zone)

    def _local(self, moment: Timestamp) -> datetime:
        return datetime.fromtimestamp(moment // _SECOND, self._zone)


@lru_cache(maxsize=16)
def _cached_last_due(schedule: Schedule, moment: Timestamp) -> Timestamp:
    """Cache the result, because the leader asks for all slots at once, and most share a schedule."""
    return schedule._find_last_due(moment)  # noqa: SLF001 - a part of that class


def _timestamp(moment: datetime) -> Timestamp:
    return int(moment.timestamp()) * _SECOND


@lru_cache(maxsize=1024)
def read_schedule(expression: str, zone: str) -> Schedule:
    """Parse a cron expression and a time zone.

    Raises InvalidArgumentError, which says what is wrong.
    """
    if len(expression) > _MAX_CHARACTERS:
        raise InvalidArgumentError(
            f"a schedule has at most {_MAX_CHARACTERS} characters: write ranges, as in 8-17"
        )
    schedule = Schedule(" ".join(expression.split()), zone or "UTC")
    if len(schedule._fields.split()) != _FIELD_COUNT:
        raise InvalidArgumentError(
            f"schedule {expression!r}: write minute, hour, day of the month, month and day of the week, "
            "as in `0 3 * * *`, or one of " + ", ".join(sorted(_SHORTHANDS))
        )
    try:
        comes_due = schedule.next_after(0) is not None
    except CronSimError as error:
        raise InvalidArgumentError(
            f"schedule {expression!r}: {error}. Write a minute (0-59), an hour (0-23), "
            "a day that the month has, a month (1-12) and a day of the week (0-7)"
        ) from error
    except (zoneinfo.ZoneInfoNotFoundError, ValueError, OSError) as error:
        raise InvalidArgumentError(
            f"time zone {zone!r} is not known: write it as in Europe/Berlin"
        ) from error
    if not comes_due:
        raise InvalidArgumentError(
            f"schedule {expression!r} never comes due: no date matches its day, month and day of "
            "the week. Change one of them"
        )
    return schedule


def is_known_zone(zone: str) -> bool:
    """Whether this host has the rules of a time zone."""
    try:
        read_schedule("@daily", zone)
    except InvalidArgumentError:
        return False
    return True


def unknown_zone_problem(zone: str, effect: str) -> str:
    """Return the message for a leader that does not know a service's time zone."""
    return (
        f"the leader does not know the time zone {zone!r}, so {effect}: "
        "update tzdata on the managers, or set another --time-zone"
    )


def check_zone(zone: str) -> None:
    """Raise InvalidArgumentError for an unknown zone, or a name such as `localtime` or `right/UTC`.

    Only some hosts have such names, and with different meanings.  IANA's names begin with a capital
    letter.
    """
    read_schedule("@daily", zone)
    if zone[:1].islower():
        raise InvalidArgumentError(
            f"time zone {zone!r} is not a name that all nodes know: write it as in Europe/Berlin"
        )


def is_scheduled(labels: Mapping[str, str]) -> bool:
    """Whether a job has a valid schedule, even in a time zone that this host lacks."""
    return schedule_of({SCHEDULE: labels.get(SCHEDULE, "")}) is not None


def schedule_of(labels: Mapping[str, str]) -> Schedule | None:
    """Return a job's schedule, or None if it is absent, invalid, or in an unknown time zone."""
    if not labels.get(SCHEDULE):
        return None
    try:
        return read_schedule(labels[SCHEDULE], labels.get(TIME_ZONE, ""))
    except InvalidArgumentError:
        return None  # it was stored unchecked, or by a host that knows the zone


def backup_schedule(labels: Mapping[str, str], label: str) -> Schedule | None:
    """Return the schedule of a service's backups, trial restores or image checks, or None.

    On a host that lacks the time zone, the schedule uses UTC.  A backup at the wrong hour is better
    than none.
    """
    zone = labels.get(TIME_ZONE, "")
    return schedule_of(
        {SCHEDULE: value(labels, label) or "", TIME_ZONE: zone if is_known_zone(zone) else ""}
    )


def skips_runs(labels: Mapping[str, str]) -> bool:
    """Whether a due run is skipped while an earlier one is active."""
    return labels.get(CONCURRENCY) not in ("replace", "allow")


def overlaps_runs(labels: Mapping[str, str]) -> bool:
    """Whether the tasks of earlier runs continue beside a new run."""
    return labels.get(CONCURRENCY) == "allow"


def catches_up(labels: Mapping[str, str]) -> bool:
    """Whether a missed run still starts, however late."""
    return labels.get(CATCH_UP) == "yes"


def check_comes_due(schedule: Schedule) -> None:
    """Raise InvalidArgumentError if the zone's present rules skip all its times."""
    if not schedule.is_fixed and schedule.next_after(_PRESENT_RULES) is None:
        raise InvalidArgumentError(
            f"schedule {schedule.expression!r} never comes due: daylight saving time skips all "
            f"its times in {schedule.zone}. Choose another hour"
        )


def check_schedule(labels: Mapping[str, str], *, is_job: bool) -> None:
    """Raise InvalidArgumentError if a schedule label is invalid."""
    if labels.get(SCHEDULE):
        if not is_job:
            raise InvalidArgumentError(
                "a schedule is for jobs: add --mode replicated-job or global-job"
            )
        check_comes_due(read_schedule(labels[SCHEDULE], labels.get(TIME_ZONE, "")))
    _check_maintenance_schedules(labels)
    if any(map(labels.get, (SCHEDULE, TIMETABLE, BACKUP, FOLLOW_IMAGE))):
        check_zone(labels.get(TIME_ZONE, ""))
    # These labels need a schedule.  The time zone may also serve one of three other settings.
    zone_has_other_use = TIMETABLE in labels or BACKUP in labels or FOLLOW_IMAGE in labels
    for name in (TIME_ZONE, CONCURRENCY, CATCH_UP):
        if name == TIME_ZONE and zone_has_other_use:
            continue
        if labels.get(name) and not labels.get(SCHEDULE):
            raise InvalidArgumentError(
                f"label {name} needs a schedule: remove it, or add label {SCHEDULE}"
            )


def _check_maintenance_schedules(labels: Mapping[str, str]) -> None:
    for name in (BACKUP, BACKUP_TRIAL, FOLLOW_IMAGE):
        if labels.get(name) in ("no", "off", "false", "none"):
            advice = "write never" if name == BACKUP_TRIAL else "remove the label"
            raise InvalidArgumentError(f"label {name}: to turn it off, {advice}")
        is_turned_off = name == BACKUP_TRIAL and labels.get(name) == "never"
        if labels.get(name) and not is_turned_off:
            check_comes_due(read_schedule(labels[name], labels.get(TIME_ZONE, "")))
