"""Raises the feature level of a swarm from before 0.6.0, and finds the nodes that ran such a version.

`manager.old_nodes` does both before a new leader decides anything else.
"""

from collections.abc import Iterable, Mapping

import msgspec

from swarmd.model.cluster import Cluster
from swarmd.model.features import OLDEST_LEVEL
from swarmd.model.node import Node, NodeState


def raise_old_level(cluster: Cluster) -> Cluster:
    """Return the cluster with at least `OLDEST_LEVEL`.

    The managers' recorded levels do not count.  Those that have elected today's leader run 0.6.0 or
    later, and the others are kept out of Raft until they do.
    """
    return msgspec.structs.replace(cluster, feature_level=max(cluster.feature_level, OLDEST_LEVEL))


def list_old_nodes(nodes: Iterable[Node], levels: Mapping[str, int]) -> list[Node]:
    """Return the ready nodes that last ran a version before 0.6.0.

    `levels` has what nodes have said of themselves since their records were written.
    """
    return [
        node
        for node in nodes
        if node.status.state is NodeState.READY
        and levels.get(node.id, node.feature_level) < OLDEST_LEVEL
    ]
