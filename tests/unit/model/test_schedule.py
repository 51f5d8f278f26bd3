"""When runs are due, through changes to summer time and back."""

from datetime import datetime
from zoneinfo import ZoneInfo

import pytest

from swarmd.errors import InvalidArgumentError
from swarmd.model.scheduling.schedule import check_schedule, read_schedule
from swarmd.model.settings import check_settings


def due(expression: str, zone: str, since: str, count: int) -> list[str]:
    schedule = read_schedule(expression, zone)
    moment = int(datetime.fromisoformat(since).replace(tzinfo=ZoneInfo(zone)).timestamp()) * 10**9
    found = []
    for _ in range(count):
        moment = schedule.next_after(moment)
        assert moment is not None
        found.append(schedule.told(moment))
    return found


def test_a_time_that_summer_time_leaves_out_or_repeats_comes_once() -> None:
    nightly = ("30 2 * * *", "Europe/Berlin")
    assert due(*nightly, "2026-03-28 12:00", 2) == [
        "2026-03-29 03:00 CEST",
        "2026-03-30 02:30 CEST",
    ]
    assert due(*nightly, "2026-10-24 12:00", 2) == ["2026-10-25 02:30 CEST", "2026-10-26 02:30 CET"]


@pytest.mark.parametrize(
    ("zone", "change"),
    [
        ("Europe/Berlin", "2026-03-29T01:00Z"),
        ("Europe/Berlin", "2026-10-25T01:00Z"),
        ("Australia/Lord_Howe", "2025-04-05T15:00Z"),  # by half an hour
        ("Australia/Lord_Howe", "2025-10-04T15:30Z"),
        ("Pacific/Chatham", "2025-04-05T14:00Z"),  # at a quarter to the hour
        ("Pacific/Chatham", "2025-09-27T14:00Z"),
        ("America/Nuuk", "2025-03-30T01:00Z"),  # Saturday has no last hour
    ],
)
def test_a_schedule_with_stars_follows_the_wall_clock(zone: str, change: str) -> None:
    middle = int(datetime.fromisoformat(change).timestamp())
    clock = {
        at * 10**9: datetime.fromtimestamp(at, ZoneInfo(zone))
        for at in range(middle - 8 * 86400, middle + 8 * 86400, 900)
    }
    for expression, times in {
        "0 */2 * * *": [at for at, wall in clock.items() if not (wall.minute or wall.hour % 2)],
        "*/15 2 * * *": [at for at, wall in clock.items() if wall.hour == 2],
        "*/15 * * * 6": [at for at, wall in clock.items() if wall.isoweekday() == 6],
    }.items():
        schedule = read_schedule(expression, zone)
        for now in range((middle - 7200) * 10**9, (middle + 7200) * 10**9, 450 * 10**9):
            assert schedule.next_after(now) == min(at for at in times if at > now)
            assert schedule.last_due(now) == max(at for at in times if at <= now)


def test_a_timetable_passes_a_skipped_or_repeated_time_once() -> None:
    schedule = read_schedule("30 2 * * *", "Europe/Berlin")
    for now, last in {
        "2026-03-29T00:59:59Z": "2026-03-28 02:30 CET",
        "2026-03-29T01:00:00Z": "2026-03-29 03:00 CEST",
        "2026-10-25T01:10:00Z": "2026-10-25 02:30 CEST",
        "2026-10-25T01:40:00Z": "2026-10-25 02:30 CEST",
    }.items():
        moment = int(datetime.fromisoformat(now).timestamp()) * 10**9
        assert schedule.told(schedule.last_due(moment)) == last


def test_the_search_ends_if_summer_time_skips_every_run() -> None:
    schedule = read_schedule("*/30 2 * 3 0L", "Europe/Berlin")
    assert schedule.next_after(1_800_000_000 * 10**9) is None


def test_words_stand_for_what_many_mean() -> None:
    assert due("@Weekly", "UTC", "2026-12-22 12:00", 1) == ["2026-12-27 00:00 UTC"]


def _check(labels: dict[str, str]) -> None:
    check_settings(labels)
    check_schedule(labels, is_job=True)


@pytest.mark.parametrize(
    ("labels", "words"),
    [
        ({"schedule": "61 * * * *"}, "Bad minute"),
        ({"schedule": "0 3 * *"}, r"as in `0 3 \* \* \*`"),
        ({"schedule": "0 0 31 2 *"}, "day-of-month"),
        ({"schedule": "@daily", "time-zone": "Mars"}, "as in Europe/Berlin"),
        ({"schedule": "@daily", "concurrency": "queue"}, "write forbid, replace or allow"),
        ({"schedule": "@daily", "time-zone": "localtime"}, "as in Europe/Berlin"),
        ({"timetable": "@daily=1", "time-zone": "right/UTC"}, "as in Europe/Berlin"),
        ({"time-zone": "UTC"}, "needs a schedule"),
    ],
)
def test_what_means_nothing_is_refused(labels: dict[str, str], words: str) -> None:
    named = {f"swarmd.{name}": value for name, value in labels.items()}
    with pytest.raises(InvalidArgumentError, match=words):
        _check(named)


def test_a_service_that_runs_on_has_no_schedule() -> None:
    with pytest.raises(InvalidArgumentError, match="replicated-job"):
        check_schedule({"swarmd.schedule": "@daily"}, is_job=False)
