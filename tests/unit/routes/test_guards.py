"""A route loses its guard only on purpose, and a guard that cannot work is reported."""

import re

import pytest

from swarmd.model import settings
from swarmd.model.containers import container_options
from swarmd.model.routing.route_guards import (
    describe_ineffective_guards,
    describe_openings,
    list_dropped_guards,
    list_guard_gaps,
    list_guard_warnings,
)
from swarmd.model.routing.routes import ALLOW, AUTH, FORWARD_AUTH, ROUTE
from swarmd.model.spec import ServiceMode, ServiceSpec, TaskSpec
from tests.unit.routes.helpers.swarm import create, do, routes
from tests.unit.routes.helpers.traefik import labels as traefik_labels
from tests.unit.stacks.simulated import simulated

OPEN = {ROUTE: "a.test:80"}
GUARDS = {ALLOW: "192.0.2.7", AUTH: "users", FORWARD_AUTH: "auth:9091/verify"}


@pytest.fixture
def shop(tmp_path):
    with simulated(1, tmp_path) as made:
        yield made


def make_spec(labels: dict[str, str]) -> ServiceSpec:
    return ServiceSpec(
        name="a",
        labels=labels,
        task_template=TaskSpec(force_update=0),
        mode=ServiceMode(),
        reads_traefik=ROUTE not in labels,
    )


def find_slips(labels: dict[str, str]) -> str:
    return " ".join(describe_ineffective_guards(make_spec(labels)))


def router(middlewares: str, name="r", rule="Host(`a.test`) && Path(`/admin`)") -> dict[str, str]:
    labels = traefik_labels(
        f"r.middlewares={middlewares}",
        "http.middlewares.office.ipAllowList.sourceRange=192.0.2.7",
        "http.middlewares.home.ipAllowList.sourceRange=192.0.2.8",
        "http.middlewares.sso.forwardAuth.address=http://sso",
        "http.middlewares.gzip.compress=true",
        rule=rule,
    )
    return {label.replace(".r.", f".{name}."): value for label, value in labels.items()}


def write(shop, labels: dict[str, str], /, **keys) -> str:
    auth = {"deploy": {"labels": {ROUTE: "sso.test:9091"}}}
    return shop.write({"admin": {"deploy": {"labels": labels}, **keys}, "auth": auth})


def up(shop, labels: dict[str, str], /, **keys):
    write(shop, labels, **keys)
    return shop(f"up -d --pull never -p shop -f {shop.folder}/shop.yml")


@pytest.mark.parametrize(
    ("label", "meant"),
    [
        ("swarmd.route-foward-auth", FORWARD_AUTH),
        ("swarmd.route.forwardAuth", FORWARD_AUTH),
        ("swarmd.forward-auth", FORWARD_AUTH),
        ("swarm.route-auth", AUTH),
        ("swarmd.route_basicauth", AUTH),
        ("swarmd.auth", AUTH),
        ("swarmd-route-alow", ALLOW),
        ("swarmd.route-whitelist", ALLOW),
    ],
)
def test_a_misspelt_guard_counts_only_if_it_leaves_a_route_open(label: str, meant: str):
    assert f"write {meant}," in find_slips(OPEN | {label: "x"})
    assert find_slips({label: "x"}) == find_slips(OPEN | {label: "x", meant: "x"}) == ""


def test_no_other_label_is_taken_for_a_guard():
    others = ("swarmd.route-timout", "swarmd.author", "team.route-auth", "swarmpit.auth")
    labels = (*settings.SETTINGS, *container_options.PARSERS, *others)
    assert [label for label in labels if find_slips({label: "x"} | OPEN)] == []


@pytest.mark.parametrize(
    ("before", "after", "lost"),
    [
        ("sso", router("sso") | OPEN, ["the middleware sso"]),
        ("sso", router("", name="renamed"), ["the middleware sso"]),
        ("office,sso", router("office"), ["the middleware sso"]),
        ("foreign,other", router("other@swarm"), ["the middleware foreign"]),
        ("office,sso", router(""), ["traefik.http.routers.r.middlewares"]),
        ("sso,gzip", router("sso", name="renamed"), []),
        ("office", router("home"), []),
        ("office,sso", OPEN | GUARDS, []),
        ("sso", router("", name="renamed", rule="Host(`b.test`)"), []),
    ],
)
def test_an_update_names_each_middleware_that_no_longer_guards_a_route(before, after, lost):
    warnings = describe_openings(make_spec(router(before)), make_spec(after))
    for warning, guard in zip(warnings, lost, strict=True):
        assert "routes of a " in warning
        assert warning.endswith(f"guarded by {guard}")


@pytest.mark.slow
def test_up_refuses_a_misspelt_or_misplaced_guard_before_any_change(shop):
    for _ in ("a new stack", "a deployed one"):
        before = shop.state()
        for label, value in GUARDS.items():
            for result in (
                up(shop, OPEN | {label[:-1]: value}),
                up(shop, OPEN, labels={label: value}),
            ):
                assert (result.code, "would lack a guard" in result.err) == (1, True), result
        assert shop.state() == before
        assert up(shop, OPEN).code == 0


@pytest.mark.slow
def test_a_middleware_of_traefik_is_a_guard_too(shop):
    do(shop, "swarm update --traefik-labels")
    labels = traefik_labels("m.ipAllowList.sourceRange=192.0.2.7")
    label = "traefik.http.routers.r.middlewares"
    assert "no effect on a container" in up(shop, labels, labels={label: "m"}).err
    assert up(shop, labels).code == 0
    do(shop, f"service update -d --label-add {label}=m shop_admin")
    assert "would lose a guard" in up(shop, labels).err
    assert routes(shop)["a.test"].allowed


@pytest.mark.slow
def test_files_remove_a_middleware_only_explicitly_however_the_router_changes(shop):
    do(shop, "swarm update --traefik-labels")
    assert up(shop, router("office")).code == 0
    update = "service update -d --label-add traefik.http.routers.r.middlewares={} shop_admin"
    do(shop, update.format("office,sso"))
    for labels in (router("office"), router(""), router("office", name="renamed"), OPEN):
        assert "would lose a guard" in up(shop, labels).err
    do(shop, update.format("office"))
    label, value = re.search(
        r'add `(\S+): "(\S+)"`', up(shop, router("", name="renamed")).err
    ).groups()
    result = up(shop, router("", name="renamed") | {label: value})
    assert (result.code, "guarded by the middleware office" in result.err) == (0, True), result


@pytest.mark.slow
def test_status_names_an_auth_service_that_is_off_or_missing_without_any_request(shop):
    result = up(shop, OPEN | {FORWARD_AUTH: GUARDS[FORWARD_AUTH]})
    assert (result.code, "auth service" in result.err) == (0, False), result
    shop.wait(20)
    project = f"-p shop -f {shop.folder}/shop.yml"
    for line, said in (
        ("service scale -d shop_auth=0", "0 replicas: run `swarmd service scale shop_auth=1`"),
        ("service scale shop_auth=1", ""),
        (f"{project} stop auth", "shop_auth is stopped"),
        (f"{project} stop", ""),
        (f"{project} start", ""),
        ("service rm shop_auth", "auth does not exist"),
    ):
        do(shop, line, wait_s=15)
        status = shop("status")
        assert (status.code, said in status.out) == (int(bool(said)), True), (line, status)


@pytest.mark.slow
def test_the_advice_for_an_auth_service_without_a_route_opens_the_guarded_one(shop):
    acme = "swarm update --acme-email ops@example.com --acme-directory https://ca.test/directory"
    do(shop, acme, create("My_auth", ""), create("admin", "--route a.test:80"))
    update = "service update -d --route-rate 20/s --route-forward-auth My_auth:{}/verify admin"
    do(shop, re.search("run `swarmd (.*)`", shop(update.format(9091)).err)[1], wait_s=30)
    assert not routes(shop)["a.test"].is_closed
    assert "my.auth.localhost" in routes(shop)
    assert not [key for key, record in shop.view.certificates().items() if "auth" in record.host]
    assert "name its port 9091 instead" in shop(update.format(9092)).err


ADMIN = router("office")
CORS = {"traefik.http.middlewares.cors.headers.accessControlAllowOriginList": "*"}
CHAIN = {"traefik.http.middlewares.all.chain.middlewares": "gzip,all,sso"}
HOST = "Host(`a.test`)"
PLAIN = {
    "traefik.http.routers.plain.rule": HOST,
    "traefik.http.routers.plain.entrypoints": "web",
    "traefik.http.routers.plain.middlewares": "to-https@file",
}


@pytest.mark.parametrize(
    ("labels", "route", "dropped"),
    [
        (ADMIN, "a.test:80", ["office"]),
        (ADMIN, "*.b.test:80", ["office"]),
        (ADMIN | {AUTH: "users"}, "a.test:80", ["office"]),
        (ADMIN | {ALLOW: "192.0.2.9"}, "a.test:80", []),
        (ADMIN, "a.test/shop:80", []),
        (ADMIN, "a.test:81", []),
        (ADMIN | {"traefik.enable": "false"}, "a.test:80", []),
        (ADMIN | router("", "public", "Host(`b.test`)"), "b.test:80", []),
        (router("office", rule=HOST), "a.test/shop:80", ["office"]),
        (router("office", rule="HostRegexp(`.+`)"), "a.test:80", ["office"]),
        (
            router("office", rule=HOST) | router("", "api", f"{HOST} && PathPrefix(`/api`)"),
            "a.test/api:80",
            [],
        ),
        (router("gzip,cors") | CORS, "a.test:80", []),
        (router("all") | CHAIN, "a.test:80", ["sso"]),
        (router("authelia@file"), "a.test:80", ["authelia@file"]),
        (router("authelia@file") | {FORWARD_AUTH: "auth:9091"}, "a.test:80", []),
        (router("", rule=HOST) | PLAIN, "a.test:80", []),
    ],
)
def test_a_route_needs_the_guards_that_traefik_has_before_its_pages(labels, route, dropped):
    found = list_dropped_guards(make_spec(labels | {ROUTE: route}))
    assert [guard.name.removeprefix("middleware ") for _, guard in found] == dropped


LAN = f"{HOST} && ClientIP(`192.0.2.0/24`)"
HOOK = f"p.rule={HOST} && PathPrefix(`/webhook`)"
USERS = ("r.middlewares=m", "m.basicauth.users=ann:x")
ON_WEB = (f"p.rule={HOST}", "p.entrypoints=web")
REDIRECT = (*ON_WEB, "p.middlewares=to-https@file")
NO_TLS = "r.tls=false"
FRONTEND = {"traefik.frontend.rule": "Host:a.test", "traefik.port": "80"}


def one_host(*lines: str, rule: str = HOST) -> dict[str, str]:
    return traefik_labels(*lines, rule=rule)


#: Traefik's labels, what refuses the route a.test:80, and what only warns of it.
LIMITS = [
    (one_host(rule=LAN), "matcher ClientIP", ""),
    (one_host(*ON_WEB, rule=LAN), "matcher ClientIP", ""),
    (one_host(*REDIRECT, rule=LAN), "matcher ClientIP", "middleware to-https@file"),
    (one_host(*USERS, f"p.rule={LAN}", "p.tls=true"), "middleware m", ""),
    (one_host(f"p.rule={LAN}", "p.tls=true"), "", ""),
    (one_host(rule=f"{HOST} || Host(`b.test`) && ClientIP(`::1`)"), "", ""),
    (one_host(*USERS, f"p.rule={LAN}", rule="Host(`b.test`)"), "matcher ClientIP", ""),
    (one_host(rule=f"{HOST} && Header(`X-Key`, `token`)"), "", "condition `Header`"),
    (one_host(rule=f"{HOST} && !PathPrefix(`/admin`)"), "", "condition `!`"),
    (one_host("r.tls.options=mtls@file"), "TLS option mtls@file", ""),
    (one_host("r.tls.options=modern@file", *REDIRECT), "", "TLS option modern@file"),
    (one_host("r.tls.options=default"), "", ""),
    (one_host("r.entrypoints=vpn"), "entry point vpn", ""),
    (one_host("r.entrypoints=websecure-internal"), "entry point websecure-internal", ""),
    (one_host("r.entrypoints=vpn,https"), "", ""),
    (one_host("r.entrypoints=atlantic"), "", "entry point atlantic"),
    *(
        (one_host(NO_TLS, f"r.entrypoints={name}", *REDIRECT), "", "")
        for name in ("https", "web-secure", "websecure", "public-https", "web443")
    ),
    (
        one_host(NO_TLS, "r.entrypoints=edge", *REDIRECT),
        "",
        "middleware to-https@file, entry point edge",
    ),
    (
        one_host(NO_TLS, *USERS, "r.entrypoints=web", f"p.rule={HOST}", "p.entrypoints=lan"),
        "middleware m",
        "entry point lan",
    ),
    (one_host(*USERS, HOOK, rule="Host(`admin.test`)"), "middleware m", ""),
    (
        one_host(*USERS, f"p.rule={HOST} && PathRegexp(`^/hook`)", rule="Host(`admin.test`)"),
        "middleware m",
        "",
    ),
    (one_host(*USERS, rule=""), "middleware m", ""),
    (
        one_host("r.middlewares=all", *USERS[1:], "http.middlewares.all.chain.middlewares=m"),
        "middleware m",
        "",
    ),
    (FRONTEND, "", ""),
    *(
        (FRONTEND | {label: "x"}, f"label {label.lower()}", "")
        for label in (
            "traefik.frontend.auth.basic",
            "traefik.frontend.auth.forward.address",
            "traefik.frontend.whiteList.sourceRange",
            "traefik.admin.frontend.auth.basic.users",
        )
    ),
    (FRONTEND | {"traefik.a.frontend.auth.basic": "x", "traefik.a.port": "81"}, "", ""),
    (FRONTEND | {"traefik.frontend.auth.basic": "x", "traefik.enable": "false"}, "", ""),
    (FRONTEND | {"traefik.frontend.entryPoints": "http,https"}, "", ""),
]


@pytest.mark.parametrize(("labels", "refused", "doubted"), LIMITS)
def test_a_certain_guard_refuses_a_route_and_a_doubtful_one_warns(labels, refused, doubted):
    spec = make_spec(labels | OPEN)
    assert ", ".join(guard.name for _, guard in list_dropped_guards(spec)) == refused
    doubts = " ".join(list_guard_warnings(spec)[len(list_guard_gaps(spec)) :])
    assert ", ".join(re.findall("Traefik's (.*?), which may", doubts)) == doubted


@pytest.mark.parametrize("labels", [labels for labels, refused, _ in LIMITS if refused])
def test_both_ways_out_of_a_refusal_work(labels):
    (text,) = list_guard_gaps(make_spec(labels | OPEN))
    guard = re.search(r": set ([\w.-]+)", text)[1]
    assert not list_guard_warnings(make_spec(labels | OPEN | {guard: GUARDS[guard]}))

    named = re.search(r"label (traefik[\w.]+)", text)[1]
    rest = {label: value for label, value in labels.items() if label.lower() != named}
    if named.endswith(".rule"):
        rest[named] = HOST
    elif named.endswith(".middlewares"):
        assert f"take {labels[named]} out" in text
    remaining = list_dropped_guards(make_spec(rest | OPEN))
    assert not remaining


def test_a_limited_path_does_not_hide_the_guard_above_it():
    labels = one_host(*USERS, f"p.rule={LAN} && PathPrefix(`/api`)", "p.tls=true")
    found = list_dropped_guards(make_spec(labels | {ROUTE: "a.test/api:80"}))
    assert [guard.name for _, guard in found] == ["middleware m"]


@pytest.mark.slow
def test_a_doubtful_guard_is_a_warning_and_no_problem(shop):
    result = up(shop, one_host("r.tls.options=modern@file") | OPEN)
    assert (result.code, result.err.count("TLS option modern@file")) == (0, 1), result
    assert "TLS option" not in shop("status").out


@pytest.mark.slow
@pytest.mark.parametrize("is_on_container", [False, True])
def test_a_new_route_may_not_drop_a_guard_of_traefik(shop, monkeypatch, is_on_container):
    def deploy(labels, **keys):
        if is_on_container:
            return up(shop, labels, labels=ADMIN, **keys)
        return up(shop, ADMIN | labels, **keys)

    before = shop.state()
    refusal = deploy(OPEN)
    assert (refusal.code, f"middleware office: set {ALLOW}" in refusal.err) == (1, True), refusal
    assert shop.state() == before

    with monkeypatch.context() as older_version:
        older_version.setattr("swarmd.api.writes.route_guards.list_dropped_guards", lambda _: [])
        assert deploy(OPEN).code == 0
    result = deploy(OPEN, image="busybox:2")
    assert (result.code, "middleware office" in result.err) == (0, True), result
    assert "middleware office" in shop("status").out
    assert deploy({ROUTE: "a.test:80,b.test:80"}).code == 1

    assert deploy(OPEN | {ALLOW: "192.0.2.7"}).code == 0
    assert "middleware office" not in shop("status").out
    assert shop("stack rollback -d shop").code == 0


@pytest.mark.slow
def test_a_port_that_bypasses_a_guard_is_refused_unless_it_is_accepted(shop):
    guarded = OPEN | {ALLOW: "192.0.2.7"}
    gap = "admin without the guards"
    files = write(shop, guarded, ports=["8080:80"])
    assert gap in shop(f"stack check -c {shop.folder}/shop.yml").err
    plan = shop(f"stack plan {files}")
    assert "--route-bypass-ports 8080" in plan.err
    label, value = re.search(r'add `(\S+): "(\S+)"`', plan.err).groups()
    for labels, ports, is_refused in (
        (guarded, ["8080:80"], True),
        (guarded, [{"target": 80, "published": 81, "mode": "host"}], True),
        (guarded, ["80"], True),
        (guarded | {label: value}, ["8080:80"], False),
        (guarded | {label: value}, ["8080:80", "10.1.0.0/16:8081:80"], True),
        (guarded, ["8080:80"], True),
        (guarded, ["127.0.0.1:8080:80", "2222:22", "8080:80/udp"], False),
        (OPEN, ["0.0.0.0:8080:80"], True),
        (OPEN | {ALLOW: "0.0.0.0/0"}, ["0.0.0.0:8080:80"], False),
    ):
        result = up(shop, labels, ports=ports)
        assert (result.code, gap in result.err) == (int(is_refused), is_refused), result
        assert gap not in shop("status").out
    assert gap in shop("service update -d --route-allow 192.0.2.7 shop_admin").err


@pytest.mark.slow
def test_a_port_may_not_bypass_a_middleware_that_the_swarm_reads(shop):
    do(shop, "swarm update --traefik-labels")
    result = up(shop, ADMIN, ports=["8080:80"])
    assert (result.code, "without the guards" in result.err) == (1, True), result
    assert up(shop, router("gzip"), ports=["8080:80"]).code == 0
