"""Keys that commands bring: apart from journal and snapshots, and gone when they are destroyed."""

import pytest

from swarmd.errors import WireError
from swarmd.raft.keys import NO_KEY, parted, put_back, taken_out, with_keys
from tests.unit.raft.cluster import Cluster, Node
from tests.unit.raft.helpers.members import SMALL
from tests.virtual import in_virtual_time, until

KEY = b"a key of thirty-two bytes: pw..."
COMMAND = with_keys({"pw": KEY}, b"sealed with it")
WITHOUT = with_keys({"pw": NO_KEY}, b"sealed with it")


def where(node: Node, data: bytes = KEY) -> set[str]:
    """The files that hold it."""
    disk = node.disk
    return {name.split("-")[0] for name, content in disk.files.items() if data in content}


def test_extracting_and_restoring_keys_round_trips() -> None:
    assert parted(COMMAND) == ({"pw": KEY}, b"sealed with it")
    assert taken_out(b"\0" + COMMAND, 1) == ({"pw": KEY}, b"\0" + WITHOUT)
    assert put_back(WITHOUT, {"pw": KEY, "other": NO_KEY}) == COMMAND
    assert put_back(COMMAND, {}) == WITHOUT
    for plain in (b"", b"\x93plain"):
        assert taken_out(plain) == ({}, plain)
        assert put_back(plain, {"pw": KEY}) == plain
        assert parted(plain) == ({}, plain)


@pytest.mark.parametrize("length", range(1, len(COMMAND) - len(b"sealed with it")))
def test_truncated_keys_are_refused(length: int) -> None:
    with pytest.raises(WireError):
        parted(COMMAND[:length])


@in_virtual_time
async def test_a_key_is_stored_outside_the_journal_and_survives_a_kill() -> None:
    node = Cluster().found()
    await until(lambda: node.leads)
    await node.member.propose(COMMAND)
    assert where(node) == {"raft/keys"}
    assert where(node, b"sealed with it") == {"raft/journal"}
    await node.stop()
    node.start()
    await until(lambda: node.ledger.commands)
    assert node.ledger.commands == [COMMAND]


@in_virtual_time
async def test_a_destroyed_key_leaves_no_copy_and_the_log_keeps_working() -> None:
    node = Cluster().found()
    await until(lambda: node.leads)
    await node.member.propose(COMMAND)
    await node.member.propose(with_keys({"other": bytes(range(32))}, b"kept"))
    await node.member.retain_keys({"other"})
    assert where(node) == set()
    await node.stop()
    node.start()
    await until(lambda: len(node.ledger.commands) == 2)
    assert node.ledger.commands == [WITHOUT, with_keys({"other": bytes(range(32))}, b"kept")]


@in_virtual_time
async def test_a_key_of_an_entry_that_is_not_applied_yet_stays() -> None:
    """The others do not answer: whether the entry will count is open."""
    cluster = Cluster()
    nodes = await cluster.grow(3)
    leader = await cluster.leader()
    cluster.isolate(leader)
    proposal = leader.member._proposals.add(COMMAND)
    await until(lambda: where(leader))
    await leader.member.retain_keys(set())
    assert where(leader) == {"raft/keys"}
    proposal.cancel()
    assert len(nodes) == 3


@in_virtual_time
async def test_members_get_the_keys_through_the_log_and_through_a_snapshot() -> None:
    cluster = Cluster(SMALL)
    first, second = await cluster.grow(2)
    await first.member.propose(COMMAND)
    await cluster.settle()
    assert where(second) == {"raft/keys"}
    for number in range(150):
        await first.member.propose(b"%d" % number)
    await until(lambda: first.member.status().snapshot_index > 50)
    assert where(first) == {"raft/keys"}
    third = cluster.join()
    await first.member.add_learner(third.me)
    await cluster.settle()
    assert third.ledger.installed
    assert third.ledger.commands[0] == COMMAND
    assert where(third) == {"raft/keys"}
    await third.stop()
    third.start()
    await until(lambda: third.ledger.commands)
    assert third.ledger.commands[0] == COMMAND


@in_virtual_time
async def test_a_member_that_comes_later_gets_no_key_that_was_destroyed() -> None:
    """The entry that brought it is still in the log."""
    cluster = Cluster()
    first = cluster.found()
    await until(lambda: first.leads)
    await first.member.propose(COMMAND)
    await first.member.propose(with_keys({"other": bytes(range(32))}, b"kept"))
    await first.member.retain_keys({"other"})
    second = cluster.join()
    await first.member.add_learner(second.me)
    await cluster.settle()
    assert second.ledger.commands == [WITHOUT, with_keys({"other": bytes(range(32))}, b"kept")]
    assert where(second) == set()


@in_virtual_time
async def test_a_snapshot_from_before_a_key_was_destroyed_opens_and_can_be_sent() -> None:
    cluster = Cluster(SMALL)
    first = cluster.found()
    await until(lambda: first.leads)
    await first.member.propose(COMMAND)
    for number in range(150):
        await first.member.propose(b"%d" % number)
    await until(lambda: first.member.status().snapshot_index > 50)
    await first.member.retain_keys(set())
    await first.stop()
    first.start()
    await until(lambda: first.leads)
    assert first.ledger.commands[0] == WITHOUT
    second = cluster.join()
    await first.member.add_learner(second.me)
    await cluster.settle()
    assert second.ledger.commands[0] == WITHOUT


@in_virtual_time
async def test_a_full_disk_keeps_the_command_waiting_and_loses_no_key() -> None:
    node = Cluster().found()
    await until(lambda: node.leads)
    node.disk.full_names = ("raft/keys",)
    proposal = node.member._proposals.add(COMMAND)
    await until(lambda: node.member._is_disk_full)
    assert where(node, b"sealed with it") == set()
    node.disk.full_names = ()
    await proposal
    assert where(node) == {"raft/keys"}
