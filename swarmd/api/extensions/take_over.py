"""Shows where Docker Compose runs a stack's project, and passes a take-over's orders to a node.

A take-over moves a project and its data from Compose to the swarm. An installation is what Compose
has of the project on one node. An order tells that node which phase of the take-over to reach.
"""

import logging
import re
from collections.abc import Callable, Mapping

import msgspec

from swarmd.api import respond
from swarmd.api.access.ownership import scoped
from swarmd.api.message import Handler, Request, Response
from swarmd.api.read import read_json
from swarmd.errors import BadRequestError, ConflictError
from swarmd.model.storage.take_over import Order
from swarmd.store.find import find_node
from swarmd.store.view import View
from swarmd.volumes.take_over.calls import TakeOverCalls

log = logging.getLogger(__name__)

_RUN = re.compile("[0-9a-z]{8,64}")


class TakeOverHandlers:
    """The handlers of take-overs.  Both callables raise NotManagerError on other nodes."""

    def __init__(self, view: Callable[[], View], calls: Callable[[], TakeOverCalls]) -> None:
        self._view = view
        self._calls = calls

    def handlers(self) -> Mapping[str, Handler]:
        """Return the handlers by route name."""
        return {"stack_installations": self.list_installations, "stack_take_over": self.send_order}

    async def list_installations(self, request: Request) -> Response:
        """Respond with the containers of the project on each node."""
        view = self._view()
        stack = scoped(view, "stack_installations", request).params["id"]
        installations, missing = await self._calls().collect(view, stack)
        if not request.rights.is_root:  # the members of a network may be anybody's
            for node_id, installation in installations.items():
                networks = dict.fromkeys(installation.networks, ())
                installations[node_id] = msgspec.structs.replace(installation, networks=networks)
        removed = {
            host_id: installations.pop(host_id)
            for host_id in list(installations)
            if installations[host_id].is_removed
        }
        return respond.json(
            {"Installations": installations, "Removed": removed, "Missing": missing}
        )

    async def send_order(self, request: Request) -> Response:
        """Pass an order to the node in `node`, and respond with its status."""
        view = self._view()
        stack = request.params["id"]
        order = read_json(request, msgspec.json.Decoder(Order).decode, Order())
        check_order(view, stack, order)
        node = find_node(view, request.query.get("node", ""))
        status = await self._calls().send(node, stack, order)
        if status.phase is order.goal:
            extra = {"stack": stack, "phase": status.phase, "by": request.principal}
            log.info("a client advanced a take-over", extra=extra)
        return respond.json(status)


def check_order(view: View, stack: str, order: Order) -> None:
    """Raise SwarmError for an order that no node may get."""
    if stack in view.expiries():
        raise ConflictError(f"data that is taken over must not expire: end the TTL of {stack}")
    if not _RUN.fullmatch(order.run):
        raise BadRequestError("Run must be 8 to 64 lowercase letters and digits")
    if any("/" in copy.file_name or copy.file_name in (".", "..") for copy in order.copies):
        raise BadRequestError("FileName must be the name of a file, without a folder")
