"""Finds the copies of volumes that moves have left, before version 0.5 gave volumes records.

This could happen then: a service was renamed, its data moved to another node, and a rollback brought
back the old name, whose home was still the first node.  The service then ran on the copy that had
stayed behind.  The other node's copy may have writes that this copy lacks, so it is a *rival*.
"""

from collections.abc import Iterable, Mapping

from swarmd.model.ids import NodeID
from swarmd.model.node import Node
from swarmd.model.settings import home_label
from swarmd.model.storage.operation import Action, Operation, Phase

_STAMPS_LEVEL = 10


def has_reported_copies(node: Node) -> bool:
    """Return False for a node that has been away since before 0.5, so that no record shows its copies."""
    return node.feature_level >= _STAMPS_LEVEL


def find_former_target(
    name: str, home: Node, operations: Iterable[Operation], nodes: Mapping[NodeID, Node]
) -> Node | None:
    """Return the node to which the volume last moved from `home`, if the slot is still at home there."""
    # The finished operations that have put this volume on `home`, or taken it from there.
    switches = [
        operation
        for operation in operations
        if operation.phase is Phase.DONE
        and operation.action in (Action.MOVE, Action.RESTORE, Action.IMPORT)
        and any(volume.name == name for volume in operation.volumes)
        and home.id in (operation.source, operation.node_id)
    ]
    last = max(switches, key=lambda operation: operation.since, default=None)
    if last is None or last.node_id == home.id or (node := nodes.get(last.node_id)) is None:
        return None
    return node if home_label(last.service, last.slot) in node.homes else None
