"""A route reaches each task at the port, and by the protocol, of the task's own version."""

import pytest

from swarmd.dispatcher.feed.targets import list_routed_ports
from swarmd.ports.proxy import Target
from swarmd.sim.fakes.engine_state import BROKEN
from tests.unit.routes.helpers.swarm import create, do, proxies, shop  # noqa: F401 - a fixture
from tests.unit.stacks.simulated import Shop

pytestmark = pytest.mark.slow

UPDATE = "service update -d --no-resolve-image"


def list_targets(swarm: Shop, address: str) -> set[Target]:
    service_id = swarm.view.service_named("web").id
    return {
        proxy.targets[service_id, address].get(task)
        for proxy in proxies(swarm)
        for task in proxy.servers[service_id]
    }


def test_old_tasks_keep_their_port_and_a_label_alone_corrects_it(shop: Shop):  # noqa: F811
    options = "--route a.test:81 --update-order start-first --restart-condition none"
    do(shop, create("web", options), wait_s=10)
    do(shop, f"{UPDATE} --route a.test:80 --constraint-add node.role==manager web", wait_s=8)
    assert list_targets(shop, "a.test") == {Target(80)}
    assert list_routed_ports(shop.view, shop.view.service_named("web")) == (80,)

    moved = "--route a.test:90 --route b.test:90 --route-protocol h2c --canary 50%"
    do(shop, f"{UPDATE} --image {BROKEN} {moved} web")
    assert list_targets(shop, "a.test") == list_targets(shop, "b.test") == {Target(80)}
    assert list_routed_ports(shop.view, shop.view.service_named("web")) == (80, 90)

    do(shop, f"{UPDATE} --image busybox:2 web")
    assert list_targets(shop, "a.test") == {Target(80), Target(90, is_h2c=True)}
    do(shop, "service promote -d web")
    assert list_targets(shop, "a.test") == {Target(90, is_h2c=True)}
