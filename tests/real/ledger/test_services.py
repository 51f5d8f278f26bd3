"""Planned work gives no message.  Then a task, its memory, a proxy and a release fail.

$SWARMD_TEST_MINUTES repeats the planned work for that long.
"""

import os
from contextlib import ExitStack

import pytest

from tests.real.ledger.cases import Case, judge
from tests.real.ledger.observer import Observer
from tests.real.ledger.work import PLANNED_WORK, push_next, release
from tests.real.shop import Shop
from tests.real.shop_processes import find_processes, freeze

MIN_DURATION_S = 60 * float(os.environ.get("SWARMD_TEST_MINUTES", "0"))

pytestmark = [pytest.mark.real, pytest.mark.timeout(MIN_DURATION_S + 900)]


def work_as_planned(shop: Shop, observer: Observer, _repairs: ExitStack) -> None:
    while True:
        for work in PLANNED_WORK:
            with observer.announce(work.__name__):
                work(shop)
        if observer.now >= MIN_DURATION_S:
            break
    assert shop.lost() == []
    assert observer.read().notices == []


def switch_on(shop: Shop, switch: str, repairs: ExitStack) -> None:
    """In one task; see `shop_switches`."""
    task = shop.swarm.running("shop_web")[0]
    inside = (task.place, "exec", task.container_id)
    shop.swarm.engine_docker(*inside, "touch", f"/tmp/{switch}")
    repairs.callback(shop.swarm.engine_docker, *inside, "rm", f"/tmp/{switch}")


def task_answers_500(shop: Shop, observer: Observer, repairs: ExitStack) -> None:
    with observer.fault(r"shop_web\.\d"):
        switch_on(shop, "500", repairs)
        observer.await_failure()


def worker_process_runs_out_of_memory(shop: Shop, observer: Observer, repairs: ExitStack) -> None:
    repairs.callback(release, shop)
    with observer.fault("shop_web.*memory", needs_person=True):
        switch_on(shop, "oom", repairs)
        observer.await_failure()


def proxy_hangs(shop: Shop, observer: Observer, repairs: ExitStack) -> None:
    with observer.fault("(?i)proxy"):
        for process in find_processes(shop, 3, "haproxy"):
            freeze(process, repairs)


def migration_fails_and_task_is_killed(shop: Shop, observer: Observer, repairs: ExitStack) -> None:
    version = push_next(shop, "migration")
    victim = shop.swarm.running("shop_web")[0]
    repairs.callback(release, shop)
    with observer.fault("shop_migrate", needs_person=True):
        deployed = shop.deploy(version)
        assert deployed.returncode == 1, deployed.stdout
    with observer.fault("shop_web"):
        shop.swarm.engine_docker(victim.place, "kill", victim.container_id)
        shop.swarm.eventually(
            "it is replaced", lambda: victim not in shop.swarm.settled("shop_web", 3)
        )


CASES = (
    work_as_planned,
    task_answers_500,
    worker_process_runs_out_of_memory,
    proxy_hangs,
    migration_fails_and_task_is_killed,
)


@pytest.mark.parametrize("case", CASES)
def test_the_rule_holds(shop: Shop, case: Case) -> None:
    assert judge(shop, case) == []
