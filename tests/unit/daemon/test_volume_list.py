"""A manager lists the volumes of the nodes that answer, and says why the others did not."""

import asyncio
import json
from typing import Any

import pytest

from swarmd.api.message import Request
from swarmd.model.node import NodeState, Role
from swarmd.ports import Volume
from swarmd.sim.fakes.engine import SimEngine
from swarmd.sim.workloads.client import at
from tests.unit.daemon.swarm import API, WITHIN_S, Swarm


async def with_workers(swarm: Swarm) -> None:
    for machine in (swarm.second, swarm.third):
        await swarm.join(machine, Role.WORKER)
    swarm.second.engine.volumes["data"] = Volume(name="data", driver="local")
    await asyncio.sleep(5)


async def listed(swarm: Swarm) -> tuple[list[Any], dict[str, str]]:
    request = Request(method="GET", target="/swarmd/volumes", version=API, query={"sizes": "1"})
    response = await at(swarm.first, lambda daemon: daemon.volumes.of_nodes(request))
    found = json.loads(response.body)
    volumes = [(one["Hostname"], one["Name"], one["SizeBytes"]) for one in found["Volumes"]]
    return volumes, {one["Hostname"]: one["Error"] for one in found["Missing"]}


def test_a_node_that_is_down_is_named(swarm: Swarm) -> None:
    async def story() -> None:
        await with_workers(swarm)
        swarm.world.kill(swarm.third)
        assert await swarm.world.until(
            lambda: swarm.node(swarm.third).status.state is NodeState.DOWN, WITHIN_S * 2
        )
        assert await listed(swarm) == ([("h2", "data", 0)], {"h3": "it is down"})

    swarm.loop.run_until_complete(story())


def test_a_volume_that_takes_too_long_to_measure_is_listed_without_a_size(
    swarm: Swarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def story() -> None:
        await with_workers(swarm)
        monkeypatch.setattr(SimEngine, "volume_sizes", lambda _: asyncio.sleep(3600))
        assert await listed(swarm) == ([("h2", "data", None)], {})

    swarm.loop.run_until_complete(story())
