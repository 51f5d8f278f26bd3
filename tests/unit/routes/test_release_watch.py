"""The verdict on an ordinary update, from readings that are three seconds apart."""

from random import Random

import pytest

from swarmd.model.service import AnswerCheck, CheckState, Figures
from swarmd.model.spec import SECOND
from swarmd.ports.traffic import Tally
from swarmd.routes.release_watch import Reading, ReleaseWatch, is_scan, is_silence_usual
from swarmd.routes.windows import Summary

NONE = Tally()
GOOD = Tally(requests=12)
BAD = Tally(requests=12, errors=12)
REFUSED = Tally(requests=12, errors=12, unreachable=12)
REJECTED = Tally(requests=12, client_errors=12)
LOCKED = Tally(requests=12, client_errors=12, unauthorized=12)
#: The states of a version that fails for a minute.
FAILS = "d" * 19 + "f"
ONE = Tally(requests=1)
ONE_BAD = Tally(requests=1, errors=1)


def read(count: int, new: Tally, old: Tally | None = None, **options: bool) -> list[Reading]:
    return [Reading(3 * SECOND, new, old or NONE, old is not None, **options)] * count


def judge(readings: list[Reading], usual: int = 240, errors: int = 0, monitor_s: int = 0) -> str:
    """The first letter of the state after each reading."""
    check = AnswerCheck(state=CheckState.AWAITED, baseline=Figures(requests=usual, errors=errors))
    watch = ReleaseWatch(check, monitor_s * SECOND)
    states = ""
    for reading in readings:
        watch.add(reading)
        states += watch.check.state[0]
    return states


CASES = {
    "good": (read(2, GOOD), "pp"),
    "one error": (read(1, Tally(requests=12, errors=1)), "p"),
    "the traffic has ceased": (read(3, NONE), "aap"),
    "bad beside old tasks": (read(20, BAD, GOOD), FAILS),
    "bad after the old tasks": (read(20, BAD), FAILS),
    "bad in part": (read(20, Tally(requests=12, errors=4)), FAILS),
    "bad later, beside old tasks": (read(1, GOOD, GOOD) + read(20, BAD, GOOD), "p" + FAILS),
    "only 404": (read(20, Tally(requests=12, client_errors=12)), FAILS),
    "many 404": (read(2, Tally(requests=12, client_errors=9)), "pp"),
    "a scanner": (read(60, Tally(requests=512, client_errors=500)), "d" * 59 + "p"),
    "only a scanner": (read(60, REJECTED, is_scanned=True), "d" * 59 + "p"),
    "bad beside a scanner": (read(20, BAD, is_scanned=True), FAILS),
    "a sticky client": (read(60, BAD, GOOD, is_sticky_clients_fault=True), "d" * 59 + "p"),
    "a client that only new tasks fail": (read(20, BAD, GOOD, is_excused=True), FAILS),
    "long polls": (read(50, Tally(started=3), may_be_silent=True), "a" * 6 + "p" * 44),
    "long polls that fail": (read(20, BAD, may_be_silent=True), FAILS),
    "warms up": (read(19, BAD) + read(1, GOOD), "d" * 19 + "p"),
    "a new login": (read(30, LOCKED), "p" * 30),
    "a new login beside old tasks": (read(30, LOCKED, GOOD), "p" * 30),
    "a new login that a reading has no sample of": (read(1, REJECTED) + read(1, LOCKED), "dp"),
    "listens late": (read(19, REFUSED) + read(1, GOOD), "d" * 19 + "p"),
    "never listens": (read(20, REFUSED), "d" * 19 + "f"),
    "hangs": (read(40, Tally(started=3)), "d" * 39 + "f"),
    "an outage before": ([Reading(0, NONE, BAD), *read(9, BAD)], "a" + "p" * 9),
    "an outage meanwhile": (read(3, BAD, BAD) + read(9, BAD), "p" * 12),
    "an outage afterwards": (read(1, GOOD) + read(9, BAD), "p" * 10),
    "a neighbour restarts": (
        read(9, BAD, is_excused=True) + read(3, BAD) + read(1, GOOD),
        "d" * 12 + "p",
    ),
    "bad after its restart": (read(9, BAD, is_excused=True) + read(20, BAD), "d" * 9 + FAILS),
    "recovers": (read(20, BAD) + read(10, GOOD), "d" * 19 + "f" * 10 + "p"),
    "its clients give up": (read(20, BAD) + read(99, NONE), "d" * 19 + "f" * 100),
}


@pytest.mark.parametrize("name", CASES)
def test_verdict(name: str):
    readings, states = CASES[name]
    assert judge(readings) == states


def test_the_monitor_period_allows_a_longer_warm_up():
    assert judge(read(30, BAD), monitor_s=90) == "d" * 29 + "f"


def test_without_earlier_traffic_only_a_version_that_fails_nearly_all_of_a_sample_fails():
    assert judge(read(20, BAD), usual=0) == FAILS
    assert judge((read(1, ONE_BAD) + read(2, NONE)) * 10, usual=0) == "d" * 27 + "fff"
    assert judge(read(4, BAD) + read(1, GOOD), usual=0) == "ddddp"
    assert judge(read(2, Tally(requests=12, errors=6)), usual=0) == "pp"
    assert judge(read(2, REJECTED), usual=0) == "pp"
    assert judge(read(9, BAD, is_excused=True), usual=0) == "d" * 9
    assert judge([Reading(0, NONE, BAD), *read(9, BAD)], usual=0) == "a" + "p" * 9


def test_ten_requests_a_minute_are_enough():
    assert judge((read(1, NONE) + read(1, ONE)) * 4, usual=10) == "aaaaaapp"
    states = judge((read(1, NONE) + read(1, ONE_BAD)) * 12, usual=10)
    assert (states[-1], "p" in states) == ("f", False)
    shared = read(1, ONE_BAD, NONE) + (read(1, NONE, NONE) + read(1, NONE, ONE)) * 3
    states = judge((shared + read(1, NONE, NONE)) * 6, usual=10)
    assert (states[-1], "p" in states) == ("f", False)


@pytest.mark.slow
@pytest.mark.parametrize("rate", [0.02, 0.1, 0.4])
def test_chance_condemns_no_release(rate: float):
    chance = Random(1)

    def draw(count: int) -> Tally:
        return Tally(requests=count, errors=sum(chance.random() < rate for _ in range(count)))

    for run in range(100):
        readings = [read(1, draw(3), draw(3) if run % 2 else None)[0] for _ in range(40)]
        assert "f" not in judge(readings, usual=60, errors=draw(60).errors)


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        ({1: GOOD}, {2: REJECTED, 3: REJECTED}, True),
        ({1: GOOD, 2: REJECTED + ONE}, {2: REJECTED}, True),
        ({1: GOOD}, {1: Tally(requests=8, client_errors=1), 2: REJECTED}, True),
        ({1: GOOD}, {1: REJECTED, 2: REJECTED}, False),
        ({1: GOOD}, dict.fromkeys(range(2, 7), REJECTED), False),
        ({}, {2: REJECTED}, False),
    ],
)
def test_4xx_are_a_scan_if_only_a_few_strangers_get_them(
    before: dict[int, Tally], after: dict[int, Tally], expected: bool
):
    assert is_scan([(0, Summary(clients=before))], [(1, Summary(clients=after))]) is expected


@pytest.mark.parametrize(
    ("quick", "slow", "timeout_s", "expected"),
    [(0, 9, 600, True), (0, 0, 600, True), (9, 1, 600, False), (0, 9, 60, False)],
)
def test_silence_needs_a_long_timeout_and_few_quick_answers(
    quick: int, slow: int, timeout_s: int, expected: bool
):
    assert is_silence_usual(Tally(times=(quick, *[0] * 11, slow)), timeout_s) is expected
