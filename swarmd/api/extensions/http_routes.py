"""`GET /swarmd/routes`: the HTTP routes.  The manager that is asked asks the nodes."""

from collections.abc import Awaitable, Callable, Mapping

from swarmd.api import respond
from swarmd.api.message import Handler, Request, Response
from swarmd.model.ids import NodeID
from swarmd.ports import Crypto, Timestamp
from swarmd.routes.report import ProxyReport, certified, node_problems, row
from swarmd.routes.table import all_routes
from swarmd.store.view import View

Reports = Callable[[View], Awaitable[Mapping[NodeID, ProxyReport]]]


class RouteHandlers:
    """The handlers.  `view` raises NotManagerError on other nodes."""

    def __init__(
        self,
        view: Callable[[], View],
        now: Callable[[], Timestamp],
        reports: Reports,
        crypto: Crypto,
    ) -> None:
        self._view, self._now, self._reports, self._crypto = view, now, reports, crypto

    def handlers(self) -> Mapping[str, Handler]:
        """The handlers by route name."""
        return {"route_list": self.routes}

    async def routes(self, request: Request) -> Response:
        """Respond with all routes, or those of the service named in `service`; the nodes' faults; and the CA."""
        view = self._view()
        found = all_routes(view, self._crypto)
        entries = [entry for entry in found.entries if request.rights.sees(entry.stack)]
        if name := request.query.get("service"):
            entries = [entry for entry in entries if entry.service == name]
        reports = await self._reports(view) if entries else {}
        hosts = certified(view, self._crypto, found, self._now())
        rows = [row(view, entry, hosts, reports) for entry in entries]
        problems = list(node_problems(view, reports)) if entries else []
        if problems and request.rights.stacks:  # they name other stacks' services
            problems = ["not every node answers routes: ask an administrator"]
        ca = view.cluster.route_ca if view.cluster else None
        return respond.json(
            {
                "Routes": sorted(rows, key=lambda one: (one.host, one.path)),
                "Problems": problems,
                "CACertificate": ca.certificate if ca else "",
            }
        )
