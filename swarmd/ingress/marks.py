"""Defines the packet marks, numbers and names of the routing mesh's kernel objects.

In a mark, the upper 8 bits identify swarmd.  The lower 24 bits name the node that a client came
through, and are the last three bytes of that node's ingress address.  For example, the node with
10.0.0.7 has the mark 0x5D000007.  A mark depends only on that address, so the replies of a marked
connection still reach the right node after other nodes have joined or left.
"""

import ipaddress

from swarmd.model.networking import devices

#: Name of our nftables table in every family, here and in containers.
TABLE = "swarmd"
#: Name of the tables that mark packets for the overlays' routes (`overlay_routes`).
ROUTING_TABLE_NAME = f"{TABLE}_routing"
#: This prefix and a service's id name the counter of new connections to the service's published
#: ports or, in a container, to its virtual addresses.
COUNTER_PREFIX = "connections_"
#: The prefix of the counter of all packets that clients send to a service; only containers have it.
PACKETS_PREFIX = "packets_"
#: The counter of a container's UDP flows to virtual addresses.
UDP_COUNTER = "udp_flows"
#: The upper bits of the marks that name a node (`node_mark`).
MARK = 0x5D00_0000
MARK_MASK = 0xFF00_0000
#: Marks packets to a VIP without backends.  A NAT chain may not reject a packet, so it sets this
#: mark, and a filter chain rejects it.
REFUSED = MARK | 0x00FF_FFFF
#: Marks datagrams of a flow that was moved off a removed backend (`udp_flows`).
LED_ON = 0x5E00_0000
#: Marks what has come to the host from another node, through an overlay network (`guards`).
FROM_NODE = 0x5B00_0000
#: These bits mark a connection from an outside client whose address happens to lie in an overlay's
#: subnet.  `MARK` includes all of these bits, and `LED_ON` does not.
FROM_OUTSIDE = 0x5100_0000
#: Marks the tasks' answers to such a client.
TO_OUTSIDE = 0x5900_0000

#: The preference of the `ip rule` for answers that go back to the node that they came through.
RULE_PREFERENCE = 520
#: The routing table that this rule selects.
ROUTE_TABLE = 5200
#: The routing table of the overlays' subnets and tasks.
OVERLAY_TABLE = 5201
#: The routing table of the containers that all programs of the host can reach.
DIRECT_TABLE = 5202
#: The `protocol` of our routing rules.  When systemd-networkd restarts, it deletes the rules of any
#: other protocol.
RULE_PROTOCOL = "kernel"
#: The `proto` of our routes: a number that no routing daemon uses (rtnetlink.h, rt_protos).  For
#: example, 186 would be BGP's.
ROUTE_PROTOCOL = 93

#: A neighbour that does not exist: answers leave towards it, and the bridge's output chain puts the
#: MAC address of the right node in its place.  One rule and one route serve any number of nodes.
BACK_ADDRESS = "169.254.186.1"
BACK_MAC = "02:42:00:00:00:fe"

#: IPv6 clients are redirected to this port (`ingress.ipv6_relay.main`), at an address whose last
#: two bytes are the published port.  These addresses are local, but on no interface.
RELAY_PORT = devices.RELAY_PORT
_RELAY_PREFIX = "fd73:7761:7236::"
RELAY_NET = f"{_RELAY_PREFIX}/112"
#: The relay connects to published ports at this address, to avoid programs bound to 127.0.0.1.
RELAY_ENTRY = "127.93.0.1"
#: The relay connects from this address for the host's own programs, which have called `::1`.
RELAY_HOST_SOURCE = "127.93.0.3"
#: Tasks see all other clients of the relay, the *visitors*, at an address in this range.  It is part
#: of the former anycast prefix of 6to4 (RFC 7526), so no real client has such an address.  The other
#: unused ranges will not do: libraries such as `ipaddress` count them as private, or as not global.
VISITOR_NET = "192.88.99.64/26"


def node_mark(ingress_address: str) -> int:
    """Return the mark of connections that came through the node with this ingress address."""
    last_three_bytes = int(ipaddress.IPv4Address(ingress_address)) & 0x00FF_FFFF
    return MARK | last_three_bytes


def node_zone(mark: int) -> int:
    """Return the conntrack zone of connections that came through the node with this mark; never 0."""
    last_two_bytes = mark & 0xFFFF
    return last_two_bytes or 0xFFFF


def visitor_address(ingress_address: str) -> str:
    """Return the address at which tasks see the visitors of the node with this ingress address.

    Nodes may share one, because each entry node has a conntrack zone of its own.
    """
    network = ipaddress.IPv4Network(VISITOR_NET)
    return str(network[int(ipaddress.IPv4Address(ingress_address)) % network.num_addresses])


def relay_address(port: int) -> str:
    """Return the relay's IPv6 address for this published port."""
    return _RELAY_PREFIX + (f"{port:x}" if port else "")


def relayed_port(address: str | bytes) -> int:
    """Return the published port that a relay address encodes, or 0 for any other address."""
    parsed = ipaddress.IPv6Address(address)
    return int(parsed) & 0xFFFF if parsed in ipaddress.IPv6Network(RELAY_NET) else 0
