"""Answers reads, plans and forecasts from a backup's state, without a cluster."""

from collections.abc import Callable, Mapping
from typing import cast

import msgspec

from swarmd.api import respond, routes
from swarmd.api.cluster import Call, CallHandler, Cluster
from swarmd.api.docker import networks, nodes, services
from swarmd.api.docker.payloads import Payloads
from swarmd.api.extensions.plan import Planning
from swarmd.api.extensions.whatif import Forecasting
from swarmd.api.message import Request, Response
from swarmd.errors import BadRequestError, SwarmError
from swarmd.model.ids import NodeID, RequestID, Version
from swarmd.ports import Crypto
from swarmd.store.entry import Kind
from swarmd.store.sequencer import Write
from swarmd.store.view import View
from swarmd.wire.node import ManagerStatus


class _FrozenCluster:
    """The part of `Cluster` that the offline handlers use.  Its time is that of the backup."""

    def __init__(self, view: View, token: Callable[[int], bytes]) -> None:
        self._view = view
        self.token = token

    def view(self) -> View:
        """Return the backup's state."""
        return self._view

    def manager_statuses(self) -> Mapping[NodeID, ManagerStatus]:
        """Return no statuses, because a backup does not say which managers were reachable."""
        return {}

    async def write(self, write: Write) -> Version:
        """Accept only a write without changes, with which a handler asks for the time."""
        if write.decide(self._view, self._view.time):
            raise BadRequestError("a backup cannot be changed")
        return self._view.index

    def fork_work(self, _view: View) -> None:
        """See `Cluster`.  No leader has worked on this state."""


class Offline:
    """The leader's own handlers on a fixed state.  `token` returns random bytes."""

    def __init__(self, view: View, crypto: Crypto, token: Callable[[int], bytes]) -> None:
        self._cluster = cast("Cluster", _FrozenCluster(view, token))
        objects: dict[str, CallHandler] = {
            **services.HANDLERS,
            **Payloads(Kind.SECRET, crypto).handlers(),
            **Payloads(Kind.CONFIG, crypto).handlers(),
            **networks.PLANNED,
            "network_list": networks.list_,
            "node_list": nodes.HANDLERS["node_list"],
            "info": _info,
        }
        planning = Planning(objects)
        self._handlers = {**objects, **planning.handlers(), **Forecasting(planning).handlers()}

    async def answer(self, request: Request) -> Response:
        """Return the response to a request.  An error becomes a response too."""
        match = routes.find(request.method, request.path)
        if match.name not in self._handlers:
            return respond.error(404, f"a backup cannot answer {request.path}")
        routed = msgspec.structs.replace(request, params=match.params)
        try:
            return await self._handlers[match.name](Call(self._cluster, routed, RequestID("")))
        except SwarmError as error:
            return respond.refusal(error)


async def _info(_call: Call) -> Response:
    return respond.json({"Swarm": {"ControlAvailable": True}})
