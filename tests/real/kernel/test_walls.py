"""Who reaches whom past a node's guards: real packets of both families, in namespaces of their own.

The host has no engine and no other rules, so whatever is dropped, swarmd drops.
"""

import json
import subprocess
import sys
from functools import partial

import pytest
from msgspec.structs import replace

from swarmd.ingress.published import NO_PORTS
from swarmd.ingress.rules import HostRules
from swarmd.linux.firewall.ruleset import changes
from swarmd.model.ids import NetworkID
from swarmd.model.networking.dataplane import Endpoint
from tests.planes import plane
from tests.real.kernel.helpers.guards import PRELUDE

pytestmark = pytest.mark.real

#: The host is 1 in each network.  Its uplink is a bridge too.
_SCRIPT = """
import json, select
IS_SIX, IS_VRRP, IS_FILTERED, WAYS = json.loads(sys.argv[2])
udp = socket.AF_INET6 if IS_SIX else socket.AF_INET, socket.SOCK_DGRAM
kind = (socket.AF_INET, socket.SOCK_RAW, 112) if IS_VRRP else udp
PREFIXES = {"lan": "192.0.2", "swb4096": "10.0.0", "swb4097": "10.0.1", "swb4098": "10.0.2"}
def at(bridge, number):
    return f"fd00:{PREFIXES[bridge].replace('.', ':')}::{number}" if IS_SIX else f"{PREFIXES[bridge]}.{number}"
def add(bridge, number, link):
    return f"ip a add {at(bridge, number)}/{64 if IS_SIX else 24} dev {link}{' nodad' * IS_SIX}"
NO_DAD = "echo 0 | tee /proc/sys/net/ipv6/conf/*/accept_dad /proc/sys/net/ipv4/conf/*/rp_filter >/dev/null"
run(f"{NO_DAD}; ip link set lo up; echo 1 | tee /proc/sys/net/ipv4/ip_forward /proc/sys/net/ipv6/conf/all/forwarding >/dev/null")
run(f"echo {IS_FILTERED:d} | tee /proc/sys/net/bridge/bridge-nf-call-ip*tables >/dev/null")
run("echo 0 | tee /proc/sys/net/ipv4/conf/*/send_redirects >/dev/null")
for bridge in PREFIXES:
    run(f"ip link add {bridge} type bridge mcast_snooping 0 && ip link set {bridge} up && {add(bridge, 1, bridge)}")
def attached(link, bridge, number, port=9000, via_host=0):
    routed = ["default", at(bridge, via_host)] if via_host else ["default"]
    routes = " && ".join(f"ip r add {target} via {at(bridge, 1)}" for target in routed)
    made = behind(link, f"{NO_DAD}; {add(bridge, number, 'eth0')} && {routes}", *kind)
    run(f"ip link set {link} master {bridge} up")
    made.setsockopt(*((41, 75) if IS_SIX else (0, 19)), 1)  # transparent: it may use any source
    made.bind(port if isinstance(port, tuple) else ("", port))
    return made
sockets = {
    "node": attached("node", "lan", 2, port=4789),
    "its second address": attached("second", "lan", 22, port=4789),
    "stranger": attached("stranger", "lan", 9),
    "task": attached("task", "swb4097", 101),
    "forger": attached("forger", "swb4097", 103, port=(at("lan", 3), 9000)),
    "remote task": attached("swx4097", "swb4097", 102),
    "published task": attached("published", "swb4096", 101),
    "confined task": attached("confined", "swb4096", 103),
    "neighbour": attached("neighbour", "swb4096", 104),
    "neighbour that has just started": attached("new", "swb4096", 105),
    "neighbour in a node's name": attached("posing", "swb4096", 106, port=(at("swb4096", 3), 9000)),
    "routing neighbour": attached("routing", "swb4096", 107, via_host=101),
    "remote neighbour": attached("swx4096", "swb4096", 102),
    "internal task": attached("internal", "swb4098", 101),
}
for port in (4789, 7953, 9000):
    sockets[port] = socket.socket(*kind)
    sockets[port].bind(("", port))
sockets["host"] = sockets[9000]
def send(name):
    sender, bridge, number, port, vni = WAYS[name]
    sockets[sender].sendto(struct.pack("!2I", 0, vni << 8) + name.encode(), (at(bridge, number), port))
arrived, wanted = set(), set(json.loads(sys.argv[3]))
# What should arrive is sent until it has, and all else each time too.
for _ in range(300):
    is_last = wanted <= arrived
    for name in WAYS:
        send(name)
    while ready := select.select(set(sockets.values()), [], [], 0.1)[0]:
        arrived.update(one.recv(999)[28 if IS_VRRP else 8:].decode() for one in ready)
    if is_last:
        break
print(json.dumps(sorted(arrived)))
"""
#: sender; the receiver's bridge, number and port; a VXLAN id
OPEN = {
    "a node's frame": ("node", "lan", 1, 4789, 4097),
    "a frame of somebody else's network": ("stranger", "lan", 1, 4789, 42),
    "a task to its own host": ("task", "swb4097", 1, 9000, 0),
    "a task to its own host's address": ("task", "lan", 1, 9000, 0),
    "a task to the outside": ("task", "lan", 9, 9000, 0),
    "a published task to its host": ("published task", "swb4096", 1, 9000, 0),
    "a task to one of its network": ("remote task", "swb4097", 101, 9000, 0),
    "the host to an internal task": (7953, "swb4098", 101, 9000, 0),
    "an internal task to the resolver": ("internal task", "swb4098", 1, 7953, 0),
    "another node to the resolver": ("remote task", "swb4097", 1, 7953, 0),
}
CLOSED = {
    "a stranger's frame": ("stranger", "lan", 1, 4789, 4097),
    "a frame of the host's own user": ("host", "lan", 1, 4789, 4097),
    "a task's frame in a node's name": ("forger", "swb4097", 1, 4789, 4098),
    "a task's frame to a node": ("task", "lan", 2, 4789, 4098),
    "a task's frame to a node's second address": ("task", "lan", 22, 4789, 5000),
    "another node's task to this host": ("remote task", "swb4097", 1, 9000, 0),
    "another node's task to this host's address": ("remote task", "lan", 1, 9000, 0),
    "another node's task through this host": ("remote task", "lan", 9, 9000, 0),
    "an internal task to its host": ("internal task", "swb4098", 1, 9000, 0),
    "an internal task to the outside": ("internal task", "lan", 9, 9000, 0),
    "an internal task to a published one": ("internal task", "swb4096", 101, 9000, 0),
    "a task to an internal one": ("task", "swb4098", 101, 9000, 0),
    "a task to one of another network": ("task", "swb4096", 101, 9000, 0),
    "a confined task to its host": ("confined task", "swb4096", 1, 9000, 0),
    "a confined task to the outside": ("confined task", "lan", 9, 9000, 0),
    "a stranger to a task": ("stranger", "swb4096", 101, 9000, 0),
    "a published task to another": ("neighbour", "swb4096", 101, 9000, 0),
    "a published task to a new one": ("neighbour", "swb4096", 105, 9000, 0),
    "a new published task to another": ("neighbour that has just started", "swb4096", 101, 9000, 0),
    "a published task in a node's name": ("neighbour in a node's name", "swb4096", 101, 9000, 0),
    "a published task to another through its host": ("routing neighbour", "swb4096", 101, 9000, 0),
    "a published task to a remote one": ("neighbour", "swb4096", 102, 9000, 0),
    "a remote published task to a local one": ("remote neighbour", "swb4096", 101, 9000, 0),
}


def rules(*, is_ipv6: bool) -> str:
    known = plane()
    internal = replace(
        known.networks[1],
        id=NetworkID("inner"),
        vni=4098,
        subnets=("10.0.2.0/24",),
        endpoints=(),
        is_internal=True,
    )
    paths = "fd00:192:0:2::{}" if is_ipv6 else "192.0.2.{}"
    nodes = (replace(node, data_path=paths.format(i)) for i, node in enumerate(known.nodes, 1))
    ingress, stack = known.networks
    addresses = ("10.0.0.103", "fd00:10::103")
    confined = Endpoint(addresses=addresses, node_id=known.node_id, task_id="t", is_confined=True)
    ingress = replace(ingress, endpoints=(*ingress.endpoints, confined))
    known = replace(known, nodes=tuple(nodes), networks=(ingress, stack, internal))
    host = HostRules()
    ports = ("published", "confined", "neighbour", "posing", "routing")
    tables = (*host.of(NO_PORTS.following(known), bridge_ports=ports), host.ipv6)
    return "".join(changes(None, table) for table in tables)


def arrived(
    text: str,
    expected: set[str],
    *,
    is_ipv6: bool = False,
    is_vrrp: bool = False,
    is_filtered: bool = True,
) -> set[str]:
    words = [
        text,
        json.dumps([is_ipv6, is_vrrp, is_filtered, OPEN | CLOSED]),
        json.dumps(sorted(expected)),
    ]
    argv = ["unshare", "--net", "sh", "-c", '"$@"; exit $?', "sh", sys.executable, "-c"]
    done = subprocess.run([*argv, PRELUDE + _SCRIPT, *words], check=True, stdout=subprocess.PIPE)
    return set(json.loads(done.stdout))


@pytest.mark.parametrize("is_ipv6", [False, True], ids=["IPv4", "IPv6"])
@pytest.mark.parametrize("is_filtered", [False, True], ids=["plain bridges", "br_netfilter"])
def test_the_guards_close_these_ways_and_no_others(is_ipv6: bool, is_filtered: bool) -> None:
    send = partial(arrived, is_ipv6=is_ipv6, is_filtered=is_filtered)
    assert send(rules(is_ipv6=is_ipv6), set(OPEN)) == set(OPEN)
    assert send("", {*OPEN, *CLOSED}) == {*OPEN, *CLOSED}, "without the guards"


def test_vrrp_passes_between_hosts_and_within_a_network_but_does_not_leave_it() -> None:
    allowed = {"a node's frame", "a task to one of its network"}
    leaving = "a task to the outside"
    guarded = arrived(rules(is_ipv6=False), allowed, is_vrrp=True)
    assert guarded & {*allowed, leaving} == allowed
    assert leaving in arrived("", {leaving}, is_vrrp=True)
