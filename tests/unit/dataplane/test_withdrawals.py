"""Who is told that a task serves no more, and how long that is waited for."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from functools import partial

import pytest

from swarmd.dataplane.withdrawals import DEAD_S, TOLD_S, Withdrawals, Withdrawn, peers_of
from swarmd.errors import UnavailableError
from swarmd.model.ids import NodeID, TaskID
from swarmd.model.networking.dataplane import PlaneNode
from tests.beside import beside
from tests.planes import CLIENT_3, NODES, WEB_1, WEB_2, plane
from tests.virtual import in_virtual_time

ONE, TWO, THREE = NODES


class Peers:
    """Other nodes: they answer, refuse or are silent."""

    def __init__(self) -> None:
        self.told: list[tuple[NodeID, tuple[TaskID, ...]]] = []
        self.refusing: set[NodeID] = set()
        self.silent: set[NodeID] = set()
        #: their hosts live, and nobody listens there
        self.closed: set[NodeID] = set()
        self.withdrawals = Withdrawals(self._tell)

    async def _tell(self, peer: PlaneNode, withdrawn: Withdrawn) -> None:
        if peer.id in self.refusing:
            raise UnavailableError(f"{peer.id} does not answer")
        if peer.id in self.closed:
            raise UnavailableError("refused") from ConnectionRefusedError()
        if peer.id in self.silent:
            await asyncio.Event().wait()
        self.told.append((peer.id, withdrawn.task_ids))

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        async with beside(self.withdrawals.run()):
            yield


def test_all_nodes_in_a_network_of_the_task_are_told_and_nobody_else() -> None:
    assert [peer.id for peer in peers_of(plane(), WEB_1)] == [TWO, THREE]
    assert [peer.id for peer in peers_of(plane(3), CLIENT_3)] == [ONE, TWO]
    assert peers_of(plane(), TaskID("unknown")) == ()


@in_virtual_time
async def test_tasks_that_end_together_are_told_together() -> None:
    """A service with ten tasks here is scaled down."""
    peers = Peers()
    async with peers.running():
        peers.withdrawals.announce([WEB_1], plane())
        peers.withdrawals.announce([WEB_2], plane())
        await peers.withdrawals.heard(WEB_1)
        await peers.withdrawals.heard(WEB_2)
    assert sorted(peers.told) == [(TWO, (WEB_1, WEB_2)), (THREE, (WEB_1, WEB_2))]


@in_virtual_time
async def test_the_first_task_is_told_without_waiting_for_others() -> None:
    peers = Peers()
    async with peers.running():
        peers.withdrawals.announce([WEB_1], plane())
        await asyncio.sleep(0.001)
        peers.withdrawals.announce([WEB_2], plane())
        await peers.withdrawals.heard(WEB_2)
    assert [tasks for node, tasks in peers.told if node == TWO] == [(WEB_1,), (WEB_2,)]


@in_virtual_time
async def test_a_task_that_is_withdrawn_twice_is_told_once() -> None:
    """Its container was not seen for a moment."""
    peers = Peers()
    async with peers.running():
        peers.withdrawals.announce([WEB_1], plane())
        peers.withdrawals.announce([WEB_1], plane())
        await peers.withdrawals.heard(WEB_1)
    assert sorted(peers.told) == [(TWO, (WEB_1,)), (THREE, (WEB_1,))]


@in_virtual_time
async def test_a_task_that_nobody_was_told_of_is_not_waited_for() -> None:
    peers = Peers()
    async with peers.running():
        await peers.withdrawals.heard(WEB_1)


@in_virtual_time
async def test_a_node_that_does_not_answer_keeps_no_task_from_being_stopped() -> None:
    peers = Peers()
    peers.refusing = {TWO}
    peers.silent = {THREE}
    assert await _waited_s(peers) == pytest.approx(TOLD_S, abs=0.1)
    assert peers.told == []


@in_virtual_time
async def test_a_node_that_is_dead_is_not_waited_for() -> None:
    """Its host sends nothing any more; gossip may learn of it before or meanwhile."""
    peers = Peers()
    peers.silent = {TWO, THREE}
    peers.withdrawals.live(TWO, is_alive=False)
    asyncio.get_running_loop().call_later(
        1.0, partial(peers.withdrawals.live, is_alive=False), THREE
    )
    assert await _waited_s(peers) == pytest.approx(1.0 + DEAD_S, abs=0.1)


@in_virtual_time
async def test_a_node_whose_daemon_is_being_restarted_is_told_once_it_is_back() -> None:
    """It said goodbye, and its kernel goes on sending to the task."""
    peers = Peers()
    peers.closed = {TWO}
    peers.withdrawals.live(TWO, is_alive=False)
    asyncio.get_running_loop().call_later(3.0, peers.closed.clear)
    assert await _waited_s(peers) == pytest.approx(3.0, abs=0.2)
    assert (TWO, (WEB_1,)) in peers.told


@in_virtual_time
async def test_a_node_whose_daemon_stays_away_is_not_waited_for_each_time() -> None:
    peers = Peers()
    peers.closed = {TWO}
    peers.withdrawals.live(TWO, is_alive=False)
    assert await _waited_s(peers) == pytest.approx(TOLD_S, abs=0.2)
    assert await _waited_s(peers) < DEAD_S


@in_virtual_time
async def test_a_live_node_whose_router_refuses_connections_is_not_called_forever() -> None:
    peers = Peers()
    peers.closed = {TWO}
    async with asyncio.timeout(2 * TOLD_S):
        assert await _waited_s(peers) == pytest.approx(TOLD_S, abs=0.2)


async def _waited_s(peers: Peers) -> float:
    loop = asyncio.get_running_loop()
    async with peers.running():
        began = loop.time()
        peers.withdrawals.announce([WEB_1], plane())
        await peers.withdrawals.heard(WEB_1)
        return loop.time() - began
