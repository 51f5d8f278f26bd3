"""The faults that nodes report, on a simulated swarm of three managers."""

import json

import pytest

from swarmd.dataplane.withdrawal_delivery import Delivery
from swarmd.dispatcher.reports import NodeReport
from swarmd.model.faults import Fault, FaultKind
from swarmd.model.spec import SECOND
from tests.unit.health.helpers.find import CREATE, found, listed, only
from tests.unit.health.notify.helpers.loop import add, change_leader, titles
from tests.unit.stacks.simulated import Shop

pytestmark = pytest.mark.slow


def block(shop: Shop, *pairs: str) -> None:
    shop.swarm.world.fabric.blocked_overlays = {frozenset(pair.split()) for pair in pairs}


def pinned(host: str) -> dict[str, object]:
    return {"deploy": {"placement": {"constraints": [f"node.hostname=={host}"]}}}


def test_a_blocked_overlay_is_one_incident_with_the_services_that_it_cuts_off(shop: Shop) -> None:
    add(shop)
    add(shop, "team", "--stack shop")
    shop.deploy({"db": pinned("h3"), "web": {"deploy": {"mode": "global"}}})
    shop.wait(10)
    block(shop, "h2 h3")
    shop.wait(40)
    assert listed(shop) == [
        "critical: overlay traffic is blocked between h2 and h3",
        "  critical: shop_db cannot be reached from h2",
    ]
    assert "Open 4789/udp between the hosts" in shop("status").out
    assert titles(shop) == ["overlay traffic is blocked between h2 and h3"]
    assert titles(shop, "team") == ["shop_db cannot be reached from h2"]
    change_leader(shop)
    assert len(listed(shop)) == 2
    block(shop, "h1 h2", "h1 h3")
    shop.ok("service rm shop_db")
    shop.wait(25)
    assert listed(shop) == ["warning: overlay traffic is blocked between h1 and 2 other nodes"]
    block(shop)
    shop.wait(10)
    assert listed(shop) == []


def test_a_node_that_has_just_returned_is_not_called_blocked(shop: Shop) -> None:
    target = shop.view.node(shop.swarm.third.node_id)
    fault = Fault(kind=FaultKind.OVERLAY_PATH, subject=target.id, age_s=60)
    for seconds, keys in ((5, []), (20, ["overlay-path"])):
        report = NodeReport(faults=(fault,), received_at=target.status.since + seconds * SECOND)
        assert list(found(shop, reports={shop.swarm.second.node_id: report}).problems) == keys


def test_paths_to_a_node_behind_nat_count_only_if_a_service_needs_them(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    third_id = shop.swarm.third.node_id
    monkeypatch.setattr(Delivery, "is_behind_nat", lambda _, node: node.id == third_id)
    block(shop, "h1 h3", "h2 h3")
    shop.ok(f"{CREATE} near -p 81:80 --constraint node.hostname==h1 busybox")
    shop.wait(30)
    assert listed(shop) == []
    shop.ok(f"{CREATE} far -p 82:80 --constraint node.hostname==h3 busybox")
    shop.wait(5)
    assert listed(shop)[1:] == ["  critical: far cannot be reached from h1"]


def test_oom_kills_inside_a_task_are_counted_without_a_write(shop: Shop) -> None:
    shop.ok(f"{CREATE} web --limit-memory 384M --constraint node.hostname==h3 busybox")
    shop.wait(15)
    engine = shop.swarm.third.engine
    version = shop.view.index
    (container,) = engine.containers.values()
    engine.missed_events = 0
    for _ in range(3):
        shop.swarm.loop.call_soon(engine.tell, container, "oom")
        shop.wait(6)
    assert listed(shop) == ["warning: web runs out of memory"]
    cause = only(shop)["Cause"]
    assert all(words in cause for words in ("3 out-of-memory", "web.1 on h3", "limit of 384MiB"))
    assert shop.view.index == version
    # Only the task's own node is believed.
    claim = NodeReport(faults=(Fault(kind=FaultKind.OOM_KILLS, subject=only(shop)["TaskID"]),))
    assert found(shop, reports={shop.swarm.third.node_id: claim}).problems
    assert not found(shop, reports={shop.swarm.second.node_id: claim}).problems
    shop.ok("service update -d --limit-memory 1G web")
    shop.wait(5)
    assert listed(shop) == []


def test_a_failing_proxy_a_refused_route_and_a_crashing_loop_are_named(shop: Shop) -> None:
    first, second, third = shop.swarm.world.machines
    second.host.proxy.refused_hosts.add("shop.test")
    third.host.proxy.is_missing = True
    for _ in range(3):
        first.daemon.crashes.record("mesh", KeyError("hunter2"), shop.swarm.loop.time())
    shop.deploy({"web": {"deploy": {"labels": {"swarmd.route": "shop.test:80"}}}})
    shop.wait(20)
    assert listed(shop) == [
        "critical: a part of swarmd keeps crashing on h1",
        "critical: a route of shop_web is not served",
        "critical: the proxy of h3 fails",
        "  critical: the routes of shop have no working proxy on h3",
    ]
    loop, _, proxy, _ = (problem["Cause"] for problem in json.loads(shop("status --json").out))
    assert '"mesh" loop keeps crashing (3 times, last with KeyError' in loop
    assert proxy == "HAProxy is not installed: install the package haproxy"
    third.host.proxy.is_missing = False
    shop.wait(12)
    assert len(listed(shop)) == 2


def test_a_standing_blocked_path_masks_no_later_one(shop: Shop) -> None:
    add(shop)
    add(shop, "team", "--stack shop")
    shop.deploy({"db": pinned("h3"), "web": {"deploy": {"mode": "global"}}})
    shop.wait(10)
    for pairs in (["h1 h3"], ["h1 h3", "h2 h3"], ["h1 h3"]):
        block(shop, *pairs)
        shop.wait(50)
    assert titles(shop) == [
        "overlay traffic is blocked between h1 and h3",
        "overlay traffic is blocked between h3 and 2 other nodes",
    ]
    assert titles(shop, "team") == [f"shop_db cannot be reached from h{n}" for n in (1, 2)]


def test_a_standing_proxy_fault_masks_no_later_one(shop: Shop) -> None:
    add(shop, "team", "--stack shop")
    shop.deploy({"web": {"deploy": {"labels": {"swarmd.route": "shop.test:80"}}}})
    for machine in shop.swarm.world.machines[1:]:
        fault = Fault(kind=FaultKind.PROXY, detail="it has ended")
        machine.daemon.node.planes.proxy.list_faults = lambda fault=fault: [fault]
        shop.wait(40)
    assert titles(shop, "team") == [
        f"the routes of shop have no working proxy on h{n}" for n in (2, 3)
    ]
