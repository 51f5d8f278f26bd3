"""The installed HAProxy with swarmd's configuration and one task, without a swarm."""

import time
from pathlib import Path

import pytest

from swarmd.routes.haproxy import config
from swarmd.routes.haproxy._generation import _SUCCESS
from swarmd.routes.haproxy.build import Lua
from swarmd.routes.haproxy.slots import Slots, counts_in
from tests.real.linux.helpers.volume_files import own_network  # noqa: F401 - a fixture
from tests.real.routes.helpers.haproxy import (
    MOVED,
    MOVED_TO_H2C,
    URL,
    VERSIONS,
    post,
    requests,
    run_proxy,
)
from tests.real.routes.loopback import send_command

pytestmark = pytest.mark.real


def count_errors(folder: Path) -> int:
    return sum(counts.errors for counts in counts_in(send_command(folder, "show stat")).values())


def add_canary_paths(paths: tuple[str, ...]) -> tuple[str, ...]:
    """A route that may have canaries has more rules."""
    return (*paths, *(f"/canary{path}" for path in paths))


@pytest.mark.parametrize("version", VERSIONS)
def test_a_post_that_is_dropped_before_or_after_an_interim_answer_gets_502(version: str) -> None:
    paths = (
        "/read",
        "/read/reset",
        "/read/103",
        "/read/103/pause",
        "/read/102/pause/103/pause/reset",
    )
    paths = add_canary_paths(paths)
    with run_proxy() as folder:
        for path in paths:
            assert post(version, f"{URL}/read/103/200", URL + path) == [200, 502], path
            assert requests.count(path) == 1
        assert count_errors(folder) == len(paths)


@pytest.mark.parametrize("version", VERSIONS)
def test_a_post_that_is_dropped_during_its_upload_runs_once(version: str) -> None:
    paths = add_canary_paths(("/", "/pause", "/103/pause", "/103/reset"))
    with run_proxy() as folder:
        for path in paths:
            upload = ("-HExpect:", "--data-binary", f"@{folder}/upload")
            first, second = post(version, *upload, f"{URL}/read/200", URL + path)
            # The proxy then stops the upload, which curl may notice before it has read the answer.
            assert (first, second in (502, 103, 0), requests.count(path)) == (200, True, 1), path
        assert count_errors(folder) == len(paths)


@pytest.mark.parametrize("version", VERSIONS)
def test_an_early_answer_or_a_cancelled_upload_is_no_error(version: str) -> None:
    with run_proxy() as folder:
        upload = (version, "-HExpect:", "--data-binary", f"@{folder}/upload")
        assert post(*upload, f"{URL}/413/read") in ([413], [0])
        assert post(*upload, "--limit-rate", "100k", "-m1", f"{URL}/read/pause/200") == [0]
        assert post(version, f"{URL}/read/200") == [200]
        assert count_errors(folder) == 0


@pytest.mark.parametrize("lua", Lua)
def test_each_build_serves_guards_and_limits_the_checks_of_passwords(lua: Lua) -> None:
    guarded = f"{URL}/in/read/200"
    with run_proxy(lua) as folder:
        assert lua is Lua.NONE or "value=<1>" in send_command(folder, "get var proc.has_begun")
        assert post(f"{URL}/read/200", f"{URL}/closed", guarded) == [200, 503, 401]
        assert post("-HHost: other.test", URL) == [404]
        assert post("-uann:open", guarded) == [200]
        began = time.perf_counter()
        statuses = post("-uann:wrong", "--parallel", *[guarded] * 8)
        assert statuses.count(401) <= 4 + 4 * (time.perf_counter() - began)
        assert {401} <= set(statuses) <= ({401, 429} if lua is Lua.NONE else {401})
        assert post("-uann:open", *[guarded] * 8) == [200] * 8


def test_a_task_is_reached_at_the_port_and_by_the_protocol_of_its_version() -> None:
    servers = {"a": {"127.0.0.1": None}}
    routes = (MOVED, MOVED_TO_H2C)
    targets = {config.backend_name(route): route.find_targets({"127.0.0.1": 1}) for route in routes}
    with run_proxy() as folder:

        def list_commands() -> list[str]:
            slots = Slots(send_command(folder, "show servers state"), str(folder))
            return slots.follow(servers, targets)

        for command in list_commands():
            assert _SUCCESS.fullmatch(send_command(folder, command).strip()), command
        assert post(*(f"{URL}{route.path}/read/200" for route in routes)) == [200, 200]
        assert not [command for command in list_commands() if command.startswith("set server")]
