"""Chooses the address of a host that forms a swarm alone, where no other host can test it."""

from collections.abc import Sequence
from ipaddress import IPv4Interface, IPv6Interface, ip_interface

from swarmd.cli.commands.hosts.facts import Facts
from swarmd.errors import PreconditionError

_Address = IPv4Interface | IPv6Interface
#: Name prefixes of the interfaces that lead to the host's own containers or virtual machines.
_GUEST_BRIDGES = ("lxdbr", "lxcbr", "incusbr", "mpqemubr", "podman", "cni", "vboxnet", "vmnet")
#: Name prefixes of VPN interfaces, whose other ends may be servers or laptops.
_TUNNELS = ("wg", "tun", "tap", "zt", "nebula")


def may_be_local(host: Facts, address: _Address) -> bool:
    """Whether the address is a private one that other hosts may be unable to reach.

    A private address on the same interface as a public one may belong to the hosting provider, as
    DigitalOcean's anchor IP does.
    """
    interface = _name_interface(host, address)
    if not (interface and address.ip.is_private):
        return False
    return interface.startswith(_GUEST_BRIDGES) or any(
        other.version == address.version
        and other.ip.is_global
        and _name_interface(host, other) == interface
        for other in map(ip_interface, host.addresses)
    )


def choose_first_address(host: Facts, offered: Sequence[str]) -> str:
    """Return the address among `offered` (see `joining.candidates`) that later hosts can reach.

    Raises PreconditionError if the host is in several networks, so that the user must choose.
    """
    own = {str(address.ip): address for address in map(ip_interface, host.addresses)}
    usable = [own[ip] for ip in offered if ip in own and not may_be_local(host, own[ip])]
    if not usable:
        return offered[0]
    best = usable[0]
    is_tunnel = _name_interface(host, best).startswith(_TUNNELS)
    alternatives = [
        address
        for address in usable
        if address.version == best.version
        and address.ip not in best.network
        and (address.ip.is_private or is_tunnel)
    ]
    if alternatives:
        choices = (
            f"\n    --subnet {address.network} for {address.ip} on {_name_interface(host, address)}"
            for address in (best, *alternatives)
        )
        raise PreconditionError(
            f"{host.name} is in several networks. Name a second host as well, or say in which "
            f"network later hosts will reach this one:{''.join(choices)}\nNothing was changed."
        )
    return str(best.ip)


def _name_interface(host: Facts, address: _Address) -> str:
    names = dict(zip(map(ip_interface, host.addresses), host.interfaces, strict=False))
    return names.get(address, "")
