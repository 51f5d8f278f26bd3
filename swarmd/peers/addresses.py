"""Chooses a node's listen and advertise addresses, with Docker's rules and messages.

The functions are pure: the caller passes the machine's interfaces.  Source: moby
daemon/cluster/listen_addr.go.
"""

import ipaddress
import re
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress

import msgspec

from swarmd.defaults import LISTEN_ADDRESS, NODE_PORT
from swarmd.errors import BadRequestError, ErrorCode, InvalidArgumentError
from swarmd.model.networking.devices import GOSSIP_PORT
from swarmd.model.node import Node
from swarmd.net.addresses import join_address, split_address
from swarmd.ports import Address, Link, Network

#: The interfaces on which no other node can reach this one: loopback, and the bridges of containers
#: and virtual machines.
_INTERNAL_INTERFACES = re.compile(
    r"lo|docker0|docker_gwbridge|br-[0-9a-f]{12}|swb\d+|veth.*|(virbr|lxcbr|lxdbr|podman|cni)\d+"
)
_BAD_LISTEN = (
    "listen address must be an IP address or network interface (with optional port number)"
)
_BAD_ADVERTISE = (
    "advertise address must be a non-zero IP address or network interface "
    "(with optional port number)"
)
_BAD_DEFAULT_ADVERTISE = (
    "default advertise address must be a non-zero IP address or network interface "
    "(without a port number)"
)
_BAD_DATA_PATH = (
    "data path address must be a non-zero IP address or network interface (without a port number)"
)

#: The addresses of each interface, by its name.
Interfaces = Mapping[str, Sequence[str]]


class Addresses(msgspec.Struct, frozen=True, kw_only=True):
    """A node's listen, advertise and data path addresses."""

    #: The address at which the node listens.
    listen: Address
    #: The address that other nodes are told to connect to.
    advertise: Address
    #: The address for VXLAN, or empty to use the advertised one.
    data_path: str = ""


def interfaces(links: Iterable[Link]) -> Interfaces:
    """Return the interfaces that are up, with their addresses other than temporary ones."""
    return {
        link.name: lasting
        for link in links
        if link.is_up
        and (lasting := [address for address in link.addresses if address not in link.temporary])
    }


def cards(links: Iterable[Link]) -> Interfaces:
    """Return the network cards: `interfaces` without virtual ones such as bridges and VPNs."""
    return interfaces(link for link in links if not link.kind)


def on_the_way(remotes: Sequence[str], network: Network) -> Interfaces:
    """Return this machine's source address towards the managers that it is joining.

    The result has the form of `Interfaces`, with "" as the name, and is empty if no route is known.
    """
    for remote in remotes:
        host = split_address(manager_address(remote))[0]
        with suppress(ValueError):  # A host name is skipped.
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
    """Return the TCP port of another node, or this node's own port if the other's is unknown."""
    if node is not None and node.member is not None:
        return split_address(Address(node.member.address))[1]
    reported_port = (
        node.description.port if node is not None and node.description is not None else 0
    )
    return reported_port or split_address(Address(own_address))[1]


def gossip_address(listen: Address) -> Address:
    """Return the UDP address for gossip of a node with this listen address."""
    return join_address(split_address(listen)[0], GOSSIP_PORT)


def resolve(
    listen: str,
    advertise: str,
    default_advertise: str,
    system: Interfaces,
    first: Interfaces = frozendict(),
) -> tuple[Address, Address]:
    """Return the listen and the advertised address, both with a port.  Raises BadRequestError.

    The default advertise address is the only address in `first`, or else the machine's only
    address.
    """
    listen_host, port = _parse_host_port(listen or LISTEN_ADDRESS, NODE_PORT, _BAD_LISTEN)
    listen_host = _resolve_host(listen_host, system, _BAD_LISTEN)
    is_everywhere = ipaddress.ip_address(listen_host).is_unspecified
    if not is_everywhere:
        _check_reachable(listen_host, system, "listen")
    if advertise or default_advertise:
        error_text = _BAD_ADVERTISE if advertise else _BAD_DEFAULT_ADVERTISE
        host, advertised_port = _parse_host_port(advertise or default_advertise, port, error_text)
        host = _check_specified(_resolve_host(host, system, error_text), error_text)
        _check_reachable(host, system, "advertise")
    else:
        host = listen_host
        advertised_port = port
        if is_everywhere:
            host = _find_only_address(first) or _find_only_address(system)
    if not host:
        raise BadRequestError("could not find the system's IP address").with_code(
            ErrorCode.ADDRESS_NEEDED
        )
    # Clients send 0.0.0.0 to mean all addresses, whatever the family.
    if ":" in host and listen_host == "0.0.0.0":  # noqa: S104
        listen_host = "::"
    return join_address(listen_host, port), join_address(host, advertised_port)


def resolve_data_path(wished: str, system: Interfaces) -> str:
    """Return the IP address for VXLAN, or "" to use the advertised one.  Raises BadRequestError."""
    if not wished:
        return ""
    host = _check_specified(_resolve_host(wished, system, _BAD_DATA_PATH), _BAD_DATA_PATH)
    if "%" in host:
        raise BadRequestError(
            f"data path address {host} has a zone, which other nodes cannot use: "
            "give an address that they can reach"
        )
    _check_reachable(host, system, "data path")
    return host


def _parse_host_port(text: str, port: int, error_text: str) -> tuple[str, int]:
    """Split `text` into host and port, which defaults to `port`.  IPv6 with a port needs brackets."""
    host = text
    colon = ""
    number = ""
    if text.startswith("["):
        host, _, rest = text[1:].partition("]")
        colon = rest[:1]
        number = rest[1:]
        is_well_formed = text.endswith("]") or colon == ":"
    else:
        is_well_formed = True
        if text.count(":") == 1:
            host, colon, number = text.partition(":")
    if not is_well_formed:
        raise BadRequestError(error_text)
    is_valid_port = number.isdecimal() and 0 < int(number) < 1 << 16
    if colon and not is_valid_port:
        raise BadRequestError(error_text)
    return host, int(number or port)


def _check_specified(host: str, error_text: str) -> str:
    if ipaddress.ip_address(host).is_unspecified:
        raise BadRequestError(error_text)
    return host


def _check_reachable(host: str, system: Interfaces, purpose: str) -> None:
    """Refuse an address that leads to no single machine.

    Docker accepts any address, and the swarm then never gets a second node.  A link-local IPv4
    address of this machine is allowed, because two machines on one cable may have nothing else, and
    it needs no zone.
    """
    address = ipaddress.ip_address(host)
    is_unassignable = address.is_multicast or (address.version == 4 and address.is_reserved)
    is_own = any(host in addresses for addresses in system.values())
    is_unusable_link_local = address.is_link_local and (address.version == 6 or not is_own)
    if is_unassignable or is_unusable_link_local:
        raise BadRequestError(
            f"other nodes cannot reach {purpose} address {host}: give one of this machine's that `ip "
            "address` shows with 'scope global', or one that a router forwards to it"
        )


def _resolve_host(host: str, system: Interfaces, error_text: str) -> str:
    """Return an interface's only address, or an IP address as it is.  Raises BadRequestError."""
    if host not in system:
        try:
            return str(ipaddress.ip_address(host))
        except ValueError:
            raise BadRequestError(error_text) from None
    # Prefer the addresses that are not link-local, and among those the IPv4 ones.
    routable = [
        address for address in system[host] if not ipaddress.ip_address(address).is_link_local
    ]
    candidates = routable or system[host]
    ipv4 = [address for address in candidates if ipaddress.ip_address(address).version == 4]
    addresses = ipv4 or candidates
    if len(addresses) > 1:
        version = ipaddress.ip_address(addresses[0]).version
        raise BadRequestError(
            f"interface {host} has more than one IPv{version} address "
            f"({addresses[0]} and {addresses[1]})"
        )
    return addresses[0]


def _find_only_address(system: Interfaces) -> str:
    """Return the machine's only IPv4 address, or else its only IPv6 address, or "".

    Raises BadRequestError if there are several.
    """
    usable = [
        (address, name)
        for name, addresses in system.items()
        if not _INTERNAL_INTERFACES.fullmatch(name)
        for address in map(ipaddress.ip_address, addresses)
        if not address.is_link_local
    ]
    version = min((address.version for address, _ in usable), default=4)
    candidates = [(str(address), name) for address, name in usable if address.version == version]
    if not candidates:
        return ""
    if len(candidates) > 1:
        (first, interface), (second, other_interface) = candidates[:2]
        where = f"on interface {interface} ({first} and {second})"
        if interface != other_interface:
            both = f"{first} on {interface} and {second} on {other_interface}"
            where = f"on different interfaces ({both})"
        raise BadRequestError(
            "could not choose an IP address to advertise since this system has multiple addresses "
            + where
        ).with_code(ErrorCode.ADDRESS_NEEDED)
    only_address, _ = candidates[0]
    return only_address
