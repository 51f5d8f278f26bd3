"""The helpers of `test_recover` that other tests use too."""

import msgspec

from swarmd.model.node import NodeState, Role
from swarmd.sim.world import Machine
from swarmd.wire.swarm import InitRequest
from tests.unit.daemon.scene import INIT
from tests.unit.daemon.swarm import WITHIN_S, Swarm

FORCE: InitRequest = msgspec.structs.replace(INIT, force_new_cluster=True)


async def force(swarm: Swarm) -> None:
    """On the first host."""
    assert swarm.first.daemon is not None
    await swarm.first.daemon.init(FORCE)


def managers(swarm: Swarm) -> list[str]:
    return [node.status.addr for node in swarm.nodes() if node.member is not None]


async def back_as_worker(swarm: Swarm, machine: Machine, within_s: float = WITHIN_S) -> None:
    """It has heard of everything, and takes part."""

    def is_back() -> bool:
        daemon = machine.daemon
        if daemon is None or daemon.node is None:
            return False
        is_worker = daemon.node.identity.role is Role.WORKER and not daemon.node.identity.raft_id
        return is_worker and swarm.node(machine).status.state is NodeState.READY

    assert await swarm.world.until(is_back, within_s), (machine.name, swarm.node(machine))
