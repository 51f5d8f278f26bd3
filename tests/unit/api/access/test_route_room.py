"""One stack cannot fill the table of routes for the others."""

import base64

from swarmd.ca.crypto import X509Crypto
from swarmd.haproxy.config import files
from swarmd.ports.proxy import ProxyTable
from swarmd.routes.room import NAMES_BYTES, TABLE_BYTES, left_out, reserved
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
