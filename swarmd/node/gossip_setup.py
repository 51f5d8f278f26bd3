"""Sets up a node's gossip from its identity."""

from collections.abc import Callable

from swarmd.gossip.keyring import keyring
from swarmd.gossip.loop import Gossip, GossipPorts
from swarmd.gossip.messages import GossipMember, Status
from swarmd.model.ids import NodeID
from swarmd.model.networking.devices import GOSSIP_PORT
from swarmd.net.addresses import join_address, split_address
from swarmd.node.settings import NodeSettings
from swarmd.peers.addresses import gossip_address
from swarmd.peers.identity import Identity
from swarmd.ports import Address
from swarmd.ports.bundle import Ports


def new_gossip(
    identity: Identity,
    ports: Ports,
    on_change: Callable[[GossipMember], None],
    settings: NodeSettings,
) -> Gossip:
    """Create the node's gossip, without starting it."""
    me = GossipMember(
        node_id=identity.node_id,
        address=join_address(identity.host, GOSSIP_PORT),
        incarnation=ports.clock.wall() // 10**9,
    )
    return Gossip(
        GossipPorts(
            network=ports.network, clock=ports.clock, random=ports.random, crypto=ports.crypto
        ),
        me,
        gossip_address(Address(identity.listen_address)),
        keyring(identity.gossip_keys),
        on_change,
        settings.gossip,
    )


def seeds(identity: Identity) -> list[Address]:
    """Return the gossip addresses of the other managers."""
    hosts = [split_address(Address(manager.address))[0] for manager in identity.managers]
    return [join_address(host, GOSSIP_PORT) for host in hosts if host != identity.host]


def is_live(gossip: Gossip, node_id: NodeID) -> bool:
    """Return whether gossip knows the node, and counts it as running."""
    member = gossip.member(node_id)
    return member is not None and member.is_live


def list_dead(gossip: Gossip) -> list[NodeID]:
    """Return the nodes that gossip counts as dead."""
    return [NodeID(member.node_id) for member in gossip.members() if member.status is Status.DEAD]
