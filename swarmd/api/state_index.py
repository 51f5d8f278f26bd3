"""`GET /swarmd/index`: a cheap way to learn whether anything has changed.

Docker's events do not cover tasks, so without it a client would have to list them again and again.
"""

from collections.abc import Mapping

from swarmd.api import respond
from swarmd.api.cluster import Call, CallHandler
from swarmd.api.message import Response


async def index(call: Call) -> Response:
    """The log index of the state, and the status of managers, which is not in the log."""
    managers = call.cluster.manager_statuses()
    return respond.json(
        {
            "Index": call.view.index,
            "Leader": next((key for key, status in managers.items() if status.is_leader), ""),
            "Unreachable": sorted(key for key, one in managers.items() if not one.is_reachable),
        }
    )


HANDLERS: Mapping[str, CallHandler] = {"state_index": index}
