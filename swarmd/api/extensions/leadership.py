"""`POST /swarmd/transfer-leadership`: makes another manager the leader, without downtime.

The old leader's response may be lost, and the request is then retried on the new leader.  So the
manager that receives the request notes the current leader in the query, as `from`.  If the leader
has changed by the time of a retry, the transfer counts as done.
"""

import asyncio
from collections.abc import Callable, Mapping

import msgspec

from swarmd.api import respond
from swarmd.api.cluster import Call, CallHandler, Cluster
from swarmd.api.leader import Forwarder
from swarmd.api.message import Handler, Request, Response
from swarmd.api.writes.node import Managers
from swarmd.errors import BadRequestError, ConflictError
from swarmd.model.ids import NodeID
from swarmd.store.find import find_node
from swarmd.store.view import View

#: The name under which the request is forwarded to the leader.
_HANDLER_NAME = "leadership"
#: Two running managers connect within this time (see `raft.links`).
CONNECTING_S = 4.0
_POLL_INTERVAL_S = 0.05


class LeadershipHandler:
    """Handles a leadership transfer on the manager that received the request."""

    def __init__(self, cluster: Cluster, forwarder: Forwarder) -> None:
        self._cluster = cluster
        self._forwarder = forwarder

    def handlers(self) -> Mapping[str, Handler]:
        """Return the handlers by route name."""
        return {"transfer_leadership": self.transfer}

    async def transfer(self, request: Request) -> Response:
        """Transfer leadership to the manager named in `to`, or to the most up-to-date one."""
        self._cluster.require_manager()
        query = {"to": request.query.get("to", ""), "from": _find_leader(self._cluster) or ""}
        return await self._forwarder.run(
            _HANDLER_NAME, msgspec.structs.replace(request, query=query)
        )


async def _transfer(call: Call) -> Response:
    """Carry the transfer out.  This runs on the leader."""
    cluster = call.cluster
    query = call.request.query
    view = call.view
    leader = _find_leader(cluster)
    if query["to"]:
        to = find_node(view, query["to"]).id
        is_done = to == leader
    else:
        to = None
        is_done = query["from"] not in ("", leader)
    if is_done and leader is not None:
        return _respond_with_leader(view, leader)
    if to is not None:
        managers = await await_managers(
            cluster, lambda statuses: to in statuses and not statuses[to].is_reachable
        )
        _check_can_lead(view, managers, to)
    try:
        return _respond_with_leader(view, await cluster.hand_over(to))
    except ConflictError as error:
        outcome = (
            f"{_name_node(view, leader)} is still the leader" if leader else "nothing has changed"
        )
        whom = f" to {_name_node(view, to)}" if to else ""
        raise ConflictError(f"leadership was not handed over{whom}: {error}. {outcome}") from error


async def await_managers(cluster: Cluster, is_lacking: Callable[[Managers], bool]) -> Managers:
    """Return the managers' statuses, after waiting briefly for required ones to connect."""
    for _ in range(round(CONNECTING_S / _POLL_INTERVAL_S)):
        if not is_lacking(cluster.manager_statuses()):
            break
        await asyncio.sleep(_POLL_INTERVAL_S)
    return cluster.manager_statuses()


def _check_can_lead(view: View, managers: Managers, to: NodeID) -> None:
    """Raise BadRequestError or ConflictError if the node cannot lead."""
    name = _name_node(view, to)
    status = managers.get(to)
    if status is None:
        raise BadRequestError(f"{name} cannot lead: it is not a manager. Promote it first")
    if not status.is_reachable:
        raise ConflictError(f"{name} cannot lead: the current leader cannot reach it")


def _find_leader(cluster: Cluster) -> NodeID | None:
    """Return the leader's id, as far as this manager knows it."""
    statuses = cluster.manager_statuses().items()
    return next((node_id for node_id, status in statuses if status.is_leader), None)


def _respond_with_leader(view: View, leader: NodeID) -> Response:
    return respond.json({"ID": leader, "Hostname": _name_node(view, leader)})


def _name_node(view: View, node_id: NodeID) -> str:
    node = view.node(node_id)
    return node.hostname if node is not None and node.hostname else node_id


#: Runs on the leader.
HANDLERS: Mapping[str, CallHandler] = {_HANDLER_NAME: _transfer}
