"""Lists the nodes that are down.  Changes a node's spec, which the leader and other clients also write."""

from collections.abc import Callable

from swarmd.client.http import ApiError, Client, Json, path
from swarmd.errors import ErrorCode

_MAX_ATTEMPTS = 5


def list_down_nodes(client: Client) -> dict[str, str]:
    """Return the names of the nodes that are down, by their ids."""
    return {
        node["ID"]: node.get("Description", {}).get("Hostname") or node["ID"]
        for node in client.list("/nodes")
        if node["Status"]["State"] == "down"
    }


def update_node(client: Client, reference: str, make_spec: Callable[[Json], Json]) -> Json:
    """Write the spec that `make_spec` derives from the node, and return the node as it was before.

    If another write comes in between, it reads the node again.  Raises ApiError.
    """
    attempt = 1
    while True:
        node = client.get(path("nodes", reference))
        query = {"version": str(node["Version"]["Index"])}
        try:
            client.post(path("nodes", node["ID"], "update"), make_spec(node), query)
        except ApiError as error:
            if attempt == _MAX_ATTEMPTS or error.code is not ErrorCode.OUT_OF_SEQUENCE:
                raise
            attempt += 1
        else:
            return node
