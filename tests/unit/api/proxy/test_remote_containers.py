"""What is asked of a container is answered by the node that has it."""

import re
from pathlib import Path

import aiohttp
import msgspec
import pytest

from swarmd.api.proxy.container_lookup import Inventory, matches
from swarmd.model.ids import Version
from swarmd.model.node import EngineDescription, NodeDescription, NodeState, NodeStatus
from swarmd.store.apply import apply
from swarmd.store.entry import PutNode, PutTask
from tests.unit.api.parts import Swarm
from tests.unit.api.proxy.helpers.remote_containers import FAR, NEAR, text
from tests.unit.api.proxy.helpers.remote_containers import managing as managing
from tests.unit.engine.fake import FakeEngine, says
from tests.unit.store.records import entry, node, task


async def test_a_container_is_found_wherever_it_is(
    client: aiohttp.ClientSession, engine: FakeEngine, managing: Swarm, tmp_path: Path
) -> None:
    there = FakeEngine(api="1.47")
    there.on(f"GET /containers/{FAR}/top", lambda: says("there"))
    there.on(f"POST /containers/{FAR}/exec", lambda: says('{"Id": "c1"}', 201))
    there.on("GET /exec/c1/json", lambda: says("command"))
    engine.on(f"GET /containers/{NEAR}/top", lambda: says("here"))
    async with there.at(tmp_path / "n2.sock"):
        managing.doors["n2"] = str(tmp_path / "n2.sock")
        assert (
            await text(client, "GET", "/v1.51/containers/Name-s1.2/top?ps_args=aux") == "200 there"
        )
        assert there.paths()[-1] == f"GET /v1.47/containers/{FAR}/top", "a version that it knows"
        assert there.asked[-1].query == {"ps_args": "aux"}
        assert await text(client, "GET", "/containers/Name-s1.1/top") == "200 here"
        made = await text(client, "POST", "/containers/ffff/exec", json={"Cmd": ["sh"]})
        assert made == '201 {"Id": "c1"}'
        assert await text(client, "GET", "/exec/c1/json") == "200 command"


@pytest.mark.usefixtures("managing")
async def test_what_is_here_is_asked_here(
    client: aiohttp.ClientSession, engine: FakeEngine
) -> None:
    """A container of the user's may be called like a task."""
    for name in ("Name-s1.2", "ffff"):
        engine.on(f"GET /containers/{name}/json", lambda: says("{}"))
        engine.on(f"GET /containers/{name}/top", lambda: says("mine"))
        assert await text(client, "GET", f"/containers/{name}/top") == "200 mine"


@pytest.mark.usefixtures("managing")
async def test_only_the_swarm_stops_and_removes_its_tasks(
    client: aiohttp.ClientSession, engine: FakeEngine
) -> None:
    for method, path in (("POST", "/stop"), ("POST", "/kill"), ("DELETE", "")):
        answer = await text(client, method, f"/containers/Name-s1.2{path}")
        assert answer.startswith("404 ")
    assert engine.paths()[-1].endswith("/containers/Name-s1.2")


async def test_a_worker_knows_its_own_containers_alone(
    client: aiohttp.ClientSession, engine: FakeEngine
) -> None:
    assert (await text(client, "GET", "/containers/Name-s1.2/top")).startswith("404 ")
    assert len(engine.paths()) == 1


@pytest.mark.usefixtures("managing")
@pytest.mark.parametrize("path", ["/v1.41", "/containers", "/containers/", "//", "/exec//start"])
async def test_a_path_that_names_no_container_is_left_to_others(
    client: aiohttp.ClientSession, path: str
) -> None:
    assert (await text(client, "GET", path)).startswith("404 ")


async def test_a_name_is_a_task_s_again_when_the_user_s_container_is_gone(
    client: aiohttp.ClientSession, engine: FakeEngine, managing: Swarm, tmp_path: Path
) -> None:
    there = FakeEngine()
    there.on(f"GET /containers/{FAR}/top", lambda: says("there"))
    engine.on("GET /containers/Name-s1.2/json", lambda: says("{}"))
    engine.on("GET /containers/Name-s1.2/top", lambda: says("mine"))
    async with there.at(tmp_path / "n2.sock"):
        managing.doors["n2"] = str(tmp_path / "n2.sock")
        assert await text(client, "GET", "/containers/Name-s1.2/top") == "200 mine"
        engine.answers.clear()
        assert await text(client, "GET", "/containers/Name-s1.2/top") == "200 there"


async def test_another_nodes_answer_does_not_fill_the_managers_memory(
    client: aiohttp.ClientSession, managing: Swarm, tmp_path: Path
) -> None:
    there = FakeEngine()
    there.on(f"POST /containers/{FAR}/exec", lambda: says('{"Id": "%s"}' % ("c" * 100_000), 201))
    async with there.at(tmp_path / "n2.sock"):
        managing.doors["n2"] = str(tmp_path / "n2.sock")
        assert "is too long" in (await text(client, "POST", "/containers/ffff/exec"))[:200]


PLAIN = "a" * 64
OTHER = "b" * 64


@pytest.mark.parametrize(
    ("reference", "claims", "answer"),
    [
        ("cache", {}, "200 plain"),
        ("aaa", {}, "200 plain"),
        ("ff", {}, "200 plain"),
        ("aa", {}, "404 "),
        ("absent", {}, "404 "),
        ("Name-s1", {}, "404 .*Name a task.*Name-s1.1 on .*, Name-s1.2 on "),
        ("Name-s1.7", {}, "404 .*No such container: Name-s1.7. Name a task"),
        ("mine", {"mine": OTHER}, "200 local"),
        ("cache", {"cache": OTHER}, "409 .*a{12} on .*n2, b{12} on n3"),
        ("aaaa", {"aaaa": OTHER}, "409 "),
        (PLAIN, {"copy": PLAIN}, "409 "),
        (FAR, {"copy": FAR}, "409 "),
        (PLAIN[:12], {PLAIN[:12]: OTHER}, "200 plain"),
        ("Name-s1.2", {"Name-s1.2": OTHER}, "200 task"),
        ("Name-s1.9", {"Name-s1.9": OTHER}, "404 "),
        ("Name-s1", {"Name-s1": OTHER}, "404 .*means the service.*b{12} on n3"),
        ("t" * 25, {"t" * 25: OTHER}, "404 .*means the task"),
        ("redis", {"redis": OTHER}, "404 .*means the image"),
        ("cache", None, "503 .*not listed their containers: n3.*a{12}"),
        ("absent", None, "404 .*No such container: absent.*n3"),
        (PLAIN[:12], None, "200 plain"),
        ("ffff", None, "200 task"),
    ],
)
async def test_no_claim_of_a_third_node_captures_a_reference(
    client: aiohttp.ClientSession,
    engine: FakeEngine,
    managing: Swarm,
    tmp_path: Path,
    *,
    reference: str,
    claims: dict[str, str] | None,
    answer: str,
) -> None:
    """`claims` is None if that node has never answered."""
    apply(managing.records, Version(2), entry(PutTask(record=task("t" * 25, "s1"))))
    lists = {"n2": {"cache": PLAIN, "ff": PLAIN}, "n3": claims or {}}
    managing.reported = Inventory(lists, ["n3"] if claims is None else [])
    for path in ("containers/mine/json", "containers/mine/top", "images/redis/json"):
        engine.on(f"GET /{path}", lambda: says("local"))
    there = FakeEngine()
    there.on(f"GET /containers/{PLAIN}/top", lambda: says("plain"))
    there.on(f"GET /containers/{FAR}/top", lambda: says("task"))
    async with there.at(tmp_path / "n2.sock"):
        managing.doors["n2"] = str(tmp_path / "n2.sock")
        assert re.match(answer, await text(client, "GET", f"/containers/{reference}/top"))


def test_two_letters_mean_no_task_while_a_node_may_have_that_name(managing: Swarm) -> None:
    def found(*silent: str) -> list[str]:
        inventory = Inventory(containers={}, silent=silent)
        return [one.container_id for one in matches(managing.view(), inventory, "ff")]

    assert found() == [FAR]
    assert found("n3") == []


def test_two_letters_mean_no_task_of_a_node_that_is_down(managing: Swarm) -> None:
    """`swarmd exec db` asks for a container `db` first, also after the database's host has died."""
    dead = msgspec.structs.replace(node("n2"), status=NodeStatus(state=NodeState.DOWN))
    apply(managing.records, Version(2), entry(PutNode(record=dead)))
    assert matches(managing.view(), Inventory(containers={}), "ff") == []


async def test_a_node_is_asked_in_a_version_that_its_upgraded_engine_accepts(
    client: aiohttp.ClientSession, managing: Swarm, tmp_path: Path
) -> None:
    """Engine 20.10 on a manager offers 1.41, and Engine 29.0 to 29.2 demands 1.44."""
    there = FakeEngine()
    there.on(f"GET /containers/{FAR}/top", lambda: says("there"))
    async with there.at(tmp_path / "n2.sock"):
        managing.doors["n2"] = str(tmp_path / "n2.sock")
        await text(client, "GET", "/v1.41/containers/Name-s1.2/top")

        there.oldest = "1.44"
        there.on("GET /_ping", lambda: says("OK", Server="Docker/29.1.3 (linux)"))
        said = NodeDescription(engine=EngineDescription(engine_version="29.1.3"))
        upgraded = msgspec.structs.replace(node("n2"), description=said)
        assert managing.records is not None
        apply(managing.records, Version(2), entry(PutNode(record=upgraded)))
        await text(client, "GET", "/v1.41/containers/Name-s1.2/top")
    assert there.paths() == [f"GET /v{one}/containers/{FAR}/top" for one in ("1.41", "1.44")]
