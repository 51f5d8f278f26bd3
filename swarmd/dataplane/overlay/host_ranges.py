"""The address ranges that a host already uses, which swarm networks must avoid.

An overlap would hide a company's, VPN's or cloud's subnet from the network's containers, with its
DNS server, registry or database.
"""

import ipaddress
from collections.abc import Iterable, Iterator, Sequence

import msgspec

from swarmd.dataplane.overlay.subnet_conflicts import link_networks
from swarmd.model.networking.devices import BRIDGE_PREFIX, CONTAINER_BRIDGE, TUNNEL
from swarmd.model.node import MOST_OTHER_ADDRESSES
from swarmd.ports import Link, Route

_Network = ipaddress.IPv4Network | ipaddress.IPv6Network
#: A node tells no more; a router's table has hundreds of thousands.
_MOST = 256
#: Routes that are too many are told as subnets of this length, or the next.
_COARSE = (24, 20, 16, 12, 8, 0)


class Host(msgspec.Struct, frozen=True, kw_only=True):
    """A snapshot of the host's links, routes and name servers."""

    links: Sequence[Link] = ()
    routes: Sequence[Route] = ()
    #: addresses
    name_servers: Sequence[str] = ()


def host_subnets(host: Host) -> tuple[str, ...]:
    """The subnets that the host uses outside swarmd: its links, routes and name servers."""
    found = {network for link in host.links for network in link_networks(link)}
    found |= set(_coarse(set(routed(host)) - found))
    shown = (n for n in found if not n.is_loopback and not n.is_link_local)
    return tuple(map(str, sorted(shown, key=lambda network: (network.version, network))))


def host_addresses(host: Host) -> tuple[str, ...]:
    """The addresses from which the host may connect to another one, those of IPv4 first.

    Those of containers' bridges are left out: they are masqueraded, and come and go with each project.
    So is the tunnel's, which carries only overlays.
    """
    links = (
        link
        for link in host.links
        if not (CONTAINER_BRIDGE.fullmatch(link.name) or link.name == TUNNEL)
    )
    found = {ipaddress.ip_interface(subnet).ip for link in links for subnet in link.subnets}
    shown = (address for address in found if not (address.is_loopback or address.is_link_local))
    return tuple(map(str, sorted(shown, key=int)[:MOST_OTHER_ADDRESSES]))


def routed(host: Host) -> Iterator[ipaddress.IPv4Network]:
    """The destinations of the host's own routes, except the default route, and its name servers."""
    for route in host.routes:
        if route.destination != "default" and not route.device.startswith(BRIDGE_PREFIX):
            network = ipaddress.IPv4Network(route.destination)
            # VPNs write their default route as two halves.
            if network.prefixlen > 1:
                yield network
    for server in map(ipaddress.ip_address, host.name_servers):
        if isinstance(server, ipaddress.IPv4Address) and not server.is_loopback:
            yield ipaddress.IPv4Network(server)


def hidden(name: str, subnets: Iterable[str], host: Host) -> str:
    """A warning if the network hides a route or name server from its containers; otherwise empty."""
    own = {network for link in host.links for network in link_networks(link)}
    for subnet in map(ipaddress.ip_network, subnets):
        for other in routed(host):
            if other not in own and subnet.version == 4 and other.overlaps(subnet):
                return (
                    f"WARNING: a container in network {name} does not reach all of {other}: the "
                    f"network has {subnet}; choose another --subnet, or init the swarm with another "
                    "--default-addr-pool"
                )
    return ""


def _coarse(networks: Iterable[ipaddress.IPv4Network]) -> Sequence[ipaddress.IPv4Network]:
    # One within another is told, too: if the larger is the whole pool, the smaller is still spared.
    found = list(networks)
    if len(found) > _MOST:
        found = list(ipaddress.collapse_addresses(found))
    for length in _COARSE:
        if len(found) <= _MOST:
            break
        wider = {n.supernet(new_prefix=length) if n.prefixlen > length else n for n in found}
        found = list(ipaddress.collapse_addresses(wider))
    return found
