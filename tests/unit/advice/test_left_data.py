"""A database of `service create` keeps its rows, or `status` says where they are."""

import json

import pytest

from tests.advice import find_commands
from tests.unit.advice.conftest import DATA, ROW

pytestmark = pytest.mark.slow

ACTIVATE = "swarmd node update --availability active h2"
DRAIN = "swarmd node update --availability drain h2"


@pytest.fixture(autouse=True)
def _create_a_plain_service(site):
    site.form(1, flags="--constraint node.hostname==h2")
    run(site, "swarmd node update --label-rm swarmd.home.db.1 h2")
    run(site, "swarmd service update -d --constraint-rm node.hostname==h2 db")
    site.user.wait(10)


def run(site, command):
    return site.user.ok(site.swarm.first, command)


def list_problems(site):
    problems = json.loads(site.user.run(site.swarm.first, "swarmd status --json").out)
    return [problem for problem in problems if problem["Kind"] == "lost-data"]


def has_row(site):
    (host,) = site.find_hosts()
    return ROW in host.engine.directories[DATA]


def wait_for_problem(site):
    site.user.wait(30)
    (problem,) = list_problems(site)
    assert problem["Title"] == "db.1 runs without the data that it left on h2"
    assert not has_row(site)
    return problem["Cause"]


@pytest.mark.parametrize("is_vacated", [False, True])
def test_it_waits_for_a_restart_of_its_engine(site, is_vacated):
    host = site.swarm.second
    if is_vacated:
        site.swarm.loop.run_until_complete(host.daemon.vacate(is_engine_only=True))
    site.swarm.loop.call_soon(lambda: host.engine.stop(containers_die=True))
    site.user.wait(120)
    assert "waiting for h2 to return" in run(site, "swarmd service ps --no-trunc db")
    site.swarm.loop.call_soon(host.engine.start)
    site.user.wait(10)
    site.check(site.swarm.first, 1)
    assert "Nothing is wrong" in run(site, "swarmd status")


def test_it_waits_for_a_reboot(site):
    host = site.swarm.second
    site.swarm.loop.run_until_complete(host.daemon.vacate(is_engine_only=False))
    site.swarm.loop.run_until_complete(host.daemon.prepare_stop())
    site.stop(host, power=True)
    site.user.wait(240)
    site.start(host)
    site.check(site.swarm.first, 1)


def test_after_a_death_it_returns_to_its_rows(site):
    site.lose(site.swarm.second)
    go_back, _ = find_commands(wait_for_problem(site))
    assert "Start h2 again" in site.user.refused(site.swarm.first, go_back)
    site.start(site.swarm.second)
    site.user.wait(20)
    assert run(site, go_back).startswith("db.1 goes on with its data on h2.\nWhat it wrote on h")
    site.user.wait(20)
    assert has_row(site)
    assert "Nothing is wrong" in run(site, "swarmd status")
    assert "has left no data behind" in site.user.refused(site.swarm.first, go_back)


def test_after_a_drain_it_returns_to_its_rows(site):
    assert json.loads(run(site, "swarmd whatif --json --drain h2"))["LeftData"] == ["db.1"]
    run(site, DRAIN)
    activate, go_back, _ = find_commands(wait_for_problem(site))
    assert find_commands(site.user.refused(site.swarm.first, go_back)) == [activate]
    run(site, activate)
    run(site, go_back)
    site.user.wait(20)
    assert has_row(site)


def test_a_user_accepts_the_empty_volume(site):
    run(site, DRAIN)
    *_, accept = find_commands(wait_for_problem(site))
    run(site, ACTIVATE)
    run(site, accept)
    run(site, "swarmd service update --force db")
    assert not has_row(site)
    assert "Nothing is wrong" in run(site, "swarmd status")
    assert ROW in site.swarm.second.engine.directories[DATA]
    assert "nothing was changed" in run(site, accept)


def test_the_problem_outlasts_the_service_and_the_leader(site):
    run(site, DRAIN)
    wait_for_problem(site)
    run(site, "swarmd service rm db")
    assert list_problems(site) == []
    site.stop(site.swarm.first)
    site.start(site.swarm.first)
    site.user.wait(20)
    run(site, "swarmd service create --name db --mount src=data,dst=/d busybox")
    wait_for_problem(site)


def test_it_does_not_return_to_a_volume_that_is_gone(site):
    run(site, DRAIN)
    _, go_back, _ = find_commands(wait_for_problem(site))
    run(site, ACTIVATE)
    del site.swarm.second.engine.volumes["data"]
    refusal = site.user.refused(site.swarm.first, go_back)
    assert "h2 no longer has the volume data" in refusal
    site.user.follow(site.swarm.first, refusal)
    assert "Nothing is wrong" in run(site, "swarmd status")


def test_a_sticky_slot_returns_to_the_data_from_before_it_was_sticky(site):
    run(site, DRAIN)
    wait_for_problem(site)
    run(site, ACTIVATE)
    run(site, "swarmd service update --sticky db")
    run(site, find_commands(wait_for_problem(site))[0])
    site.user.wait(20)
    assert has_row(site)
    assert list_problems(site) == []


def test_a_service_finds_the_volume_that_a_sticky_one_has_left(site):
    run(site, "swarmd service update --sticky db")
    site.user.wait(10)
    run(site, "swarmd service rm db")
    run(site, "swarmd service create --name plain --mount src=data,dst=/d busybox")
    site.check(site.swarm.first, 1)
