"""Leadership is handed over on simulated ports, and nobody's request is lost."""

import asyncio

from swarmd.api.message import Request
from swarmd.sim.world import Machine
from tests.unit.daemon.swarm import API, WITHIN_S, Swarm

#: A follower campaigns when it has heard no leader for half a second at least.
ELECTION_S = 0.5


def leader(swarm: Swarm) -> Machine | None:
    leading = [m for m in swarm.world.live() if m.daemon and m.daemon.node and m.daemon.is_leader()]
    return leading[0] if leading else None


async def create(machine: Machine, name: str) -> float:
    """A secret, which is there when this returns; how long it took."""
    loop = asyncio.get_running_loop()
    began = loop.time()
    request = Request(
        method="POST",
        target="/secrets/create",
        version=API,
        headers={"content-type": "application/json"},
        body=b'{"Name":"%s","Labels":{},"Data":"eA=="}' % name.encode(),
    )
    assert machine.daemon is not None
    answer = await machine.daemon.nouns.handlers()["secret_create"](request)
    assert answer.status == 201
    return loop.time() - began


async def ask(machine: Machine, **query: str) -> bytes:
    request = Request(method="POST", target="/x", version=API, query=query)
    assert machine.daemon is not None
    answer = await machine.daemon.nouns.handlers()["transfer_leadership"](request)
    assert isinstance(answer.body, bytes)
    return answer.body


def test_clients_of_all_managers_go_on_while_leadership_is_handed_over(swarm: Swarm) -> None:
    async def story() -> None:
        await swarm.of_managers()
        assert leader(swarm) is swarm.first
        async with asyncio.TaskGroup() as group:
            writes = [
                group.create_task(create(machine, f"s{n}-{machine.name}"))
                for machine in swarm.world.machines
                for n in range(20)
            ]
            # By way of a follower, whose connection to the leader is given up with it.
            answer = await ask(swarm.third, to=swarm.node(swarm.second).id)
            assert swarm.node(swarm.second).id.encode() in answer
            writes.append(group.create_task(create(swarm.first, "behind")))
        assert leader(swarm) is swarm.second
        assert max(write.result() for write in writes) < ELECTION_S

    swarm.loop.run_until_complete(story())


def test_a_leader_that_stops_leaves_no_swarm_without_one(swarm: Swarm) -> None:
    """An upgrade, or a restart of the service: the others need not find out."""

    async def story() -> None:
        await swarm.of_managers()
        assert swarm.first.daemon is not None
        loop = asyncio.get_running_loop()
        began = loop.time()
        async with asyncio.TaskGroup() as group:
            stopping = group.create_task(swarm.first.daemon.goodbye())
            await asyncio.sleep(0.01)
            assert await create(swarm.second, "meanwhile") < ELECTION_S
            await stopping
        assert loop.time() - began < 3.0
        swarm.world.kill(swarm.first)
        assert await create(swarm.second, "after") < ELECTION_S
        assert leader(swarm) in (swarm.second, swarm.third)

    swarm.loop.run_until_complete(story())


def test_a_lone_manager_stops_at_once(swarm: Swarm) -> None:
    async def story() -> None:
        assert swarm.first.daemon is not None
        async with asyncio.timeout(WITHIN_S):
            await swarm.first.daemon.goodbye()
        assert leader(swarm) is swarm.first

    swarm.loop.run_until_complete(story())
