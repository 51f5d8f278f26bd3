"""`GET /swarmd/index`: a cheap way to learn whether anything has changed.

Docker's events do not cover tasks, so without it a client would have to list them again and again.
"""

import re
from collections.abc import Mapping

import msgspec

from swarmd.api import respond
from swarmd.api.cluster import Call, CallHandler
from swarmd.api.listing import encoded_array
from swarmd.api.message import Response
from swarmd.errors import InvalidArgumentError
from swarmd.wire.node import encode
from swarmd.wire.task import TaskEncoder


async def index(call: Call) -> Response:
    """Respond with the state's log index, and the managers' status, which is not in the log."""
    managers = call.cluster.manager_statuses()
    since = call.request.query.get("since", "")
    if not re.fullmatch("[0-9]{0,20}", since):
        raise InvalidArgumentError("since must be 0, or the Index of an earlier response")
    return respond.json(
        {
            "Index": call.view.index,
            "Leader": next((key for key, status in managers.items() if status.is_leader), ""),
            "Unreachable": sorted(
                key for key, manager in managers.items() if not manager.is_reachable
            ),
            **(await _list_changes(call, int(since)) if since else {}),
        }
    )


async def _list_changes(call: Call, since: int) -> dict[str, object]:
    """Return the managers, and the nodes and tasks that were written after an index.

    The lists of all ids let a client notice removals.
    """
    view = call.view
    managers = call.cluster.manager_statuses()
    root = view.cluster.root_certificate if view.cluster else ""
    encoder = TaskEncoder(view.networks())
    nodes = (
        encode(node, managers.get(node.id), root)
        for node in view.nodes().values()
        if node.meta.version > since or node.id in managers
    )
    tasks = (
        encoder.encode(task, view.spec_of(task))
        for task in view.tasks()
        if task.meta.version > since
    )
    return {
        "NodeIDs": list(view.nodes()),
        "TaskIDs": [
            task_id
            for service_tasks in view.services_with_tasks().values()
            for task_id in service_tasks
        ],
        "Nodes": msgspec.Raw(await encoded_array(nodes)),
        "Tasks": msgspec.Raw(await encoded_array(tasks)),
    }


HANDLERS: Mapping[str, CallHandler] = {"state_index": index}
