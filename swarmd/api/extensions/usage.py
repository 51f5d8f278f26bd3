"""`GET /swarmd/usage` and `GET /swarmd/services/{id}/usage`: what nodes and services really use.

The manager that is asked collects the figures itself, so they are available without a leader.
"""

from collections.abc import Callable, Collection, Mapping
from typing import Protocol

import msgspec

from swarmd.api import respond
from swarmd.api.access.ownership import scoped
from swarmd.api.message import Handler, Request, Response
from swarmd.model.autoscale import policy_of
from swarmd.model.ids import NodeID, ServiceID
from swarmd.model.spec import ServiceSpec
from swarmd.model.usage import STEP_S, Current, Series
from swarmd.store.find import find_service
from swarmd.store.view import View


class Collecting(Protocol):
    """Asks the nodes for their usage."""

    async def current(self, view: View) -> Mapping[NodeID, Current]:
        """The latest sample of each node that answered."""
        ...

    async def series(self, view: View, service_id: ServiceID) -> tuple[Series, Collection[NodeID]]:
        """A service's load summed over nodes, and the nodes that answered."""
        ...


class UsageHandlers:
    """The handlers.  Both callables raise NotManagerError on other nodes."""

    def __init__(self, view: Callable[[], View], collecting: Callable[[], Collecting]) -> None:
        self._view, self._collecting = view, collecting

    def handlers(self) -> Mapping[str, Handler]:
        """The handlers by route name."""
        return {"usage": self.of_nodes, "service_usage": self.of_service}

    async def of_nodes(self, request: Request) -> Response:
        """Respond with each node's latest sample; by service too if `services` is set."""
        view = self._view()
        nodes = await self._collecting().current(view)
        if not request.flag("services"):
            nodes = {i: msgspec.structs.replace(one, services={}) for i, one in nodes.items()}
        return respond.json({"Nodes": nodes, "Missing": _missing(view, nodes)})

    async def of_service(self, request: Request) -> Response:
        """Respond with a service's load over the last day."""
        view = self._view()
        service = find_service(view, scoped(view, "service_usage", request).params["id"])
        series, answered = await self._collecting().series(view, service.id)
        is_counted = any(series.connections) or _counts_connections(view.spec(service))
        connections = series.connections if is_counted else ()
        return respond.json(
            {
                "StepSeconds": STEP_S,
                "Cores": [round(value, 4) for value in series.cores],
                "MemoryBytes": [round(value) for value in series.memory_bytes],
                "Connections": [round(value, 3) for value in connections],
                "Requests": [round(value, 3) for value in series.requests],
                "Missing": _missing(view, answered),
            }
        )


def _counts_connections(spec: ServiceSpec) -> bool:
    """Nodes count them at the ports of the mesh, and for the autoscaler."""
    policy = policy_of(spec)
    is_published = any(port.is_ingress for port in spec.ports)
    return is_published or (policy is not None and policy.counts_connections)


def _missing(view: View, answered: Collection[NodeID]) -> list[NodeID]:
    return [i for i, node in view.nodes().items() if i not in answered and not node.status.has_left]
