"""Members whose disk is full, hangs, or was set back."""

import asyncio
import errno

import pytest

from swarmd.errors import OutcomeUnknownError
from swarmd.raft.interface import DiskFullError, NotLeaderError, RaftConfig
from swarmd.raft.keys import NO_KEY, with_keys
from tests.unit.raft.cluster import CONFIG, Cluster, Node
from tests.unit.raft.memory import outcome
from tests.virtual import in_virtual_time, until


@in_virtual_time
async def test_a_leader_with_a_full_disk_steps_down_and_recovers_by_itself() -> None:
    cluster = Cluster(RaftConfig(journal_step_bytes=4096, segment_bytes=1 << 14))
    nodes = await cluster.grow(3)
    nodes[0].disk.is_full = True
    kept = 0
    error: BaseException | None = None
    while error is None:
        error = await outcome(nodes[0].member.propose(bytes(500)))
        kept += error is None
    assert isinstance(error, DiskFullError)
    await until(lambda: nodes[1].leads or nodes[2].leads)
    leader = await cluster.leader()
    await leader.member.propose(b"elsewhere")
    while _sees(leader, nodes[0]):  # it follows as long as it has room, and then takes no part
        await leader.member.propose(bytes(500))
        kept += 1
    await asyncio.sleep(5)
    assert not nodes[0].task.done()
    nodes[0].disk.is_full = False
    await until(lambda: len(nodes[0].ledger.commands) == kept + 1)
    assert _sees(leader, nodes[0])
    assert b"elsewhere" in nodes[0].ledger.commands


def _sees(viewer: Node, other: Node) -> bool:
    return next(one.is_connected for one in viewer.member.status().members if one.id == other.me)


@in_virtual_time
async def test_a_sole_member_refuses_writes_on_a_full_disk_and_resumes_with_free_space() -> None:
    node = Cluster().found()
    await until(lambda: node.leads)
    node.disk.is_full = True
    error = await outcome(node.member.propose(bytes(10_000)))
    assert isinstance(error, OutcomeUnknownError)  # it waits for room
    assert isinstance(await outcome(node.member.propose(b"x")), DiskFullError)
    assert node.member.status().leader is None
    with pytest.raises(DiskFullError):
        node.member.check_room()
    node.disk.is_full = False
    await until(lambda: node.leads)
    await node.member.propose(b"x")
    node.member.check_room()
    assert len(node.ledger.commands) == 2


@pytest.mark.parametrize("copies_on_write", [False, True])
@pytest.mark.parametrize("reason", [errno.ENOSPC, errno.EDQUOT])
@in_virtual_time
async def test_a_full_disk_stops_no_member_on_any_file_system(
    reason: int, copies_on_write: bool
) -> None:
    node = Cluster().found()
    await until(lambda: node.leads)
    await node.member.propose(b"before")
    disk = node.disk
    disk.full_errno = reason
    disk.copies_on_write = copies_on_write
    disk.is_full = True
    loop = asyncio.get_running_loop()
    waiting = [loop.create_task(outcome(node.member.propose(bytes(3000)))) for _ in range(3)]
    await asyncio.sleep(5)
    assert not node.task.done()
    disk.is_full = False
    await asyncio.wait(waiting)
    await until(lambda: node.leads)
    await node.member.propose(b"after")
    commands = node.ledger.commands
    await node.stop()
    node.start()
    await until(lambda: node.ledger.commands == commands)


@in_virtual_time
async def test_stray_copies_of_files_are_ignored() -> None:
    """An editor's, or those that an operator made before he tried something."""
    node = Cluster().found()
    await until(lambda: node.leads)
    key = {"pw": bytes(range(32))}
    await node.member.propose(with_keys(key, b"sealed"))
    await node.stop()
    for name, data in dict(node.disk.durable).items():
        for ending in ("~", ".bak", " (copy)"):
            node.disk.durable[name + ending] = data
            node.disk.files[name + ending] = bytearray(data)
    node.start()
    await until(lambda: node.leads)
    await node.member.retain_keys(())
    await node.member.propose(b"after")
    await node.stop()
    node.start()
    await until(lambda: node.ledger.commands[-1:] == [b"after"])
    assert node.ledger.commands[0] == with_keys({"pw": NO_KEY}, b"sealed")


@in_virtual_time
async def test_a_leader_whose_disk_hangs_steps_down_and_resumes_later() -> None:
    """A controller that resets its bus for half a minute; a network disk whose server is away."""
    cluster = Cluster()
    nodes = await cluster.grow(3)
    told: list[bool] = []
    nodes[0].member.subscribe(lambda: told.append(nodes[0].leads))
    nodes[0].disk.goes_on.clear()
    lost = asyncio.get_running_loop().create_task(outcome(nodes[0].member.propose(b"lost")))
    await asyncio.sleep(2 * CONFIG.election_max_s)
    assert (nodes[0].leads, told[-1]) == (False, False)
    assert nodes[0].member.leading_term() is None
    assert isinstance(await outcome(nodes[0].member.propose(b"x")), NotLeaderError)
    assert isinstance(await outcome(nodes[0].member.barrier()), NotLeaderError)
    await until(lambda: nodes[1].leads or nodes[2].leads)
    leader = await cluster.leader()
    await leader.member.propose(b"elsewhere")
    assert isinstance(await lost, OutcomeUnknownError)
    nodes[0].disk.goes_on.set()
    await until(lambda: nodes[0].ledger.commands[-1:] == [b"elsewhere"])
    await until(lambda: nodes[0].member.leader == leader.me)


@in_virtual_time
async def test_a_sole_member_stays_leader_while_its_disk_hangs() -> None:
    """Nobody else can: its nodes need not look for another leader."""
    node = Cluster().found()
    await until(lambda: node.leads)
    node.disk.goes_on.clear()
    waiting = asyncio.get_running_loop().create_task(outcome(node.member.propose(b"late")))
    await asyncio.sleep(5)
    assert node.leads
    node.disk.goes_on.set()
    assert await waiting is None
    assert node.ledger.commands == [b"late"]


@in_virtual_time
async def test_a_member_whose_disk_was_rolled_back_gets_the_lost_entries_again() -> None:
    """The snapshot of a virtual machine was restored, under a leader that had its word for more."""
    cluster = Cluster()
    leader, restored, other = await cluster.grow(3)
    await leader.member.propose(b"before")
    await cluster.settle()
    snapshot = {name: bytes(data) for name, data in restored.disk.durable.items()}
    for number in range(20):
        await leader.member.propose(b"%d" % number)
    await cluster.settle()
    await restored.stop()
    restored.disk.files = {name: bytearray(data) for name, data in snapshot.items()}
    restored.disk.durable = dict(snapshot)
    restored.start()
    await until(lambda: restored.ledger.commands == leader.ledger.commands)
    assert len(restored.ledger.commands) == 21
    await other.stop()
    await leader.member.propose(b"after")  # it counts again
    await until(lambda: restored.ledger.commands[-1] == b"after")
