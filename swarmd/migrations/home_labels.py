"""Turns the labels by which versions before 0.6 knew where data is into a node's fields."""

import msgspec

from swarmd.model.node import Node
from swarmd.model.storage.data_labels import read_homes, read_old_copies


def adopt_labels(node: Node) -> Node:
    """Return the node with `homes` and `old_copies` filled in from its labels, if both are empty.

    Later versions write fields and labels together.  So if either field is set, both are current.
    """
    if node.homes or node.old_copies or not node.spec.labels:
        return node
    homes = read_homes(node.spec.labels)
    old_copies = read_old_copies(node.spec.labels)
    if not (homes or old_copies):
        return node
    return msgspec.structs.replace(node, homes=homes, old_copies=old_copies)
