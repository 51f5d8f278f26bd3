"""Reads: whoever is asked, the answer shows all that anybody was told before."""

import asyncio
import json

import pytest

from swarmd.api.message import Request
from swarmd.errors import NoLeaderError, UnavailableError
from swarmd.raft.guard import Guard
from swarmd.sim.world import Machine
from tests.unit.daemon.swarm import API, WITHIN_S, Swarm

pytestmark = pytest.mark.slow


async def create(machine: Machine, name: str) -> None:
    body = {
        "Name": name,
        "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}},
        "Mode": {"Replicated": {"Replicas": 0}},
    }
    request = Request(
        method="POST",
        target="/services/create",
        version=API,
        headers={"content-type": "application/json"},
        body=json.dumps(body).encode(),
    )
    assert machine.daemon is not None
    await machine.daemon.nouns.handlers()["service_create"](request)


async def names(machine: Machine) -> list[str]:
    assert machine.daemon is not None
    request = Request(method="GET", target="/services", version=API)
    response = await machine.daemon.nouns.handlers()["service_list"](request)
    assert isinstance(response.body, bytes)
    return [service["Spec"]["Name"] for service in json.loads(response.body)]


@pytest.mark.parametrize("seed", range(4))
def test_a_leader_that_was_cut_off_tells_nobody_what_was_before(seed: int) -> None:
    """It takes itself for the leader for a while after the others have elected another one."""
    swarm = Swarm(seed)

    async def story() -> None:
        await swarm.found()
        await swarm.of_managers()
        old = swarm.first
        others = (swarm.second, swarm.third)
        swarm.cut_off(old)
        assert await swarm.world.until(lambda: any(map(leads, others)), WITHIN_S)
        new = next(filter(leads, others))
        await create(new, "web")
        with pytest.raises(UnavailableError):
            await names(old)

    try:
        swarm.loop.run_until_complete(story())
    finally:
        swarm.end()


@pytest.mark.parametrize("power", [False, True])
def test_the_last_follower_says_that_there_is_no_leader(swarm: Swarm, *, power: bool) -> None:
    """Operators look this sentence up; the dead leader's address tells them nothing."""

    async def story() -> None:
        await swarm.of_managers()
        swarm.world.kill(swarm.first, power=power)
        swarm.world.kill(swarm.second, power=power)
        await asyncio.sleep(30)
        with pytest.raises(NoLeaderError):
            await names(swarm.third)
        with pytest.raises(NoLeaderError):
            await create(swarm.third, "web")

    swarm.loop.run_until_complete(story())


def leads(machine: Machine) -> bool:
    return machine.daemon is not None and machine.daemon.is_leader()


def test_a_read_through_one_of_three_managers_needs_no_further_round_trip(swarm, monkeypatch):
    async def story():
        await swarm.of_managers()
        await create(swarm.third, "web")
        monkeypatch.setattr(Guard, "start_read", lambda _: None)
        assert await names(swarm.second) == ["web"]

    swarm.loop.run_until_complete(story())
