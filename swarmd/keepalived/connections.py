"""Keeps TCP connections alive while keepalived moves the floating address to another node.

The *holder* is the node that has the address.  The old holder retains the address as a local route,
and hides it from ARP.  If the new holder gets a packet of a connection whose SYN it has not seen,
it relays the packet to the old holder.  The old holder's answers go straight to the client.  If the
address moves again meanwhile, the relays form a chain.
"""

from collections.abc import Mapping
from ipaddress import IPv4Address
from pathlib import Path

from swarmd.ports import Kernel
from swarmd.ports.vrrp import RELAY_LIFETIME_S, VrrpConfig

_DELETE_TABLE = "add table netdev swarmd_handover\ndelete table netdev swarmd_handover\n"
#: The new holder's table.  The set `own` has the connections that began at this host, and the
#: packets of all others go to the old holder for as long as the address is in the set `moving`.
#:
#: - Conntrack cannot replace `own`, because it may remember an earlier connection with the same
#:   ports.
#: - If `own` is full, a SYN ends the relay.  Otherwise that connection's further packets would go
#:   to the old holder, which does not know it.
#: - The table is of the family `netdev`, to bypass the host's firewall, which may deny outgoing
#:   traffic.
#: - The TTL is checked here, because two hosts may relay to each other in a loop.  `fwd` lowers the
#:   TTL, but older kernels never check it.
_RELAY_TABLE = """\
table netdev swarmd_handover {{
    set moving {{
        type ipv4_addr; flags dynamic, timeout; elements = {{ {address} timeout {lifetime_s}s }};
    }}
    set own {{
        type ipv4_addr . inet_service . inet_service
        flags dynamic, timeout; timeout {lifetime_s}s; size 1000000;
    }}
    chain relay {{
        tcp flags & syn == syn add @own {{ ip saddr . tcp sport . tcp dport }} accept
        tcp flags & syn == syn delete @moving {{ ip daddr }} accept
        ip ttl <= 1 accept
        ip saddr . tcp sport . tcp dport != @own fwd ip to {old_holder} device "{interface}"
    }}
    chain ingress {{
        type filter hook ingress device "{interface}" priority filter;
        meta pkttype host ip daddr @moving fib daddr type local jump relay
    }}
}}
"""
#: The local route that retains the address.  Its metric distinguishes it from the kernel's own
#: local route, which is deleted together with the address.
_ROUTE = "local {}/32 dev lo table local metric 112"
#: For each setting: the values with which ARP would reveal a local route, and the one to use instead.
_ARP_SETTINGS = {"arp_ignore": ((0,), 3), "arp_announce": ((0, 1), 2)}


async def start_relay(kernel: Kernel, config: VrrpConfig, old_holder: str) -> None:
    """As `Vrrp.relay_connections`."""
    table = _RELAY_TABLE.format(
        address=IPv4Address(config.address),
        old_holder=IPv4Address(old_holder),
        interface=config.interface,
        lifetime_s=RELAY_LIFETIME_S,
    )
    await kernel.feed(_DELETE_TABLE + table, "nft", "-f", "-")


async def stop_relay(kernel: Kernel) -> None:
    """Delete the relay's table, if there is one."""
    await kernel.feed(_DELETE_TABLE, "nft", "-f", "-")


def read_arp_settings(interface: str) -> dict[str, int]:
    """Return the present values of the settings that `retain` must change.  Blocks."""

    def read(scope: str, name: str) -> int:
        return int(Path("/proc/sys", _locate_setting(scope, name)).read_bytes())

    settings = {}
    for name, (revealing_values, _) in _ARP_SETTINGS.items():
        # The kernel uses the greater of the interface's value and the one for all interfaces.
        effective_value = max(read("all", name), read(interface, name))
        if effective_value in revealing_values:
            settings[name] = read(interface, name)
    return settings


async def retain(kernel: Kernel, config: VrrpConfig, saved: Mapping[str, int]) -> None:
    """As `Vrrp.retain_address`.  `saved` is from `read_arp_settings`."""
    for name in saved:
        _, value = _ARP_SETTINGS[name]
        await kernel.sysctl(_locate_setting(config.interface, name), str(value))
    await kernel.ip([f"route replace {_ROUTE.format(config.address)}"])


async def release(kernel: Kernel, config: VrrpConfig, saved: Mapping[str, int]) -> None:
    """Undo `retain`, even if it was interrupted."""
    route = _ROUTE.format(config.address)
    # Add the route first, because deleting a missing one would fail.
    await kernel.ip([f"route replace {route}", f"route del {route}"])
    for name, value in saved.items():
        await kernel.sysctl(_locate_setting(config.interface, name), str(value))


def _locate_setting(scope: str, name: str) -> str:
    return f"net/ipv4/conf/{scope}/{name}"
