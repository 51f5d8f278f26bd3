"""The helpers of `test_succession` that other tests use too."""

import json

from swarmd.api.message import Request
from swarmd.sim.world import Machine
from tests.unit.daemon.swarm import API


async def post(machine: Machine, name: str, body: object, version: int = 0, of: str = "") -> None:
    request = Request(
        method="POST",
        target="/x",
        params={"id": of},
        query={"version": str(version)},
        version=API,
        headers={"content-type": "application/json"},
        body=json.dumps(body).encode(),
    )
    assert machine.daemon is not None
    await machine.daemon.nouns.handlers()[name](request)
