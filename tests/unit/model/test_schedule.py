"""When runs are due, through changes to summer time and back."""

from datetime import datetime
from zoneinfo import ZoneInfo

import pytest

from swarmd.errors import InvalidArgumentError
from swarmd.model.schedule import check_schedule, read_schedule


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


def test_words_stand_for_what_many_mean() -> None:
    assert due("@Weekly", "UTC", "2026-12-22 12:00", 1) == ["2026-12-27 00:00 UTC"]


@pytest.mark.parametrize(
    ("labels", "words"),
    [
        ({"schedule": "61 * * * *"}, "Bad minute"),
        ({"schedule": "0 3 * *"}, r"as in `0 3 \* \* \*`"),
        ({"schedule": "0 0 31 2 *"}, "day-of-month"),
        ({"schedule": "@daily", "time-zone": "Mars"}, "as in Europe/Berlin"),
        ({"schedule": "@daily", "concurrency": "queue"}, "write forbid, replace or allow"),
        ({"time-zone": "UTC"}, "needs a schedule"),
    ],
)
def test_what_means_nothing_is_refused(labels: dict[str, str], words: str) -> None:
    named = {f"swarmd.{name}": value for name, value in labels.items()}
    with pytest.raises(InvalidArgumentError, match=words):
        check_schedule(named, is_job=True)


def test_a_service_that_runs_on_has_no_schedule() -> None:
    with pytest.raises(InvalidArgumentError, match="replicated-job"):
        check_schedule({"swarmd.schedule": "@daily"}, is_job=False)
