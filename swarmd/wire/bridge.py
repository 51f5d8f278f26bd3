"""The engine network that stands for a cluster network on one node: Docker's `POST /networks/create`.

The engine gets the network's whole subnet, but an allocation range that holds only the gateway.  So
it cannot allocate addresses itself.  It accepts swarmd's addresses although they are outside the
range.  A container connected through the engine's own socket is refused, so it cannot take an
address that another node uses.
"""

import ipaddress
from collections.abc import Sequence

import msgspec

from swarmd.model.base import Labels
from swarmd.model.network import MTU_OPTION

#: The option of a bridge network that names the Linux bridge.
BRIDGE_OPTION = "com.docker.network.bridge.name"
_BRIDGE = "com.docker.network.bridge."
#: This option sets how the engine treats packets from interfaces other than the bridge.
GATEWAY_MODE = f"{_BRIDGE}gateway_mode_ipv4"
#: In this gateway mode the engine drops nothing.  It needs engine 28 or later.
OPEN = "nat-unprotected"
#: Docker's own defaults, stated explicitly.  Otherwise the engine's `default-network-opts` would
#: fill them in, and those are meant for users' networks.
_DEFAULTS = {
    f"{_BRIDGE}enable_icc": "true",
    f"{_BRIDGE}enable_ip_masquerade": "true",
    f"{_BRIDGE}host_binding_ipv4": "0.0.0.0",  # noqa: S104  of ports with mode=host
    f"{_BRIDGE}inhibit_ipv4": "false",
    GATEWAY_MODE: "nat",
}
#: Engines from 28 on announce a new address three times, to every container of the bridge.  Once is
#: enough for the bridge to learn the new port.
_ANNOUNCE_ONCE = {"com.docker.network.advertise_addr_nmsgs": "1"}


class BridgeNetwork(msgspec.Struct, frozen=True, kw_only=True):
    """The settings of a bridge network that the engine is to create."""

    name: str
    #: The name of the Linux bridge.
    bridge: str
    mtu: int
    #: CIDR, one per family
    subnets: Sequence[str]
    #: this node's address, one per family
    gateways: Sequence[str]
    is_internal: bool
    #: If true, the engine drops nothing that is sent into the network, so swarmd's rules must.
    is_open: bool = False
    #: Set for networks of tasks, whose MAC address follows from their IP address.
    announces_once: bool = False
    #: bridges from which packets may be routed to its containers
    trusted: Sequence[str] = ()
    labels: Labels


class _Range(msgspec.Struct, frozen=True):
    subnet: str = msgspec.field(name="Subnet")
    gateway: str = msgspec.field(name="Gateway")
    ip_range: str = msgspec.field(name="IPRange")


class _Ipam(msgspec.Struct, frozen=True, rename="pascal"):
    config: tuple[_Range, ...]


class _Create(msgspec.Struct, frozen=True, omit_defaults=True, rename="pascal"):
    name: str
    driver: str
    #: without this, engines before API 1.44 allow two networks of one name
    check_duplicate: bool
    ipam: _Ipam = msgspec.field(name="IPAM")
    options: Labels
    labels: Labels
    enable_ipv6: bool = msgspec.field(name="EnableIPv6")
    internal: bool = False


def bridge_request(network: BridgeNetwork) -> bytes:
    """Return the body of `POST /networks/create`, without subnets whose family has no gateway."""
    gateways_by_family = {
        ipaddress.ip_address(gateway).version: gateway for gateway in network.gateways
    }
    subnets = [ipaddress.ip_network(subnet) for subnet in network.subnets]
    ranges = tuple(
        _Range(
            str(subnet),
            gateways_by_family[subnet.version],
            _to_single_address_range(gateways_by_family[subnet.version]),
        )
        for subnet in subnets
        if subnet.version in gateways_by_family
    )
    body = _Create(
        name=network.name,
        driver="bridge",
        check_duplicate=True,
        ipam=_Ipam(ranges),
        options={
            **_DEFAULTS,
            **(_ANNOUNCE_ONCE if network.announces_once else {}),
            **({GATEWAY_MODE: OPEN} if network.is_open else {}),
            **_routing_options(network),
            BRIDGE_OPTION: network.bridge,
            MTU_OPTION: str(network.mtu),
        },
        labels=network.labels,
        internal=network.is_internal,
        enable_ipv6=any(subnet.version == 6 for subnet in subnets),
    )
    return msgspec.json.encode(body)


def _routing_options(network: BridgeNetwork) -> Labels:
    if not network.trusted:
        return {}
    ipv6 = {f"{_BRIDGE}gateway_mode_ipv6": OPEN} if network.is_open else {}
    return {f"{_BRIDGE}trusted_host_interfaces": ":".join(network.trusted), **ipv6}


def _to_single_address_range(address: str) -> str:
    """Return the range that holds only this address."""
    return str(ipaddress.ip_network(address))
