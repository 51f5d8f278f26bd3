"""The helpers of `test_plan` that other tests use too."""

import msgspec

from swarmd.dataplane.overlay.apply import carry_out, observe
from swarmd.dataplane.overlay.plan import Work, plan
from swarmd.model.networking.dataplane import DataPlane, LocalTask
from tests.unit.dataplane.overlay.node import Node, ports


async def reconcile(node: Node, wanted: DataPlane, *tasks: LocalTask) -> Work:
    """One round; what it had to do."""
    engine, kernel = ports(node)
    work = plan(wanted, await observe(engine, kernel), tasks)
    await carry_out(engine, kernel, work)
    return work


async def settled(wanted: DataPlane) -> Node:
    node = Node()
    await reconcile(node, wanted)
    return node


def is_idle(work: Work) -> bool:
    """Nothing but settings, which are written each time."""
    return not (work.removals or work.orphans) and all(
        msgspec.structs.replace(network, sysctls=())
        == type(network)(id=network.id, bridge=network.bridge)
        for network in work.networks
    )
