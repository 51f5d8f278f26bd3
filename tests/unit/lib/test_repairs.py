"""What a node says of what it keeps right."""

import logging

import pytest

from swarmd.lib.repairs import TOLD_S, Kept, Pace, Repair, Repairs


def test_repairs_are_told_the_newest_first_until_they_are_old() -> None:
    repairs = Repairs()
    repairs.repaired(["routes", "rules"], 10.0)
    repairs.repaired(["routes"], 20.0)
    assert repairs.kept(25.0).repairs == (Repair("routes", 5.0, 2), Repair("rules", 15.0))
    assert repairs.kept(10.0 + TOLD_S).repairs == (Repair("routes", TOLD_S - 10, 2),)


def test_what_somebody_undoes_again_and_again_is_logged_once(
    caplog: pytest.LogCaptureFixture,
) -> None:
    repairs = Repairs()
    for now in range(10):
        repairs.repaired(["routes"], float(now))
    assert [r.levelno for r in caplog.records].count(logging.WARNING) == 1


def test_a_failure_is_told_until_the_next_look_that_has_none() -> None:
    repairs = Repairs()
    repairs.ended("ports", "nft: not permitted")
    repairs.ended("networks")
    assert repairs.kept(0.0) == Kept(failures=("nft: not permitted",))
    repairs.ended("ports")
    assert repairs.kept(0.0) == Kept()


def test_a_few_slow_checks_on_a_busy_host_do_not_delay_the_next():
    pace = Pace(5.0)
    assert {pace.pause_after(took_s) for took_s in (0.6, 0.02, 60.0, 0.5, 0.5, 0.03)} == {5.0}


def test_checks_that_are_always_slow_run_less_often_until_one_is_quick():
    pace = Pace(5.0)
    assert [pace.pause_after(1.0) for _ in range(6)] == [5.0, 5.0, 5.0, 5.0, 50.0, 50.0]
    assert pace.pause_after(0.01) == 5.0


def test_only_a_repeated_failure_becomes_a_warning_and_none_is_said_twice() -> None:
    repairs = Repairs()
    known = ["WARNING: no VXLAN"]
    for expected in ((), ("WARNING: no NAT",)):
        repairs.ended("ports", "no NAT")
        repairs.ended("networks", "no VXLAN")
        assert repairs.warnings(known) == (*known, *expected)
    repairs.ended("ports")
    repairs.ended("ports", "no NAT")
    assert repairs.warnings(known) == tuple(known)
