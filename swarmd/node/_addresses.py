"""Finds the address at which this node reaches another node's port."""

from swarmd.model.networking.dataplane import PlaneNode
from swarmd.model.node import Node
from swarmd.net.addresses import join_address
from swarmd.peers.addresses import port_of
from swarmd.peers.identity import Identity
from swarmd.ports import Address


def locate_port(own: Identity, host: str, node: Node | None) -> Address:
    """Return the address of the node's port on `host`.

    If `node` is None, it is assumed to use the same port number as this node.
    """
    return join_address(host, port_of(node, own.advertise_address))


def locate_plane_node(own: Identity, node: PlaneNode) -> str:
    """Return the address of a data plane node's port, preferring a manager's advertised one."""
    host = node.addresses[0]
    address = join_address(host, node.port) if node.port else locate_port(own, host, None)
    for manager in own.managers:
        if manager.node_id == node.id:
            return manager.address
    return address
