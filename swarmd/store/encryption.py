"""Tells which nodes encrypt the traffic between them, and when all of them have begun to.

A running swarm switches each pair once its tunnel is proven.  When no pair is left, the leader
*enforces* the encryption: from then on such pairs neither send nor accept plain traffic.
"""

from collections import defaultdict

from msgspec.structs import replace

from swarmd.model.cluster import Cluster
from swarmd.model.features import LEVEL_0_7
from swarmd.model.networking.encryption import Encryption, is_private
from swarmd.model.node import Node, NodeState
from swarmd.model.settings import read_encryption
from swarmd.store.entry import Change, PutCluster
from swarmd.store.marks import PUBLIC
from swarmd.store.view import View


def get_encryption(cluster: Cluster | None) -> Encryption:
    """Return the pairs that are to encrypt.  There are none until all managers know of them."""
    if cluster is None or cluster.feature_level < LEVEL_0_7:
        return Encryption.NONE
    return read_encryption(cluster.spec.labels)


def get_enforced(cluster: Cluster | None) -> Encryption:
    """Return the pairs that have no plain traffic, even while their tunnel does not work."""
    return min(cluster.enforced_encryption, get_encryption(cluster)) if cluster else Encryption.NONE


def list_living(view: View) -> list[Node]:
    """Return the nodes that are not down, and whose address is known."""
    return list(filter(_is_living, view.nodes().values()))


def _is_living(node: Node) -> bool:
    return node.status.state is not NodeState.DOWN and bool(node.data_path)


def is_paired(view: View, encryption: Encryption, node: Node) -> bool:
    """Whether `list_paired` has this node.  The search ends at its first partner."""
    if encryption is Encryption.NONE or not _is_living(node):
        return False
    needs_public_partner = encryption is Encryption.PUBLIC and is_private(node.data_path)
    others = view.nodes_marked(PUBLIC) if needs_public_partner else view.nodes().values()
    return any(
        encryption.covers(node.data_path, other.data_path)
        for other in others
        if other.id != node.id and _is_living(other)
    )


def list_paired(view: View, encryption: Encryption) -> list[Node]:
    """Return the living nodes that `encryption` pairs with another living node."""
    if encryption is Encryption.NONE:
        return []
    if encryption is Encryption.PUBLIC and not any(view.nodes_marked(PUBLIC)):
        return []
    living = list_living(view)
    # Addresses of one kind pair alike, so two of each stand for all: one may be the node's own.
    kinds = defaultdict(list)
    for node in living:
        kinds[":" in node.data_path, is_private(node.data_path)].append(node)
    samples = [node for nodes in kinds.values() for node in nodes[:2]]
    return [
        node
        for node in living
        if any(
            encryption.covers(node.data_path, other.data_path)
            for other in samples
            if other is not node
        )
    ]


def enforce_encryption(view: View) -> list[Change]:
    """Return the change that enforces the swarm's setting, once all living nodes have switched."""
    cluster = view.cluster
    wanted = get_encryption(cluster)
    if cluster is None or cluster.enforced_encryption is wanted:
        return []
    if wanted > cluster.enforced_encryption:
        # The tasks of a node whose daemon is away go on serving, and must not be cut off.
        unattended = [node for node in view.nodes().values() if node.status.is_host_up]
        nodes = (*list_paired(view, wanted), *unattended)
        have_switched = all(_has_switched(node, wanted) for node in nodes)
        if not have_switched or list_plain_pairs(view):
            return []
    return [PutCluster(record=replace(cluster, enforced_encryption=wanted))]


def list_plain_pairs(view: View) -> list[tuple[Node, Node]]:
    """Return each node with the living peers to which it has reported plain traffic.

    The report of a node that is down still counts, because its tunnel is known to have failed.
    """
    wanted = get_encryption(view.cluster)
    return [
        (node, peer)
        for node in view.nodes().values()
        if node.description and (switch := node.description.encryption_switch)
        if switch.encryption is wanted
        for peer in filter(None, map(view.node, switch.plain_peers))
        if peer.status.state is not NodeState.DOWN and peer.data_path
        if wanted.covers(node.data_path, peer.data_path)
    ]


def _has_switched(node: Node, wanted: Encryption) -> bool:
    switch = node.description.encryption_switch if node.description else None
    return switch is not None and switch.encryption is wanted and not switch.plain_peers
