"""Redirects, forward auth and trusted proxies, from the command line to each node's proxy."""

from ipaddress import ip_address, ip_network

import pytest
from msgspec.structs import replace

from swarmd.ca.crypto import X509Crypto
from swarmd.model.networking.dataplane import DataPlane, PlaneNetwork, PlaneNode
from swarmd.model.routing.routes import COMPRESS, STRIP_PATH, option
from swarmd.ports.kernel import Link
from swarmd.ports.proxy import ForwardAuth, ProxyRoute, ProxyTable, RateLimit
from swarmd.routes.haproxy.build import Lua, describe_unsupported
from swarmd.routes.messages import Published
from swarmd.routes.table import all_routes
from swarmd.routes.trust import find_trusted
from tests.unit.routes.helpers.swarm import create, do, proxies, routes
from tests.unit.routes.helpers.traefik import labels as traefik_labels
from tests.unit.stacks.simulated import Shop, simulated

WEB = ProxyRoute(service_id="s", host="a.test", port=80)
AUTH = ForwardAuth("auth", 80, "/")


@pytest.fixture
def shop(tmp_path):
    with simulated(1, tmp_path) as made:
        yield made


def contains(networks: tuple[str, ...], address: str) -> bool:
    return any(ip_address(address) in ip_network(network) for network in networks)


def test_a_trusted_network_counts_without_nodes_and_containers():
    node = PlaneNode(id="n", data_path="10.1.0.2", other_addresses=("10.1.0.4", "fd02::1", "?"))
    overlay = PlaneNetwork(
        id="o", name="o", vni=1, subnets=("10.0.0.0/16", "fd00::/64"), endpoints=()
    )
    plane = DataPlane(nodes=(node,), networks=(overlay,))
    links = [
        Link(name="docker0", subnets=("10.2.0.1/16",)),
        Link(name="br0", subnets=("10.1.0.6/24",)),
    ]
    trusted = find_trusted(("10.0.0.0/8", "fd00::/8"), plane, links)
    outside = ["10.1.0.0", "10.1.0.3", "10.1.0.5", "10.255.255.255", "fd01::1"]
    inside = ["10.0.0.0", "10.0.255.255", "10.1.0.2", "10.1.0.4", "10.1.0.6", "10.2.3.4", "fd00::1"]
    assert [address for address in outside + inside if contains(trusted, address)] == outside
    assert not contains(trusted, "fd02::1")
    assert find_trusted(("10.0.1.0/24", "10.1.0.2/32", "fd02::1/128"), plane, links) == ()
    single = ("10.1.0.6/32", "10.2.3.4/32", "10.1.0.3/32")
    assert find_trusted(single, plane, links) == single
    exact = ("10.0.0.0/16", "10.2.0.0/16")
    assert find_trusted(exact, plane, links) == exact
    with_ingress = replace(plane, networks=(replace(overlay, is_ingress=True),))
    assert find_trusted(exact, with_ingress, links) == ("10.2.0.0/16",)


def test_a_node_opens_the_routes_that_a_leader_of_0_6_sends_as_closed():
    closed = replace(WEB, is_closed=True)
    sent = Published(table=ProxyTable(routes=(WEB, closed, closed)), gated=(1,))
    assert sent.reopen() == Published(table=ProxyTable(routes=(WEB, WEB, closed)))


@pytest.mark.parametrize("label", [COMPRESS, STRIP_PATH])
def test_a_switch_of_a_route_may_be_true_or_false(label: str):
    values = [option({label: text}, label) for text in ("yes", "true", "True", "no", "false")]
    assert values == [True, True, True, False, False]


def test_a_build_without_lua_refuses_only_the_routes_that_need_it():
    limited = replace(WEB, rate=RateLimit(1, 1))
    for route in (replace(WEB, forward_auth=AUTH), replace(limited, users=(("a", "b"),))):
        assert "install HAProxy 2.6 or later with Lua" in describe_unsupported([route], Lua.NONE)
        assert describe_unsupported([route], Lua.ACTIONS) == ""
    assert describe_unsupported([WEB, limited], Lua.NONE) == ""


@pytest.mark.slow
def test_options_reach_the_proxy_and_follow_a_rollback(shop: Shop):
    options = "--route-rate 20/s,burst=5 --route-compress --route-balance least-connections"
    options += (
        " --route-protocol https --route-response-header A:b,c --route-response-header Server:"
    )
    do(shop, create("web", "--route a.test:80"))
    before = routes(shop)
    do(shop, f"service update -d {options} web")
    route = routes(shop)["a.test"]
    assert (route.rate, route.response_headers) == (
        RateLimit(50_000, 5),
        (("a", "b,c"), ("server", "")),
    )
    assert (route.is_tls, route.uses_least_connections, route.is_closed) == (True, True, False)
    assert "text/html" in route.compressed_types
    do(shop, "service rollback -d web")
    assert routes(shop) == before


@pytest.mark.slow
def test_a_redirected_host_has_an_owner_and_a_certificate(shop: Shop):
    do(
        shop,
        create("web", "--route *.b.test:80 --route a.test:80 --route-redirect-from WWW.a.test"),
    )
    assert routes(shop)["www.a.test"].redirect_to == "a.test"
    assert "www.a.test" in [certificate.host for certificate in proxies(shop)[0].table.certificates]
    assert "-> a.test" in shop.ok("route ls")
    for options, said in (
        ("--route c.test:80 --route-redirect-from www.a.test", "leads to service web"),
        ("--route c.test/c:80 --route-redirect-from c.test", "remove one of the two"),
        ("--route *.c.test:80 --route-redirect-from c.test", "needs a host to lead to"),
    ):
        assert said in shop(create("other", options)).err


def test_an_auth_service_gets_only_a_path_that_it_guards(shop: Shop):
    def route_callback(address: str):
        return shop(f"service update -d --route sso.test/login:80 --route {address}:80 auth")

    def list_served() -> dict[str, str]:
        entries = all_routes(shop.view, X509Crypto()).entries
        return {entry.route.key[1]: entry.service for entry in entries if entry.is_served}

    guard = {"swarmd.route": "a.test:80", "swarmd.route-forward-auth": "auth:80/verify"}
    web = {"web": {"deploy": {"labels": guard}}}
    api = {"api": {"deploy": {"labels": {"swarmd.route": "a.test/api:80,open.test:80"}}}}
    shop.ok(create("auth", "--replicas 0 --route sso.test/login:80"))
    shop.deploy(api | web)
    assert "belongs to stack shop" in route_callback("a.test/oauth2").err
    shop.ok("service update -d --route-forward-auth-for shop auth")
    for address in ("a.test", "a.test/api/oauth2", "open.test/oauth2"):
        assert "belongs to stack shop" in route_callback(address).err
    assert route_callback("a.test/oauth2").code == 0
    assert (list_served()["a.test"], list_served()["a.test/oauth2"]) == ("shop_web", "auth")

    # The auth service is older, and still takes no host from the stack.
    shop.ok("service rm shop_web")
    assert list_served().keys() == {"sso.test/login", "a.test/api", "open.test"}
    assert "no route around this path" in shop.ok("route ls")
    shop.ok("service rm shop_api")
    shop.deploy(api | web)
    assert list_served()["a.test/oauth2"] == "auth"
    own_host = "--route sso.test:80 --route-forward-auth auth:80/verify"
    assert "host sso.test belongs to" in shop(f"service update -d {own_host} shop_web").err


@pytest.mark.parametrize(
    ("admitted", "flags", "is_given"),
    [
        ("shop", "--route b.test:80", False),
        ("shop", "--route b.test/other:80 --route-forward-auth auth:80/verify", False),
        ("*", "--route b.test:80 --route-forward-auth auth:80/verify", False),
        ("shop", "--route b.test:80 --route-forward-auth auth:80/verify", True),
    ],
)
def test_an_auth_services_second_host_needs_its_consent_and_its_guard(
    shop: Shop, admitted: str, flags: str, is_given: bool
):
    routes = "--route sso.test/login:80 --route b.test/login:80"
    shop.ok(create("auth", f"--replicas 0 {routes} --route-forward-auth-for {admitted}"))
    ran = shop(create("shop_web", f"--label com.docker.stack.namespace=shop {flags}"))
    assert (ran.code == 0, "host b.test belongs to" in ran.err) == (is_given, not is_given)


@pytest.mark.slow
def test_forward_auth_is_closed_until_its_service_consents_and_can_be_reached(shop: Shop):
    labels = {"swarmd.route": "a.test:80", "swarmd.route-forward-auth": "auth:9091/verify"}
    services = {"web": {"deploy": {"labels": labels}}}
    shop.deploy(services)
    for line, said in (
        (create("auth", "--route sso.test:80"), "swarmd.route-forward-auth-for=shop"),
        ("service update -d --route-forward-auth-for shop auth", "no open route to port 9091"),
    ):
        do(shop, line)
        assert (routes(shop)["a.test"].is_closed, routes(shop)["sso.test"].is_closed) == (
            True,
            False,
        )
        assert said in shop.ok("route ls")
    do(shop, "service update -d --route sso.test:9091 auth")
    web = routes(shop)["a.test"]
    sso = routes(shop)["sso.test"]
    assert (web.is_closed, web.forward_auth.route, sso.is_auth_server) == (False, sso.key, True)

    shop.deploy(services | {"auth": {"deploy": {"labels": {"swarmd.route": "own.test:9091"}}}})
    shop.wait(5)
    assert routes(shop)["a.test"].forward_auth.route == routes(shop)["own.test"].key
    do(shop, "service rm auth shop_auth")
    assert routes(shop)["a.test"].is_closed


@pytest.mark.slow
def test_all_routes_of_a_guarded_service_remove_its_identity_headers(shop: Shop):
    labels = traefik_labels(
        "r.middlewares=m",
        "m.forwardAuth.address=http://auth/",
        "m.forwardAuth.authResponseHeaders=X-User",
        "p.rule=Host(`api.test`)",
    )
    do(shop, "swarm update --traefik-labels")
    auth = {"deploy": {"labels": {"swarmd.route": "sso.test:80"}}}
    shop.deploy({"web": {"deploy": {"labels": labels}}, "auth": auth})
    shop.wait(5)
    removed = {host: route.identity_headers for host, route in routes(shop).items()}
    assert removed == {"a.test": ("x-user",), "api.test": ("x-user",), "sso.test": None}

    second = "traefik.http.middlewares.n.forwardAuth"
    labels[f"{second}.address"] = "http://auth/"
    labels[f"{second}.authResponseHeaders"] = ",".join(f"X-{number}" for number in range(50))
    labels["traefik.http.routers.p.middlewares"] = "n"
    shop.deploy({"web": {"deploy": {"labels": labels}}, "auth": auth})
    assert "name at most 50 in all" in shop.ok("route ls")


@pytest.mark.slow
def test_a_write_warns_of_an_auth_service_that_cannot_be_asked(shop: Shop):
    do(shop, create("auth", ""))
    result = shop(create("web", "--route a.test:80 --route-forward-auth auth:80"))
    assert "no open route to port 80" in result.err
    do(shop, "service update -d --route sso.test:80 auth")
    assert "auth service" not in shop("service update -d web").err


@pytest.mark.slow
def test_two_services_on_one_host_get_different_cookies(shop: Shop):
    for name, address in (("a", "a.test"), ("b", "a.test/b"), ("c", "c.test")):
        do(shop, create(name, f"--route {address}:80 --route-cookie id"))
    second = shop.view.service_named("b").id
    assert [route.cookie for route in routes(shop).values()] == ["id", f"id-{second}", "id"]


@pytest.mark.slow
def test_no_proxy_trusts_a_node_or_a_task_of_a_new_network(shop: Shop):
    assert "needs swarmd.trusted-proxies" in shop("swarm update --proxy-protocol").err
    settings = "swarm update --trusted-proxies 0.0.0.0/0 --proxy-protocol --max-header-size 64k"
    do(shop, settings, create("web", "--route a.test:80"))
    shop.deploy({"job": {"deploy": {"mode": "global"}}})
    shop.wait(5)
    addresses = [task.attachments[0].addresses[0] for task in shop.view.tasks()]
    addresses += [node.status.addr for node in shop.view.nodes().values()]
    for proxy in proxies(shop):
        assert not [address for address in addresses if contains(proxy.trusted, address)]
        assert (contains(proxy.trusted, "203.0.113.1"), proxy.starts) == (True, 1)
        assert (proxy.table.expects_proxy_protocol, proxy.table.max_header_bytes) == (True, 65536)


@pytest.mark.slow
def test_trust_in_everybody_or_in_a_node_gets_a_warning(shop: Shop):
    address = next(iter(shop.view.nodes().values())).status.addr
    for networks, said in (
        ("0.0.0.0/0", "can forge"),
        ("203.0.113.1,::/0", "can forge"),
        (address, "only that node trusts it"),
        ("10.0.0.0/8,fc00::/7,104.16.0.0/13", ""),
    ):
        result = shop(f"swarm update --trusted-proxies {networks}")
        assert (result.code, said in result.err, bool(result.err)) == (0, True, bool(said))
