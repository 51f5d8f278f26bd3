"""Managers with a twentieth of a core are slow, and keep their leader."""

import asyncio
import contextlib
import gc
import json
import logging

import pytest

from swarmd.api.message import Request
from swarmd.dispatcher.control import pace
from swarmd.errors import SwarmError
from swarmd.raft import backoff
from swarmd.sim.world import World
from tests.sim.helpers.throttled import ThrottledLoop
from tests.unit.daemon.swarm import API, Swarm

SHARE = 1 / 20


class ThrottledSwarm(Swarm):
    def __init__(self) -> None:
        self.loop = ThrottledLoop(1, SHARE)
        self.world = World(self.loop, 1, 3)
        self.first, self.second, self.third = self.world.machines

    async def call(self, name: str, body: object = None, **query: str) -> None:
        """Ask the first manager, on its own processor."""
        headers = {"content-type": "application/json"}
        data = json.dumps(body).encode()
        request = Request(
            method="POST", target="/x", version=API, headers=headers, query=query, body=data
        )
        await self.first.host.process.spawn(self.first.daemon.nouns.handlers()[name](request))

    async def fill(self, count: int) -> None:
        """Create services that wait for a node."""
        template = {
            "ContainerSpec": {"Image": "busybox"},
            "Placement": {"Constraints": ["node.labels.pool==batch"]},
        }
        spec = {"TaskTemplate": template, "Mode": {"Replicated": {"Replicas": 2}}}
        for first in range(0, count, 10):
            async with asyncio.TaskGroup() as group:
                for number in range(first, first + 10):
                    group.create_task(self.call("service_create", {"Name": f"w{number}", **spec}))

    def get_term(self) -> int:
        managers = (machine.daemon.node.manager for machine in self.world.live())
        return max(manager.raft.status().term for manager in managers)

    async def count_elections(self, services: int) -> int:
        """Count them from the swarm's founding until a minute after a hand-over."""
        await self.found()
        await self.of_managers()
        term = self.get_term()
        await self.fill(services)
        self.loop.share = SHARE
        with contextlib.suppress(SwarmError):  # the count tells whether it has worked
            await self.call("transfer_leadership", to=self.node(self.second).id)
        await asyncio.sleep(60)
        return self.get_term() - term


@pytest.fixture
def swarm():
    gc.disable()  # A daemon would be charged for ending the coroutines of earlier tests.
    made = ThrottledSwarm()
    yield made
    gc.enable()
    made.end()


def test_a_hand_over_is_one_election_and_nobody_counts_as_dead(swarm, caplog):
    caplog.set_level(logging.INFO, "swarmd.gossip")
    assert swarm.loop.run_until_complete(swarm.count_elections(1000)) == 1
    assert [record for record in caplog.records if getattr(record, "status", "") == "dead"] == []
    assert {node.status.state for node in swarm.nodes()} == {"ready"}


def test_rounds_of_a_fixed_size_and_fixed_timeouts_would_be_found(swarm, monkeypatch):
    monkeypatch.setattr(pace, "FEWEST_TASKS", pace.MOST_TASKS)
    monkeypatch.setattr(backoff, "_FACTORS", (1,))
    swarm.loop.share = 1  # or else no client could create the services
    assert swarm.loop.run_until_complete(swarm.count_elections(300)) > 2
