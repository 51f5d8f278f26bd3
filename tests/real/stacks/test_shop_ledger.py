"""The shop meets planned work and faults, and its clients' ledger judges what swarmd says.

Each case breaks something, and repairs it once swarmd has mended or named it.  Any case runs alone
with `-k`, and `-rP` shows its timeline.
"""

import signal
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

import psutil
import pytest

from swarmd.sim.checks.ledger import find_violations
from tests.real.shop import Shop, opened
from tests.real.shop_ledger import Observer, describe, observe
from tests.real.shop_work import (
    PLANNED_WORK,
    find_database_host,
    release,
    run,
)
from tests.real.small_disk import SmallEngineDisk
from tests.real.swarm import RealSwarm
from tools.lab.clock import WallClock

pytestmark = pytest.mark.real

HOUR_S = 3600
#: The last argument takes the repairs.
Case = Callable[[Shop, Observer, ExitStack], None]
CASES: dict[str, Case] = {}


@pytest.fixture(scope="module")
def shop(hosts: RealSwarm, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    """On three managers, each with its own wall clock, under load."""
    folder = tmp_path_factory.mktemp("shop")
    hosts.reset()
    for number, daemon in hosts.daemons.items():
        daemon.clock = WallClock(folder / f"clock{number}")
    hosts.form(managers=3)
    with opened(hosts, folder) as made:
        made.environment["DUMP_SCHEDULE"] = "@yearly"
        file, limit = made.files / "stack.yml", "\n      resources: {limits: {memory: 96M}}"
        file.write_text(file.read_text().replace("replicas: 3", f"replicas: 3{limit}"))
        release(made)
        with made.load.running():
            yield made


def case(function: Case) -> Case:
    CASES[function.__name__] = function
    return function


def announce(work: Callable[[Shop], None]) -> Case:
    def carry_out(shop: Shop, observer: Observer, _repairs: ExitStack) -> None:
        with observer.announce():
            work(shop)

    return carry_out


CASES.update({f"planned_{work.__name__}": announce(work) for work in PLANNED_WORK})


# ---- tasks


def switch_on(shop: Shop, switch: str, repairs: ExitStack) -> None:
    """In one task; see `shop_switches`."""
    task = shop.swarm.running("shop_web")[0]
    inside = (task.place, "exec", task.container_id)
    shop.swarm.engine_docker(*inside, "touch", f"/tmp/{switch}")
    repairs.callback(shop.swarm.engine_docker, *inside, "rm", f"/tmp/{switch}")


@case
def task_answers_500(shop: Shop, observer: Observer, repairs: ExitStack) -> None:
    with observer.fault(r"shop_web\.\d"):
        switch_on(shop, "500", repairs)
        observer.await_failure()


@case
def task_hangs(shop: Shop, observer: Observer, repairs: ExitStack) -> None:
    task = shop.swarm.running("shop_web")[0]
    with observer.fault(r"shop_web\.\d"):
        for process in find_processes(shop, task.place, "gunicorn"):
            if task.container_id in Path(f"/proc/{process.pid}/cgroup").read_text():
                freeze(process, repairs)
        observer.await_failure()


@case
def worker_process_runs_out_of_memory(shop: Shop, observer: Observer, repairs: ExitStack) -> None:
    repairs.callback(release, shop)
    with observer.fault("shop_web.*memory", needs_person=True):
        switch_on(shop, "oom", repairs)
        observer.await_failure()


@case
def main_process_runs_out_of_memory(shop: Shop, observer: Observer, repairs: ExitStack) -> None:
    flags = ("-d", "--name=hog", "--no-resolve-image", "--limit-memory=16M", "--restart-delay=1s")
    command = ("dd", "if=/dev/zero", "of=/dev/null", "bs=64M", "count=1")
    repairs.callback(run, shop, "service", "rm", "hog")
    with observer.fault("hog", needs_person=True):
        run(shop, "service", "create", *flags, "busybox", *command)


# ---- swarmd's own parts


def find_processes(shop: Shop, place: int, name: str) -> list[psutil.Process]:
    init = shop.swarm.lab.init_pid(shop.swarm.host(place))
    assert init is not None
    found = []
    for process in psutil.Process(init).children(recursive=True):
        with suppress(psutil.NoSuchProcess):
            if process.name() == name:
                found.append(process)
    assert found, f"no {name} runs on host {place}"
    return found


def send_signal(process: psutil.Process, number: signal.Signals) -> None:
    with suppress(psutil.NoSuchProcess):
        process.send_signal(number)


def freeze(process: psutil.Process, repairs: ExitStack) -> None:
    send_signal(process, signal.SIGSTOP)
    repairs.callback(send_signal, process, signal.SIGCONT)


@case
def proxy_is_killed(shop: Shop, observer: Observer, _repairs: ExitStack) -> None:
    with observer.fault("(?i)proxy"):
        for process in find_processes(shop, 2, "haproxy"):
            send_signal(process, signal.SIGKILL)


@case
def proxy_hangs(shop: Shop, observer: Observer, repairs: ExitStack) -> None:
    with observer.fault("(?i)proxy"):
        for process in find_processes(shop, 3, "haproxy"):
            freeze(process, repairs)


# ---- the database's host


@case
def swarmd_crashes(shop: Shop, observer: Observer, _repairs: ExitStack) -> None:
    swarm, place = shop.swarm, find_database_host(shop)
    with observer.fault(f"{swarm.host(place)}|managers"):
        for _ in range(3):
            swarm.daemons[place].end(signal.SIGKILL)
            swarm.start(place)
            swarm.settled("shop_web", 3, by=place)


@case
def disk_fills(shop: Shop, observer: Observer, repairs: ExitStack) -> None:
    lab, place = shop.swarm.lab, find_database_host(shop)
    host = shop.swarm.host(place)
    disk = SmallEngineDisk(lab, host)

    def change_disk(change: Callable[[], None]) -> None:
        with observer.announce():
            run(shop, "node", "vacate", "--engine", by=place)
            lab.stop_engine(host)
            change()
            lab.start_engine(host)

    disk.prepare()
    change_disk(disk.mount)
    repairs.callback(change_disk, disk.unmount)
    repairs.callback(disk.free)
    with observer.fault(f"disk of {host}", needs_person=True):
        disk.fill()


# ---- clocks


@case
def clock_of_leader_steps(shop: Shop, observer: Observer, repairs: ExitStack) -> None:
    clock = shop.swarm.daemons[shop.swarm.leader(1)].clock
    repairs.callback(clock.set, 0)
    with observer.fault("clock|time"):
        clock.set(3 * HOUR_S)
        shop.load.next()
        clock.set(-3 * HOUR_S)


@case
def manager_starts_with_clock_ahead(shop: Shop, observer: Observer, _repairs: ExitStack) -> None:
    """Its clock is corrected, and then it leads."""
    swarm = shop.swarm
    place = swarm.leader(1) % 3 + 1
    daemon = swarm.daemons[place]
    with observer.fault(f"clock.*{daemon.host}"), observer.announce():
        daemon.end()
        daemon.clock.set(9 * HOUR_S)
        swarm.start(place)
        swarm.settled("shop_web", 3, by=place)
        daemon.clock.set(0)
        transfer = ("swarm", "transfer-leadership", daemon.host)
        swarm.eventually("it leads", lambda: not shop.swarmd(*transfer).returncode)


@pytest.mark.parametrize("name", CASES)
def test_the_rule_holds(shop: Shop, name: str) -> None:
    with observe(shop) as observer:
        try:
            with ExitStack() as repairs:
                CASES[name](shop, observer, repairs)
            observer.await_recovery()
        finally:
            print(describe(observer.read()))  # noqa: T201 - pytest shows it with a failure
    assert find_violations(observer.read()) == []
