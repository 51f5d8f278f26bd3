import asyncio
import contextlib
from collections.abc import AsyncIterator

import msgspec
import pytest

from swarmd.api.message import Request, Response
from swarmd.console import feed, logs, server
from swarmd.console.client import Client
from swarmd.console.logs import Decoder
from swarmd.console.mirror import Mirror
from swarmd.console.summary import ListedTask
from swarmd.model.service import Scaling
from swarmd.model.task import TaskState
from swarmd.store.entry import Delete, Kind, PatchTask, PutNode, PutService
from swarmd.wire.logs import frame
from swarmd.wire.swarm import Standing
from tests.unit.api.fake_cluster import service, worker
from tests.unit.console.helpers.feed import tables
from tests.unit.console.parts import Daemon, Page


async def test_a_page_gets_the_state_and_then_only_changes(daemon: Daemon, page: Page) -> None:
    web = await daemon.api.create(service(replicas=0))
    async with page.stream("/state") as stream:
        assert (await stream.receive_json())["tables"]["services"][web]["name"] == "web"
        await daemon.api.ask("service_remove", id=web)
        assert await stream.receive_json() == {"changes": {"services": {web: None}}, "error": ""}


async def test_pages_share_one_listing_of_a_quiet_swarm(daemon: Daemon, page: Page) -> None:
    assert daemon.requests == []
    async with contextlib.AsyncExitStack() as stack:
        for _ in range(5):
            stream = await stack.enter_async_context(page.stream("/state"))
            assert "tables" in await stream.receive_json()
            await asyncio.sleep(0.02)
    assert [request.path for request in daemon.requests].count("/services") == 1


async def test_a_user_follows_only_so_many_logs(
    page: Page, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def endless(_client: Client, _service: str) -> AsyncIterator[str]:
        yield '{"reset":true}'
        await asyncio.Event().wait()

    monkeypatch.setattr(logs, "messages", endless)
    async with contextlib.AsyncExitStack() as stack:
        firsts = []
        for _ in range(server.MAX_LOG_STREAMS + 1):
            stream = await stack.enter_async_context(page.stream("/services/web/logs"))
            firsts.append(await stream.receive_str())
    assert ["Close one first" in first for first in firsts] == [*[False] * 16, True]


async def test_a_node_that_is_no_manager_says_so_until_it_is(daemon: Daemon, page: Page) -> None:
    manager = daemon.cluster.said
    daemon.cluster.said = Standing()
    async with page.stream("/state") as stream:
        assert "not a swarm manager" in (await stream.receive_json())["error"]
        daemon.cluster.said = manager
        message = await stream.receive_json()
    assert (message["error"], list(message["tables"]["nodes"])) == ("", ["n1"])


async def test_a_page_says_what_to_do_until_a_leader_answers(
    daemon: Daemon, page: Page, monkeypatch: pytest.MonkeyPatch
) -> None:
    has_leader = asyncio.Event()
    answer = daemon._answer

    async def answer_with_leader(name: str, request: Request) -> Response:
        await has_leader.wait()
        return await answer(name, request)

    monkeypatch.setattr(daemon, "_answer", answer_with_leader)
    monkeypatch.setattr(feed, "_LEADER_TIMEOUT_S", 0.01)
    async with page.stream("/state") as stream:
        try:
            error = (await stream.receive_json())["error"]
        finally:
            monkeypatch.setattr(feed, "_LEADER_TIMEOUT_S", 60)
            has_leader.set()
        message = await stream.receive_json()
    assert all(words in error for words in ("No leader", "half of the managers", "swarmd status"))
    assert (message["error"], list(message["tables"]["nodes"])) == ("", ["n1"])


async def test_waiting_tasks_reserve_nothing(daemon: Daemon, page: Page) -> None:
    spec = service(replicas=4)
    spec["TaskTemplate"]["Resources"] = {"Reservations": {"MemoryBytes": 3 << 30}}
    await daemon.api.create(spec)
    await daemon.cluster.settle()
    found = await tables(page)
    assert found["nodes"]["n1"]["reservedMemory"] == 6 << 30


async def test_the_mirror_loads_only_what_changed(daemon: Daemon) -> None:
    await daemon.api.create(service(replicas=3))
    await daemon.cluster.settle()
    async with contextlib.aclosing(Client(daemon.host)) as client:
        mirror = Mirror(client)
        await mirror.update()
        kept, stopped, removed = mirror.tasks.values()
        await daemon.cluster.commit(
            PatchTask(id=stopped.id, desired_state=TaskState.SHUTDOWN),
            Delete(kind=Kind.TASK, id=removed.id),
            PutNode(record=worker("n2")),
        )
        await mirror.update()
        assert mirror.tasks[kept.id] is kept
        assert list(mirror.tasks.values()) == await client.get("/tasks", kind=list[ListedTask])
        assert list(mirror.nodes.values()) == await client.get("/nodes")
        del mirror.tasks[kept.id]  # as if another log had brought an old task
        await mirror.update()
        assert mirror.tasks[kept.id] == kept


async def test_rows_show_limits_schedules_and_a_missing_metric(daemon: Daemon, page: Page) -> None:
    labels = {"swarmd.autoscale": "cpu=0.5", "swarmd.max": "9"}
    web = await daemon.api.create(service(Labels=labels))
    nightly = service("night", Labels={"swarmd.schedule": "0 3 * * *"})
    job = await daemon.api.create(nightly | {"Mode": {"ReplicatedJob": {}}})
    scaling = Scaling(replicas=2, problem="n1 does not answer")
    scaled = msgspec.structs.replace(daemon.cluster.view().service(web), scaling=scaling)
    await daemon.cluster.commit(PutService(record=scaled))
    found = await tables(page)
    assert found["services"][web]["limits"] == "1 to 9"
    assert found["services"][job]["schedule"] == "0 3 * * * (UTC)"
    assert found["services"][web]["missingMetric"] == "n1 does not answer"
    assert found["problems"][web]["text"] == "web cannot scale down"


@pytest.mark.parametrize("has_frames", [True, False])
def test_log_lines_survive_any_split(has_frames: bool) -> None:
    line = (
        "T com.docker.swarm.service.id=s1,com.docker.swarm.task.id=t1,z=1 grüß  dich\r\n".encode()
    )
    data = (frame(1, line) if has_frames else line) * 2
    decoder = Decoder()
    found = [one for byte in data for one in decoder.feed(bytes([byte]))]
    assert found == [{"time": "T", "task": "t1", "service": "s1", "text": "grüß  dich"}] * 2


@pytest.mark.parametrize(
    ("mode", "shown"),
    [({}, "replicated"), ({"Global": {}}, "global"), ({"ReplicatedJob": {}}, "replicated job")],
)
async def test_the_smallest_spec_has_a_row(
    daemon: Daemon, page: Page, mode: object, shown: str
) -> None:
    spec = {
        "TaskTemplate": {"ContainerSpec": {"Image": "a"}},
        "EndpointSpec": {"Ports": [{"TargetPort": 80}]},
    }
    identity = await daemon.api.create({**spec, "Mode": mode} if mode else spec)
    await daemon.cluster.settle()
    assert (await tables(page))["services"][identity]["mode"] == shown
