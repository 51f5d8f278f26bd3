"""Tasks and proxies fail, hang or run out of memory."""

import signal
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.real.ledger.cases import Case, judge
from tests.real.ledger.observer import Observer
from tests.real.ledger.work import (
    release,
    run,
)
from tests.real.shop import Shop
from tests.real.shop_processes import find_processes, freeze, send_signal

pytestmark = [pytest.mark.real, pytest.mark.timeout(900)]


# ---- tasks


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


def task_hangs(shop: Shop, observer: Observer, repairs: ExitStack) -> None:
    task = shop.swarm.running("shop_web")[0]
    with observer.fault(r"shop_web\.\d"):
        for process in find_processes(shop, task.place, "gunicorn"):
            if task.container_id in Path(f"/proc/{process.pid}/cgroup").read_text():
                freeze(process, repairs)
        observer.await_failure()


def worker_process_runs_out_of_memory(shop: Shop, observer: Observer, repairs: ExitStack) -> None:
    repairs.callback(release, shop)
    with observer.fault("shop_web.*memory", needs_person=True):
        switch_on(shop, "oom", repairs)
        observer.await_failure()


def main_process_runs_out_of_memory(shop: Shop, observer: Observer, repairs: ExitStack) -> None:
    flags = ("-d", "--name=hog", "--no-resolve-image", "--limit-memory=16M", "--restart-delay=1s")
    command = ("dd", "if=/dev/zero", "of=/dev/null", "bs=64M", "count=1")
    repairs.callback(run, shop, "service", "rm", "hog")
    with observer.fault("hog", needs_person=True):
        run(shop, "service", "create", *flags, "busybox", *command)


# ---- swarmd's own parts


def proxy_is_killed(shop: Shop, observer: Observer, _repairs: ExitStack) -> None:
    with observer.fault("(?i)proxy"):
        for process in find_processes(shop, 2, "haproxy"):
            send_signal(process, signal.SIGKILL)


def proxy_hangs(shop: Shop, observer: Observer, repairs: ExitStack) -> None:
    with observer.fault("(?i)proxy"):
        for process in find_processes(shop, 3, "haproxy"):
            freeze(process, repairs)


CASES = (
    task_answers_500,
    task_hangs,
    worker_process_runs_out_of_memory,
    main_process_runs_out_of_memory,
    proxy_is_killed,
    proxy_hangs,
)


@pytest.mark.parametrize("case", CASES)
def test_the_rule_holds(shop: Shop, case: Case) -> None:
    assert judge(shop, case) == []
