"""Finds and lists nodes, and updates a node's spec in spite of concurrent writers."""

from collections.abc import Callable, Iterable

from swarmd.client.http import ApiError, Client, Json, path
from swarmd.errors import ErrorCode
from swarmd.model.node_names import choose_reference

_MAX_ATTEMPTS = 5


def list_down_nodes(client: Client) -> dict[str, str]:
    """Return the names of the nodes that are down, by their ids."""
    return {
        node["ID"]: node.get("Description", {}).get("Hostname") or node["ID"]
        for node in client.list("/nodes")
        if node["Status"]["State"] == "down"
    }


def refer_to_node(nodes: Iterable[Json], node_id: str) -> str:
    """Return the name or id by which a printed command should refer to a node."""
    names = {node["ID"]: node.get("Description", {}).get("Hostname", "") for node in nodes}
    return choose_reference(node_id, names)


def fetch_node(client: Client, reference: str, *, prefers_living: bool = False) -> Json:
    """Return a node.  Raises ApiError, also if several nodes have that name.

    With `prefers_living`, such a name means the only one of those nodes that is not down.  That is
    for commands that take nothing away from the node.
    """
    try:
        return client.get(path("nodes", reference))
    except ApiError as error:
        if not prefers_living or error.code is not ErrorCode.AMBIGUOUS:
            raise
    return client.get(path("nodes", reference), {"prefer-living": "1"})


def update_node(
    client: Client,
    reference: str,
    make_spec: Callable[[Json], Json],
    *,
    prefers_living: bool = False,
) -> Json:
    """Write the spec that `make_spec` derives from the node, and return the node as it was before.

    If another write comes in between, it reads the node again.  Raises ApiError.
    """
    attempt = 1
    while True:
        node = fetch_node(client, reference, prefers_living=prefers_living)
        query = {"version": str(node["Version"]["Index"])}
        try:
            client.post(path("nodes", node["ID"], "update"), make_spec(node), query)
        except ApiError as error:
            if attempt == _MAX_ATTEMPTS or error.code is not ErrorCode.OUT_OF_SEQUENCE:
                raise
            attempt += 1
        else:
            return node
