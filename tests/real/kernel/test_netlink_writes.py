"""What swarmd writes by netlink leaves the kernel as `nft`, `ip` and `bridge` would."""

import contextlib
import re
import threading

import pytest
from msgspec.structs import replace

from swarmd.dataplane.overlay.entries import forwarding_lines, moved
from swarmd.ingress.balance import NO_TARGETS, family_of, to_addresses, to_ports
from swarmd.ingress.routes import moved_work
from swarmd.ingress.udp_flows import leading_rules, moved_rules
from swarmd.ingress.virtual_ips.rules import ContainerRules
from swarmd.linux.firewall.nft_batch import encode_batch
from swarmd.linux.firewall.nft_sockets import NftSockets
from swarmd.linux.firewall.nftables import Nftables
from swarmd.linux.firewall.ruleset import Chain, Counter, Table, changes
from swarmd.linux.networking.conntrack import forget_closed
from swarmd.linux.networking.netlink import hairpin_modes
from swarmd.linux.networking.rtnetlink import parse_lines, send_requests
from swarmd.model.networking.dataplane import PlanePort, PlaneService, ServiceNetwork
from tests.planes import STACK, WEB_1, WEB_2, HostTables, backends_at, plane, without_tasks
from tests.real.kernel.helpers.netlink_writes import new_namespace, run
from tests.unit.ingress.helpers.rules import WEB

pytestmark = pytest.mark.real

EMPTY = Table("ip t").having([Counter("k"), Chain("c", ("accept",))])
MANY = [f"10.1.{number >> 8}.{number & 255}" for number in range(10_000)]
IPV6 = ["fd00::5", "fd00::1:0", "2001:db8:1:2:3:4:5:6"]
LINKS = """
link add name b up type bridge
link add name x master b up type vxlan id 1 dstport 4789
link add name y type vxlan id 2 dstport 4789 local fd00::1
addr add 10.0.0.1/24 dev b
"""


def refill(chain, table="ip t"):
    empty = replace(EMPTY, name=table)
    return changes(None, empty), changes(empty, empty.having([chain]))


def flows(goal, backends=MANY, *, are_ports):
    before = {goal: frozenset(backends[:2])}
    after = {goal: frozenset(backends[2:3])}
    first = leading_rules(None, before, 7, family_of(backends[0]), are_ports=are_ports)
    return first, moved_rules(before, after, 300, family_of(backends[0]), are_ports=are_ports)


def slotted(before, after, port=0):
    """Services with many backends, of which some come or go."""
    targets = NO_TARGETS
    tables = []
    for addresses in (before, after):
        targets = targets.following(backends_at(addresses), family_of(addresses[0]))
        slots = targets.slots
        chain = (
            to_ports("c", "tcp", addresses, port, slots)
            if port
            else to_addresses("c", addresses, (), slots)
        )
        tables.append(
            Table(f"{family_of(addresses[0]).keyword} t").having([chain, *slots.maps("c")])
        )
    return changes(None, tables[0]), changes(*tables)


def of_a_node(wanted):
    """The tables of the host and of a container, under names that differ."""
    web = ContainerRules(wanted).of(WEB).rules
    return [HostTables().of(wanted)[0], HostTables().ipv6(wanted), replace(web, name="ip web")]


def between(before, after):
    old = of_a_node(before)
    new = of_a_node(after)
    return "".join(changes(None, table) for table in old), "".join(
        map(changes, old, new, strict=True)
    )


def with_another_service(*, wakes):
    """It has no task."""
    port = PlanePort(protocol="tcp", published_port=81, target_port=80, wakes=wakes)
    part = ServiceNetwork(network_id=STACK, virtual_ips=("10.0.1.201",), wakes=wakes)
    other = PlaneService(id="other", name="other", networks=(part,), ports=(port,))
    return replace(plane(), services=(*plane().services, other))


def without_endpoints(task_id):
    networks = (
        replace(one, endpoints=tuple(e for e in one.endpoints if e.task_id != task_id))
        for one in plane().networks
    )
    return replace(plane(), networks=tuple(networks))


IDLE = without_tasks(plane(), {WEB_1, WEB_2})
MANY6 = [f"fd00::{number:x}" for number in range(1, 30)]
CHANGES = {
    "a task on this node": between(without_endpoints(WEB_1), plane()),
    "a first task": between(IDLE, plane()),
    "a last task": between(plane(), IDLE),
    "a new service": between(plane(), with_another_service(wakes=False)),
    "a service that wakes": between(plane(), with_another_service(wakes=True)),
    "a removed service": between(with_another_service(wakes=True), plane()),
    "a slot is emptied": slotted(MANY[:20], MANY[:19]),
    "slots are added": slotted(MANY[:300], MANY[:500]),
    "empty slots are closed": slotted(MANY[:20], MANY[8:20], 8080),
    "IPv6 slots": slotted(MANY6[:20], MANY6[8:22]),
    "IPv6 slots with a port": slotted(MANY6[:20], MANY6[8:22], 8080),
    "addresses": refill(to_addresses("c", MANY[:3])),
    "several messages": refill(to_addresses("c", MANY[:2500])),
    **{name: refill(to_ports("c", name, MANY[:3], 8080)) for name in ("tcp", "udp", "sctp")},
    "counter": refill(Chain("c", ('counter name "k"',))),
    "flows of a port": flows("53", are_ports=True),
    "flows of an address": flows("10.0.0.9", are_ports=False),
    "IPv6 addresses": refill(to_addresses("c", IPV6), "ip6 t"),
    "IPv6 ports": refill(to_ports("c", "tcp", IPV6, 8080), "ip6 t"),
    "IPv6 flows": flows("fd00::9", IPV6, are_ports=False),
}


@pytest.mark.parametrize(("first", "change"), CHANGES.values(), ids=CHANGES)
def test_a_change_of_backends_needs_no_library_and_gives_the_same_rules(first, change, monkeypatch):
    def listed():
        # The debug output has each rule's expressions, and set elements in a random order.
        text = run("nft --debug=netlink list ruleset")
        # Rules get other handles if the kernel repeats a transaction after loading a module.
        text = re.sub(r"(?m)^(ip6? \w+ \w+)( \d+)+$", r"\1", text)
        # nft 1.1 puts a zone into the register right behind a short key.
        text = re.sub(r"(immediate reg|sreg_data) 10\b", r"\1 2", text)
        return [line for line in text.splitlines() if "element " not in line]

    monkeypatch.delattr(Nftables, "_run")
    with new_namespace():
        run("nft -f -", first)
        run("nft -f -", change)
        expected = listed()
    with new_namespace():
        run("nft -f -", first)
        Nftables().run(change)
        assert listed() == expected


def test_a_refused_transaction_changes_nothing_and_raises_nft_s_error():
    first, change = CHANGES["addresses"]
    with new_namespace():
        run("nft -f -", first)
        with pytest.raises(OSError, match="nft: Error"):
            Nftables().run(change + "flush chain ip t nonesuch\n")
        assert "dnat" not in run("nft list ruleset")


def open_sockets():
    rows = map(str.split, run("cat /proc/net/netlink").splitlines())
    return sum(protocol == "12" and port != "0" for _, protocol, port, *_ in rows)


@pytest.mark.parametrize("room", [0, 1])
def test_one_socket_serves_a_namespace_and_is_closed_later_if_there_is_room(monkeypatch, room):
    monkeypatch.setattr("swarmd.linux.firewall.nft_sockets._MAX_IDLE_SOCKETS", room)
    first, change = CHANGES["addresses"]
    may_close = threading.Event()
    monkeypatch.setattr("swarmd.linux.firewall.nft_sockets.select", lambda *_: may_close.wait())
    before = set(threading.enumerate())
    nftables = Nftables()
    with new_namespace(), contextlib.ExitStack() as busy:
        busy.callback(may_close.set)
        for text in (first, *[change] * 5):
            nftables.run(text)
        assert not nftables.is_touched()
        assert open_sockets() == room
        busy.close()
        for thread in set(threading.enumerate()) - before:
            thread.join()
        assert open_sockets() == 0


def test_a_socket_that_met_an_error_is_not_used_again():
    sockets = NftSockets()
    with new_namespace():
        with pytest.raises(OSError, match="refused"), sockets.of(None) as first:
            raise OSError("refused")
        assert first.fileno() == -1
        with sockets.of(None) as second:
            assert second is not first


def test_a_batch_larger_than_the_socket_buffer_is_written():
    with new_namespace():
        for text in refill(to_addresses("c", MANY)):
            Nftables().run(text)
        assert MANY[-1] in run("nft list ruleset")


@pytest.mark.parametrize(
    "rule", ["accept", "dnat to 10.0.0.256", "dnat to 10.0.0.1:65536", "dnat to 10.0.0.1 random"]
)
def test_other_rules_are_left_to_the_library(rule):
    assert encode_batch(f"flush chain ip t c\nadd rule ip t c {rule}\n") is None


def test_entries_and_routes_are_those_that_ip_and_bridge_write():
    mac = "02:42:0a:00:00:05"
    steps = [
        ("ip", f"neigh replace 10.0.0.5 lladdr {mac} dev x nud permanent"),
        ("ip", f"neigh replace fd00::5 lladdr {mac} dev x nud permanent"),
        ("ip", "neigh del 10.0.0.5 dev x"),
        ("bridge", f"fdb replace {mac} dev x dst 192.0.2.1 self permanent"),
        ("bridge", f"fdb replace {mac} dev x dst 192.0.2.2 self permanent"),
        ("bridge", f"fdb replace {mac} dev y dst fd00::2 self permanent"),
        ("bridge", f"fdb del {mac} dev x dst 192.0.2.2 self"),
        ("ip", "route replace 10.0.0.5 via 10.0.0.2 dev b onlink table 5201 proto 93"),
        ("ip", "route replace 10.0.0.5 via 10.0.0.3 dev b onlink table 5201 proto 93"),
        ("ip", "route replace 10.0.0.5 dev b table 5201 proto 93"),
        ("ip", "route del 10.0.0.5 table 5201 proto 93"),
    ]

    def states(write):
        with new_namespace():
            run("ip -batch -", LINKS)
            for tool, line in steps:
                write(tool, line)
                yield run(
                    "ip neigh; ip -d route show table all proto 93; bridge fdb | sed -n /dst/p"
                )

    expected = list(states(lambda tool, line: run(f"{tool} {line}")))
    assert list(states(lambda tool, line: send_requests(parse_lines(tool, [line])))) == expected


def test_the_bridge_forgets_an_endpoint_that_has_left_another_node():
    """It would drop the frames of the next container here that gets the address."""
    learned = "02:42:0a:00:00:05"
    silent = "02:42:0a:00:00:06"
    there = dict.fromkeys((learned, silent), "192.0.2.2")
    lines = forwarding_lines(plane(), replace(plane().ingress, endpoints=()), there)
    with new_namespace():
        run("ip -batch -", LINKS.replace("name x", "name swx4096"))
        for mac, node in there.items():
            run(f"bridge fdb add {mac} dev swx4096 dst {node} self permanent")
        run(f"bridge fdb add {learned} dev swx4096 master dynamic")
        send_requests(parse_lines("bridge", list(lines)))
        assert "02:42:0a:00:00:0" not in run("bridge fdb")


@pytest.mark.parametrize("device", ["nonesuch", "lo"])
def test_lines_after_a_failed_one_are_tried(device):
    lines = [f"link set dev {name} hairpin on" for name in (device, "x")]
    with new_namespace():
        run("ip -batch -", LINKS)
        assert hairpin_modes("b") == {"x": False}
        with pytest.raises(OSError, match=lines[0]):
            send_requests(parse_lines("bridge", lines))
        assert hairpin_modes("b") == {"x": True}


def test_the_lines_for_remote_tasks_need_no_process():
    whole = plane()
    nodes = tuple(one for one in whole.ingress.endpoints if not one.task_id)
    bare = replace(whole, networks=(replace(whole.ingress, endpoints=nodes), *whole.networks[1:]))
    for before, after in ((bare, whole), (whole, bare)):
        entries = moved(before, after)
        routes = moved_work(before, after)
        assert parse_lines("ip", entries.neighbours)
        assert parse_lines("bridge", entries.forwarding)
        assert parse_lines("ip", routes.before + routes.after)


@pytest.mark.parametrize("others", [(), MANY[:3], MANY[:50]], ids=["one", "a few", "unfiltered"])
def test_only_closed_connections_that_were_translated_to_the_backend_are_deleted(others):
    closed = [("TIME_WAIT", "--dst-nat 10.0.0.5")] * 250 + [("CLOSE", "--dst-nat 10.0.0.5")]
    kept = [
        ("ESTABLISHED", "--dst-nat 10.0.0.5"),
        ("FIN_WAIT", "--dst-nat 10.0.0.5"),
        ("TIME_WAIT", "--dst-nat 10.0.0.6"),
        ("TIME_WAIT", "-r 10.0.0.5 -q 192.0.2.1 --reply-port-src 80 --reply-port-dst 4"),
    ]
    lines = (
        f"-I -p tcp -t 99 -s 192.0.2.1 -d 192.0.2.2 --sport {port} --dport 80 --state {state} {way}\n"
        for port, (state, way) in enumerate(kept + closed, 1)
    )
    with new_namespace():
        run("while read line; do conntrack $line; done", "".join(lines))
        forget_closed(["10.0.0.5", *others])
        ports = re.findall(r"dst=192.0.2.2 sport=(\d+)", run("conntrack -L"))
    assert sorted(ports) == ["1", "2", "3", "4"]
