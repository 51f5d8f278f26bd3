"""False gossip keeps neither traffic from a node nor agents from their manager."""

import asyncio

import msgspec
import pytest

from swarmd.gossip.messages import Status
from swarmd.model.node import Role
from swarmd.node.gossip_verdicts import QUIET_S, UNCHECKED, VERIFY_S
from swarmd.node.manager_addresses import RETRY_S
from tests.unit.peers.helpers.methods import node_of

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(("role", "lie"), [(Role.MANAGER, Status.DEAD), (Role.WORKER, Status.LEFT)])
def test_repeated_reports_of_a_death_are_verified(swarm, role, lie):
    async def story():
        await swarm.join(swarm.second, Role.WORKER)
        await swarm.join(swarm.third, role)
        await asyncio.sleep(3)
        hearer = node_of(swarm.second)
        victim = node_of(swarm.third)
        (row,) = (m for m in hearer.gossip.members() if m.node_id == victim.identity.node_id)

        async def is_believed():
            hearer._gossip_changed(row.seen_as(lie))
            await asyncio.sleep(3 * VERIFY_S)
            is_dead = row.node_id in hearer.planes._backends._dead
            hearer._gossip_changed(row)
            return is_dead

        for pause_s in (0, QUIET_S):
            await asyncio.sleep(pause_s)
            believed = [await is_believed() for _ in range(UNCHECKED + 2)]
            assert believed == [True] * UNCHECKED + [False] * 2
        victim._listener.close()
        assert await is_believed()

    swarm.loop.run_until_complete(story())


def test_a_reported_address_counts_only_once_the_manager_answers_there(swarm):
    async def story():
        await swarm.join(swarm.second, Role.WORKER)
        await swarm.join(swarm.third, Role.WORKER)
        await asyncio.sleep(3)
        hearer = node_of(swarm.second)
        other = swarm.third.host.address
        (right,) = hearer.identity.managers
        (row,) = (m for m in hearer.gossip.members() if m.node_id == right.node_id)

        async def known_after(report):
            hearer._gossip_changed(report)
            await asyncio.sleep(2 * RETRY_S)
            return hearer.identity.managers

        assert await known_after(msgspec.structs.replace(row, address=f"{other}:7946")) == (right,)
        hearer._learn([msgspec.structs.replace(right, address=f"{other}:2377")])
        assert await known_after(row) == (right,)

    swarm.loop.run_until_complete(story())
