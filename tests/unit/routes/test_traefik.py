"""Traefik's labels become routes, and what cannot be honoured opens nothing."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from swarmd.model.routing.route_options import COMPRESSED_TYPES
from swarmd.model.spec import ServiceMode, ServiceSpec, TaskSpec
from swarmd.model.traefik.middlewares import merged
from swarmd.model.traefik.routers import traefik_labels
from swarmd.model.traefik.rules import targets_of
from swarmd.ports.proxy import ForwardAuth, ProxyRoute, RateLimit
from swarmd.routes.traefik import translated
from tests.unit.routes.helpers.swarm import USER, create, do, proxies, routes, tasks
from tests.unit.routes.helpers.traefik import HOST, labels
from tests.unit.stacks.simulated import Shop, simulated

ON = "swarm update --traefik-labels"
OFF = "swarm update --traefik-labels=false"
COMMON = ProxyRoute(service_id="s", host="a.test", port=80, redirects=True)


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Shop]:
    with simulated(1, tmp_path) as made:
        yield made


def route(*lines: str, rule: str = HOST) -> tuple[ProxyRoute, str]:
    template = TaskSpec(force_update=0)
    given = labels(*lines, rule=rule)
    spec = ServiceSpec(name="a", labels=given, task_template=template, mode=ServiceMode())
    ((found, _, why),) = translated(spec, COMMON, merged([traefik_labels(spec).middlewares]))
    return found, why


@pytest.mark.parametrize(
    ("rule", "addresses"),
    [
        ('host("A.test.")', "a.test"),
        ("Host(`a.test`, `b.test`) || Host(`c.test`)", "a.test b.test c.test"),
        ("Host(`a.test`) || Host(`b.test`) && PathPrefix(`/b`)", "a.test b.test/b*"),
        ("(Host(`a.test`)||Host(`b.test`))\n&& Path(`/`)", "a.test/$ b.test/$"),
        (f"{HOST} && (PathPrefix(`/a/`) || PathPrefix(`/`))", "a.test/a a.test"),
        (f"{HOST} && PathPrefix(`/a`) && Path(`/ab`)", "a.test/ab$"),
        # A question mark follows those that stand for an unknown part of their requests.
        (f"{HOST} && PathPrefix(`/a`) && Method(`POST`)", "a.test/a*?"),
        (f"{HOST} && !PathPrefix(`/a`)", "a.test?"),
        (f"{HOST} && Path(`/users/{{id:[0-9]+}}`)", "a.test/users?"),
        (f"{HOST} && PathPrefix(`/a*`)", "a.test/a*?"),
        (f"{HOST} && PathPrefix(`/a/../b`)", "a.test?"),
        (f"{HOST} && PathPrefix(/a)", "a.test?"),
        (f"{HOST} &&", "a.test?"),
        ("(" * 5000 + HOST, "a.test?"),
        (HOST + " && (Method(`A`) || Query(`b`))" * 50, "a.test?"),
        ("PathPrefix(`/a`)", "/a*?"),
        ("HostRegexp(`.+`)", "?"),
        ("Host(`a b\n`)", "?"),
    ],
    ids=lambda text: text[:60],
)
def test_a_rule_names_hosts_and_paths(rule: str, addresses: str):
    found = (host + path + "?" * bool(why) for host, path, why in targets_of(rule))
    assert " ".join(found) == addresses


PLAIN = (f"p.rule={HOST}", "p.entryPoints=web")
USES = "r.middlewares=m@swarm"
ANN = {"users": (tuple(USER.split(":")),)}


def regex(pattern: str, replacement: str) -> tuple[str, ...]:
    options = (f"regex={pattern}", f"replacement={replacement}", "permanent=true")
    return USES, *(f"m.redirectRegex.{option}" for option in options)


@pytest.mark.parametrize(
    ("lines", "fields"),
    [
        (("r.entrypoints=websecure", "r.tls.certResolver=le", "docker.network=proxy"), {}),
        (("r.tls=false",), {"redirects": False}),
        (PLAIN, {"redirects": False}),
        ((*PLAIN, "p.middlewares=m", "m.redirectScheme.scheme=https"), {}),
        ((*PLAIN, "p.middlewares=https-redirect@file"), {}),
        ((*PLAIN, USES, f"m.basicauth.users={USER}"), ANN),
        (
            (USES, "m.ipWhiteList.sourceRange=10.1.0.0/8, ::1"),
            {"allowed": ("10.0.0.0/8", "::1/128")},
        ),
        ((USES, "m.buffering.maxRequestBodyBytes=2000"), {"max_body_bytes": 2000}),
        ((USES, "m.chain.middlewares=n", f"http.middlewares.n.basicAuth.users={USER}"), ANN),
        ((USES, "m.compress=true"), {"compressed_types": COMPRESSED_TYPES}),
        ((USES, "m.compress=false"), {}),
        (
            (*PLAIN, USES, "m.compress.includedContentTypes=text/css,a b"),
            {"compressed_types": ("text/css",), "redirects": False},
        ),
        ((USES, "m.rateLimit.average=6", "m.rateLimit.period=1m"), {"rate": RateLimit(10**7, 1)}),
        ((USES, "m.rateLimit.average=0"), {}),
        (
            (*PLAIN, USES, "m.forwardAuth.address=http://sso"),
            {"forward_auth": ForwardAuth("sso", 80, "/")},
        ),
        (
            (
                "r.middlewares=m,n",
                "m.headers.referrerPolicy=a",
                "http.middlewares.n.headers.referrerPolicy=b",
            ),
            {"response_headers": (("referrer-policy", "a"),)},
        ),
        (
            ("s.server.scheme=https", "s.strategy=p2c"),
            {"is_tls": True, "uses_least_connections": True},
        ),
        (regex(r"^https?://www\.(.+)", "https://${1}"), {}),
        (regex(r"^https?://(www\.)?a\.test/(.*)", "https://b.test/$2"), {"redirect_to": "b.test"}),
        (regex("^(https?)://([^/]+)(.*)$", "$1://www.$2$3"), {"redirect_to": "www.a.test"}),
        (
            (
                "r.middlewares=m,n,o",
                "m.headers.customRequestHeaders.A=1",
                "http.middlewares.n.forwardAuth.address=http://sso",
                "http.middlewares.o.headers.customRequestHeaders.B=",
            ),
            {
                "forward_auth": ForwardAuth("sso", 80, "/", request_headers=(("a", "1"),)),
                "request_headers": (("b", ""),),
            },
        ),
        (("m.forwardauth.address=unused",), {}),
        (("s.server.scheme=h2c", "s.sticky.cookie.name=Id"), {"is_h2c": True, "cookie": "Id"}),
        (("s.sticky.cookie=false",), {}),
    ],
)
def test_labels_become_the_options_of_a_route(lines: tuple[str, ...], fields: dict[str, object]):
    assert route(*lines) == (replace(COMMON, **fields), "")


def test_only_a_whole_path_is_stripped():
    rule = f"{HOST} && PathPrefix(`/api`)"
    assert route(USES, "m.stripprefix.prefixes=/x,/api", rule=rule)[0].strips_path
    assert "whole path" in route(USES, "m.stripprefix.prefixes=/api/v1", rule=rule)[1]


@pytest.mark.parametrize(
    ("lines", "said"),
    [
        ((USES, "m.basicauth.users=a:$apr1$hidden"), "cannot verify: make it again with `htpasswd"),
        ((USES, "m.basicauth.users=a:$$2y$$hidden"), "only in stack files"),
        ((USES, "m.basicauth.users="), "has no user"),
        ((USES, "m.basicauth.usersfile=/hidden"), "basicauth.usersfile is not supported"),
        ((USES, "m.forwardauth.address=hidden"), "must name a service"),
        ((USES, "m.forwardauth.authresponseheadersregex=hidden"), "not supported"),
        ((USES, "m.headers.customresponseheaders.a=hidden\n b"), "printable ASCII"),
        ((USES, "m.headers.customrequestheaders.host=hidden"), "only the proxy"),
        (regex("^https://(a+)+hidden", "https://b.test"), "only the host"),
        (regex("^https://a.test/hidden(.*)", "https://b.test/$1"), "only the host"),
        (regex("^https://a.test/(.*)", "https://a.test/hidden/$1"), "only the host"),
        (regex("^https://a.test/(.*)", "https://hidden\n b/$1"), "only the host"),
        (regex("^https://(.*)", "http://$1"), "only the host"),
        (regex("^https://(.*)", "https://$1$9$9$9$9"), "only the host"),
        ((*regex("^https://(.*)", "https://$1"), "r.middlewares=" + "m," * 11), "over 10"),
        (("r.tls=false", *regex("^http://(.*)", "https://$1")), "give it tls"),
        ((USES, "m.ratelimit.average=1", "m.ratelimit.period=hidden"), "is no time"),
        ((USES, "m.ipallowlist.sourcerange="), "1 to 100"),
        ((USES, "m.ipallowlist.ipstrategy.depth=2"), "not supported"),
        ((USES, "m.chain.middlewares=m"), "a circle"),
        (("r.middlewares=m,m", f"m.basicauth.users={USER}"), "two middlewares"),
        (("r.middlewares=m@file", "m.compress=true"), "has the middleware m@file"),
        (("r.middleware=m",), "routers.r.middleware is not supported"),
        (("r.entrypoints=vpn",), "may be private"),
        (("r.tls.options=mtls@file",), "not supported"),
        (("r.priority=high",), "not supported"),
        (("r.service=api@internal",), "only Traefik has"),
        (("r.tls=false", USES, "m.redirectscheme.scheme=https"), "give it tls"),
        (("s.server.port=99999",), "needs the port"),
        (("s.server.scheme=ftp",), "not supported"),
        (("s.sticky.cookie.name=a\n server x",), "not supported"),
        (("enable=",), "traefik.enable=true"),
        (("r.TLS=false",), "two values"),
        (("constraint-label=internal",), "not supported"),
    ],
)
def test_a_label_that_cannot_be_honoured_closes_the_route(lines: tuple[str, ...], said: str):
    why = route(*lines)[1]
    assert (said in why, "hidden" in why) == (True, False), why


def service(*lines: str, rule: str = HOST) -> dict[str, object]:
    given = labels(*lines, rule=rule)
    return {"deploy": {"labels": {key: text.replace("$", "$$") for key, text in given.items()}}}


def states(shop: Shop) -> dict[str, bool]:
    """Whether each route is open."""
    shop.wait(15)
    return {address: not one.is_closed for address, one in routes(shop).items()}


@pytest.mark.slow
def test_the_switch_updates_the_running_services_that_have_routers(shop: Shop):
    services = {"web": service(), "off": service("enable=false"), "db": {}}
    shop.deploy(services)
    assert states(shop) == {}
    before = tasks(shop)
    do(shop, ON)
    assert states(shop) == {"a.test": True}
    routed = tasks(shop)
    assert (len(routed - before), len(routed)) == (1, 3)
    assert [len(one) for one in proxies(shop)[0].servers.values()] == [1]
    assert "ReadsTraefik" not in shop.ok("service inspect shop_web")
    shop.deploy(services)
    assert (states(shop), tasks(shop)) == ({"a.test": True}, routed)

    do(shop, OFF, wait_s=15)
    assert [proxy.serving for proxy in proxies(shop)] == [None] * 3
    assert "no longer reads" in shop("service rollback -d shop_web").err


@pytest.mark.slow
def test_a_rollback_to_before_the_switch_closes_the_route_until_an_update(shop: Shop):
    shop.deploy({"web": service(), "admin": service(rule=f"{HOST} && PathPrefix(`/admin`)")})
    do(shop, ON, "service rollback -d shop_admin")
    assert states(shop) == {"a.test": True, "a.test/admin*": False}
    assert "service update --force shop_admin" in shop.ok("service explain shop_admin")
    do(shop, "service update -d --force shop_admin")
    assert states(shop) == {"a.test": True, "a.test/admin*": True}


def test_the_switch_is_refused_while_two_stacks_name_one_host(shop: Shop):
    shop.deploy({"web": service()})
    do(shop, create("other", "--route a.test/x:80"))
    assert "service shop_web: host a.test belongs to service other" in shop(ON).err
    do(shop, "service rm other", ON)
    assert "belongs to stack shop" in shop(create("other", "--route a.test/x:80")).err
    traefik = "service create -d --no-resolve-image -p mode=host,published=80,target=80 traefik:v3"
    assert "does Traefik's work" in shop(traefik).err


@pytest.mark.slow
def test_a_router_closes_the_routes_of_its_stack_that_could_get_its_requests(shop: Shop):
    do(shop, ON, create("other", "--route other.test:80"))
    base = {"web": service(), "api": service(rule=f"{HOST} && PathPrefix(`/api/`)")}
    redirect = ("r.tls=false", "r.entrypoints=web", USES, "m.redirectscheme.scheme=https")
    for third, closed in (
        (service(*redirect, rule="HostRegexp(`.+`)"), set()),
        (service(rule=f"{HOST} && PathRegexp(`admin`)"), {"a.test", "a.test/api"}),
        (service(rule="HostRegexp(`.+`)"), {"a.test", "a.test/api"}),
        (service("r.priority=99", rule=f"{HOST} && PathPrefix(`/a`)"), {"a.test/api"}),
        (service(rule="PathPrefix(`/admin`)"), {"a.test/admin*"}),
    ):
        shop.deploy({**base, "third": third})
        found = states(shop)
        assert {address for address, is_open in found.items() if not is_open} == closed
        assert found["other.test"]
    assert "its rule names no host" in shop.ok("service explain shop_third")


@pytest.mark.slow
def test_a_middleware_comes_from_the_own_stack_only(shop: Shop):
    definition = {"traefik.http.middlewares.m.basicauth.users": USER.replace("$", "$$")}
    do(shop, ON, create("other", "-l traefik.http.middlewares.m.compress=true"))
    shop.deploy({"web": service(USES)})
    assert states(shop) == {"a.test": False}
    shop.deploy({"web": service(USES), "auth": {"deploy": {"labels": definition}}})
    assert states(shop) == {"a.test": True}
    assert routes(shop)["a.test"].users == ANN["users"]
