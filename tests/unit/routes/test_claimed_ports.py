"""A port that a service's spec claims stays its own, also while none of its tasks runs."""

import re

import pytest

from swarmd.model.task import FAILED_STATES
from swarmd.routes import feed
from tests.unit.routes.helpers.swarm import create, do, proxies
from tests.unit.routes.helpers.swarm import shop as shop
from tests.unit.stacks.simulated import Shop

pytestmark = pytest.mark.slow

HTTP = "mode=host,published=80,target=80"
HTTPS = "mode=host,published=443,target=443"
ON_H1 = "--constraint node.hostname==h1"
ROUTED = create("web", "--route shop.test:80")
BOTH = (80, 443)


def list_ports(shop: Shop) -> list[tuple[int, ...]]:
    """Those of each node's proxy."""
    return [proxy.serving.ports if proxy.serving else () for proxy in proxies(shop)]


def list_tasks(shop: Shop, name: str = "edge"):
    return list(shop.view.tasks_of(shop.view.service_named(name).id).values())


def list_hosts(shop: Shop, name: str = "edge") -> list[str]:
    running = (task for task in list_tasks(shop, name) if task.is_running and task.is_wanted)
    return sorted(shop.view.node(task.node_id).hostname for task in running)


def list_failures(shop: Shop) -> list[str]:
    return [task.status.err for task in list_tasks(shop) if task.state in FAILED_STATES]


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        (f"-p {HTTP} {ON_H1}", [(443,), BOTH, BOTH]),
        (f"-p {HTTPS} {ON_H1}", [(80,), BOTH, BOTH]),
        (f"-p {HTTP} -p {HTTPS} {ON_H1}", [(), BOTH, BOTH]),
        (f"-p {HTTP},host_ip=127.0.0.1 {ON_H1}", [(443,), BOTH, BOTH]),
        (f"-p {HTTP},protocol=udp {ON_H1}", [BOTH] * 3),
        (f"-p {HTTP} {ON_H1} --replicas 0", [(443,), BOTH, BOTH]),
        (f"-p {HTTP}", [(443,)] * 3),
        (f"-p {HTTP} --mode global --constraint node.hostname!=h2", [(443,), BOTH, (443,)]),
        (f"-p {HTTP} --constraint node.labels.edge==yes", [BOTH] * 3),
        ("-p 79-81:79-81 --replicas 0", [(443,)] * 3),
        (f"-p 443:443 {ON_H1}", [(80,)] * 3),
    ],
)
def test_the_proxy_leaves_a_port_where_its_service_may_run(shop: Shop, options, expected):
    do(shop, create("edge", options), ROUTED, wait_s=10)
    assert list_ports(shop) == expected


def test_the_port_outlasts_every_gap_between_the_tasks(shop: Shop):
    do(shop, create("edge", f"-p {HTTP} {ON_H1}"), ROUTED, wait_s=10)
    for line in (
        "service update -d --force edge",
        "service rollback -d edge",
        "service scale -d edge=0",
        "service scale -d edge=1",
        "node update --availability drain h1",
        "node update --availability active h1",
    ):
        do(shop, line, wait_s=30)
        assert list_ports(shop) == [(443,), BOTH, BOTH], line
    assert (list_hosts(shop), list_failures(shop)) == (["h1"], [])
    assert proxies(shop)[0].starts == 1

    do(shop, "service rm edge")
    assert list_ports(shop) == [BOTH] * 3


@pytest.mark.parametrize("power", [False, True], ids=["swarmd", "host"])
def test_the_port_outlasts_a_restart(shop: Shop, power: bool):
    do(shop, create("edge", f"-p {HTTP} --constraint node.hostname==h3"), ROUTED, wait_s=10)
    world = shop.swarm.world
    machine = shop.swarm.third
    world.kill(machine, power=power)
    shop.wait(1)
    shop.swarm.loop.call_soon(world.revive, machine)
    for _ in range(120):
        shop.wait(0.5)
        assert 80 not in list_ports(shop)[2]
    assert (list_ports(shop)[2], list_hosts(shop)) == ((443,), ["h3"])


def test_a_service_with_a_home_claims_only_that_node(shop: Shop):
    do(shop, "node update --label-add swarmd.home.edge.1=yes h2")
    mount = "--mount source=acme,target=/acme,per=slot"
    do(shop, create("edge", f"-p {HTTP} {mount}"), ROUTED, wait_s=10)
    assert (list_ports(shop), list_hosts(shop)) == ([BOTH, (443,), BOTH], ["h2"])


def test_a_taint_keeps_the_claim_away(shop: Shop):
    do(shop, "node update --label-add swarmd.taints=web h3")
    do(shop, create("edge", f"-p {HTTP}"), ROUTED, wait_s=10)
    assert list_ports(shop) == [(443,), (443,), BOTH]


def test_a_stack_has_the_same_claim_also_while_stopped(shop: Shop):
    port = {"mode": "host", "published": 80, "target": 80}
    placement = {"constraints": ["node.hostname==h2"]}
    shop.deploy({"edge": {"ports": [port], "deploy": {"placement": placement}}})
    do(shop, ROUTED, wait_s=10)
    assert list_ports(shop) == [BOTH, (443,), BOTH]
    do(shop, "-p shop stop", wait_s=30)
    assert (list_ports(shop), list_hosts(shop, "shop_edge")) == ([BOTH, (443,), BOTH], [])
    do(shop, "-p shop start")
    assert list_hosts(shop, "shop_edge") == ["h2"]
    do(shop, "stack rm shop", wait_s=20)
    assert list_ports(shop) == [BOTH] * 3


def test_an_update_that_fails_finds_its_port_again(shop: Shop):
    do(shop, create("edge", f"-p {HTTP} {ON_H1}"), ROUTED, wait_s=20)
    do(
        shop,
        f"service update -d --publish-rm {HTTP} --constraint-add node.labels.no==no edge",
        wait_s=30,
    )
    assert (list_ports(shop)[0], list_hosts(shop)) == ((443,), [])
    do(shop, "service rollback -d edge", wait_s=30)
    assert (list_hosts(shop), proxies(shop)[0].starts) == (["h1"], 1)


@pytest.mark.parametrize("ports", [(HTTP,), (HTTP, HTTPS)])
def test_a_rollback_takes_its_ports_back_from_a_slow_proxy(shop: Shop, ports):
    published = " ".join(f"-p {port}" for port in ports)
    do(shop, create("edge", f"{published} {ON_H1}"), ROUTED, wait_s=20)
    do(shop, f"service update -d --publish-rm {HTTP} --publish-rm {HTTPS} edge", wait_s=30)
    assert list_ports(shop) == [BOTH] * 3
    proxies(shop)[0].start_s = 12
    assert "the swarm's routes lose port 80 on h1" in shop("service rollback -d edge").err
    shop.wait(40)
    assert list_ports(shop) == [BOTH[len(ports) :], BOTH, BOTH]
    assert (list_hosts(shop), list_failures(shop)) == (["h1"], [])


def test_the_claim_follows_a_label_and_disturbs_no_other_proxy(shop: Shop):
    options = f"-p {HTTP} --mode global --constraint node.labels.edge==yes"
    do(shop, create("edge", options), ROUTED, wait_s=10)
    do(shop, "node update --label-add edge=yes h2", wait_s=10)
    assert list_ports(shop) == [BOTH, (443,), BOTH]
    assert (list_hosts(shop), list_failures(shop)) == (["h2"], [])
    assert [proxy.starts for proxy in proxies(shop)] == [1, 2, 1]


def test_an_update_warns_if_its_service_may_come_to_further_proxies(shop: Shop):
    do(shop, create("edge", f"-p {HTTP} {ON_H1}"), ROUTED, wait_s=10)
    assert "routes lose" not in shop("service update -d --force edge").err
    widened = shop("service update -d --constraint-rm node.hostname==h1 edge")
    assert "the swarm's routes lose port 80 on h2, h3" in widened.err


def test_a_new_service_does_not_take_the_port_of_the_routes(shop: Shop):
    do(shop, ROUTED, create("late", ""))
    for line in (create("edge", f"-p {HTTP}"), f"service update -d --publish-add {HTTPS} late"):
        refusal = shop(line)
        assert refusal.code == 1
        assert "routes answer there on h1, h2, h3" in refusal.err
    assert list_ports(shop) == [BOTH] * 3

    assert "swarmd.proxy=no" in refusal.err
    do(shop, "node update --label-add swarmd.proxy=no h1", create("edge", f"-p {HTTP} {ON_H1}"))
    assert (list_ports(shop), list_hosts(shop)) == ([(), BOTH, BOTH], ["h1"])
    assert list_failures(shop) == []


def test_the_commands_name_the_service_that_has_the_port(shop: Shop):
    do(shop, create("edge", f"-p {HTTP} {ON_H1} --replicas 0"))
    created = shop(ROUTED)
    assert re.search(r"not answered on port 80 of h1.*a service publishes", created.err)
    shop.wait(120)
    for line in ("status", "route ls", "service explain web"):
        said = " ".join(shop(line).out.split())
        assert re.search(r"not answered on port 80.*service edge publishes", said), line

    do(shop, "node update --label-add swarmd.proxy=no h1", wait_s=60)
    assert "port 80" not in shop("status").out


def test_an_upgrade_leaves_the_routes_the_port_of_a_service_without_replicas(shop, monkeypatch):
    with monkeypatch.context() as older_leader:
        older_leader.setattr(feed, "_find_claimed_ports", lambda _: {})
        do(shop, create("edge", f"-p {HTTP} {ON_H1} --replicas 0"), ROUTED, wait_s=10)
    do(shop, "node update --label-add upgraded=yes h1", wait_s=120)
    assert list_ports(shop) == [BOTH] * 3
    assert "routes lose port 80 at the next reboot" in " ".join(shop("status").out.split())

    do(shop, "service scale -d edge=1", wait_s=40)
    assert list_ports(shop) == [(443,), BOTH, BOTH]
    assert (list_hosts(shop), list_failures(shop)) == (["h1"], [])


def test_explain_names_another_program(shop: Shop):
    shop.swarm.world.machines[0].engine.list_host_ports = lambda: (80,)
    do(shop, create("edge", f"-p {HTTP} {ON_H1}"), wait_s=20)
    explanation = " ".join(shop("service explain edge").out.split())
    assert "Another program" in explanation
    assert "`ss -lntup sport = :80`" in explanation


@pytest.mark.parametrize("port", [7953, 7954])
def test_the_ports_of_the_resolver_and_the_relay_can_be_published_only_in_the_mesh(shop, port):
    refusal = shop(create("edge", f"-p mode=host,published={port},target=80"))
    assert re.search(f"port {port}/tcp .*host mode.*swarmd uses it", refusal.err)
    do(shop, create("edge", f"-p {port}:80"))
