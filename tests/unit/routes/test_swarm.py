"""Routes in a simulated swarm, from the command line to each node's proxy."""

import json

import pytest

from swarmd.api.extensions.metrics import of_sample
from swarmd.ports.proxy import Counts
from tests.unit.routes.helpers.swarm import USER, create, do, proxies, routes, tasks
from tests.unit.routes.helpers.swarm import shop as shop
from tests.unit.stacks.simulated import Shop

pytestmark = pytest.mark.slow


def counts_requests(shop: Shop, machine: int, service: str) -> bool:
    recorder = shop.swarm.world.machines[machine].daemon.node.sampler.recorder
    return bool(recorder.series(shop.view.service_named(service).id).requests)


def test_the_first_route_replaces_the_tasks_and_later_changes_need_less(shop: Shop):
    do(shop, create("web", ""))
    before = tasks(shop)
    assert [proxy.starts for proxy in proxies(shop)] == [0, 0, 0]
    do(shop, "service update -d --route shop.test:80 web", wait_s=15)
    routed = tasks(shop)
    assert len(routed - before) == 1

    do(shop, "service update -d --route new.test:80 web")
    assert (tasks(shop), list(routes(shop))) == (routed, ["new.test"])
    do(shop, "service scale -d web=3")
    for proxy in proxies(shop):
        assert (proxy.starts, [len(one) for one in proxy.servers.values()]) == (2, [3])

    do(shop, "service update -d --label-rm swarmd.route web")
    assert [proxy.serving for proxy in proxies(shop)] == [None] * 3


@pytest.mark.parametrize("is_starting", [False, True])
def test_no_task_is_signalled_while_a_proxy_leads_to_it(shop: Shop, is_starting: bool):
    do(shop, create("web", "--replicas 3 --route shop.test:80"))
    if is_starting:
        for proxy in proxies(shop):
            proxy.start_s = 100
        do(shop, create("slow", "--replicas 0 --route slow.test:80"))
    addresses = {task.id: task.attachments[0].addresses[0] for task in shop.view.tasks()}
    led: list[bool] = []

    def acted(_machine, what: str, container) -> None:
        if what != "remove" and (address := addresses.get(container.name.rpartition(".")[2])):
            led.append(any(address in one for p in proxies(shop) for one in p.servers.values()))

    shop.swarm.world.on_act = acted
    do(shop, "service update -d --force web", wait_s=40)
    assert (len(led) >= 3, any(led)) == (True, False)
    web = shop.view.service_named("web").id
    assert [(proxy.starts, len(proxy.servers[web])) for proxy in proxies(shop)] == [(1, 3)] * 3


def test_a_hung_proxy_is_replaced_and_reported_only_if_it_keeps_hanging(shop: Shop):
    do(shop, create("web", "--route shop.test:80"))
    proxy = proxies(shop)[1]
    for hangs in (1, 2, 3):
        proxy.is_hung = True
        shop.wait(10)
        assert (proxy.is_hung, proxy.starts) == (False, hangs + 1)
        problems = shop.swarm.second.daemon.node.planes.proxy.problems
        assert ["it hung 3 times" in text for text in problems] == [True] * (hangs == 3)
        shop.wait(20)
        assert ("it hung 3 times" in shop.ok("status")) == (hangs == 3)


def test_a_host_belongs_to_one_stack_also_after_a_rollback(shop: Shop):
    shop.deploy({"web": {"deploy": {"labels": {"swarmd.route": "shop.test:80"}}}})
    assert "host shop.test belongs to stack shop" in shop(create("x", "--route shop.test/x:80")).err
    do(shop, create("a", "--route a.test:80"), create("b", "--route a.test/b:80"))
    assert "a.test/b leads to service b" in shop("service update -d --route a.test/b:1 a").err
    do(shop, "service update -d --route c.test:80 a", "service update -d --route a.test:80 b")
    assert "a.test leads to service b" in shop("service rollback -d a").err
    assert "routes answer there" in shop(create("x", "-p 443:443")).err


def test_a_route_is_closed_until_its_passwords_can_be_read(shop: Shop):
    labels = {"swarmd.route": "shop.test:80", "swarmd.route-auth": "users"}
    services = {"web": {"image": "busybox", "deploy": {"labels": labels}}}
    file = json.dumps({"services": services, "secrets": {"users": {"file": "users"}}})
    deploy = f"stack deploy -d {shop.write({}, users='ann:$apr1$hidden')}"
    (shop.folder / "shop.yml").write_text(file)
    shop.ok(deploy)
    do(shop, create("open", "--route open.test:80"))
    assert [one.is_closed for one in routes(shop).values()] == [True, False]
    listed = shop.ok("route ls")
    assert "shop.test: it is closed: line 1 of secret users" in listed
    assert "hidden" not in listed

    (shop.folder / "users").write_text(USER + "\r\n")
    do(shop, deploy)
    assert routes(shop)["shop.test"].users == (tuple(USER.split(":")),)


def test_a_route_that_the_proxy_refuses_is_closed_alone_until_an_upgrade(shop: Shop):
    for proxy in proxies(shop):
        proxy.refused_hosts.add("b.test")
    do(shop, *(create(name, f"--route {name}.test:80") for name in "abc"))
    assert [one.is_closed for one in routes(shop).values()] == [False, True, False]
    assert "b.test: it is closed: the proxy refuses it" in shop.ok("service explain b")

    world = shop.swarm.world
    machine = shop.swarm.third
    starts = machine.host.proxy.starts
    world.kill(machine)
    shop.wait(1)
    shop.swarm.loop.call_soon(world.start, machine)
    shop.wait(30)
    assert "the proxy refuses it" in str(machine.daemon.node.planes.proxy.warnings)
    assert machine.host.proxy.starts == starts + 1

    for proxy in proxies(shop):
        proxy.refused_hosts.clear()
    shop.wait(5)
    assert not routes(shop)["b.test"].is_closed
    assert "refuses" not in shop.ok("service explain b")


def test_each_proxy_connects_from_its_nodes_address_in_the_ingress_network(shop: Shop):
    do(shop, create("web", "--route shop.test:80"))
    for machine in shop.swarm.world.machines:
        ingress = next(n for n in machine.daemon.networks_here() if n.is_ingress)
        source = machine.host.proxy.serving.source_address
        assert (source,) == ingress.node_addresses(machine.node_id)


def test_a_node_warns_of_what_its_build_of_the_proxy_lacks(shop: Shop):
    for proxy in proxies(shop):
        proxy.warnings = ["HAProxy was built without Lua"]
    do(shop, create("web", "--route shop.test:80"))
    assert not routes(shop)["shop.test"].is_closed
    planes = shop.swarm.world.machines[0].daemon.node.planes
    assert "WARNING: HAProxy was built without Lua" in planes.warnings


def test_a_missing_proxy_and_a_taken_port_are_named_until_they_are_mended(shop: Shop):
    first = proxies(shop)[0]
    first.is_missing = True
    do(shop, create("old", "-p 80:80"), create("web", "--route shop.test:80"), wait_s=15)
    listed = shop.ok("route ls")
    assert "HAProxy is not installed" in listed
    assert listed.count("not answered on port 80: service old publishes it") == 3
    assert [counts_requests(shop, number, "web") for number in range(3)] == [False, True, True]

    first.is_missing = False
    do(shop, "service rm old", wait_s=10)
    assert [proxy.serving and proxy.serving.ports for proxy in proxies(shop)] == [(80, 443)] * 3
    assert len(shop.ok("route ls").splitlines()) == 2
    shop.wait(10)
    assert counts_requests(shop, 0, "web")


def test_only_the_nodes_with_the_label_get_the_table(shop: Shop):
    node = shop.swarm.world.machines[2].node_id
    do(shop, create("web", "--route shop.test:80"))
    do(shop, f"node update --label-add swarmd.proxy=yes {node}")
    assert [len(proxy.table.certificates) for proxy in proxies(shop)] == [0, 0, 1]
    do(shop, f"node update --label-add swarmd.proxy=no {node}")
    assert [len(proxy.table.certificates) for proxy in proxies(shop)] == [1, 1, 0]


def test_requests_wake_a_service_and_scale_it(shop: Shop):
    do(
        shop,
        create("web", "--replicas 0 --route a.test:80 --autoscale requests=10 --min 0 --max 9"),
    )
    proxy = proxies(shop)[1]
    key = routes(shop)["a.test"].key
    proxy.counts[key] = Counts(requests=1, retries=1)
    shop.wait(1)
    assert len(list(shop.view.tasks())) == 1
    shop.wait(6)  # its pull may take four seconds
    assert len(tasks(shop)) == 1
    for _ in range(30):
        proxy.counts[key] = proxy.counts[key].plus(Counts(requests=28))
        shop.wait(1)
    assert len(tasks(shop)) == 3
    shop.wait(15)
    node = shop.swarm.world.machines[1].daemon.node
    metrics = of_sample(node.sampler.recorder.sample, node.planes.service_names)
    (counted,) = next(one for one in metrics if one.name == "swarmd_route_requests").samples
    assert (counted.labels, counted.value) == ({"service": "web"}, 1 + 30 * 28)
