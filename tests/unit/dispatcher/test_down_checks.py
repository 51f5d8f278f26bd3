"""When gossip's reports end a node's deadline, and when they must not."""

import asyncio
import itertools
from collections.abc import AsyncIterator, Iterable, Iterator
from contextlib import asynccontextmanager

import msgspec
import pytest

from swarmd.dispatcher.down_checks import Answer, DownChecks, Report
from swarmd.dispatcher.sessions import CONFIRM_S, Sessions
from swarmd.model.ids import NodeID
from swarmd.model.node import Node
from tests.unit.dispatcher.cluster import Cluster
from tests.virtual import LoopClock, in_virtual_time

#: From gossip's suspicion to its verdict, in a small swarm.
SUSPICION_S = 0.6


class Worker:
    """A node with a session, and the leader's checks of it.  By default its daemon answers nothing."""

    def __init__(self) -> None:
        self.node = msgspec.structs.replace(Cluster(nodes=1).tables.node("n1"), member=None)
        #: whether the next knocks are answered, and how soon
        self.knocks: Iterator[bool] = itertools.repeat(True)
        self.round_trip_s = 0.001
        self.at_its_port = Answer.SILENT
        self.clock = LoopClock()
        self.sessions = Sessions(5.0)
        self.checks = DownChecks(self.sessions, self, self.clock, self._ask_session)
        self.is_daemon_alive = False

    def _ask_session(self, _node_id: NodeID) -> None:
        if self.is_daemon_alive:
            asyncio.get_running_loop().call_later(0.01, self.beat)

    def dead(self) -> Iterable[NodeID]:
        return ()

    async def ask(self, _node: Node) -> Answer:
        return self.at_its_port

    async def is_host_up(self, _node: Node) -> bool:
        is_answered = next(self.knocks, False)
        await asyncio.sleep(self.round_trip_s if is_answered else CONFIRM_S)
        return is_answered

    def beat(self) -> None:
        assert self.sessions.beat(self.node.id, "session", self.clock.monotonic())

    async def down_after_s(self, suspicion_s: float | None = SUSPICION_S) -> float | None:
        """Gossip suspects it now, and reports it dead later; None if it is not down in ten seconds."""
        began = self.clock.monotonic()
        self.checks.hear(self.node, Report.SUSPECTED)
        if suspicion_s is not None:
            asyncio.get_running_loop().call_later(
                suspicion_s, self.checks.hear, self.node, Report.DEAD
            )
        await self.checks.found.wait(10.0)
        now = self.clock.monotonic()
        return now - began if self.sessions.expire(now) else None


@asynccontextmanager
async def joined(*, has_firewall: bool = False) -> AsyncIterator[Worker]:
    """Its host answers no more knocks, unless the test says so."""
    worker = Worker()
    worker.knocks = iter([not has_firewall])
    async with asyncio.TaskGroup() as group:
        checking = group.create_task(worker.checks.run())
        worker.sessions.register(worker.node.id, "session", worker.clock.monotonic())
        worker.checks.hear(worker.node, Report.CAME)
        await asyncio.sleep(2.0)
        yield worker
        checking.cancel()


@pytest.mark.parametrize(("suspicion_s", "down_s"), [(SUSPICION_S, CONFIRM_S), (3.55, 3.6)])
@in_virtual_time
async def test_a_dead_host_is_checked_while_gossip_suspects_it(
    suspicion_s: float, down_s: float
) -> None:
    async with joined() as worker:
        assert await worker.down_after_s(suspicion_s) == pytest.approx(down_s, abs=0.02)


@in_virtual_time
async def test_a_firewalled_daemon_gets_its_full_timeout_after_the_gossip_verdict() -> None:
    async with joined(has_firewall=True) as worker:
        assert await worker.down_after_s() == pytest.approx(SUSPICION_S + CONFIRM_S, abs=0.02)


@in_virtual_time
async def test_a_suspicion_alone_does_not_mark_a_node_down() -> None:
    async with joined() as worker:
        assert await worker.down_after_s(None) is None


@pytest.mark.parametrize(
    ("lost", "round_trip_s"),
    [(0, 0.001), (0, 0.8), (7, 0.2)],
    ids=["nearby", "far away", "seven of eight knocks are lost"],
)
@in_virtual_time
async def test_a_starved_daemon_keeps_its_tasks_while_its_host_answers(
    lost: int, round_trip_s: float
) -> None:
    async with joined() as worker:
        worker.knocks = itertools.cycle([*[False] * lost, True])
        worker.round_trip_s = round_trip_s
        assert await worker.down_after_s() is None


@in_virtual_time
async def test_a_heartbeat_ends_the_check() -> None:
    async with joined() as worker:
        asyncio.get_running_loop().call_later(0.95, worker.beat)
        assert await worker.down_after_s() is None


@in_virtual_time
async def test_a_verdict_after_a_heartbeat_is_checked_anew() -> None:
    async with joined() as worker:
        asyncio.get_running_loop().call_later(0.52, worker.beat)
        assert await worker.down_after_s(0.55) == pytest.approx(0.55 + CONFIRM_S, abs=0.02)


@in_virtual_time
async def test_a_host_that_dies_after_its_daemon_is_detected() -> None:
    async with joined() as worker:
        worker.knocks = iter([True, True])
        assert await worker.down_after_s() == pytest.approx(SUSPICION_S + 3.1, abs=0.02)


@in_virtual_time
async def test_another_node_at_its_address_does_not_keep_a_node_alive() -> None:
    async with joined() as worker:
        worker.knocks = itertools.repeat(True)
        worker.at_its_port = Answer.ANOTHER
        assert await worker.down_after_s() == pytest.approx(SUSPICION_S + 1.1, abs=0.02)


@in_virtual_time
async def test_a_node_that_is_said_to_have_left_stays_if_its_session_answers() -> None:
    async with joined() as worker:
        worker.knocks = iter([True])
        worker.is_daemon_alive = True
        worker.checks.hear(worker.node, Report.LEFT)
        assert not await worker.checks.found.wait(10.0)


@pytest.mark.slow
@pytest.mark.parametrize(("cut_off", "down"), [(400, 0), (300, 300)])
@in_virtual_time
async def test_a_mass_failure_is_doubted_even_while_its_checks_are_queued(
    cut_off: int, down: int
) -> None:
    async with joined() as worker:
        sessions = worker.sessions
        expired = []
        nodes = [msgspec.structs.replace(worker.node, id=f"w{n}") for n in range(1000)]
        for node in nodes:
            sessions.register(node.id, "session", worker.clock.monotonic())
        for node in nodes[:cut_off]:
            worker.checks.hear(node, Report.DEAD)
        for _ in range(40):
            await asyncio.sleep(0.25)
            expired += sessions.expire(worker.clock.monotonic())
        assert len(expired) == down


@in_virtual_time
async def test_only_nodes_without_a_session_are_pruned() -> None:
    async with joined() as worker:
        worker.knocks = itertools.repeat(True)
        for number in range(20):
            node = msgspec.structs.replace(worker.node, id=f"w{number}")
            worker.sessions.register(node.id, "session", worker.clock.monotonic())
            worker.checks.hear(node, Report.CAME)
            while worker.sessions.has(node.id):
                await asyncio.sleep(0.5)
                worker.beat()
                worker.sessions.expire(worker.clock.monotonic())
        assert len(worker.checks._probeable) <= 4
        assert worker.node.id in worker.checks._probeable
