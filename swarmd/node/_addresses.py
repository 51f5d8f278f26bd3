"""Where this node reaches the port of another one."""

from swarmd.model.networking.dataplane import PlaneNode
from swarmd.model.node import Node
from swarmd.net.addresses import join_address
from swarmd.peers.addresses import port_of
from swarmd.peers.identity import Identity
from swarmd.ports import Address


def locate_port(own: Identity, host: str, node: Node | None) -> Address:
    """The port of the node on that host.  Without a record, it is taken to be this node's."""
    return join_address(host, port_of(node, own.advertise_address))


def locate_plane_node(own: Identity, node: PlaneNode) -> str:
    """The port of a node of the data plane.  A manager's advertised address comes first."""
    host = node.addresses[0]
    address = join_address(host, node.port) if node.port else locate_port(own, host, None)
    return next(
        (manager.address for manager in own.managers if manager.node_id == node.id), address
    )
