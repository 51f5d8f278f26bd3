"""`POST /swarmd/node/vacate`: stop this node's tasks in order, before its engine or host stops."""

from collections.abc import Awaitable, Callable, Mapping

from swarmd.api import respond
from swarmd.api.message import Handler, Request, Response

#: Takes whether only the engine stops.  Returns how many tasks were asked to stop, and still run;
#: or why none is asked.
Vacate = Callable[[bool], Awaitable[tuple[int, int] | str]]


def vacating(vacate: Vacate, is_stop_pending: Callable[[], bool] = bool) -> Mapping[str, Handler]:
    """The handler by its route's name.  `is_stop_pending` says whether to wait longer."""

    async def handle(request: Request) -> Response:
        outcome = await vacate(request.flag("engine"))
        if isinstance(outcome, str):
            return respond.json({"Stopped": 0, "Stopping": 0, "Skipped": outcome})
        asked, left = outcome
        counts = {"Stopped": asked - left, "Stopping": left}
        return respond.json(counts | {"IsPending": bool(left) and is_stop_pending()})

    return {"node_vacate": handle}
