"""Routes and hairpins: what is missing is added, what is ours and not wanted goes."""

from swarmd.ingress.hairpin import BridgePorts, read_ports
from swarmd.ingress.routes import (
    Nobody,
    has_default_route,
    nobody_lines,
    own_routes,
    route_work,
    wanted_routes,
)
from swarmd.model.networking.dataplane import DataPlane
from swarmd.ports import Route, RoutingRule
from tests.planes import plane

ROUTES = [
    Route("10.0.0.102", "swb4096", "10.0.0.2", table=5201, protocol=93),
    Route("10.0.0.101", "swb4096", table=5201, protocol=93),
    Route("192.88.99.64/26", "swb4096", table=5201, protocol=93),
    Route("default", "swb4096", "169.254.186.1", table=5200, protocol=93),
    Route("10.0.0.0/24", "swb4096", protocol=2),
]
RULES = [RoutingRule(0, 0, 0, 255), RoutingRule(520, 0x5D000000, 0xFF000000, 5200)]
NOBODY = "neigh replace 169.254.186.1 lladdr 02:42:00:00:00:fe dev swb4096 nud permanent"


def test_a_remote_task_is_routed_through_its_node() -> None:
    work = route_work(plane(), own_routes([], []))
    assert work.before == (
        "route replace 10.0.0.101 dev swb4096 table 5201 proto 93",
        "route replace 10.0.0.102 via 10.0.0.2 dev swb4096 onlink table 5201 proto 93",
        "route replace 192.88.99.64/26 dev swb4096 table 5201 proto 93",
        "route replace default via 169.254.186.1 dev swb4096 onlink table 5200 proto 93",
        "rule add pref 520 fwmark 0x5d000000/0xff000000 lookup 5200 protocol kernel",
    )
    assert work.after == ()
    assert nobody_lines(plane()) == Nobody(
        (NOBODY,), ("fdb replace 02:42:00:00:00:fe dev swx4096 master static",)
    )


def test_installed_routes_read_back_as_the_wanted_ones() -> None:
    assert wanted_routes(plane()) == own_routes(ROUTES, RULES)
    assert wanted_routes(DataPlane()) == own_routes([], [])
    work = route_work(plane(), wanted_routes(plane()))
    assert (work.before, work.after) == ((), ())


def test_the_return_path_and_a_route_that_rejects_are_no_default_routes() -> None:
    assert not has_default_route([*ROUTES, Route("default", is_rejecting=True)])
    assert has_default_route([*ROUTES, Route("default", "wg0", table=51820)])


def test_existing_routes_are_left_alone() -> None:
    work = route_work(plane(), own_routes(ROUTES, RULES))
    assert (work.before, work.after) == ((), ())


def test_a_route_is_deleted_after_the_rules_that_used_it() -> None:
    gone = [*ROUTES, Route("10.0.0.103", "swb4096", "10.0.0.3", table=5201, protocol=93)]
    work = route_work(plane(), own_routes(gone, RULES))
    assert work.after == ("route del 10.0.0.103 table 5201 proto 93",)


def test_a_task_that_moved_to_another_node_is_rerouted_without_a_gap() -> None:
    moved = [Route("10.0.0.102", "swb4096", "10.0.0.3", table=5201, protocol=93), *ROUTES[1:]]
    work = route_work(plane(), own_routes(moved, RULES))
    assert work.before == (
        "route replace 10.0.0.102 via 10.0.0.2 dev swb4096 onlink table 5201 proto 93",
    )
    assert work.after == ()


def test_routes_of_an_older_version_leave_the_main_table_once_the_new_ones_exist() -> None:
    old = [Route("10.0.0.102", "swb4096", "10.0.0.2", protocol=93), *ROUTES[1:]]
    work = route_work(plane(), own_routes(old, RULES))
    assert len(work.before) == 1
    assert work.after == ("route del 10.0.0.102 proto 93",)


def test_foreign_routes_stay_whatever_their_protocol() -> None:
    """Its number is nobody's by agreement alone; a router's table must not be emptied by it."""
    theirs = [*ROUTES, Route("10.50.0.0/16", "eth0", "192.0.2.9", protocol=93)]
    assert route_work(plane(), own_routes(theirs, RULES)).after == ()


def test_leaving_removes_all_our_routes_and_the_routing_rule() -> None:
    work = route_work(DataPlane(), own_routes(ROUTES, RULES))
    assert work.before == ()
    assert nobody_lines(DataPlane()) == Nobody()
    assert work.after == (
        "route del 10.0.0.102 table 5201 proto 93",
        "route del 10.0.0.101 table 5201 proto 93",
        "route del 192.88.99.64/26 table 5201 proto 93",
        "route del default table 5200 proto 93",
        "rule del pref 520 fwmark 0x5d000000/0xff000000 lookup 5200",
    )


def test_a_foreign_rule_with_our_preference_is_not_ours() -> None:
    foreign = [RoutingRule(520, 1, 0xFFFFFFFF, 100)]
    assert not own_routes([], foreign).has_rule


def test_ports_of_containers_become_hairpins_and_the_tunnel_does_not() -> None:
    ports = read_ports(plane().networks[0], {"swx4096": False, "veth1": False, "veth2": True})
    assert ports == BridgePorts(
        has_tunnel=True,
        lines=("link set dev veth1 hairpin on",),
        of_containers=frozenset({"veth1", "veth2"}),
    )


def test_a_bridge_without_its_vxlan_port_is_not_ready() -> None:
    """The engine has made it, and the overlay is about to go on."""
    assert not read_ports(plane().networks[0], {"veth1": False}).has_tunnel
