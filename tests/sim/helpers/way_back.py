"""The helpers of `test_way_back` that other tests use too."""

import json

import msgspec

from swarmd.api.message import Request
from swarmd.model.labels import TASK_ID_LABEL
from swarmd.sim.world import Machine
from tests.unit.daemon.scene import INIT
from tests.unit.daemon.swarm import API, Swarm

FORCE = msgspec.structs.replace(INIT, force_new_cluster=True)
REPLICAS = 6
#: Deaths that are doubted, and pauses of everybody who asks again.
WITHIN_S = 180.0


async def create(swarm: Swarm) -> None:
    body = {
        "Name": "web",
        "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}},
        "Mode": {"Replicated": {"Replicas": REPLICAS}},
    }
    request = Request(
        method="POST",
        target="/services/create",
        version=API,
        headers={"content-type": "application/json"},
        body=json.dumps(body).encode(),
    )
    assert swarm.first.daemon is not None
    await swarm.first.daemon.nouns.handlers()["service_create"](request)


def running(machine: Machine) -> set[str]:
    """Tasks whose containers run there."""
    containers = machine.engine.containers.values()
    return {c.labels[TASK_ID_LABEL] for c in containers if c.status == "running"}
