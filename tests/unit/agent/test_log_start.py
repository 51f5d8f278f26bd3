"""Where a read begins: `tail` cuts only what was written before the request."""

import pytest

from swarmd.agent.log_start import LogStart, TaskContainer, choose_start
from swarmd.model.assignment import LogOptions
from swarmd.model.spec import SECOND

ASKED_AT = 100 * SECOND
SINCE_THE_REQUEST = LogStart(since="100.000000000")


def choose(
    *, started: int = 10, now: int = 100, resume_at: int | None = None, **options: object
) -> LogStart:
    return choose_start(
        LogOptions(**{"follow": True, **options}),
        TaskContainer(id="c", started_at=started * SECOND),
        resume_at=resume_at,
        asked_at=ASKED_AT,
        now=now * SECOND,
    )


@pytest.mark.parametrize(
    ("facts", "start"),
    [
        ({"tail": "2", "since": "5"}, LogStart(tail="2", since="5")),
        ({"tail": "2", "follow": False, "started": 105, "now": 110}, LogStart(tail="2")),
        ({"tail": "0", "started": 100}, LogStart()),
        ({"tail": "2", "since": "5", "started": 105, "now": 110}, LogStart(since="5")),
        ({"tail": "all", "now": 110}, LogStart()),
        ({"tail": "0", "now": 110}, SINCE_THE_REQUEST),
        ({"tail": "0", "since": "105", "now": 110}, LogStart(since="105")),
        ({"tail": "0", "since": "9" * 5000, "now": 110}, LogStart(since="9" * 5000)),
        ({"tail": "2", "since": "5", "resume_at": 7 * SECOND + 1}, LogStart(since="7.000000001")),
    ],
)
def test_the_start(facts: dict[str, object], start: LogStart) -> None:
    assert choose(**facts) == start


def test_a_late_tail_holds_only_if_it_reaches_back_before_the_request() -> None:
    start = choose(tail="2", now=110)
    assert start.tail == "2"
    assert start.revise(ASKED_AT - 1) is None
    assert start.revise(ASKED_AT + 1) == SINCE_THE_REQUEST
