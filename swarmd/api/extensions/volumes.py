"""`GET /swarmd/volumes`: the volumes of all nodes.  The manager that is asked collects them itself."""

import asyncio
from collections.abc import Callable, Mapping

from swarmd.api import respond
from swarmd.api.message import Handler, Request, Response
from swarmd.model.node import Node, NodeState
from swarmd.store.view import View
from swarmd.volumes.report import VolumeReports
from swarmd.volumes.states import node_volumes


class VolumeHandlers:
    """The handlers.  Both callables raise NotManagerError on other nodes."""

    def __init__(self, view: Callable[[], View], reports: Callable[[], VolumeReports]) -> None:
        self._view, self._reports = view, reports

    def handlers(self) -> Mapping[str, Handler]:
        """The handlers by route name."""
        return {"swarm_volumes": self.of_nodes}

    async def of_nodes(self, request: Request) -> Response:
        """Respond with each node's volumes; with their sizes if `sizes` is set."""
        view = self._view()
        found, errors = await self._reports().collect(view, with_sizes=request.flag("sizes"))
        missing = [
            {
                "NodeID": node.id,
                "Hostname": node.hostname,
                "Error": errors.get(node.id) or _why(node),
            }
            for node in view.nodes().values()
            if node.id not in found and not node.status.has_left
        ]
        volumes = []
        for volume in node_volumes(view, found):
            volumes.append(volume)
            await asyncio.sleep(0)  # there may be thousands, each with templates to expand
        return respond.json({"Volumes": volumes, "Missing": missing})


def _why(node: Node) -> str:
    is_ready = node.status.state is NodeState.READY
    return "it did not answer in time" if is_ready else f"it is {node.status.state}"
