"""`/nodes`: list, inspect, update, remove."""

from collections.abc import Iterator, Mapping

from swarmd.api import decide_node, respond
from swarmd.api.cluster import Call, CallHandler
from swarmd.api.leadership import await_managers
from swarmd.api.listing import encoded_list
from swarmd.api.message import Response
from swarmd.api.read import Filters, read_filters, read_json, read_object_version
from swarmd.dispatcher.nodes import left
from swarmd.store.find import find_node
from swarmd.wire.filters import NODE_KEYS, check_node_filters, node_matches
from swarmd.wire.node import decode_spec, encode


async def list_(call: Call) -> Response:
    """List the nodes that match the filters."""
    filters = read_filters(call.request, NODE_KEYS)
    check_node_filters(filters)
    return await encoded_list(_matching(call, filters))


def _matching(call: Call, filters: Filters) -> Iterator[bytes | None]:
    managers, root = call.cluster.manager_statuses(), _root(call)
    for node in call.view.nodes().values():
        yield encode(node, managers.get(node.id), root) if node_matches(node, filters) else None


def _root(call: Call) -> str:
    return call.view.cluster.root_certificate if call.view.cluster else ""


async def inspect(call: Call) -> Response:
    """One node, by id, host name or prefix of an id."""
    node = find_node(call.view, call.request.params["id"])
    manager = call.cluster.manager_statuses().get(node.id)
    return respond.encoded(encode(node, manager, _root(call)))


async def update(call: Call) -> Response:
    """Update a node's labels, availability and role."""
    version = read_object_version(call.request, "node")
    spec = read_json(call.request, decode_spec, None) or decode_spec(b"{}")
    reference = call.request.params["id"]
    managers = await await_managers(
        call.cluster, lambda seen: decide_node.lacks_managers(call.view, reference, spec, seen)
    )
    await call.write(decide_node.update(reference, version, spec, managers))
    return respond.empty()


async def remove(call: Call) -> Response:
    """Remove a worker that is down, or any worker with `force`."""
    force = call.request.flag("force")
    await call.write(decide_node.remove(call.request.params["id"], force=force))
    return respond.empty()


async def leave(call: Call) -> Response:
    """Record that the node in the query has left, as the leader would.  Only for plans."""
    node = find_node(call.view, call.request.query.get("node", ""))
    await call.write(lambda view, now: left(view, node.id, now))
    return respond.empty()


#: Handlers that stand in for a node's own in a plan.
PLANNED: Mapping[str, CallHandler] = {"swarm_leave": leave}

HANDLERS: Mapping[str, CallHandler] = {
    "node_list": list_,
    "node_inspect": inspect,
    "node_update": update,
    "node_remove": remove,
}
