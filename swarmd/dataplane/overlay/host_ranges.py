"""The address ranges that a host already uses, which swarm networks must avoid.

An overlap would hide a company's, VPN's or cloud's subnet from the network's containers, with its
DNS server, registry or database.
"""

import ipaddress
from collections.abc import Iterable, Iterator, Sequence

import msgspec

from swarmd.dataplane.overlay.subnet_conflicts import link_networks
from swarmd.lib.memo import Memo
from swarmd.model.networking.devices import BRIDGE_PREFIX, CONTAINER_BRIDGE, PEER_TABLE, TUNNEL
from swarmd.model.node import MOST_OTHER_ADDRESSES
from swarmd.ports import Link, Route

_Network = ipaddress.IPv4Network | ipaddress.IPv6Network
#: A node reports no more routes than this.  A router's table has hundreds of thousands.
_MAX_ROUTES = 256
#: If there are too many routes, they are widened to each of these prefix lengths in turn.
_SUMMARY_PREFIX_LENGTHS = (24, 20, 16, 12, 8, 0)


class Host(msgspec.Struct, frozen=True, kw_only=True, weakref=True):
    """A snapshot of the host's links, routes and name servers."""

    links: Sequence[Link] = ()
    routes: Sequence[Route] = ()
    #: The addresses of the host's name servers.
    name_servers: Sequence[str] = ()


def host_subnets(host: Host) -> tuple[str, ...]:
    """Return the subnets of the host's own links, routes and name servers."""
    subnets = {network for link in host.links for network in link_networks(link)}
    subnets |= set(_summarize(set(routed(host)) - subnets))
    usable = (n for n in subnets if not n.is_loopback and not n.is_link_local)
    return tuple(map(str, sorted(usable, key=lambda network: (network.version, network))))


def host_addresses(host: Host) -> tuple[str, ...]:
    """Return the addresses from which the host may connect to another host, IPv4 first.

    The addresses of container bridges are left out, because they are masqueraded, and come and go
    with each project.  So is the tunnel's address, which carries only overlay traffic.
    """
    links = (
        link
        for link in host.links
        if not (CONTAINER_BRIDGE.fullmatch(link.name) or link.name == TUNNEL)
    )
    addresses = {ipaddress.ip_interface(subnet).ip for link in links for subnet in link.subnets}
    usable = (
        address for address in addresses if not (address.is_loopback or address.is_link_local)
    )
    return tuple(map(str, sorted(usable, key=int)[:MOST_OTHER_ADDRESSES]))


def routed(host: Host) -> Iterator[ipaddress.IPv4Network]:
    """Yield the destinations of the host's routes, except the default, and its name servers."""
    for route in host.routes:
        is_ours = route.device.startswith(BRIDGE_PREFIX) or route.table == PEER_TABLE
        if route.destination != "default" and not is_ours:
            network = ipaddress.IPv4Network(route.destination)
            # VPNs write their default route as two halves.
            if network.prefixlen > 1:
                yield network
    for server in map(ipaddress.ip_address, host.name_servers):
        if isinstance(server, ipaddress.IPv4Address) and not server.is_loopback:
            yield ipaddress.IPv4Network(server)


@Memo  # each ping asks for the warnings of all networks
def _list_distant(host: Host) -> list[ipaddress.IPv4Network]:
    """Return what the host reaches, apart from the subnets of its own links."""
    link_subnets = {network for link in host.links for network in link_networks(link)}
    return [destination for destination in routed(host) if destination not in link_subnets]


def hidden(name: str, subnets: Iterable[str], host: Host) -> str:
    """Return a warning if the network hides a route or name server from its containers, or ""."""
    for subnet in map(ipaddress.ip_network, subnets):
        for destination in _list_distant(host):
            if subnet.version == 4 and destination.overlaps(subnet):
                return (
                    f"WARNING: a container in network {name} does not reach all of {destination}: the "
                    f"network has {subnet}; choose another --subnet, or init the swarm with another "
                    "--default-addr-pool"
                )
    return ""


def _summarize(networks: Iterable[ipaddress.IPv4Network]) -> Sequence[ipaddress.IPv4Network]:
    """Return at most `_MAX_ROUTES` subnets that cover these networks."""
    # While there are few enough, a subnet inside another is reported too.  If the larger one covers
    # the whole address pool, the allocator can still avoid the smaller one.
    summary = list(networks)
    if len(summary) > _MAX_ROUTES:
        summary = list(ipaddress.collapse_addresses(summary))
    for length in _SUMMARY_PREFIX_LENGTHS:
        if len(summary) <= _MAX_ROUTES:
            break
        wider = {n.supernet(new_prefix=length) if n.prefixlen > length else n for n in summary}
        summary = list(ipaddress.collapse_addresses(wider))
    return summary
