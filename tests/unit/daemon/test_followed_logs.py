"""Followers of a service's log in a simulated swarm, while daemons and leaders come and go."""

import asyncio
import itertools
import json
from collections.abc import AsyncGenerator, AsyncIterator, Iterator

import pytest

from swarmd.api.message import Request
from swarmd.dispatcher.logs import MAX_READERS
from swarmd.lib.golang import moment_ns
from swarmd.model.spec import SECOND
from swarmd.model.task import TaskState
from swarmd.ports import LogChunk
from swarmd.sim.fakes.engine import SimEngine
from swarmd.sim.world import Machine
from tests.unit.api.streams import frames
from tests.unit.daemon.swarm import API, WITHIN_S, CalmSwarm, Swarm

pytestmark = pytest.mark.slow

INTERVAL = SECOND // 4


@pytest.fixture
def swarm() -> Iterator[Swarm]:
    made = CalmSwarm()
    made.loop.run_until_complete(made.found())
    made.loop.run_until_complete(made.of_managers())
    yield made
    made.end()


def let_containers_count(
    monkeypatch: pytest.MonkeyPatch, machine: Machine, *, backlog: int = 0, width: int = 0
) -> None:
    """Each container prints numbers from 0 on, two at a time.  The first `backlog` are there at once."""
    clock = machine.host.clock

    async def logs(
        engine: SimEngine, container_id: str, *, tail: str, since: str, **_: object
    ) -> AsyncIterator[LogChunk]:
        began = engine._find(container_id).started_at - backlog // 2 * INTERVAL
        written = ((clock.wall() - began) // INTERVAL + 1) * 2
        for number in itertools.count(0 if tail == "all" else max(0, written - int(tail))):
            at = began + number // 2 * INTERVAL
            if at > clock.wall():
                await asyncio.sleep((at - clock.wall()) / SECOND)
            if at >= moment_ns(since or "0", 0):
                yield LogChunk(stream=1, at=at, data=(b"%d" % number).ljust(width))

    monkeypatch.setattr(SimEngine, "logs", logs)


async def create(swarm: Swarm, node: Machine) -> None:
    """Create the service `web`, with one task on this node."""
    template = {
        "ContainerSpec": {"Image": "busybox"},
        "Placement": {"Constraints": [f"node.id=={node.node_id}"]},
    }
    body = json.dumps({"Name": "web", "TaskTemplate": template}).encode()
    request = Request(
        method="POST",
        target="/services/create",
        version=API,
        headers={"content-type": "application/json"},
        body=body,
    )
    await swarm.first.daemon.nouns.handlers()["service_create"](request)


async def await_task(swarm: Swarm) -> None:
    def is_running() -> bool:
        tasks = swarm.first.daemon.view().tasks()
        return any(task.status.state is TaskState.RUNNING for task in tasks)

    assert await swarm.world.until(is_running, WITHIN_S)


async def follow(manager: Machine, tail: str = "all") -> AsyncGenerator[bytes]:
    query = {"stdout": "1", "follow": "1", "tail": tail}
    request = Request(
        method="GET", target="/services/web/logs", params={"id": "web"}, version=API, query=query
    )
    return (await manager.daemon.nouns.handlers()["service_logs"](request)).body


async def collect(body: AsyncGenerator[bytes], numbers: list[int]) -> None:
    async for data in body:
        for stream, line in frames(data):
            assert stream == 1, line
            numbers.append(int(line))


def test_each_line_comes_once_through_a_restart_a_hand_over_and_a_leader_s_death(
    swarm: Swarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    world = swarm.world
    let_containers_count(monkeypatch, swarm.third)
    received: dict[str, list[int]] = {"all": [], "2": [], "0": [], "before": [], "away": []}

    async def expect_more() -> None:
        counts = {name: len(numbers) for name, numbers in received.items()}
        assert await world.until(
            lambda: all(len(received[name]) > count + 10 for name, count in counts.items()), 60
        )

    async def story() -> None:
        async with asyncio.TaskGroup() as group:
            readers = []

            async def begin(name: str, tail: str) -> None:
                body = await follow(swarm.first, tail)
                readers.append(group.create_task(collect(body, received[name])))

            await create(swarm, swarm.third)
            await begin("before", "0")
            await await_task(swarm)
            await asyncio.sleep(2)
            for tail in ("all", "2", "0"):
                await begin(tail, tail)
            await asyncio.sleep(2)
            world.kill(swarm.third)
            await begin("away", "0")
            last_before = received["all"][-1]
            await asyncio.sleep(3)
            world.start(swarm.third)
            await expect_more()
            assert received["away"][0] <= last_before + 3
            await swarm.first.daemon.hand_over(swarm.second.node_id)
            await expect_more()
            world.kill(swarm.second, power=True)
            await expect_more()
            for reader in readers:
                reader.cancel()

    swarm.loop.run_until_complete(story())
    for numbers in received.values():
        assert numbers == list(range(numbers[0], numbers[-1] + 1))
    assert received["all"][0] == received["before"][0] == 0
    assert 0 < received["2"][0] < received["0"][0]


def test_readers_that_do_not_read_stall_neither_the_node_nor_one_that_reads(
    swarm: Swarm, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """Together their batches are more than the leader holds for the calls of one node."""
    monkeypatch.setattr("swarmd.dispatcher.logs.READER_BYTES", 1024)
    monkeypatch.setattr("swarmd.dispatcher.logs.TOTAL_BYTES", 1 << 30)
    let_containers_count(monkeypatch, swarm.third, backlog=40, width=16 * 1024)
    numbers: list[int] = []

    async def story() -> None:
        await create(swarm, swarm.third)
        await await_task(swarm)
        caplog.set_level("INFO", "swarmd.agent.session")
        stalled = [await follow(swarm.first) for _ in range(MAX_READERS - 1)]
        async with asyncio.TaskGroup() as group:
            for body in stalled:
                group.create_task(anext(body))
        async with asyncio.TaskGroup() as group:
            reader = group.create_task(collect(await follow(swarm.second), numbers))
            await asyncio.sleep(12)
            reader.cancel()
        for body in stalled:
            await body.aclose()

    swarm.loop.run_until_complete(story())
    assert len(numbers) > 100
    assert numbers == list(range(len(numbers)))
    assert "no session with the leader" not in caplog.text
