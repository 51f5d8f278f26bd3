"""The requests that `swarmd history` makes, and the flags that it refuses."""

import json

import pytest

from tests.unit.cli.canned import Answer
from tests.unit.cli.conftest import Cli

TIME = "2026-01-02T03:04:05Z"


def page(number: int, *, has_more: bool) -> Answer:
    event = {"Number": number, "Time": TIME, "Principal": "control", "Reason": None, "Fields": []}
    event |= {"Kind": "task", "ID": "t1", "Name": "web.1", "Text": "failed: \x1b[2J"}
    return Answer({"Events": [event], "HasMore": has_more, "Since": TIME, "TasksSince": TIME})


def test_all_pages_of_the_last_days_are_joined(cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("swarmd.cli.flags.parse.utc_now", lambda: 3 * 86_400)
    cli.answers({"GET /swarmd/history": [page(9, has_more=True), page(4, has_more=False)]})
    found = json.loads(cli("history", "--since", "2d", "-n", "all", "--json", "web").out)
    assert [event["Number"] for event in found["Events"]] == [4, 9]
    first = {"object": "web", "since": "86400.000000000", "limit": "1000"}
    assert cli.canned.queries("GET /swarmd/history") == [first, {**first, "before": "9"}]


def test_an_error_of_a_task_cannot_control_the_terminal(cli: Cli) -> None:
    cli.answers({"GET /swarmd/history": page(1, has_more=False)})
    assert "[2J" in (out := cli("history").out)
    assert "\x1b" not in out


@pytest.mark.parametrize("flags", ["--at noon", "--at 1h --since 2h", "--tail 0", "--tail x"])
def test_a_bad_flag_is_named(cli: Cli, flags: str) -> None:
    ran = cli("history", *flags.split())
    assert (ran.code, cli.canned.asked) == (1, [])
    assert flags.split(maxsplit=1)[0] in ran.err
