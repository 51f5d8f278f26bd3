"""Which traffic is an outage, and which task is ejected, from a node's meter to the leader's rules."""

import itertools
from collections.abc import Callable
from random import Random
from typing import NamedTuple

import pytest

from swarmd.errors import WireError
from swarmd.model.spec import SECOND
from swarmd.ports.traffic import Ending, LoggedRequest, Tally
from swarmd.routes.ejection import Ejections, remove_ejected
from swarmd.routes.meter import summarize
from swarmd.routes.outages import Outages, is_suspect
from swarmd.routes.windows import MAX_REPORT_BYTES, Cause, Report, Summary, Windows, pop_report
from swarmd.sim.fakes.traffic import TrafficLog
from swarmd.wire.packed import pack, unpack

KEY = ("web", "shop.test")
HANGS = 0


class Client(NamedTuple):
    per_minute: float
    #: the status, from the seconds since the fault and the task
    respond: Callable[[float, str], int]
    is_new: bool = False
    duration_ms: int = 10
    address: str = ""


class Run:
    """Thirty good seconds, and then the fault.  The tasks take turns."""

    def __init__(
        self, *clients: Client, tasks: str = "abc", seconds: int = 120, is_sticky: bool = False
    ) -> None:
        self.windows = Windows()
        turns = itertools.cycle(tasks)
        outages = Outages(self.windows)
        ejections = Ejections(self.windows)
        #: the times of the readings with an outage, and those at which each task was out
        self.alarms: list[int] = []
        self.ejected: dict[str, list[int]] = {}
        for now in range(-27, seconds + 1, 3):
            log = TrafficLog()
            ejected = ejections.list_ejected()
            for number, client in enumerate(clients):
                first, last = (-(-at * client.per_minute // 60) for at in (now - 3, now))
                for index in range(int(first), int(last)) if now > 0 or not client.is_new else ():
                    task = next(task for task in turns if task not in ejected)
                    status = (
                        client.respond(index * 60 / client.per_minute, task) if now > 0 else 200
                    )
                    request = LoggedRequest(
                        ending=Ending.ANSWERED if status else Ending.CANCELLED,
                        status=status,
                        client=client.address or str(number),
                        address=task,
                        duration_ms=client.duration_ms,
                    )
                    log.record(KEY, request)
            task_ids = dict(zip(tasks, tasks, strict=True))
            summaries = [(key, summarize(traffic, task_ids)) for key, traffic in log.pop({KEY})]
            self.windows.add(summaries, (1000 + now) * SECOND)
            if outages.current or any(is_suspect(summary.total) for _, summary in summaries):
                outages.update({KEY: 60})
            ejections.update("web", dict.fromkeys(tasks, 0), 60, is_sticky=is_sticky)
            self.alarms += [now] * len(outages.current)
            for task in ejections.list_ejected():
                self.ejected.setdefault(task, []).append(now)


def repeat(*statuses: int) -> Callable[[float, str], int]:
    cycle = itertools.cycle(statuses)
    return lambda *_: next(cycle)


def fail_at(tasks: str, status: int = 500) -> Callable[[float, str], int]:
    return lambda _, task: status if task in tasks else 200


OUTAGES = {
    "all fail": (18, Client(60, repeat(500))),
    "all hang": (24, Client(60, repeat(HANGS))),
    "all of ten a minute fail": (30, Client(10, repeat(500))),
    "all of ten a minute hang": (30, Client(10, repeat(HANGS))),
    "half of ten a minute fail": (42, Client(10, repeat(500, 200))),
    "one in seven fails": (24, Client(180, repeat(500, *[200] * 6))),
    "one in forty fails": (54, Client(400, repeat(500, *[200] * 39))),
    "it has never worked": (18, Client(60, repeat(500), is_new=True)),
    "many clients": (21, *[Client(20, repeat(500))] * 9),
    "beside a scanner": (18, Client(60, repeat(500)), Client(600, repeat(404), is_new=True)),
    "a balancer fails, a monitor does not": (18, Client(60, repeat(500)), Client(20, repeat(200))),
    "behind a balancer, beside a scanner": (
        18,
        Client(60, repeat(500), address="10.0.0.1"),
        Client(300, repeat(404), is_new=True, address="10.0.0.1"),
    ),
    "two IPv6 networks": (
        18,
        Client(60, repeat(200)),
        *(Client(60, repeat(500), is_new=True, address=f"2001:db8:0:{n}::1") for n in (1, 2)),
    ),
    "two mapped IPv4 addresses": (
        18,
        Client(60, repeat(200)),
        *(Client(60, repeat(500), is_new=True, address=f"::ffff:192.0.2.{n}") for n in (1, 2)),
    ),
}
HARMLESS = {
    "one IPv6 host": (
        Client(60, repeat(200)),
        *(Client(60, repeat(500), is_new=True, address=f"2001:db8::{n}") for n in (1, 2)),
    ),
    "a scanner that got the home page": (
        Client(120, repeat(200, *[404, 404, 404, 500] * 99), is_new=True),
    ),
    "a scanner": (Client(300, repeat(404), is_new=True),),
    "a scanner that finds bugs": (Client(300, repeat(404, 500, 404, 200, 404), is_new=True),),
    "one client's 400": (Client(60, repeat(200)), Client(120, repeat(400), is_new=True)),
    "one client's 500": (Client(10, repeat(200)), Client(300, repeat(500), is_new=True)),
    "one client among many": (*[Client(20, repeat(200))] * 9, Client(60, repeat(500), is_new=True)),
    "one client's 500, all at one task": (
        Client(40, repeat(200)),
        Client(20, repeat(500), is_new=True),
    ),
    "a quiet site": (Client(4, repeat(500)),),
    "a quiet site hangs": (Client(4, repeat(HANGS)),),
    "a burst": (Client(300, lambda at, _: 500 if at < 10 else 200),),
    "one in a hundred fails": (Client(400, repeat(500, *[200] * 99)),),
    "long polls": (Client(60, lambda at, _: HANGS if at < 50 else 200, duration_ms=50_000),),
}


@pytest.mark.parametrize("name", OUTAGES)
def test_an_outage_is_found_in_time_and_ejects_no_task(name: str):
    limit_s, *clients = OUTAGES[name]
    run = Run(*clients)
    assert set(run.alarms) >= set(range(limit_s, 121, 3))
    assert run.ejected == {}


@pytest.mark.parametrize("name", HARMLESS)
def test_harmless_traffic_raises_no_alarm_and_ejects_no_task(name: str):
    run = Run(*HARMLESS[name])
    assert (run.alarms, run.ejected) == ([], {})


def test_a_past_outage_does_not_hide_a_stall():
    assert 84 in Run(Client(60, lambda at, _: 500 if at < 30 else 200 if at < 60 else HANGS)).alarms


def test_an_outage_ends_soon_after_its_last_error_and_a_stray_one_does_not_revive_it():
    assert Run(Client(60, lambda at, _: 500 if at < 30 or at == 70 else 200)).alarms[-1] == 54


@pytest.mark.parametrize(("status", "limit_s"), [(500, 15), (HANGS, 24)])
def test_a_failing_task_is_ejected_for_longer_each_time(status: int, limit_s: int):
    ((task, times),) = Run(Client(60, fail_at("b", status)), seconds=150).ejected.items()
    spells = itertools.groupby(range(0, 151, 3), times.__contains__)
    assert (task, times[0] <= limit_s) == ("b", True)
    assert [3 * len(list(spell)) for is_out, spell in spells if is_out][:2] == [30, 60]


def test_at_ten_requests_a_minute_a_failing_task_is_named_within_a_minute_and_then_ejected():
    run = Run(Client(10, fail_at("b")))
    assert (run.alarms[0] < 60, list(run.ejected)) == (True, ["b"])


@pytest.mark.parametrize(
    ("tasks", "failing", "ejected"),
    [
        ("a", "a", ""),
        ("ab", "a", "a"),
        ("abc", "ab", ""),
        ("abcde", "ab", "ab"),
        ("abcde", "abc", ""),
    ],
)
def test_most_tasks_are_never_ejected(tasks: str, failing: str, ejected: str):
    assert set(Run(Client(120, fail_at(failing)), tasks=tasks, seconds=60).ejected) == set(ejected)


@pytest.mark.parametrize("share", [0.05, 0.2, 0.5, 0.9])
@pytest.mark.parametrize("tasks", ["ab", "abc", "abcdefghijkl"])
def test_errors_that_strike_all_tasks_by_chance_eject_none(share: float, tasks: str):
    chance = Random(1)
    client = Client(120, lambda *_: 500 if chance.random() < share else 200)
    assert Run(client, tasks=tasks, seconds=180).ejected == {}


@pytest.mark.parametrize(
    ("statuses", "is_sticky", "ejected"),
    [((500, 200), False, "b"), ((500, 200), True, ""), ((500,), True, "b"), ((HANGS,), True, "b")],
)
def test_with_a_cookie_a_task_must_fail_nearly_all_requests(
    statuses: tuple[int, ...], is_sticky: bool, ejected: str
):
    respond = repeat(*statuses)
    client = Client(120, lambda at, task: respond(at, task) if task == "b" else 200)
    assert set(Run(client, seconds=60, is_sticky=is_sticky).ejected) == set(ejected)


def test_a_node_keeps_half_of_the_tasks_and_all_canaries_whatever_it_is_told():
    tasks = {"a": None, "b": None, "c": None, "d": 10}
    assert list(remove_ejected(tasks, lambda _: True)) == ["b", "c", "d"]
    assert list(remove_ejected({"a": None, "d": 10}, lambda _: True)) == ["a", "d"]


def test_the_windows_stay_small_and_survive_a_clock_that_is_set_back():
    windows = Run(Client(20, repeat(200)), seconds=1500).windows
    assert len(windows.list_steps("web")) <= 70
    assert 180 <= sum(tally.requests for tally in windows.sum_by_task("web", 0).values()) <= 220
    many = range(3000)
    flood = Summary(
        tasks=dict.fromkeys(map(str, many), Tally()),
        clients=dict.fromkeys(many, Tally()),
        causes={Cause(Ending.REFUSED, 503, port): 1 for port in many},
    )
    windows.add([(KEY, flood)], SECOND)
    ((_, kept),) = windows.list_steps("web")
    assert (len(kept.tasks), len(kept.clients), len(kept.causes)) == (2048, 4, 8)
    assert unpack(pack([(KEY, kept)]), Report) == [(KEY, kept)]
    for field in ("tasks", "clients", "causes"):
        with pytest.raises(WireError):
            unpack(pack([(KEY, Summary(**{field: getattr(flood, field)}))]), Report)


def test_a_report_with_negative_counts_is_refused():
    with pytest.raises(WireError):
        unpack(pack(Summary(total=Tally(errors=-1))), Summary)


@pytest.mark.parametrize(("routes", "tasks"), [(5000, 0), (30, 2000)])
def test_what_does_not_fit_into_a_report_is_in_the_next(routes: int, tasks: int):
    summary = Summary(tasks={f"{number:25}": Tally() for number in range(tasks)})
    summaries = {("web", str(number)): summary for number in range(routes)}
    reports = [pack(pop_report(summaries)) for _ in range(2)]
    assert max(map(len, reports)) <= MAX_REPORT_BYTES
    assert sum(len(unpack(report, Report)) for report in reports) == routes
