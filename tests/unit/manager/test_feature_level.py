"""The cluster's feature level, while managers are upgraded one after the other."""

import asyncio
from typing import cast

import msgspec
import pytest

from swarmd.errors import NotPermittedError
from swarmd.manager.raft_join import EnlistCall
from swarmd.model.ids import RequestID
from swarmd.model.node import Node
from swarmd.store.entry import FEATURE_LEVEL, PutCluster, PutNode
from swarmd.store.sequencer import Write
from swarmd.store.tables import Tables
from tests.unit.daemon.scene import INIT, Scene
from tests.unit.daemon.swarm import WITHIN_S, Swarm
from tests.unit.manager.helpers.feature_level import manager_of

NEXT = FEATURE_LEVEL + 1


def understood(node: Node) -> int:
    assert node.member is not None
    return node.member.feature_level


def as_before(node: Node) -> Node:
    """Its record, when an older swarmd ran on it."""
    assert node.member is not None
    member = msgspec.structs.replace(node.member, feature_level=FEATURE_LEVEL - 1)
    return msgspec.structs.replace(node, member=member)


def test_the_level_rises_with_the_last_manager_and_an_older_one_is_told_to_upgrade(
    scene: Scene,
) -> None:
    """A swarm of one, which enlists as its own successors would."""

    async def story() -> None:
        await (await scene.up()).init(INIT)
        manager = manager_of(scene.machine)

        def level() -> int:
            cluster = manager.store.view().cluster
            assert cluster is not None
            return cluster.feature_level

        (own,) = manager.store.view().nodes().values()
        assert own.member is not None
        call = EnlistCall(
            raft_id=own.member.raft_id, address=own.member.address, feature_level=NEXT
        )
        assert (level(), understood(own)) == (FEATURE_LEVEL, FEATURE_LEVEL)
        await manager.enlist(own.id, call)
        assert await scene.world.until(lambda: level() == NEXT, WITHIN_S)
        older = msgspec.structs.replace(call, raft_id="another disk", feature_level=FEATURE_LEVEL)
        words = f"too old .*knows feature level {FEATURE_LEVEL}, the swarm uses {NEXT}.*upgrade"
        with pytest.raises(NotPermittedError, match=words):
            await manager.enlist(own.id, older)

    scene.run(story())


def test_a_manager_on_which_another_swarmd_runs_now_says_what_it_understands(swarm: Swarm) -> None:
    """The leader too; nobody loses a vote by it."""

    async def story() -> None:
        await swarm.of_managers()
        assert swarm.first.daemon is not None
        puts = [PutNode(record=as_before(node)) for node in swarm.nodes()]
        await swarm.first.daemon.write(
            Write(request_id=RequestID(""), principal="test", decide=lambda _view, _now: puts)
        )
        assert await swarm.world.until(
            lambda: all(understood(node) == FEATURE_LEVEL for node in swarm.nodes()), WITHIN_S
        )
        assert all(map(swarm.is_voter, swarm.nodes()))
        await asyncio.sleep(5)
        assert all(map(swarm.is_voter, swarm.nodes()))

    swarm.loop.run_until_complete(story())


def test_fields_that_an_older_manager_dropped_are_back_when_the_level_rises(swarm: Swarm) -> None:
    """As the leader, it would stop the tasks that need a grant which its records lack."""

    async def story() -> None:
        await swarm.of_managers()
        await asyncio.sleep(5)
        leader = manager_of(swarm.first).store
        follower = manager_of(swarm.second).store
        node = swarm.node(swarm.first)
        cluster = leader.view().cluster
        assert node.description is not None
        assert cluster is not None
        replace = msgspec.structs.replace
        lacking = replace(node, description=replace(node.description, port=0))
        cast(Tables, follower.glance()).put_node(lacking)
        puts = (
            PutCluster(record=replace(cluster, feature_level=FEATURE_LEVEL - 1)),
            PutNode(record=as_before(swarm.node(swarm.second))),
        )
        await leader.write(
            Write(request_id=RequestID(""), principal="test", decide=lambda *_: puts)
        )
        await asyncio.sleep(5)
        assert follower.view().nodes()[node.id].description == node.description

    swarm.loop.run_until_complete(story())
