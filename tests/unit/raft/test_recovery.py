"""One survivor of a lost majority goes on alone, with all that it has."""

import pytest

from swarmd.errors import StateError
from swarmd.raft.recovery import begin_with, go_alone
from swarmd.raft.storage import Storage
from tests.unit.raft.cluster import Cluster, Node, PlainSealer
from tests.unit.raft.memory import MemoryDisk, SeededRandom, outcome
from tests.virtual import in_virtual_time, until

#: Far beyond those of a cluster that has just begun.
TERM = 1_800_000_000


def storage_of(node: Node) -> Storage:
    return Storage(node.disk, PlainSealer(), node.random, node.cluster.config)


@in_virtual_time
async def test_a_survivor_has_everything_and_leads_alone() -> None:
    cluster = Cluster()
    first, second, third = await cluster.grow(3)
    for k in range(10):
        await first.member.propose(b"%d" % k)
    await cluster.settle()
    for node in (first, second, third):
        await node.stop()
    await go_alone(second.me, storage_of(second), TERM)
    second.start()
    await until(lambda: second.leads)
    await second.member.barrier()
    assert second.ledger.commands == [b"%d" % k for k in range(10)]
    status = second.member.status()
    assert [member.id for member in status.members] == [second.me]
    assert status.term > TERM
    assert await second.member.propose(b"after") == b"11:after"
    await second.stop()
    second.start()
    await until(lambda: second.leads)
    assert len(second.member.status().members) == 1, "also after another start"


@in_virtual_time
async def test_the_survivor_keeps_entries_not_known_to_be_committed() -> None:
    """The lost leader may have acknowledged it."""
    cluster = Cluster()
    first, second, third = await cluster.grow(3)
    cluster.isolate(third)
    await first.member.propose(b"acknowledged")
    await second.stop()
    await first.stop()
    await go_alone(second.me, storage_of(second), TERM)
    second.start()
    await until(lambda: second.leads)
    await second.member.barrier()
    assert second.ledger.commands == [b"acknowledged"]


@in_virtual_time
async def test_recovery_is_idempotent() -> None:
    """The daemon ended before it could note that it was done."""
    cluster = Cluster()
    nodes = await cluster.grow(2)
    for node in nodes:
        await node.stop()
    await go_alone(nodes[1].me, storage_of(nodes[1]), TERM)
    once = dict(nodes[1].disk.files)
    await go_alone(nodes[1].me, storage_of(nodes[1]), TERM)
    assert dict(nodes[1].disk.files) == once


@in_virtual_time
async def test_a_non_voter_cannot_force_a_new_cluster() -> None:
    cluster = Cluster()
    first = cluster.found()
    await until(lambda: first.leads)
    learner = cluster.join()
    await first.member.add_learner(learner.me)
    await until(lambda: len(learner.member.status().members) == 2)
    await learner.stop()
    error = await outcome(go_alone(learner.me, storage_of(learner), TERM))
    with pytest.raises(StateError, match="has no vote"):
        raise error


@in_virtual_time
async def test_a_state_is_restored_onto_an_empty_disk() -> None:
    """It goes on behind the last entry of that state, and others can join."""
    cluster = Cluster()
    disk = MemoryDisk()
    random = SeededRandom(7)
    storage = Storage(disk, PlainSealer(), random, cluster.config)
    me = await begin_with([b"one", b"two"], 500, TERM, disk, storage, random)
    node = cluster.nodes[me] = Node(cluster, me, disk, 8)
    await until(lambda: node.leads)
    assert node.ledger.commands == [b"one", b"two"]
    assert await node.member.propose(b"three") == b"3:three"
    assert node.ledger.indexes[0] > 502
    other = cluster.join()
    await node.member.add_learner(other.me)
    await cluster.promote(node, other)
    await until(lambda: other.ledger.commands == [b"one", b"two", b"three"])
    await node.stop()
    node.start()
    await until(lambda: node.ledger.commands == [b"one", b"two", b"three"])


@in_virtual_time
async def test_restoring_onto_a_disk_in_use_is_refused() -> None:
    node = Cluster().found()
    await until(lambda: node.leads)
    before = dict(node.disk.durable)
    error = await outcome(begin_with([b"one"], 5, TERM, node.disk, storage_of(node), node.random))
    assert isinstance(error, StateError)
    assert node.disk.durable == before
