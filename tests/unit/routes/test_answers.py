"""What clients get from a route in a simulated swarm, and what swarmd makes of it."""

import itertools
import json
import re
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from swarmd.ports.traffic import Ending, LoggedRequest, Tally, Traffic
from swarmd.routes.meter import MAX_FAILURES_PER_ROUTE
from swarmd.routes.windows import MAX_REPORT_BYTES, Summary
from tests.unit.health.notify.helpers.loop import add, change_leader, got, titles
from tests.unit.routes.helpers.swarm import create, do, proxies
from tests.unit.stacks.helpers.deployments import deploy
from tests.unit.stacks.simulated import Shop, simulated

pytestmark = pytest.mark.slow

WEB = {"image": "busybox:1", "deploy": {"replicas": 3, "labels": {"swarmd.route": "shop.test:80"}}}


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Shop]:
    with simulated(1, tmp_path) as made:
        assert deploy(made, {"web": WEB, "db": {"image": "busybox:1"}}).code == 0
        made.wait(5)
        yield made


class Visitor:
    """Asks the nodes in turn, from now on."""

    def __init__(self, shop: Shop, interval_s: float = 1, **options: str) -> None:
        self._shop = shop
        self._interval_s = interval_s
        self._options = options
        self._proxies = itertools.cycle(proxies(shop))
        self.respond: Callable[[str], int | Ending | None] = lambda _: 200
        self.statuses: list[int] = []
        shop.swarm.loop.call_soon(self._ask)

    def _ask(self) -> None:
        self.statuses.append(
            next(self._proxies).request("shop.test", self.respond, **self._options)
        )
        self._shop.swarm.loop.call_later(self._interval_s, self._ask)


def find_leader(shop: Shop):
    machines = shop.swarm.world.machines
    return next(machine for machine in machines if machine.daemon.node.manager.leading)


def test_the_leader_counts_each_request_once_and_writes_nothing(shop: Shop):
    manager = find_leader(shop).daemon.node.manager
    visitor = Visitor(shop)
    writes = []
    manager.store.watch(writes.append)
    shop.wait(40)
    tasks = manager.leading.traffic.windows.sum_by_task(shop.view.service_named("shop_web").id, 0)
    assert 0 <= len(visitor.statuses) - sum(tally.successes for tally in tasks.values()) <= 3
    assert (len(tasks), writes) == (3, [])


@pytest.mark.parametrize(("padding", "nodes"), [(0, 3), (MAX_REPORT_BYTES, 1)])
def test_the_leader_keeps_no_invented_task_repeated_route_or_huge_report(
    shop: Shop, monkeypatch: pytest.MonkeyPatch, padding: int, nodes: int
):
    key = proxies(shop)[0].table.routes[0].key
    summary = Summary(total=Tally(requests=1), tasks={"invented": Tally(requests=1)})
    report = [(key, summary), (key, summary), (("x" * padding, ""), summary)]
    monkeypatch.setattr("swarmd.routes.meter.pop_report", lambda _: report)
    shop.wait(4)
    _, kept = find_leader(shop).daemon.node.manager.leading.traffic.windows.list_steps(key[0])[-1]
    assert (kept.total.requests, kept.tasks) == (nodes, {})


def list_addresses(shop: Shop) -> list[list[str]]:
    return [sorted(tasks) for proxy in proxies(shop) for tasks in proxy.servers.values()]


def test_a_total_outage_is_in_status_within_thirty_seconds_with_its_cause(shop: Shop):
    visitor = Visitor(shop)
    for outcome, cause in (
        (Ending.REFUSED, "nothing listens on port 80 of the tasks of shop_web"),
        (None, "requests got no answer"),
    ):
        visitor.respond = lambda _, outcome=outcome: outcome
        shop.wait(27)
        status = shop("status")
        assert (status.code, cause in status.out) == (1, True), status.out
        assert list(map(len, list_addresses(shop))) == [3, 3, 3]
        visitor.respond = lambda _: 200
        shop.wait(16)
        if outcome:
            assert re.search(r"The last such request was 1\d seconds ago", shop("status").out)
        shop.wait(15)
        shop.ok("status")


def test_requests_that_wait_for_a_waking_service_are_in_status_within_thirty_seconds(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
):
    do(shop, "service scale -d shop_web=0", wait_s=5)
    do(shop, "service update -d --no-resolve-image --image deaf:1 --port-wait 1m shop_web")
    proxy = proxies(shop)[0]
    waiting = [(proxy.table.routes[0].key, Traffic(total=Tally(started=3)))]
    monkeypatch.setattr(proxy.traffic, "pop", lambda _: waiting)
    do(shop, "service scale -d shop_web=1", wait_s=27)
    status = shop("status").out
    assert "shop.test does not answer" in status
    assert "shop_web has no ready task\n          next: swarmd service explain shop_web" in status
    assert "has not answered on port 80 yet" in " ".join(
        shop("service explain shop_web").out.split()
    )


def test_a_receiver_hears_within_a_minute_at_ten_requests_a_minute_and_only_once(shop: Shop):
    add(shop)
    Visitor(shop, interval_s=6).respond = lambda _: 500
    shop.wait(59)
    (message,) = got(shop)
    assert "shop.test fails" in message.title
    assert "the status is 500" in message.body
    assert "Next: swarmd route logs shop.test" in message.body
    change_leader(shop)
    shop.wait(70)
    assert (len(got(shop)), shop("status").code) == (1, 1)
    do(shop, "service scale -d shop_web=0")
    shop.ok("status")


def test_a_failing_canary_is_named_with_the_command_that_removes_it(shop: Shop):
    [old, *_] = list_addresses(shop)
    do(shop, "service update -d --no-resolve-image --canary 25% --image busybox:2 shop_web")
    visitor = Visitor(shop, interval_s=0.25)
    visitor.respond = lambda address: 200 if address in old else 500
    shop.wait(25)
    status = shop("status").out
    assert "the status is 500 from the canary shop_web." in status
    advice = re.search("next: swarmd (service abort .*)", status)[1]
    visitor.respond = lambda _: 500
    shop.wait(9)
    assert "service abort" not in shop("status").out, "the old tasks fail too"
    do(shop, advice, wait_s=5)
    assert list_addresses(shop) == [old] * 3


def test_the_rollback_of_a_reported_outage_gives_only_its_all_clear(shop: Shop):
    options = "--replicas 1 --force --port-wait 8s --route shop.test:8000"
    do(shop, f"service update -d {options} shop_web", wait_s=20)
    add(shop)
    Visitor(shop)
    do(shop, "service update -d --no-resolve-image --image deaf:1 shop_web", wait_s=70)
    do(shop, "service rollback -d --last-good shop_web", wait_s=15)
    do(shop, "service scale -d shop_web=0", wait_s=60)
    failed = "the update of shop_web failed, and is paused"
    assert titles(shop) == [failed, f"resolved: {failed}"]


def test_a_failing_task_loses_its_traffic_on_all_nodes_until_it_works_again(shop: Shop):
    add(shop)
    visitor = Visitor(shop, interval_s=0.25)
    (bad, *good) = list_addresses(shop)[0]
    visitor.respond = lambda address: 500 if address == bad else 200
    shop.wait(15)
    assert list_addresses(shop) == [good] * 3
    assert "gets no requests for now" in shop("status").out
    assert not got(shop)
    for _ in range(15):  # also while it is tried again
        shop.wait(3)
        assert "while other tasks succeeded" in shop("status").out
    (message,) = got(shop)
    assert "gets no requests for now" in message.title
    visitor.respond = lambda _: 200
    shop.wait(55)
    assert list_addresses(shop) == [[bad, *good]] * 3
    shop.ok("status")


def test_no_receiver_hears_of_errors_while_the_database_is_away_for_a_drain(shop: Shop):
    do(shop, "service update -d --constraint-add node.hostname==h3 shop_db", wait_s=15)
    add(shop)
    visitor = Visitor(shop)
    visitor.respond = lambda _: 503
    do(shop, "node update --availability drain h3", wait_s=70)
    assert "shop.test fails" in shop("status").out
    do(shop, "node update --availability active h3", wait_s=20)
    assert not got(shop)
    shop.wait(40)
    (message,) = got(shop)
    assert "shop.test fails" in message.title, "the errors have outlasted the work"


def test_work_on_a_service_that_the_route_cannot_reach_delays_no_message(shop: Shop):
    where = "--label com.docker.stack.namespace=shop --constraint node.hostname==h3"
    do(shop, create("shop_mail", where), wait_s=15)
    add(shop)
    Visitor(shop).respond = lambda _: 503
    do(shop, "node update --availability drain h3", wait_s=59)
    (message,) = got(shop)
    assert "shop.test fails" in message.title


def test_route_logs_shows_the_last_failures_of_all_nodes(shop: Shop):
    assert "No request" in shop("route logs shop.test").err
    assert "swarmd route ls" in shop("route logs other.test").err
    for proxy, outcome in zip(proxies(shop), (500, Ending.TIMED_OUT, None), strict=True):
        proxy.request("shop.test", lambda _: 404)
        proxy.request("shop.test", lambda _, outcome=outcome: outcome, path="/cart\x1b[2J")
    _, *rows = shop.ok("route logs https://Shop.test/").splitlines()
    assert len(rows) == 3
    for row in (
        r"h1 .* 500 .* task: ans",
        r"h2 .* 504 .* proxy: no ans",
        r"h3 .* - .* client: left",
    ):
        assert re.search(row, "\n".join(rows))
    assert all("shop_web." in row and row.endswith("GET /cart\\x1b[2J") for row in rows)

    for _ in range(300):
        proxies(shop)[0].request("shop.test", lambda _: 500)
    shop.swarm.world.kill(shop.swarm.third)
    text = shop("route logs --json --tail 1000 shop.test").out
    assert len(json.loads(text)["Requests"]) == MAX_FAILURES_PER_ROUTE + 1
    assert "203.0.113.1" not in text
    partial = shop("route logs -n 2 shop.test")
    assert (len(partial.out.splitlines()), "node h3 are missing" in partial.err) == (3, True)


def test_a_wrong_clock_pushes_no_request_out_of_route_logs(shop: Shop):
    store = find_leader(shop).daemon.node.manager.store
    key = proxies(shop)[0].table.routes[0].key
    Visitor(shop)
    for number, (node, hours) in enumerate(((0, 1), (0, 1), (0, 0), (1, 0), (2, -1))):
        shop.wait(10)
        time_ms = store.now() // 1_000_000 + hours * 3_600_000
        request = LoggedRequest(time_ms=time_ms, status=500, host="shop.test", path=f"/{number}")
        proxies(shop)[node].traffic.record(key, request)
        for tail in (1, 2):
            rows = json.loads(shop.ok(f"route logs --json -n {tail} shop.test"))["Requests"]
            assert [row["Path"] for row in rows] == [f"/{n}" for n in range(number + 1)][-tail:]


def test_a_client_over_its_rate_is_logged_but_hides_no_failure_and_is_no_problem(shop: Shop):
    proxy = proxies(shop)[0]
    proxy.request("shop.test", lambda _: 500)
    refusal = LoggedRequest(ending=Ending.RATE_LIMITED, status=429, host="shop.test")
    for _ in range(MAX_FAILURES_PER_ROUTE):
        proxy.traffic.record(proxy.table.routes[0].key, refusal)
        shop.wait(0.15)
    logs = shop.ok("route logs shop.test")
    assert (logs.count("over the rate limit"), logs.count(" 500 ")) == (10, 1)
    assert shop("status").code == 0
