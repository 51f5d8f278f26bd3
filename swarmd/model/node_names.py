"""Decides how a printed command names a node.

A hostname does not identify a node: a host that is installed anew joins under its old name, beside
its former record.
"""

from collections.abc import Mapping


def choose_reference(node_id: str, names: Mapping[str, str]) -> str:
    """Return the node's hostname if that is unambiguous in a command, or else its id.

    `names` maps ids to hostnames.  It must include this node and all nodes with the same name.
    """
    name = names.get(node_id, "")
    is_shared = any(other == name and key != node_id for key, other in names.items())
    # A command would read these as the local node, as a flag, or as a node's id.
    is_misread = name == "self" or name.startswith("-") or name in names
    if not name or is_shared or is_misread:
        return node_id
    return name
