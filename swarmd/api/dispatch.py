"""Dispatches a request to its handler by name, and turns errors into responses.

Nothing here depends on HTTP, so the simulator can call the handlers just as the server does.
"""

import logging
from collections.abc import Mapping

from swarmd.api import respond, routes
from swarmd.api.access.roles import check_role, shown
from swarmd.api.message import Handler, Request, Response
from swarmd.errors import SwarmError
from swarmd.lib.advice import name_administrator

log = logging.getLogger(__name__)


def merge_handlers(*parts: Mapping[str, Handler]) -> dict[str, Handler]:
    """Join the parts, which must have exactly one handler for each route."""
    handlers: dict[str, Handler] = {}
    for part in parts:
        duplicates = handlers.keys() & part.keys()
        assert not duplicates, f"two handlers for {sorted(duplicates)}"
        handlers.update(part)
    route_names = routes.names(routes.Kind.OURS) | routes.names(routes.Kind.MERGED)
    mismatches = route_names ^ handlers.keys()
    assert not mismatches, f"handlers and routes differ in {sorted(mismatches)}"
    return handlers


class RequestRouter:
    """Holds one handler for each route that swarmd answers, alone or with the engine's help."""

    def __init__(self, *parts: Mapping[str, Handler]) -> None:
        self._handlers = merge_handlers(*parts)

    async def answer(self, name: str, request: Request) -> Response:
        """Run the handler called `name`, and turn its errors into Docker's error responses."""
        try:
            check_role(name, request)
            response = await self._handlers[name](request.with_user())
            return await shown(name, request, response)  # removes what the caller may not see
        except SwarmError as error:
            if error.advice.steps and not request.rights.is_root:
                error.with_steps(*name_administrator(error.advice.steps))
            return respond.refusal(error)
        except Exception:
            # A bug in a handler fails only this request.  The traceback is logged, and not sent.
            log.exception(
                "internal error in a request", extra={"route": name, "target": request.target}
            )
            return respond.error(500, "swarmd failed to answer this request; its log says why")
