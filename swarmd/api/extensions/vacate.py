"""`POST /swarmd/node/vacate`: stop this node's tasks in order, before its engine or host stops."""

from collections.abc import Awaitable, Callable, Mapping

from swarmd.api import respond
from swarmd.api.message import Handler, Request, Response

#: Stops the node's tasks. Its argument says whether only the engine stops. It returns how many
#: tasks were asked to stop and how many of them still run, or else the reason why none was asked.
Vacate = Callable[[bool], Awaitable[tuple[int, int] | str]]


def vacating(vacate: Vacate, is_stop_pending: Callable[[], bool] = bool) -> Mapping[str, Handler]:
    """Return the handler by its route's name.  `is_stop_pending` says whether to wait longer."""

    async def handle(request: Request) -> Response:
        outcome = await vacate(request.flag("engine"))
        if isinstance(outcome, str):
            return respond.json({"Stopped": 0, "Stopping": 0, "Skipped": outcome})
        asked_count, still_running = outcome
        counts = {"Stopped": asked_count - still_running, "Stopping": still_running}
        return respond.json(counts | {"IsPending": bool(still_running) and is_stop_pending()})

    return {"node_vacate": handle}
