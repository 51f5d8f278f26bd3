"""`/nodes`: list, inspect, update, remove, readmit; and `/swarmd/versions`."""

import contextlib
from collections.abc import Iterator, Mapping

from swarmd.api import respond
from swarmd.api.access.ownership import seen_node
from swarmd.api.cluster import Call, CallHandler, Cluster
from swarmd.api.extensions.leadership import await_managers
from swarmd.api.listing import encoded_list
from swarmd.api.message import Handler, Request, Response
from swarmd.api.read import Filters, read_filters, read_json, read_object_version
from swarmd.api.writes import node as decide_node
from swarmd.dispatcher.nodes import left
from swarmd.errors import NotFoundError
from swarmd.model.features import RELEASES
from swarmd.model.node import NodeDescription, Role
from swarmd.store.entry import level_of
from swarmd.store.find import find_node, find_unique_node
from swarmd.volumes.departure import forecast_moves
from swarmd.wire.filters import NODE_KEYS, check_node_filters, node_matches
from swarmd.wire.node import decode_spec, encode


async def list_(call: Call) -> Response:
    """List the nodes that match the filters."""
    filters = read_filters(call.request, NODE_KEYS)
    check_node_filters(filters)
    return await encoded_list(_encode_matching(call, filters))


def _encode_matching(call: Call, filters: Filters) -> Iterator[bytes | None]:
    managers = call.cluster.manager_statuses()
    root = _root_certificate(call)
    view = call.view
    for node in (seen_node(view, call.rights, node) for node in view.nodes().values()):
        yield encode(node, managers.get(node.id), root) if node_matches(node, filters) else None


def _root_certificate(call: Call) -> str:
    return call.view.cluster.root_certificate if call.view.cluster else ""


async def inspect(call: Call) -> Response:
    """One node, by id, host name or prefix of an id.

    Clients inspect a node by its name and then change it by its id, so a shared name is refused,
    as in Docker.  With `prefer-living`, a shared name means its only node that is not down.
    """
    find = find_node if call.request.flag("prefer-living") else find_unique_node
    node = seen_node(call.view, call.rights, find(call.view, call.request.params["id"]))
    manager = call.cluster.manager_statuses().get(node.id)
    return respond.encoded(encode(node, manager, _root_certificate(call)))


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
    await _await_demotion(call)
    await call.write(decide_node.remove(call.request.params["id"], force=force))
    return respond.empty()


async def _readmit(call: Call) -> Response:
    """Let a node that is down renew an expired certificate (204)."""
    await call.write(decide_node.readmit(call.request.params["id"]))
    return respond.empty(204)


async def _await_demotion(call: Call) -> None:
    """Wait for a pending demotion of the node.

    `node demote` returns before the role has changed, and `node rm` often follows at once.
    """

    def is_being_demoted(_managers: decide_node.Managers) -> bool:
        # A request that is repeated after a change of leader may have removed the node already.
        with contextlib.suppress(NotFoundError):
            node = find_unique_node(call.view, call.request.params["id"])
            return node.spec.role is Role.WORKER and (
                node.role is Role.MANAGER or bool(node.member)
            )
        return False

    await await_managers(call.cluster, is_being_demoted)


async def leave(call: Call) -> Response:
    """Simulate that the node in the query leaves the swarm.  Only plans (dry runs) call this.

    The node first moves the replicas that have a mirror to other nodes, as a real leave does.
    """
    node = find_node(call.view, call.request.query.get("node", ""))
    await call.write(lambda view, now: forecast_moves(view, node, now))
    await call.write(lambda view, now: left(view, node.id, now))
    return respond.empty()


def versions(cluster: Cluster) -> Mapping[str, Handler]:
    """The handler that lists each node's swarmd version, by its route's name.

    It reads this manager's own records: in an upgrade, the leader may be restarting.
    """

    async def handle(_: Request) -> Response:
        cluster.require_manager()
        view = cluster.view()
        nodes = {
            node.id: {
                "Version": _describe_version(node.description),
                "FeatureLevel": node.feature_level,
            }
            for node in view.nodes().values()
            if node.description is not None
        }
        return respond.json({"FeatureLevel": level_of(view.cluster), "Nodes": nodes})

    return {"node_versions": handle}


def _describe_version(description: NodeDescription) -> str:
    """Return the node's swarmd version, or the release that its feature level implies."""
    release = RELEASES.get(description.feature_level)
    return description.swarmd_version or (f"{release}.x" if release else "")


#: In a plan, these handlers replace those that the node itself would run.
PLANNED: Mapping[str, CallHandler] = {"swarm_leave": leave}

HANDLERS: Mapping[str, CallHandler] = {
    "node_list": list_,
    "node_inspect": inspect,
    "node_update": update,
    "node_remove": remove,
    "node_readmit": _readmit,
}
