"""Chooses a node's listen and advertise addresses, with Docker's rules and messages.

Pure: the machine's interfaces are given.  Source: moby daemon/cluster/listen_addr.go.
"""

import ipaddress
import re
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from types import MappingProxyType

import msgspec

from swarmd.defaults import LISTEN_ADDRESS, NODE_PORT
from swarmd.errors import BadRequestError, ErrorCode, InvalidArgumentError
from swarmd.model.networking.devices import GOSSIP_PORT
from swarmd.model.node import Node
from swarmd.net.addresses import join_address, split_address
from swarmd.ports import Address, Link, Network

#: Interfaces on which nobody reaches a node: the loopback's, and bridges of containers and machines.
_INWARD = re.compile(
    r"lo|docker0|docker_gwbridge|br-[0-9a-f]{12}|swb\d+|veth.*|(virbr|lxcbr|lxdbr|podman|cni)\d+"
)
_LISTEN = "listen address must be an IP address or network interface (with optional port number)"
_ADVERTISE = (
    "advertise address must be a non-zero IP address or network interface "
    "(with optional port number)"
)
_DEFAULT_ADVERTISE = (
    "default advertise address must be a non-zero IP address or network interface "
    "(without a port number)"
)
_DATA_PATH = (
    "data path address must be a non-zero IP address or network interface (without a port number)"
)

#: interface → its addresses
Interfaces = Mapping[str, Sequence[str]]


class Addresses(msgspec.Struct, frozen=True, kw_only=True):
    """A node's listen, advertise and data path addresses."""

    #: the listen address and the advertised address
    listen: Address
    advertise: Address
    #: for VXLAN; empty = the advertised one
    data_path: str = ""


def interfaces(links: Iterable[Link]) -> Interfaces:
    """The interfaces that are up, with their lasting addresses."""
    return {
        link.name: lasting
        for link in links
        if link.is_up and (lasting := [a for a in link.addresses if a not in link.temporary])
    }


def cards(links: Iterable[Link]) -> Interfaces:
    """Like `interfaces`, but without virtual ones such as bridges, tunnels and VPNs."""
    return interfaces(link for link in links if not link.kind)


def on_the_way(remotes: Sequence[str], network: Network) -> Interfaces:
    """This machine's source address towards the managers it is joining; empty if unknown."""
    for remote in remotes:
        host = split_address(manager_address(remote))[0]
        with suppress(ValueError):  # a name
            source = network.source_to(str(ipaddress.ip_address(host)))
            if source and not ipaddress.ip_address(source).is_loopback:
                return {"": [source]}
    return {}


def manager_address(text: str) -> Address:
    """Parse the address of a manager to join; the port is optional.  Raises BadRequestError."""
    if not text:
        raise BadRequestError('invalid remoteAddr "": invalid empty address')
    is_bare = text.endswith("]") if text.startswith("[") else ":" not in text
    address = Address(f"{text}:{NODE_PORT}" if is_bare else text)
    try:
        split_address(address)
    except InvalidArgumentError:
        raise BadRequestError(
            f'invalid remoteAddr "{text}": write HOST:PORT, an IPv6 host in brackets'
        ) from None
    return address


def port_of(node: Node | None, own_address: str) -> int:
    """The TCP port of another node; this node's own port if the other's is unknown."""
    if node is not None and node.member is not None:
        return split_address(Address(node.member.address))[1]
    told = node.description.port if node is not None and node.description is not None else 0
    return told or split_address(Address(own_address))[1]


def gossip_address(listen: Address) -> Address:
    """The UDP address for gossip of a node with this listen address."""
    return join_address(split_address(listen)[0], GOSSIP_PORT)


def resolve(
    listen: str,
    advertise: str,
    default_advertise: str,
    system: Interfaces,
    first: Interfaces = MappingProxyType({}),
) -> tuple[Address, Address]:
    """(listen address, advertised address), both with a port.  Raises BadRequestError.

    The default advertise address is the only address in `first`, or else the machine's only
    address.
    """
    listen_host, port = _host_port(listen or LISTEN_ADDRESS, NODE_PORT, _LISTEN)
    listen_host = _address(listen_host, system, _LISTEN)
    is_everywhere = ipaddress.ip_address(listen_host).is_unspecified
    if not is_everywhere:
        _check_way(listen_host, system, "listen")
    if advertise or default_advertise:
        refusal = _ADVERTISE if advertise else _DEFAULT_ADVERTISE
        host, advertised_port = _host_port(advertise or default_advertise, port, refusal)
        host = _specified(_address(host, system, refusal), refusal)
        _check_way(host, system, "advertise")
    else:
        host = listen_host
        advertised_port = port
        if is_everywhere:
            host = _only_address(first) or _only_address(system)
    if not host:
        raise BadRequestError("could not find the system's IP address").with_code(
            ErrorCode.ADDRESS_NEEDED
        )
    if ":" in host and listen_host == "0.0.0.0":  # noqa: S104  as clients say "everywhere"
        listen_host = "::"
    return join_address(listen_host, port), join_address(host, advertised_port)


def resolve_data_path(wished: str, system: Interfaces) -> str:
    """The address for VXLAN, without a port; empty = the advertised one.  Raises BadRequestError."""
    if not wished:
        return ""
    host = _specified(_address(wished, system, _DATA_PATH), _DATA_PATH)
    if "%" in host:
        raise BadRequestError(
            f"data path address {host} has a zone, which other nodes cannot use: "
            "give an address that they can reach"
        )
    _check_way(host, system, "data path")
    return host


def _host_port(text: str, port: int, refusal: str) -> tuple[str, int]:
    """`text` without and with a port; an IPv6 address with one is in brackets."""
    host = text
    colon = ""
    number = ""
    if text.startswith("["):
        host, _, rest = text[1:].partition("]")
        colon = rest[:1]
        number = rest[1:]
        is_written = text.endswith("]") or colon == ":"
    else:
        is_written = True
        if text.count(":") == 1:
            host, colon, number = text.partition(":")
    if not is_written or (colon and not (number.isdecimal() and 0 < int(number) < 1 << 16)):
        raise BadRequestError(refusal)
    return host, int(number or port)


def _specified(host: str, refusal: str) -> str:
    if ipaddress.ip_address(host).is_unspecified:
        raise BadRequestError(refusal)
    return host


def _check_way(host: str, system: Interfaces, of: str) -> None:
    """Docker takes any address; with one that leads to no single machine the swarm has one node for ever.

    Two machines on one cable may have nothing but IPv4's link-local addresses, which are used without a
    zone.
    """
    address = ipaddress.ip_address(host)
    is_nobodys = address.is_multicast or (address.version == 4 and address.is_reserved)
    is_own = any(host in addresses for addresses in system.values())
    if is_nobodys or (address.is_link_local and (address.version == 6 or not is_own)):
        raise BadRequestError(
            f"other nodes cannot reach {of} address {host}: give one of this machine's that `ip "
            "address` shows with 'scope global', or one that a router forwards to it"
        )


def _address(host: str, system: Interfaces, refusal: str) -> str:
    """An interface's only address, an IP address as it is, or a refusal."""
    if host not in system:
        try:
            return str(ipaddress.ip_address(host))
        except ValueError:
            raise BadRequestError(refusal) from None
    known = [a for a in system[host] if not ipaddress.ip_address(a).is_link_local] or system[host]
    addresses = [a for a in known if ipaddress.ip_address(a).version == 4] or known
    if len(addresses) > 1:
        version = ipaddress.ip_address(addresses[0]).version
        raise BadRequestError(
            f"interface {host} has more than one IPv{version} address "
            f"({addresses[0]} and {addresses[1]})"
        )
    return addresses[0]


def _only_address(system: Interfaces) -> str:
    """The one of IPv4, else of IPv6; empty if there is none.  Raises BadRequestError if there are more."""
    usable = [
        (address, name)
        for name, addresses in system.items()
        if not _INWARD.fullmatch(name)
        for address in map(ipaddress.ip_address, addresses)
        if not address.is_link_local
    ]
    version = min((address.version for address, _ in usable), default=4)
    found = [(str(address), name) for address, name in usable if address.version == version]
    if not found:
        return ""
    if len(found) > 1:
        (first, interface), (second, other) = found[:2]
        where = f"on interface {interface} ({first} and {second})"
        if interface != other:
            where = f"on different interfaces ({first} on {interface} and {second} on {other})"
        raise BadRequestError(
            "could not choose an IP address to advertise since this system has multiple addresses "
            + where
        ).with_code(ErrorCode.ADDRESS_NEEDED)
    return found[0][0]
