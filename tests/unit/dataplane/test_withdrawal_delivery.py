"""A withdrawal reaches a node behind NAT through the leader, and only that node can confirm it."""

import asyncio
from types import SimpleNamespace
from typing import cast

import pytest
from msgspec.structs import replace

from swarmd.dataplane.withdrawal_delivery import (
    AGAIN_S,
    MOST_NOTICES,
    POLL_S,
    Delivery,
    Mailboxes,
    Notice,
)
from swarmd.dataplane.withdrawals import Withdrawn
from swarmd.errors import UnavailableError
from swarmd.gossip.messages import GossipMember
from swarmd.model.ids import NodeID, TaskID
from swarmd.model.networking.dataplane import PlaneNode
from swarmd.peers import methods
from swarmd.peers.pool import ConnectionPool
from swarmd.ports import Address, Peer
from swarmd.wire.packed import pack
from tests.beside import beside
from tests.planes import NODES, WEB_1
from tests.virtual import in_virtual_time

ONE, TWO, THREE = NODES
PRIVATE = "192.168.0.2"
ROUTER = "192.0.2.1"
HIDDEN = PlaneNode(id=TWO, data_path=ROUTER, addresses=(ROUTER,))
STOPS = Withdrawn(task_ids=(WEB_1,))
APPLY_S = 0.2


class Node:
    """A node with its connections."""

    def __init__(self, node_id: NodeID, leader: Mailboxes) -> None:
        self.peer = Peer(node_id=node_id)
        self.leader = leader
        self.applied: list[tuple[NodeID, Withdrawn]] = []
        self.calls: list[str] = []
        #: who gets the router's port
        self.forwarded_to = TWO
        self.failures = 0
        self.delivery = Delivery(
            managers=cast("ConnectionPool", self),
            peers=cast("ConnectionPool", self),
            leader=lambda: "leader",
            member=lambda i: GossipMember(
                node_id=i, address=Address(f"{PRIVATE}:7946"), incarnation=1
            ),
            address_of=lambda node: node.addresses[0],
        )

    async def call(self, _address: str, method: str, payload: bytes, **_options: float) -> bytes:
        self.calls.append(method)
        handlers = {methods.POST_MAILBOX: self.leader.post, methods.POLL_MAILBOX: self.leader.poll}
        return await handlers[method](self.peer, payload) if method in handlers else b""

    async def to(self, _address: str) -> SimpleNamespace:
        return SimpleNamespace(peer=Peer(node_id=self.forwarded_to))

    async def apply(self, sender: NodeID, withdrawn: Withdrawn) -> None:
        await asyncio.sleep(APPLY_S)
        if self.failures:
            self.failures -= 1
            raise UnavailableError("the tables are not written yet")
        self.applied.append((sender, withdrawn))


def pair() -> tuple[Node, Node]:
    leader = Mailboxes()
    return Node(ONE, leader), Node(TWO, leader)


@pytest.mark.parametrize("failures", [0, 1])
@in_virtual_time
async def test_the_sender_waits_until_the_receiver_has_applied_it(failures: int) -> None:
    (sender, receiver) = pair()
    now = asyncio.get_running_loop().time
    receiver.failures = failures
    async with beside(receiver.delivery.poll(receiver.apply)):
        await asyncio.sleep(2.5 * POLL_S)
        began = now()
        await sender.delivery.tell(HIDDEN, STOPS)
        assert now() - began == pytest.approx(APPLY_S + failures * (AGAIN_S + APPLY_S))
    assert (receiver.applied, sender.calls) == ([(ONE, STOPS)], [methods.POST_MAILBOX])


@in_virtual_time
async def test_more_notices_than_one_answer_holds_arrive_once_each() -> None:
    sender, receiver = pair()
    many = [Withdrawn(task_ids=(TaskID(f"t{n}"),)) for n in range(MOST_NOTICES + 1)]
    async with beside(receiver.delivery.poll(receiver.apply)), asyncio.TaskGroup() as group:
        await asyncio.sleep(1)
        for one in many:
            group.create_task(sender.delivery.tell(HIDDEN, one))
    assert len(receiver.applied) == len(set(receiver.applied)) == len(many)


@in_virtual_time
async def test_another_node_neither_reads_nor_confirms_a_notice() -> None:
    sender, receiver = pair()
    leader = sender.leader
    notices = pack([Notice(node_id=ONE, withdrawn=STOPS)])
    await leader.poll(receiver.peer, pack([]))
    async with beside(sender.delivery.tell(HIDDEN, STOPS)):
        await asyncio.sleep(1)
        assert await leader.poll(Peer(node_id=THREE), notices) == pack([])
        assert await leader.poll(receiver.peer, pack([])) == notices
    assert await leader.poll(receiver.peer, pack([])) == pack([]), "the sender gave up"


@in_virtual_time
async def test_a_node_that_does_not_poll_is_called_at_its_router() -> None:
    sender, receiver = pair()
    async with beside(receiver.delivery.poll(receiver.apply)):
        await asyncio.sleep(1)
    await sender.delivery.tell(HIDDEN, STOPS)
    assert sender.calls == [methods.POST_MAILBOX, methods.WITHDRAWN]
    sender.forwarded_to = THREE
    with pytest.raises(UnavailableError, match="another node answers"):
        await sender.delivery.tell(HIDDEN, STOPS)


@in_virtual_time
async def test_without_nat_no_manager_is_called() -> None:
    sender, _ = pair()
    await sender.delivery.tell(PlaneNode(id=TWO, data_path=PRIVATE, addresses=(PRIVATE,)), STOPS)
    assert sender.calls == [methods.WITHDRAWN]


@in_virtual_time
async def test_one_senders_backlog_does_not_delay_another() -> None:
    (sender, receiver) = pair()
    now = asyncio.get_running_loop().time
    busy = Node(THREE, sender.leader)
    async with beside(receiver.delivery.poll(receiver.apply)), asyncio.TaskGroup() as group:
        await asyncio.sleep(1)
        for n in range(4 * MOST_NOTICES):
            group.create_task(busy.delivery.tell(HIDDEN, Withdrawn(task_ids=(TaskID(f"t{n}"),))))
        await asyncio.sleep(APPLY_S / 2)
        began = now()
        await sender.delivery.tell(HIDDEN, STOPS)
        assert now() - began < 2 * APPLY_S


@in_virtual_time
async def test_an_oversized_notice_is_refused() -> None:
    sender, _ = pair()
    notice = Notice(node_id=TWO, withdrawn=Withdrawn(task_ids=(TaskID("t" * (32 << 10)),)))
    with pytest.raises(UnavailableError, match="too large"):
        await sender.leader.post(sender.peer, pack(notice))


@in_virtual_time
async def test_a_node_is_told_although_gossip_has_a_malformed_address_for_it() -> None:
    sender, _ = pair()
    member = GossipMember(node_id=TWO, address=Address("nonsense"), incarnation=1)
    await replace(sender.delivery, member=lambda _: member).tell(HIDDEN, STOPS)
    assert sender.calls[-1] == methods.WITHDRAWN


@in_virtual_time
async def test_a_notice_has_only_the_task_ids() -> None:
    sender, receiver = pair()
    async with beside(receiver.delivery.poll(receiver.apply)):
        await asyncio.sleep(1)
        await sender.delivery.tell(HIDDEN, replace(STOPS, service_ids=("web",)))
    assert receiver.applied == [(ONE, STOPS)]
