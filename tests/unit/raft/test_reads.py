"""Who confirms a read: the quickest majority, or the member that forwarded it."""

import asyncio

import pytest

from swarmd.raft import messages as m
from swarmd.raft.core import Core
from swarmd.raft.interface import RaftConfig
from tests.unit.raft.cluster import Cluster
from tests.virtual import in_virtual_time


async def grown(count):
    cluster = Cluster()
    nodes = await cluster.grow(count)
    leader = await cluster.leader()
    return leader.member, [node for node in nodes if node is not leader]


@pytest.mark.parametrize(("voters", "is_enough"), [(2, True), (3, True), (4, False), (5, False)])
@in_virtual_time
async def test_a_forwarding_voter_confirms_the_leader_if_both_are_a_majority(voters, is_enough):
    leader, (follower, *_) = await grown(voters)
    assert leader.is_confirmed_by(follower.member.witness()) is is_enough


@in_virtual_time
async def test_nobody_else_confirms_the_leader():
    leader, (follower, other) = await grown(3)
    member, term = follower.member.witness()
    for witness in (member, term - 1), (member, term + 1), ("stranger", term), leader.witness():
        assert not leader.is_confirmed_by(witness)
    assert not other.member.is_confirmed_by((member, term))


@in_virtual_time
async def test_frequent_reads_ask_only_a_majority(monkeypatch):
    leader, _ = await grown(5)
    await leader.barrier()
    sent = []
    encode = m.encode
    monkeypatch.setattr(m, "encode", lambda message: sent.append(type(message)) or encode(message))
    await leader.barrier()
    assert sent.count(m.Read) == 2


@pytest.mark.parametrize("lost", [0, 1])
@in_virtual_time
async def test_a_read_survives_the_loss_of_the_quickest_voter(lost):
    leader, followers = await grown(3)
    await leader.barrier()
    await followers[lost].stop()
    async with asyncio.timeout(2 * RaftConfig().heartbeat_s):
        assert await leader.barrier() > 0


@in_virtual_time
async def test_a_sole_voter_reads_without_a_confirmation_round(monkeypatch):
    leader, _ = await grown(1)
    await leader.propose(b"written")
    monkeypatch.delattr(Core, "start_read")
    assert await leader.barrier() == leader.status().applied
