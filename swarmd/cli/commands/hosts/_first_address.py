"""Chooses the address that the first host of a new swarm advertises, if `node add` has no other.

With several hosts, the hosts test each other's addresses.  With one host, the choice can only be
made from that host's interfaces.
"""

from collections.abc import Sequence
from ipaddress import IPv4Interface, IPv6Interface, ip_interface

from swarmd.cli.commands.hosts._links import is_wired
from swarmd.cli.commands.hosts.facts import Facts
from swarmd.errors import PreconditionError

_Address = IPv4Interface | IPv6Interface
#: Name prefixes of the interfaces that lead to the host's own containers or virtual machines.
_GUEST_BRIDGES = ("lxdbr", "lxcbr", "incusbr", "mpqemubr", "podman", "cni", "vboxnet", "vmnet")


def may_be_local(host: Facts, address: _Address) -> bool:
    """Whether the address is a private one that other hosts may be unable to reach.

    A private address on the same interface as a public one may belong to the hosting provider, as
    DigitalOcean's anchor IP does.
    """
    interface = host.name_interface(address)
    if not (interface and address.ip.is_private):
        return False
    return interface.startswith(_GUEST_BRIDGES) or any(
        other.version == address.version
        and other.ip.is_global
        and host.name_interface(other) == interface
        for other in map(ip_interface, host.addresses)
    )


def choose_first_address(host: Facts, offered: Sequence[str]) -> str:
    """Return the address among `offered` (see `joining.candidates`) that later hosts can reach.

    Raises PreconditionError if the host is in several networks, so that the user must choose.
    """
    addresses_by_ip = {str(address.ip): address for address in map(ip_interface, host.addresses)}
    usable = [
        addresses_by_ip[ip]
        for ip in offered
        if ip in addresses_by_ip and not may_be_local(host, addresses_by_ip[ip])
    ]
    if not usable:
        return offered[0]
    best = usable[0]
    alternatives = [address for address in usable[1:] if _is_alternative(host, address, best)]
    if alternatives:
        choices = (f"\n    {_describe_choice(host, address)}" for address in (best, *alternatives))
        raise PreconditionError(
            f"{host.name} is in several networks. Name a second host as well, or say in which "
            f"network later hosts will reach this one:{''.join(choices)}\nNothing was changed."
        )
    return str(best.ip)


def _is_alternative(host: Facts, address: _Address, best: _Address) -> bool:
    """Whether later hosts may reach this address although they do not reach the best one."""
    is_best_wired = is_wired(host.links, host.name_interface(best))
    if address.version != best.version:
        return not is_best_wired and is_wired(host.links, host.name_interface(address))
    return address.ip not in best.network and (address.ip.is_private or not is_best_wired)


def _describe_choice(host: Facts, address: _Address) -> str:
    network = host.find_network(address)
    others = (other for other in map(ip_interface, host.addresses) if other != address)
    # If the host has another address in that network, `--subnet` could select the other address.
    if any(other.ip in network for other in others):
        network = address.network
    choice = f"--subnet {network} for {address.ip} on {host.name_interface(address)}"
    # Later hosts may have no address in this subnet: a /32 has room for no other host, and their
    # public addresses may come from another range of the hosting provider.
    if network.num_addresses == 1 or address.ip.is_global:
        return f"{choice} (leave the flag out when you add later hosts)"
    return choice
