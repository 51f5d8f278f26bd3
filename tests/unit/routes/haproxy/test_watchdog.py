"""Which silent proxy counts as hung."""

from collections.abc import Callable

import pytest

from swarmd.routes.haproxy import watchdog
from swarmd.routes.haproxy.watchdog import Activity, Silence

CASES = {
    "deadlocked": (lambda _: Activity(), 3),
    "stopped": (lambda _: Activity(is_stopped=True), 3),
    "only its master is stopped": (lambda n: Activity(is_stopped=True, context_switches=n), 3),
    "a question wakes its master": (lambda n: Activity(is_runnable=n % 2 == 0), 3),
    "busy, then deadlocked": (lambda n: Activity(context_switches=min(n, 10)), 12),
    "busy": (lambda n: Activity(context_switches=n), 200),
    "starved or loading": (lambda _: Activity(is_runnable=True), 200),
    "paging slowly": (lambda n: Activity(context_switches=n // 2), 200),
}


@pytest.mark.parametrize(("activity_at", "checks"), CASES.values(), ids=CASES)
def test_checks_until_it_is_given_up(activity_at: Callable[[int], Activity], checks: int) -> None:
    silence = Silence()
    for number in range(1, checks + 1):
        assert not silence.is_hung
        silence.record(activity_at(number))
    assert silence.is_hung


@pytest.mark.parametrize(("state", "is_busy"), [("R", True), ("D", True), ("S", False)])
def test_waiting_for_swap_is_work(monkeypatch: pytest.MonkeyPatch, state: str, is_busy: bool):
    monkeypatch.setattr(watchdog, "find_processes", lambda _: {2: 1})
    monkeypatch.setattr(watchdog, "_read_threads", lambda _: [{"State": state}])
    assert watchdog.read_activity("haproxy.cfg") == Activity(is_runnable=is_busy)
