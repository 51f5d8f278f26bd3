"""Searches of logs by the real command line, in a simulated swarm."""

import json
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

from swarmd.api import message
from swarmd.api.cluster import Call
from swarmd.api.extensions.log_search import search_logs
from swarmd.cli.flags import parse
from swarmd.daemon.lifecycle import init
from swarmd.model.ids import RequestID
from swarmd.ports import EngineInfo
from swarmd.sim.fakes.engine import SimEngine
from swarmd.sim.fakes.engine_state import BROKEN
from swarmd.sim.workloads.client import answer
from tests.unit.api.access.parts import caller
from tests.unit.daemon.swarm import API
from tests.unit.kept_logs.helpers.swarm import CRASH, hosts
from tests.unit.stacks.simulated import Shop, simulated

pytestmark = pytest.mark.slow


@pytest.fixture
def shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Shop]:
    with simulated(1, tmp_path) as made:
        monkeypatch.setattr(parse, "utc_now", lambda: made.swarm.first.host.clock.wall() / 1e9)
        yield made


def test_a_crash_is_found_after_twenty_deployments_and_a_power_cut(shop: Shop) -> None:
    shop.deploy({"web": {"image": BROKEN, "deploy": {"restart_policy": {"condition": "none"}}}})
    shop.wait(5)
    (crashed,) = shop.view.tasks()
    hint = f": swarmd service logs --tail 50 {crashed.id[:12]}\n"
    assert shop.ok("service explain shop_web").endswith(hint)
    assert shop.ok("task explain shop_web.1").endswith(hint)
    for release in range(20):
        shop.deploy({"web": {"environment": {"RELEASE": str(release)}}})
        shop.wait(8)
    assert shop.ok("history --tail all shop_web").endswith(hint)
    world = shop.swarm.world
    for machine in world.machines:
        world.kill(machine, power=True)
    for machine in world.machines:
        shop.swarm.loop.call_soon(world.revive, machine)
    shop.wait(30)
    assert shop.view.task(crashed.id) is None
    assert "broken" not in shop.ok("service logs shop_web")
    line = f"shop_web.1.{crashed.id[:12]}@{shop.view.node(crashed.node_id).hostname}    | it is broken\n"
    for words in (
        "service logs --since 3d --grep broken shop_web",
        "stack logs --grep broken shop",
    ):
        assert shop.ok(words) == line
    assert shop.ok(hint.removeprefix(": swarmd")) == line
    assert shop.ok("service logs --grep broken shop_web.1") == line
    assert shop.ok("service logs --grep broken shop_web.2") == ""
    times = [line.split()[0] for line in shop.ok("stack logs -t --since 3d shop").splitlines()]
    # A task that is slow to stop lets the next release overtake one.
    assert len(times) == shop.ok("history --tail all shop_web").count("started on") > 15
    assert times == sorted(times)
    shop.ok("stack rm shop")
    shop.wait(10)
    assert shop.ok("stack logs --grep broken shop") == line


def test_a_search_names_the_node_that_did_not_answer(shop: Shop) -> None:
    shop.ok(CRASH)
    shop.wait(5)
    shop.ok("service rm web")
    shop.wait(5)
    assert hosts(shop.ok("service logs web")) == ["h1", "h2", "h3"]
    shop.swarm.world.kill(shop.swarm.third, power=True)
    for why in ("did not answer", "is down"):
        ran = shop("service logs --grep broken web")
        assert (ran.code, hosts(ran.out)) == (1, ["h1", "h2"])
        assert f"node h3 {why}" in ran.err
        shop.wait(30)


def test_only_a_pattern_adds_the_lines_of_a_removed_service_to_a_new_one_of_its_name(
    shop: Shop,
) -> None:
    def tasks(words: str) -> list[str]:
        return [line.partition("@")[0] for line in shop.ok(f"service logs {words}").splitlines()]

    create = CRASH.replace("--mode global", "")
    shop.ok(create)
    shop.wait(5)
    (old,) = tasks("web")
    shop.ok("service rm web")
    shop.ok(create)
    shop.wait(10)
    (new,) = tasks("web")
    assert tasks("--since 1h web") == tasks("--since 1h web.1") == [new]
    assert tasks("--grep broken web") == [old, new]
    assert tasks(old) == [old]


def test_a_limited_caller_reads_no_other_stack_and_no_former_owner_of_a_name(shop: Shop) -> None:
    def found(stacks: str, **query: str) -> int:
        machine = shop.swarm.first
        request = message.Request(
            method="GET", target="/", version=API, query={"stdout": "1", **query}
        )
        request = msgspec.structs.replace(request, caller=caller("read", stacks))

        async def search() -> bytes:
            response = await search_logs(Call(machine.daemon, request, RequestID("")))
            return b"".join([piece async for piece in response.body])

        return shop.swarm.loop.run_until_complete(answer(machine, search())).count(b"broken")

    label = "com.docker.stack.namespace"
    create = CRASH.replace("--mode global", f"--label {label}=shop")
    shop.ok(create)
    shop.wait(5)
    (first,) = shop.view.tasks()
    assert (found("shop", name="web"), found("bank", name="web")) == (1, 0)
    assert found("bank", name=first.id) == 0
    assert (found("sh*", name="web"), found("sh*", stack="shop")) == (1, 1)
    assert found("ba*", name="web") == found("ba*", name=first.id) == 0
    shop.ok("service rm web")
    shop.wait(5)
    shop.ok(create)
    shop.wait(5)
    assert (found("", name="web", grep="broken"), found("", name=first.id)) == (2, 1)
    assert (found("shop", name="web", grep="broken"), found("shop", stack="shop")) == (1, 1)
    assert found("shop", name=first.id) == found("shop", name=first.service_id) == 0
    shop.ok("service update -d --replicas 0 web")
    shop.wait(5)
    assert found("shop", name="web") == 1
    shop.ok(f"service update -d --label-add {label}=bank web")
    assert found("bank", name="web") == 0


def test_a_node_that_leaves_deletes_its_kept_logs(shop: Shop) -> None:
    shop.ok(CRASH)
    shop.wait(5)
    third = shop.swarm.third
    assert third.host.disk.logs
    third.is_leaving = True
    shop.swarm.loop.run_until_complete(answer(third, third.daemon.leave()))
    assert not third.host.disk.logs


@pytest.mark.parametrize(
    ("words", "refusal"),
    [
        ("service logs --grep ( web", "grep refuses the pattern"),
        (f"service logs --grep {'x' * 1001} web", "more than 1000 characters: shorten it"),
        ("service logs -f --grep x web", "--grep cannot follow"),
        ("service logs -i web", "--ignore-case needs --grep"),
        ("service logs nothing", "no such task or service: nothing\n"),
        ("service logs --since 1d nothing", "nothing, and no kept line matches\n"),
        ("service logs nothing.1", "no such task or service: nothing.1\n"),
        ("stack logs nothing", "nothing found in stack: nothing\n"),
    ],
    ids=range(8),
)
def test_a_refusal_names_the_cause(shop: Shop, words: str, refusal: str) -> None:
    ran = shop(words)
    assert ran.code == 1
    assert refusal in ran.err


@pytest.mark.parametrize(
    ("is_new", "is_endless", "flags", "wanted"),
    [
        (True, True, "", {"max-size": "10m", "max-file": "3"}),
        (False, True, "", None),
        (True, False, "", None),
        (True, True, "--log-driver none", None),
    ],
)
def test_only_a_new_swarm_rotates_logs_and_only_where_nobody_chose_otherwise(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    is_new: bool,
    is_endless: bool,
    flags: str,
    wanted: object,
) -> None:
    info = SimEngine.info
    create = SimEngine.create_container
    options = []

    async def described(engine: SimEngine) -> EngineInfo:
        return msgspec.structs.replace(await info(engine), has_endless_logs=is_endless)

    async def created(engine: SimEngine, name: str, body: bytes, on_warning=None) -> str:
        options.append(json.loads(body)["HostConfig"].get("LogConfig", {}).get("Config") or None)
        return await create(engine, name, body, on_warning)

    monkeypatch.setattr(SimEngine, "info", described)
    monkeypatch.setattr(SimEngine, "create_container", created)
    if not is_new:
        cluster = init.Cluster  # as a swarm from before 0.3 has stored it
        monkeypatch.setattr(
            init, "Cluster", lambda **fields: cluster(**fields | {"rotates_logs": False})
        )
    with simulated(1, tmp_path) as shop:
        shop.ok(f"service create -d --no-resolve-image --mode global {flags} --name web busybox")
        shop.wait(5)
    assert options == [wanted] * 3
