"""Chooses a node's address after its machine's address changed, for example by DHCP.

An address that the machine never had, such as a cloud's public one or a router's, was set by the
operator and is kept.  An address that the machine lost is replaced by the source address that now
reaches the other nodes.  The old interface may only be down, so the node returns to the old address
if that address reappears.  A node never moves from a private address to a public one, where anyone
could read its overlay traffic.
"""

import ipaddress
from collections.abc import Sequence

import msgspec

from swarmd.model.assignment import ManagerAddress
from swarmd.model.ids import NodeID
from swarmd.net.addresses import ip_in, join_address, split_address
from swarmd.peers.identity import Identity
from swarmd.ports import Address, Network

#: Addresses that nobody has (RFC 5737, RFC 3849), so the route to them is the default route.
_UNROUTED_HOSTS = {4: "192.0.2.1", 6: "2001:db8::1"}


def placed(identity: Identity, network: Network) -> Identity:
    """Return the identity with the address that the node has now.

    `identity.home` is the node's original address, if the node has moved away from that address.
    `identity.is_address_own` is true if the machine has had the node's address on an interface.
    """
    if identity.home and network.is_own(identity.home):
        return msgspec.structs.replace(moved(identity, identity.home), home="")
    if network.is_own(identity.host):
        return msgspec.structs.replace(identity, is_address_own=True)
    if not identity.is_address_own:
        return identity
    hosts = [split_address(Address(manager.address))[0] for manager in identity.managers]
    version = ipaddress.ip_address(identity.host).version
    other_managers = [host for host in hosts if host != identity.host]
    for host in (*other_managers, _UNROUTED_HOSTS[version]):
        source = network.source_to(host)
        if source and _is_as_private(source, identity.host):
            return moved(identity, source)
    return identity  # The machine has no suitable address now, but may get one later.


def _is_as_private(new: str, old: str) -> bool:
    address = ipaddress.ip_address(new)
    if address.is_loopback:
        return False
    return not address.is_global or ipaddress.ip_address(old).is_global


def moved(identity: Identity, host: str) -> Identity:
    """Return a copy of the identity that uses `host`, another address of this machine."""

    def replace_host(address: str) -> Address:
        old, port = split_address(Address(address))
        return join_address(host if old == identity.host else old, port)

    data_path = identity.data_path_address
    return msgspec.structs.replace(
        identity,
        listen_address=replace_host(identity.listen_address),
        advertise_address=replace_host(identity.advertise_address),
        data_path_address=host if data_path == identity.host else data_path,
        is_address_own=True,
        home=identity.home or identity.host,
    )


def elsewhere(
    managers: Sequence[ManagerAddress], node_id: NodeID, gossips_at: Address
) -> Sequence[ManagerAddress]:
    """Return the managers, with the host of `node_id` set to the one that it gossips from."""
    host = ip_in(gossips_at)
    if not host:
        return managers

    def with_current_host(manager: ManagerAddress) -> ManagerAddress:
        old, port = split_address(Address(manager.address))
        if manager.node_id != node_id or old == host:
            return manager
        return msgspec.structs.replace(manager, address=join_address(host, port))

    return [with_current_host(manager) for manager in managers]
