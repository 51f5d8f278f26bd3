"""An engine that filters with nftables has no chain for others: the ingress network is open there."""

import msgspec
import pytest

from swarmd.dataplane.overlay.apply import carry_out, observe
from swarmd.dataplane.overlay.plan import plan
from swarmd.dataplane.overlay.quirks import quirks_of
from swarmd.model.ids import ServiceID, TaskID
from swarmd.model.networking.dataplane import LocalTask
from swarmd.wire.bridge import GATEWAY_MODE
from tests.planes import INGRESS, STACK, plane
from tests.unit.dataplane.overlay.node import Node, ports


async def reconcile(node: Node, *tasks: LocalTask) -> dict[str, str]:
    """The mode of each network after one round."""
    engine, kernel = ports(node)
    quirks = quirks_of(await engine.info())
    work = plan(plane(), await observe(engine, kernel), tasks, engine=quirks)
    await carry_out(engine, kernel, work)
    return {n.name: n.options.get(GATEWAY_MODE, "") for n in node.networks.values()}


@pytest.mark.parametrize(("has_nftables", "ingress"), [(False, "nat"), (True, "nat-unprotected")])
async def test_the_ingress_network_is_open_where_nothing_else_helps(
    has_nftables: bool, ingress: str
) -> None:
    node = Node()
    node.has_nftables = has_nftables
    modes = await reconcile(node)
    assert modes == {f"swarmd-{INGRESS}": ingress, f"swarmd-{STACK}": "nat"}


async def test_an_engine_that_changed_to_nftables_gets_the_network_anew_once_it_is_free() -> None:
    node = Node()
    await reconcile(node)
    node.has_nftables = True
    task = LocalTask(
        task_id=TaskID("web1"),
        service_id=ServiceID("web"),
        container_id="c1",
        pid=7,
        addresses={INGRESS: ("10.0.0.101",)},
    )
    assert (await reconcile(node, task))[f"swarmd-{INGRESS}"] == "nat"
    assert (await reconcile(node))[f"swarmd-{INGRESS}"] == "nat-unprotected"


async def test_networks_of_the_first_versions_say_nothing_of_it_and_stay() -> None:
    node = Node()
    await reconcile(node)
    for key, network in node.networks.items():
        options = {k: v for k, v in network.options.items() if k != GATEWAY_MODE}
        node.networks[key] = msgspec.structs.replace(network, options=options)
    node.changes.clear()
    assert set((await reconcile(node)).values()) == {""}
    assert node.changes == []
