"""A canary is taken back if it is worse than the old tasks, and not because of chance."""

from random import Random

import pytest

from swarmd.model.service import Figures
from swarmd.ports.proxy import Sample
from swarmd.routes.samples import Growth
from swarmd.routes.verdict import Verdict, judge, plus

OPEN, LITTLE, PROMOTE, ABORT = Verdict


def some(requests: int, errors: int = 0, *times: int) -> Figures:
    return Figures(requests=requests, errors=errors, times=times or (requests,))


@pytest.mark.parametrize(
    ("new", "old", "early", "due"),
    [
        (some(0), some(0), OPEN, LITTLE),
        (some(99), some(900), OPEN, LITTLE),
        (some(900), some(19), OPEN, LITTLE),
        (some(19, 19), some(900), OPEN, LITTLE),
        (some(100), some(900), OPEN, PROMOTE),
        (some(100), some(20), OPEN, PROMOTE),
        (some(130, 1), some(20), OPEN, PROMOTE),
        # Doubt is no success, and more requests end it either way.
        (some(130, 24), some(21), OPEN, LITTLE),
        (some(130, 24), some(130), OPEN, ABORT),
        (some(400, 8), some(21), OPEN, LITTLE),
        (some(130, 13), some(21, 2), OPEN, LITTLE),
        (some(100, 4), some(9000), OPEN, LITTLE),
        (some(400, 4), some(9000), OPEN, PROMOTE),
        (some(100, 0, 70, 0, 30), some(20), OPEN, LITTLE),
        (some(10_000, 50), some(90_000), OPEN, PROMOTE),
        (some(20, 20), some(20), ABORT, ABORT),
        (some(40, 20), some(400), ABORT, ABORT),
        (some(200, 8), some(2000), OPEN, ABORT),
        (some(1000, 300), some(9000, 2700), OPEN, PROMOTE),
        (some(1000, 1000), some(9000, 9000), OPEN, LITTLE),
        (some(1000), some(9000, 9000), OPEN, PROMOTE),
        # Up to 50 ms nothing is slow, and one class more may be a matter of a millisecond.
        (some(100, 0, 0, 100), some(900), OPEN, PROMOTE),
        (some(100, 0, 0, 0, 0, 100), some(900, 0, 0, 0, 900), OPEN, PROMOTE),
        (some(100, 0, 0, 0, 100), some(900), ABORT, ABORT),
        (some(1000, 0, 950, 0, 0, 50), some(9000), OPEN, PROMOTE),
        (some(1000, 0, 0, 0, 0, 700, 300), some(9000, 0, 6000, 0, 0, 0, 3000), ABORT, ABORT),
    ],
)
def test_the_verdict_follows_from_the_figures(
    new: Figures, old: Figures, early: Verdict, due: Verdict
):
    assert [judge(new, old, is_due=is_due)[0] for is_due in (False, True)] == [early, due]


@pytest.mark.parametrize("rate", [0.001, 0.02, 0.3])
def test_a_hundred_looks_abort_no_canary_that_is_like_the_old_tasks(rate: float):
    chance = Random(rate)
    for _ in range(20):
        new = old = 0
        for look in range(1, 101):
            new += sum(chance.random() < rate for _ in range(3))
            old += sum(chance.random() < rate for _ in range(27))
            verdict, text = judge(some(3 * look, new), some(27 * look, old), is_due=look == 100)
            assert verdict is not ABORT, text


def test_the_grounds_name_the_figures():
    assert judge(some(40, 20, 0, 0, 40), some(400), is_due=False)[1] == (
        "the canaries failed more often (canaries: 20 of 40 requests failed, 90% took up to "
        "100 ms; old tasks: 0 of 400 requests failed, 90% took up to 25 ms)"
    )


def test_only_what_a_counter_adds_for_the_same_task_counts():
    growth = Growth("web")

    def grown(**nodes: tuple[str, str, int]) -> dict[str, int]:
        readings = {
            node: [Sample(service_id="web", slot=s, address=a, requests=n, errors=0, times=())]
            for node, (s, a, n) in nodes.items()
        }
        return {a: one.requests for a, one in growth.since_last(readings).items() if one.requests}

    assert grown(one=("s0", "a", 500), two=("s0", "a", 70)) == {}
    assert grown(one=("s0", "a", 510)) == {"a": 10}
    assert grown(one=("s0", "a", 511), two=("s0", "a", 75)) == {"a": 6}
    assert grown(one=("s0", "b", 600), two=("s0", "a", 3)) == {}, "another task; a new process"
    assert grown(one=("s0", "b", 602), two=("s0", "a", 4)) == {"b": 2, "a": 1}


@pytest.mark.parametrize(
    ("new", "old", "verdict"),
    [(200, 10, Verdict.ABORT), (150, 10, Verdict.PROMOTE), (200, 170, Verdict.PROMOTE)],
)
def test_4xx_count_only_if_nearly_all_answers_turn_into_them(new: int, old: int, verdict: Verdict):
    sides = (Figures(requests=200, client_errors=count) for count in (new, old))
    assert judge(*sides, is_due=True)[0] is verdict


def test_a_canary_that_is_in_doubt_or_asks_for_a_login_says_what_it_waits_for():
    text = judge(some(130, 24), some(21), is_due=True)[1]
    assert "may fail more often" in text
    assert "waits for more" in text
    locked = Figures(requests=200, client_errors=200)
    verdict, text = judge(locked, some(200), is_due=True, may_be_login=True)
    assert (verdict, "new login" in text, "promote" in text) == (LITTLE, True, True)
    assert judge(locked, Figures(requests=20, client_errors=12), is_due=True)[0] is LITTLE


@pytest.mark.parametrize("rate", [0.001, 0.02, 0.3])
def test_a_canary_that_is_like_the_old_tasks_is_promoted_in_the_end(rate: float):
    chance = Random(rate)
    for _ in range(20):
        new = old = some(0)
        while (verdict := judge(new, old, is_due=True)[0]) is LITTLE and new.requests < 5000:
            new, old = (
                plus(side, some(50, sum(chance.random() < rate for _ in range(50))))
                for side in (new, old)
            )
        assert verdict is PROMOTE
