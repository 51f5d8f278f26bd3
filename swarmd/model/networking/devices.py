"""The names, ports and packet marks of swarmd's network objects on a host.

Names are derived from ids, so that a node, and `swarm leave`, find the objects without stored
state.
"""

import hashlib
import ipaddress
import re
from collections.abc import Sequence
from functools import lru_cache

from swarmd.model.ids import NetworkID, NodeID

#: The label of every engine network that swarmd creates.  Its value is the cluster network's id.
NETWORK_LABEL = "swarmd.network"
#: Label of node-local networks; its value is the name that the user gave.
NODE_LOCAL_LABEL = "swarmd.node-local"
BRIDGE_PREFIX = "swb"
VXLAN_PREFIX = "swx"
#: The bridges that swarmd or the engine makes for containers.
CONTAINER_BRIDGE = re.compile(rf"{BRIDGE_PREFIX}.*|docker0|docker_gwbridge|br-[0-9a-f]{{12}}")
#: The WireGuard interface.
TUNNEL = "swg0"
#: The prefix of the nodes' addresses on that interface.
TUNNEL_PREFIX = "fd73:7761:726d::/48"
#: Every node's IPv4 address on that interface.  It never leaves the host.
TUNNEL_IPV4_ADDRESS = "169.254.186.2"
#: A WireGuard public key, which is 32 bytes in base64.  `wg` accepts no other spelling of the last
#: bits, and rejects all peers if it cannot read one key.
WIREGUARD_KEY = re.compile(r"[A-Za-z0-9+/]{42}[AEIMQUYcgkosw048]=")
#: What an operator does on a node that cannot encrypt.
TUNNEL_REMEDY = "install wireguard-tools there, and wireguard-go if its kernel has no WireGuard, then restart swarmd"
#: The resolver's port on a node's addresses in cluster networks.  Containers' queries to port 53
#: are redirected here, so the host's DNS server or a published port 53 does not conflict.
RESOLVER_PORT = 7953
#: The port of the relay for IPv6 clients of published ports.
RELAY_PORT = 7954
#: The IP protocol by which nodes elect the holder of the floating address.
VRRP_PROTOCOL = 112
#: The mark of packets between the segments of one overlay.
ROUTED_MARK = 0x5C00_0000
#: The iptables rule that accepts these packets.
ACCEPT_ROUTED = f"-i {BRIDGE_PREFIX}+ -o {BRIDGE_PREFIX}+ -m mark --mark {ROUTED_MARK:#x} -j ACCEPT"
#: The mark of packets that are routed into an overlay, instead of following the host's own routes.
TO_OVERLAY = 0x5A00_0000
#: Like `TO_OVERLAY`, but the frames that carry such a packet take the tunnel, even to a node whose
#: other frames do not.
TO_TUNNEL = TO_OVERLAY | 1
#: The routing table of the nodes to which all frames take the tunnel.
PEER_TABLE = 5203
#: The routing table for frames with the mark `TO_TUNNEL`.
TUNNEL_TABLE = 5204
#: UDP port of gossip.
GOSSIP_PORT = 7946


def engine_name(network_id: NetworkID) -> str:
    """Return the engine's name for a cluster network.  It is never a name that a user gave."""
    return f"swarmd-{network_id}"


def bridge_name(vni: int) -> str:
    """Return the name of a network's Linux bridge.  It uses at most 11 of the 15 characters."""
    return f"{BRIDGE_PREFIX}{vni}"


def vxlan_name(vni: int) -> str:
    """Return the name of the VXLAN interface that connects a network's bridge to other nodes."""
    return f"{VXLAN_PREFIX}{vni}"


def tunnel_address(node_id: NodeID) -> str:
    """Return a node's address in the tunnel.  Every node can derive it from the node's id."""
    prefix_bytes = ipaddress.ip_network(TUNNEL_PREFIX).network_address.packed[:6]
    host_bytes = hashlib.sha256(node_id.encode()).digest()[:10]
    return str(ipaddress.ip_address(prefix_bytes + host_bytes))


def mac_of(addresses: Sequence[str]) -> str:
    """Return the MAC address of an endpoint: 10.0.0.3 → 02:42:0a:00:00:03.

    It is derived from the IP address, so every node can write its entries before the endpoint
    exists.  An IP address that is reused also keeps the MAC address that neighbours remember.
    """
    return _mac(addresses[0])


# Callers go through all endpoints in turn.  A cache that cannot hold them all would evict each
# address before it is asked for again.
@lru_cache(maxsize=65_536)
def _mac(address: str) -> str:
    packed = ipaddress.ip_address(address).packed
    return ":".join(f"{byte:02x}" for byte in b"\x02\x42" + packed[-4:])
