"""One stack cannot fill the table of routes for the others."""

import base64

import pytest
from msgspec.structs import replace

from swarmd.ca.crypto import X509Crypto
from swarmd.ports.proxy import ProxyRoute, ProxyTable
from swarmd.routes.haproxy.config import files
from swarmd.routes.room import NAMES_BYTES, TABLE_BYTES, left_out, reserved
from swarmd.routes.start_budget import describe_slow_passwords, find_excess
from swarmd.routes.table import all_routes
from swarmd.wire.packed import pack
from tests.unit.api.access.parts import Client, owned, spec


def test_a_large_stack_gets_what_the_others_leave_and_loses_its_newest_hosts() -> None:
    tenth = TABLE_BYTES // 10
    large = {"old": 8 * tenth, "new": tenth}
    assert not [*left_out({"large": large, "small": {"a": tenth}})]
    assert [*left_out({"large": large, "small": {"a": 2 * tenth}})] == ["new"]


def test_the_names_of_hosts_without_room_cannot_fill_the_table_either() -> None:
    many = [f"{number}.{'a' * 200}.test" for number in range(20_000)]
    named = reserved({"large": many, "small": ["a.test", "b.test"]}, {*many, "b.test"})
    assert {"a.test", "b.test", many[0], many[-1]} & {*named} == {"b.test", many[0]}
    assert len(pack(named)) < NAMES_BYTES + 8


async def test_a_stack_with_too_many_users_and_routes_loses_only_its_own_hosts(
    root: Client,
) -> None:
    users = "".join(f"user{number}:$2y$05${'a' * 53}\n" for number in range(1700))
    data = base64.b64encode(users.encode()).decode()
    await root.ok("POST /secrets/create", owned("shop_users", Data=data))
    for name in "ab":
        paths = ",".join(f"{name}.test/{number}:80" for number in range(80))
        labels = {"swarmd.route": paths, "swarmd.route-auth": "users"}
        await root.ok("POST /services/create", spec(f"shop_{name}", labels=labels))
        root.api.cluster.now += 10**9
    for name, route in (("shop_open", "b.test:80"), ("bank_web", "bank.test:80")):
        await root.ok("POST /services/create", spec(name, labels={"swarmd.route": route}))
    found = all_routes(root.api.cluster.view(), X509Crypto())
    entries = found.entries
    served = [one.route for one in entries if one.is_served]
    assert {one.host for one in served} == {"a.test", "bank.test"}
    assert not any(one.is_closed for one in served)
    assert len(pack(served)) < TABLE_BYTES < len(pack([one.route for one in entries]))
    assert all("table of routes is full" in one.problem for one in entries if not one.is_served)
    table = ProxyTable(routes=tuple(served), reserved=found.reserved)
    made = files(table, {}, [80], "/run", has_ipv6=False)
    assert "b.test b.test\n" in made["hosts.map"], "so no wildcard is looked up for it"
    assert "b.test" not in made["routes.map"]
    assert made["haproxy.cfg"].count("user 'user0'") == 1, "80 routes share the list"


@pytest.mark.parametrize(
    ("count", "prefix", "is_closed"),
    [
        (1800, "$2y$05$", False),
        (1600, "$5$salt$", False),
        (140, "$2y$10$", False),
        (800, "$2y$10$", False),
        (1000, "$2y$10$", True),
        (1500, "$5$rounds=9999$s$", False),
    ],
)
async def test_slow_passwords_close_only_their_own_route(
    root: Client, count: int, prefix: str, is_closed: bool
) -> None:
    users = "".join(f"user{number}:{prefix}{'a' * 53}\n" for number in range(count))
    data = base64.b64encode(users.encode()).decode()
    await root.ok("POST /secrets/create", owned("shop_users", Data=data))
    labels = {"swarmd.route": "a.test/admin:80", "swarmd.route-auth": "users"}
    await root.ok("POST /services/create", spec("shop_admin", labels=labels))
    await root.ok("POST /services/create", spec("shop_web", labels={"swarmd.route": "a.test:80"}))
    entries = all_routes(root.api.cluster.view(), X509Crypto()).entries
    admin, web = sorted(entries, key=lambda entry: entry.service)
    assert (admin.is_served, admin.route.is_closed, web.problem) == (True, is_closed, "")
    assert "too long to load" in admin.problem if is_closed else admin.route.stack == "shop"


def build_route(host: str, *, users: int = 0, canary_room: int = 0) -> ProxyRoute:
    hashes = tuple((f"{host}{number}", f"$2y$10${'a' * 53}") for number in range(users))
    return ProxyRoute(service_id="id", host=host, port=80, users=hashes, canary_room=canary_room)


def test_the_password_files_of_a_stack_share_its_budget() -> None:
    old, new, other = (build_route(host, users=400) for host in "abc")
    routes = [("shop", old), ("shop", old), ("shop", new), ("bank", other)]
    assert find_excess(routes) == (set(), {("shop", new.users)})


@pytest.mark.parametrize(("count", "canary_room"), [(16_000, 0), (1200, 512)])
def test_a_stack_that_would_slow_each_start_loses_its_newest_hosts(
    count: int, canary_room: int
) -> None:
    routes = [("shop", build_route(f"h{n}", canary_room=canary_room)) for n in range(count)]
    hosts, users = find_excess([*routes, ("bank", build_route("bank", users=100))])
    assert (hosts & {"h0", f"h{count - 1}", "bank"}, users) == ({f"h{count - 1}"}, set())


@pytest.mark.parametrize("options", [{"is_tls": True}, {"identity_headers": ("x" * 60,) * 50}])
def test_costly_options_count_for_the_time_of_a_start(options: dict) -> None:
    plain = build_route("shop")
    bank = ("bank", build_route("bank"))
    for route, excess in ((plain, set()), (replace(plain, **options), {"shop"})):
        assert find_excess([*[("shop", route)] * 20_000, bank]) == (excess, set())


def test_the_time_of_a_start_leaves_out_no_host_that_has_room_in_the_table() -> None:
    routes = [("shop", build_route(f"h{number}")) for number in range(TABLE_BYTES // 1500)]
    assert find_excess([*routes, ("shop", build_route("admin", users=300))]) == (set(), set())


def test_a_warning_names_the_stack_whose_passwords_delay_each_start() -> None:
    shop = replace(build_route("shop", users=300), stack="shop")
    bank = replace(build_route("bank", users=100), stack="bank")
    (warning,) = describe_slow_passwords([shop, bank, bank])
    assert "stack shop" in warning
    assert "21 seconds" in warning
