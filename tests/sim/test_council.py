"""The simulation of managers injects only faults that Raft can survive, and ends cleanly."""

import asyncio
from collections.abc import Iterator
from contextlib import closing

import pytest

from swarmd.sim.loop import SimLoop
from swarmd.sim.managers.council import Council
from swarmd.sim.managers.members import Members
from swarmd.sim.world import RESTART_S


@pytest.fixture
def council() -> Iterator[Council]:
    with closing(SimLoop(0)) as loop:
        yield Council(loop, 0, 4)


def test_no_disk_may_be_lost_until_the_removal_of_the_last_one_is_committed(
    council: Council,
) -> None:
    async def scenario() -> None:
        members = Members(council)
        async with asyncio.TaskGroup() as group:
            keeping = group.create_task(members.keep())
            for machine in council.machines:
                council.start(machine)
            assert await council.until(members.is_whole, 30)
            keeping.cancel()
            leader = members.leader()
            assert leader is not None
            lost, *followers = (
                one for one in council.machines if council.replicas[one.name] is not leader
            )
            group.create_task(leader.raft.remove(council.replicas[lost.name].raft_id))
            council.kill(lost)
            council.machines.remove(lost)
            for machine in followers:
                machine.host.disk.is_hanging = True
            await asyncio.sleep(0.2)
            assert members.leader() is leader
            assert len(leader.raft.status().members) == 3
            assert not members.is_whole()
            for machine in followers:
                machine.host.disk.is_hanging = False
        assert members.is_whole()
        council.shut_down()
        await asyncio.sleep(1)

    council.loop.run_until_complete(scenario())


def test_a_process_that_exited_is_not_restarted_after_the_end(council: Council) -> None:
    async def scenario() -> None:
        machine = council.machines[0]
        machine.host.disk.is_full = True
        council.start(machine)
        await asyncio.sleep(1.5 * RESTART_S)
        assert machine.lives == 2
        council.shut_down()
        await asyncio.sleep(2 * RESTART_S)
        assert machine.lives == 2

    council.loop.run_until_complete(scenario())
