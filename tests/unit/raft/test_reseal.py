"""Another key for a member's files: while it runs, with a full disk, and after a kill."""

import errno

import pytest

from swarmd.ca.crypto import X509Crypto
from swarmd.errors import StateError
from swarmd.raft.keys import with_keys
from swarmd.raft.seal import KeySealer
from tests.unit.raft.cluster import Cluster, Node
from tests.unit.raft.helpers.members import SMALL
from tests.virtual import in_virtual_time, until

CRYPTO = X509Crypto()
OLD = bytes(range(32))
NEW = bytes(range(1, 33))
BOTH = KeySealer(CRYPTO, NEW, OLD)


async def _with_all_kinds_of_files() -> tuple[Cluster, Node, list[bytes]]:
    cluster = Cluster(SMALL, sealer=KeySealer(CRYPTO, OLD))
    node = cluster.found()
    await until(lambda: node.leads)
    node.member.configure(snapshot_interval=50, keep_entries=10, old_snapshots=2)
    for number in range(180):
        await node.member.propose(with_keys({f"k{number % 3}": bytes([7]) * 32}, b"%d" % number))
    await until(lambda: "raft/snapshot" in node.disk.files)
    return cluster, node, node.ledger.commands


async def _goes_on(cluster: Cluster, node: Node, key: bytes, commands: list[bytes]) -> None:
    """A member that starts with this key has the whole state."""
    await node.stop()
    cluster.sealer = KeySealer(CRYPTO, key)
    node.start()
    await until(lambda: node.leads)
    assert node.ledger.commands == commands


@in_virtual_time
async def test_all_files_are_under_the_new_key_alone_and_nothing_is_lost() -> None:
    cluster, node, commands = await _with_all_kinds_of_files()
    await node.member.reseal(BOTH)
    await node.member.propose(b"later")
    await _goes_on(cluster, node, NEW, commands)
    cluster.sealer = KeySealer(CRYPTO, OLD)
    await node.stop()
    node.start()
    with pytest.raises(StateError, match=r"cannot be decrypted|decryption failed|damaged"):
        await node.task


@in_virtual_time
async def test_half_a_snapshot_of_a_killed_process_is_not_left_under_the_old_key() -> None:
    cluster, node, commands = await _with_all_kinds_of_files()
    await node.stop()
    node.disk.write("raft/snapshot.own", bytes(node.disk.files["raft/snapshot"])[:-40])
    await _goes_on(cluster, node, OLD, commands)
    assert "raft/snapshot.own" not in node.disk.files


@in_virtual_time
async def test_an_interrupted_reseal_loses_nothing_and_can_be_repeated() -> None:
    cluster, node, commands = await _with_all_kinds_of_files()
    node.disk.full_names = ("raft/snapshot",)
    with pytest.raises(OSError, match="No space") as raised:
        await node.member.reseal(BOTH)
    assert raised.value.errno == errno.ENOSPC
    await node.member.propose(b"with two keys")
    await node.stop()
    cluster.sealer = BOTH
    node.start()
    await until(lambda: node.leads)
    assert node.ledger.commands == commands
    node.disk.full_names = ()
    await node.member.reseal(BOTH)
    await _goes_on(cluster, node, NEW, commands)
