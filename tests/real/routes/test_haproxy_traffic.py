"""What swarmd reads from each build of HAProxy about each way in which a request can end."""

import asyncio
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest
from msgspec.structs import replace

from swarmd.ports.proxy import ProxyRoute
from swarmd.ports.traffic import Ending, LoggedRequest, Tally
from swarmd.routes.haproxy import limits
from swarmd.routes.haproxy.build import Lua
from swarmd.routes.haproxy.traffic import TrafficReader
from tests.real.linux.helpers.volume_files import own_network  # noqa: F401 - a fixture
from tests.real.routes.helpers.haproxy import PORT, ROUTES, URL, VERSIONS, post, requests, run_proxy
from tests.real.routes.loopback import BUILDS, send_command

pytestmark = pytest.mark.real

#: With `--get`, curl sends the data as a query string, which the task takes for part of a step.
METHODS = {"POST": ("/read", ()), "GET": ("", ("--get",))}
SLOW = "/pause" * 15


class Meter:
    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._reader = TrafficReader(self._ask)
        self.commands: list[str] = []

    async def _ask(self, commands: Sequence[str]) -> str:
        self.commands += commands
        return send_command(self._folder, "; ".join(commands))

    def read(self) -> tuple[Tally, Tally, list[LoggedRequest]]:
        """Once all requests have ended: what the clients got, what the task did, and the log."""
        while "fe=routes" in send_command(self._folder, "show sess"):
            time.sleep(0.02)
        return self.read_now()

    def read_now(self) -> tuple[Tally, Tally, list[LoggedRequest]]:
        backends = asyncio.run(self._reader.read()).values()
        return (
            sum((traffic.total for traffic in backends), Tally()),
            sum((traffic.tasks.get("127.0.0.1", Tally()) for traffic in backends), Tally()),
            [request for traffic in backends for request in traffic.log],
        )


@pytest.fixture(params=BUILDS)
def build(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture
def meter(build: str) -> Iterator[Meter]:
    with run_proxy(build=build) as folder:
        meter = Meter(folder)
        meter.read()
        yield meter


@pytest.mark.parametrize("method", METHODS)
@pytest.mark.parametrize("version", VERSIONS)
def test_each_failure_of_a_task_counts_once_and_is_logged(meter: Meter, version: str, method: str):
    read, options = METHODS[method]
    for path, ending in {
        f"{read}/cut/pause/": Ending.TRUNCATED,  # first, while each answer is in the sample
        f"{read}/chunk/pause/garbage/pause/": Ending.TRUNCATED,
        f"{read}/500/": Ending.ANSWERED,
        f"{read}/": Ending.DROPPED,
        f"{read}/reset/": Ending.DROPPED,
        f"/canary{read}/": Ending.DROPPED,
        f"{read}/garbage/pause/": Ending.INVALID,
        f"{read}/long/pause/": Ending.INVALID,
        f"{read}/many/pause/": Ending.INVALID,
        f"/hasty{read}{SLOW}/": Ending.TIMED_OUT,
    }.items():
        requests.clear()
        post(version, *options, f"{URL}{read}/200/", f"{URL}{path}?token=secret")
        total, task, log = meter.read()
        count = len(requests) - 1  # a client may repeat a dropped GET
        failures = [request for request in log if request.has_failed]
        assert [(r.ending, r.method, r.host, r.path, r.port) for r in failures] == [
            (ending, method, "a.test", path, PORT)
        ] * count
        assert (total.errors, total.successes, task.errors, task.successes) == (count, 1) * 2, path
        assert task.started == task.requests == count + 1, path
        assert abs(failures[0].time_ms / 1000 - time.time()) < 600  # noqa: TID251


@pytest.mark.parametrize("method", METHODS)
def test_a_wrong_port_and_a_missing_task_are_told_apart(meter: Meter, method: str):
    assert post(*METHODS[method][1], f"{URL}/deaf", f"{URL}/empty") == [503, 503]
    total, task, log = meter.read()
    assert (total.requests, total.errors) == (2, 2)
    assert task.started <= task.unreachable == task.errors > 0
    assert {(r.ending, r.port) for r in log} == {(Ending.REFUSED, PORT + 1), (Ending.NO_TASK, 0)}


def test_a_request_that_waits_for_a_service_at_zero_counts_once(
    monkeypatch: pytest.MonkeyPatch, build: str
):
    route = ProxyRoute(service_id="b", host="a.test", path="/lazy", port=PORT, waits=True)
    monkeypatch.setattr("tests.real.routes.helpers.haproxy.ROUTES", (route,))
    monkeypatch.setattr("swarmd.routes.haproxy.config.WAKE_S", 4)
    with run_proxy(build=build) as folder:
        meter = Meter(folder)
        meter.read()
        assert post("--get", "--http2", "-m0.7", f"{URL}/lazy") == [0]
        assert post("--get", "-m0.7", f"{URL}/lazy") == [0]
        waiting = meter.read_now()[0]
        assert (waiting.started, waiting.requests) == (2, 0)
        assert meter.read()[0].started == 0


@pytest.mark.parametrize("version", VERSIONS)
def test_what_clients_do_wrong_is_no_error(meter: Meter, version: str):
    assert post(version, "--get", f"{URL}/404/", f"{URL}/in", f"{URL}/%00") == [404, 401, 400]
    assert post(version, "--get", "-HHost: other.test", URL) == [404]
    for read, options in METHODS.values():
        assert post(version, *options, "-m0.7", f"{URL}{read}{SLOW}/200/") == [0]
    total, task, log = meter.read()
    assert (total.errors, task.errors, total.client_errors) == (0, 0, 1)
    assert {request.ending for request in log if request.has_failed} <= {Ending.CANCELLED}


def test_answers_are_counted_exactly_and_logged_as_a_sample(meter: Meter):
    post("--get", f"{URL}/200/[1-200]x/")
    total, _, log = meter.read()
    assert (total.requests, total.errors) == (200, 0)
    assert len(log) < 200
    assert 40 < sum(request.weight for request in log) < 1000
    meter.commands.clear()
    assert (meter.read(), len(meter.commands)) == ((Tally(), Tally(), []), 1)


@pytest.mark.parametrize("lua", Lua)
def test_a_new_swarmd_gets_the_log_and_counts_no_request_again(lua: Lua, build: str):
    with run_proxy(lua, build) as folder:
        meter = Meter(folder)
        for expected in (0, 1):
            post(f"{URL}/read/500/%0A%1B{'x' * 2000}")
            total, _, (request,) = meter.read()
            assert (total.errors, request.status, len(request.path)) == (expected, 500, 253)


def test_an_interim_answer_is_no_success(meter: Meter):
    for steps, status in {"103/404": 404, "103/103/500": 500, "103": 502, "103/200": 200}.items():
        assert post(f"{URL}/read/{steps}/") == [status]
        total, task, _ = meter.read()
        assert (total.requests, task.requests, total.successes) == (1, 1, status == 200), steps


@pytest.mark.parametrize("method", METHODS)
def test_a_line_break_in_a_path_forges_no_line(meter: Meter, method: str):
    """Lua's note of a dropped request has the decoded path."""
    read, options = METHODS[method]
    forged = "web 1 - SH 502 1000 -1 5 - 90 - - t0 127.0.0.1 80 192.0.2.1 forged.test GET /"
    for line_break in ("%0A", "%0D%0A"):
        requests.clear()
        path = f"{read}/x{line_break}{forged.replace(' ', '%20')}"
        post(*options, f"{URL}{read}/200/", f"{URL}{path}")
        failures = [request for request in meter.read()[2] if request.has_failed]
        assert len(failures) == len(requests) - 1 > 0
        for request in failures:
            assert (request.host, request.path.isprintable()) == ("a.test", True)
            assert "forged.test" in request.path


def test_what_the_proxy_answers_itself_takes_no_room_in_the_log(build: str):
    with run_proxy(build=build) as folder:
        paths = ("/in", "/near", "/small", "/%00", "/read/404/", "/closed")
        assert post("-dx", *(URL + path for path in paths)) == [401, 403, 413, 400, 404, 503]
        assert post("-HHost: other.test", URL) == [404]
        Meter(folder).read()
        for ring, expected in {"failures": paths[-1:], "samples": paths[-2:]}.items():
            lines = send_command(folder, f"show events {ring}").split("\n")
            assert {line.split()[-1] for line in lines if line} == set(expected)


@pytest.mark.parametrize(
    ("lua", "build"),
    [
        *((Lua.FILTERS, build) for build in BUILDS),
        (Lua.ACTIONS, "installed"),
        (Lua.NONE, "debian-13"),
    ],
)
def test_an_upload_that_fails_counts_against_the_side_that_stopped(
    monkeypatch, lua: Lua, build: str
):
    monkeypatch.setattr(limits, "MIN_CLIENT_TIMEOUT_S", 3)
    # In HAProxy 2.8, a stalled client has the longest time-out of all routes.
    routes = tuple(replace(route, timeout_s=min(3, route.timeout_s)) for route in ROUTES)
    monkeypatch.setattr("tests.real.routes.helpers.haproxy.ROUTES", routes)
    with run_proxy(lua, build) as folder:
        meter = Meter(folder)
        upload = ("-HExpect:", "--data-binary", f"@{folder}/upload")
        meter.read()
        for route in ("/hasty", "/hasty/canary"):
            (status,) = post("-HContent-Length: 9000", f"{URL}{route}/read/200")
            assert status in (504, 408, 400)
            total, task, log = meter.read()
            assert (total.errors, task.errors) == (0, 0), route
            assert [request.ending for request in log] == [Ending.CANCELLED], route
        for path in (f"/hasty{SLOW}", f"/hasty/canary{SLOW}", "/pause"):
            post(*upload, URL + path)
            total, task, _ = meter.read()
            assert (total.errors, task.errors) == (1, 1), path


@pytest.mark.parametrize("method", METHODS)
def test_a_flood_of_errors_on_another_route_hides_no_failure_of_a_task(meter: Meter, method: str):
    read, options = METHODS[method]
    for path in ("/", "/reset/", "/garbage/pause/"):
        post(*options, f"{URL}{read}/200/", f"{URL}{read}{path}")
    post(*options, f"{URL}/hasty{read}{SLOW}/")
    flood = ("--get", f"{URL}/empty/[1-700]{'x' * 400}")
    post(*flood)
    total, task, log = meter.read()
    failed = sum("200" not in path for path in requests)
    assert {request.ending for request in log if request.has_failed} == {Ending.NO_TASK}
    assert (task.errors, total.errors) == (failed, failed + 700)
    for version in VERSIONS:
        post(*options, version, "-m0.3", f"{URL}{read}{SLOW}/200/")
    post(*flood)
    assert meter.read()[1].errors == 0, "clients that leave"


@pytest.mark.parametrize("version", VERSIONS)
def test_an_invalid_answer_to_a_post_ends_on_a_route_with_canaries(meter: Meter, version: str):
    # The task keeps its connection open.
    assert post(version, f"{URL}/hasty/canary/read/garbage/x200") in ([502], [504])
    total, task, _ = meter.read()
    assert (total.errors, task.errors) == (1, 1)
