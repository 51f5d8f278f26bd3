"""A round of the control loop is bounded by time."""

import pytest

from swarmd.dispatcher.control.pace import FEWEST_TASKS, MOST_TASKS, ROUND_S, choose_limit


def run_rounds(task_s, limit=FEWEST_TASKS):
    """Return the sizes of ten full rounds."""
    sizes = []
    for _ in range(10):
        sizes.append(limit)
        limit = choose_limit(limit, limit, limit * task_s)
    return sizes


@pytest.mark.parametrize("task_s", [0, 1e-6])
def test_a_fast_host_soon_has_the_largest_rounds(task_s):
    assert run_rounds(task_s)[5] == MOST_TASKS


@pytest.mark.parametrize("task_s", [1e-4, 4e-4, 1e-3])
def test_rounds_fill_their_time_and_never_exceed_it(task_s):
    assert max(run_rounds(task_s)) * task_s == pytest.approx(ROUND_S, abs=task_s)


def test_one_slow_round_is_enough_and_work_still_goes_on():
    assert run_rounds(0.02, MOST_TASKS)[1:] == [FEWEST_TASKS] * 9


def test_a_round_without_a_service_sets_no_invalid_limit():
    assert choose_limit(64, 0, 0.001) == FEWEST_TASKS
