"""What `ip` and `bridge` wrote into a kernel is what swarmd reads there."""

import os
import socket

import pytest

from swarmd.linux.networking import listings
from swarmd.linux.networking.port_users import port_users
from swarmd.ports import Entry, Route, RoutingRule, Vxlan
from tests.real.kernel.helpers.netlink_writes import new_namespace, run

pytestmark = pytest.mark.real

LINKS = """
link set lo up
link add name b address 02:42:0a:00:00:01 up type bridge
link set dev b alias swarmd mtu 1400
link add name x master b up type vxlan id 4096 dstport 4789 local 10.0.0.1 nolearning proxy
link add name y type vxlan id 2 dstport 4790 local fd00::1 dev b
link add name v type veth peer name w
addr add 10.0.0.1/24 dev b
addr add 10.0.0.7/24 dev b
addr add 10.5.0.1 peer 10.5.0.2 dev v
"""


def test_links_have_their_settings_and_addresses():
    with new_namespace():
        run("ip -batch -", LINKS)
        run("echo 2 > /proc/sys/net/ipv6/conf/b/use_tempaddr")
        run("ip addr add 2001:db8::1/64 dev b mngtmpaddr nodad")
        links = {link.name: link for link in listings.links()}
    b, x, y, v, w = (links[name] for name in "bxyvw")
    assert (b.kind, b.mtu, b.mac, b.alias) == ("bridge", 1400, "02:42:0a:00:00:01", "swarmd")
    assert {"10.0.0.1/24", "10.0.0.7/24", "2001:db8::1/64"} < set(b.subnets)
    (temporary,) = b.temporary
    assert temporary.startswith("2001:db8:")
    assert temporary != "2001:db8::1"
    assert (x.master, x.is_up, y.master, y.is_up) == ("b", True, "", False)
    assert x.vxlan == Vxlan(vni=4096, local="10.0.0.1", port=4789, learning=False, proxy=True)
    assert y.vxlan == Vxlan(vni=2, local="fd00::1", port=4790, link="b")
    assert (v.peer, v.addresses) == (w.index, ("10.5.0.1",))
    assert (links["lo"].kind, b.vxlan) == ("", None)


def test_routes_and_rules_of_all_tables_are_listed():
    lines = """
    route add 10.0.0.102 via 10.0.0.2 dev b proto 93
    route add default via 169.254.186.1 dev b onlink table 5200 proto 93
    route add blackhole 10.11.0.0/16
    route add throw 10.15.0.0/16 table 52
    route add 10.12.0.0/16 nexthop via 10.0.0.2 nexthop via 10.0.0.3
    rule add pref 520 fwmark 0x5d000000/0xff000000 lookup 5200
    """
    with new_namespace():
        run("ip -batch -", LINKS + lines.strip())
        routes = listings.routes()
        rules = listings.rules()
    assert set(routes) == {
        Route("10.0.0.0/24", "b", protocol=2),
        Route("10.0.0.102", "b", "10.0.0.2", protocol=93),
        Route("default", "b", "169.254.186.1", table=5200, protocol=93),
        Route("10.11.0.0/16", protocol=3, is_rejecting=True),
        Route("10.12.0.0/16", protocol=3),
    }
    assert RoutingRule(520, 0x5D00_0000, 0xFF00_0000, 5200) in rules


def test_a_route_of_another_table_counts_only_if_a_rule_leads_there():
    with new_namespace():
        run("ip -batch -", LINKS + "route add default via 10.0.0.2 table 52")
        assert listings.has_route_to("10.0.0.9")
        assert not listings.has_route_to("10.9.0.1")
        run("ip rule add pref 100 lookup 52")
        assert listings.has_route_to("10.9.0.1")


def test_thousands_of_entries_are_listed_whole():
    macs = {
        f"10.1.{n >> 8}.{n & 255}": f"02:42:0a:01:{n >> 8:02x}:{n & 255:02x}" for n in range(3000)
    }
    macs["fd00::5"] = "02:42:0a:02:00:05"
    permanent = "".join(f"neigh add {a} lladdr {m} dev x nud permanent\n" for a, m in macs.items())
    learned = "neigh add 10.0.0.9 lladdr 02:42:0a:00:00:09 dev b nud stale"
    with new_namespace():
        run("ip -batch -", LINKS + permanent + learned)
        run("bridge -batch -", "".join(f"fdb add {m} dev x dst 192.0.2.2\n" for m in macs.values()))
        neighbours = listings.neighbours()
        forwarding = listings.forwarding()
    assert sorted(neighbours) == sorted(Entry("x", mac, a) for a, mac in macs.items())
    assert sorted(forwarding) == sorted(Entry("x", mac, "192.0.2.2") for mac in macs.values())


@pytest.mark.parametrize("protocol", ["tcp", "udp"])
@pytest.mark.parametrize(
    ("address", "is_ipv6_only", "shown"),
    [
        ("0.0.0.0", None, "0.0.0.0"),
        ("127.0.0.53", None, "127.0.0.53"),
        ("::1", True, "::1"),
        ("::", True, "::"),
        ("::", False, "*"),
        ("::ffff:127.0.0.1", False, "127.0.0.1"),
    ],
)
def test_a_program_that_listens_is_named(protocol, address, is_ipv6_only, shown):
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    kind = socket.SOCK_STREAM if protocol == "tcp" else socket.SOCK_DGRAM
    with new_namespace(), socket.socket(family, kind) as server:
        run("ip link set lo up")
        if is_ipv6_only is not None:
            server.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, is_ipv6_only)
        server.bind((address, 8053))
        if protocol == "tcp":
            assert port_users(protocol, 8053) == [], "a reserved port has no user"
            server.listen()
        (user,) = port_users(protocol, 8053)
        assert port_users(protocol, 8054) == []
    assert user.address == shown
    assert user.program.endswith(f"(pid {os.getpid()})")
