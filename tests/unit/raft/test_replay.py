"""A member applies a long log in many turns: whoever else needs the loop has it in between."""

import asyncio

from tests.unit.raft.cluster import CONFIG, Cluster, Node
from tests.virtual import in_virtual_time, until

#: What a busy machine may take for one entry.
ENTRY_S = 0.002


async def _write(node: Node, count: int, size_bytes: int = 1) -> None:
    async with asyncio.TaskGroup() as group:
        for _ in range(count):
            group.create_task(node.member.propose(bytes(size_bytes)))


async def _restart(node: Node, takes_s: float) -> None:
    """It replays slowly from now on."""
    await node.stop()
    node.start()
    node.ledger.takes_s = takes_s


async def _longest_wait(node: Node, count: int) -> float:
    """For how long the loop was held at most, until so many commands were applied."""
    loop = asyncio.get_running_loop()
    longest = 0.0
    while len(node.ledger.commands) < count:
        before = loop.time()
        await asyncio.sleep(0.001)
        longest = max(longest, loop.time() - before)
    return longest


@in_virtual_time
async def test_replay_applies_a_bounded_number_of_entries_per_turn() -> None:
    node = Cluster().found()
    await until(lambda: node.leads)
    await _write(node, 1000)
    await _restart(node, ENTRY_S)
    assert await _longest_wait(node, 1000) <= CONFIG.turn_entries * ENTRY_S + 0.01


@in_virtual_time
async def test_large_entries_are_applied_one_per_turn() -> None:
    node = Cluster().found()
    await until(lambda: node.leads)
    await _write(node, 20, CONFIG.turn_bytes)
    await _restart(node, 0.1)
    assert await _longest_wait(node, 20) <= 0.11


@in_virtual_time
async def test_a_member_that_replays_a_long_log_answers_its_peers_meanwhile() -> None:
    """Its vote counts: with the third away, what is proposed needs its acknowledgement."""
    count = 3000
    nodes = await Cluster().grow(3)
    leader = await nodes[0].cluster.leader()
    behind, away = (node for node in nodes if node is not leader)
    await _write(leader, count)
    await behind.cluster.settle()
    term = leader.member.status().term
    await _restart(behind, ENTRY_S)
    await until(lambda: behind.ledger.commands)
    await away.stop()
    await leader.member.propose(b"meanwhile")
    assert len(behind.ledger.commands) < count, "it has not replayed all yet"
    await until(lambda: len(behind.ledger.commands) == count + 1)
    assert leader.leads
    assert leader.member.status().term == term, "nobody took anybody for dead"
