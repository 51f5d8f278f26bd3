"""Searches with readers that stall, and with nodes that are slow or lie."""

import asyncio
import itertools
from collections.abc import AsyncGenerator, Callable, Coroutine, Iterable, Iterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from swarmd.api import message
from swarmd.api.cluster import Call
from swarmd.api.extensions.log_search import search_logs
from swarmd.errors import PreconditionError
from swarmd.kept_logs import gather
from swarmd.kept_logs.query import Batch, Origin, Query, origin_of
from swarmd.model.ids import RequestID
from swarmd.sim.fakes.disk import SimLogFiles
from swarmd.sim.workloads.client import answer
from tests.unit.api.access.parts import caller
from tests.unit.daemon.swarm import API
from tests.unit.kept_logs.helpers.swarm import CRASH, hosts
from tests.unit.stacks.simulated import Shop, simulated

Body = AsyncGenerator[bytes]
SEARCH = "service logs --grep broken web"
LINE = b"2100-01-01T00:00:00.000000000Z stdout F broken"


@pytest.fixture
def shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Shop]:
    monkeypatch.setattr(gather, "IDLE_S", 6)
    monkeypatch.setattr(gather, "ALL_S", 4)
    monkeypatch.setattr(gather, "NEXT_S", 1)
    with simulated(1, tmp_path) as made:
        made.ok(CRASH.replace("--name", "--label com.docker.stack.namespace=shop --name"))
        made.wait(5)
        yield made


def run[T](shop: Shop, work: Coroutine[Any, Any, T]) -> T:
    return shop.swarm.loop.run_until_complete(answer(shop.swarm.first, work))


async def begun(shop: Shop, name: str) -> Body:
    """A search of a caller that is limited to the stack."""
    query = {"stdout": "1", "stack": "shop", "grep": "broken"}
    who = replace(caller("read"), name=name)
    request = message.Request(method="GET", target="/", version=API, query=query, caller=who)
    return (await search_logs(Call(shop.swarm.first.daemon, request, RequestID("")))).body


async def stalled(shop: Shop, name: str) -> Body:
    await anext(body := await begun(shop, name))
    return body


async def rest(body: Body) -> bytes:
    return b"".join([piece async for piece in body])


def third_sends(shop: Shop, batches: Callable[[], Iterable[Batch]]) -> None:
    """Two a second."""

    async def search(_: Query) -> AsyncGenerator[Batch]:
        yield Batch()
        for batch in batches():
            await asyncio.sleep(0.5)
            yield batch

    shop.swarm.third.daemon.node.log_search.own.search = search


def origin_on(shop: Shop, host: str) -> Origin:
    (task,) = (t for t in shop.view.tasks() if shop.view.node(t.node_id).hostname == host)
    return origin_of(task, shop.view.spec_of(task))


def test_stalled_readers_block_no_administrator_and_are_ended_with_an_error(shop: Shop) -> None:
    found = Batch(origins=(origin_on(shop, "h3"),), lines=((0, LINE),))
    third_sends(shop, lambda: [found])
    bodies = [run(shop, stalled(shop, "ann")) for _ in range(2)]
    late = run(shop, begun(shop, "ann"))
    bodies.append(run(shop, stalled(shop, "ann")))
    assert b"you run 3 searches already" in run(shop, rest(late))
    with pytest.raises(PreconditionError, match="you run 3 searches already"):
        run(shop, begun(shop, "ann"))
    bodies += [run(shop, stalled(shop, "bob")) for _ in range(3)]
    with pytest.raises(PreconditionError, match="too many searches"):
        run(shop, begun(shop, "eve"))
    assert hosts(shop.ok(SEARCH)) == ["h1", "h2", "h3"]
    run(shop, bodies.pop().aclose())
    assert b"incomplete" not in run(shop, rest(bodies.pop()))
    shop.wait(7)
    assert run(shop, rest(run(shop, begun(shop, "ann")))).count(b"broken") == 3
    for body in bodies:
        assert b"the search was ended because nothing was read" in run(shop, rest(body))


def test_the_check_of_a_pattern_counts_as_a_search(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(SimLogFiles, "matching", lambda *_, **__: asyncio.sleep(1))

    async def fourth() -> None:
        async with asyncio.TaskGroup() as group:
            for _ in range(3):
                group.create_task(begun(shop, "ann"))
            await asyncio.sleep(0.5)
            with pytest.raises(PreconditionError, match="you run 3 searches already"):
                await begun(shop, "ann")

    run(shop, fourth())


def test_a_node_that_never_ends_is_named_and_one_that_takes_long_is_awaited(shop: Shop) -> None:
    third_sends(shop, lambda: (Batch(unreadable=(f"{n}" * 9_000,)) for n in itertools.count()))
    ran = shop(SEARCH)
    assert (ran.code, hosts(ran.out)) == (1, ["h1", "h2"])
    assert "node h3: it has not finished in" in ran.err
    assert len(ran.err) < 4_000
    found = Batch(origins=(origin_on(shop, "h3"),), lines=((0, LINE),))
    third_sends(shop, lambda: [*[Batch()] * 5, found])
    assert hosts(shop.ok(SEARCH)) == ["h1", "h2", "h3"]


def test_a_slow_reader_uses_up_no_time_of_the_nodes(shop: Shop) -> None:
    found = Batch(origins=(origin_on(shop, "h3"),), lines=((0, LINE),))
    third_sends(shop, lambda: [found] * 2)

    async def slowly() -> bytes:
        return b"".join([await asyncio.sleep(3, one) async for one in await begun(shop, "ann")])

    read = run(shop, slowly())
    assert (read.count(b"broken"), b"incomplete" in read) == (4, False)


def test_a_node_cannot_speak_for_another(shop: Shop) -> None:
    def search(origin: Origin, line: bytes = LINE) -> Any:
        third_sends(shop, lambda: [Batch(origins=(origin,), lines=((0, line),))])
        return shop(SEARCH)

    own = origin_on(shop, "h3")
    foreign = origin_on(shop, "h1")
    for ran in (
        search(foreign),
        search(own, LINE + b"\nweb.0.x@h1    | broken"),
        search(replace(own, slot="1\n")),
        search(replace(own, task_id="x@h1    | ")),
        search(replace(own, service_id="x" * 1_000)),
    ):
        assert (ran.code, hosts(ran.out)) == (1, ["h1", "h2"])
        assert "node h3: it sent lines that are damaged" in ran.err
    shop.ok("service rm web")
    shop.wait(5)
    assert hosts(search(foreign).out) == ["h1", "h2", "h3"]
