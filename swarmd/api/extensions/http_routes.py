"""`GET /swarmd/routes`: the HTTP routes, and their failed requests.

The manager that receives the request collects the nodes' reports itself.
"""

from collections.abc import Awaitable, Callable, Mapping

from swarmd.api import respond
from swarmd.api.message import Handler, Request, Response
from swarmd.api.read import read_number
from swarmd.dispatcher.session_facts import floating_plan
from swarmd.errors import NotFoundError
from swarmd.model.ids import NodeID
from swarmd.model.networking.floating import FloatingPlan
from swarmd.model.node import Availability
from swarmd.model.routing.routes import host_matches
from swarmd.ports import Crypto, Timestamp
from swarmd.routes.failures import DEFAULT_TAIL, MAX_TAIL, gather_failures
from swarmd.routes.messages import ProxyReport
from swarmd.routes.report import certified, node_problems, row
from swarmd.routes.samples import ProxyCalls
from swarmd.routes.table import all_routes
from swarmd.store.view import View

Reports = Callable[[View], Awaitable[Mapping[NodeID, ProxyReport]]]


class RouteHandlers:
    """The handlers of routes.  `view` raises NotManagerError on a node that is not a manager."""

    def __init__(
        self,
        view: Callable[[], View],
        now: Callable[[], Timestamp],
        reports: Reports,
        crypto: Crypto,
        get_calls: Callable[[], ProxyCalls] | None = None,
    ) -> None:
        self._get_calls = get_calls
        self._view = view
        self._now = now
        self._reports = reports
        self._crypto = crypto

    def handlers(self) -> Mapping[str, Handler]:
        """Return the handlers by route name."""
        return {"route_list": self.routes, "route_logs": self.logs}

    async def routes(self, request: Request) -> Response:
        """Respond with the routes, the nodes' faults and the CA.  `service` selects one service."""
        view = self._view()
        route_table = all_routes(view, self._crypto)
        entries = [entry for entry in route_table.entries if request.rights.sees(entry.stack)]
        if name := request.query.get("service"):
            entries = [entry for entry in entries if entry.service == name]
        floating = None if request.rights.stacks else floating_plan(view)
        reports = await self._reports(view) if entries or floating else {}
        hosts = certified(view, self._crypto, route_table, self._now())
        rows = [row(view, entry, hosts, reports) for entry in entries]
        problems = list(node_problems(view, reports)) if entries else []
        if problems and request.rights.stacks:  # the problems may name other stacks' services
            problems = ["not every node answers routes: ask an administrator"]
        ca = view.cluster.route_ca if view.cluster else None
        return respond.json(
            {
                "Routes": sorted(rows, key=lambda route: (route.host, route.path)),
                "Problems": problems,
                "CACertificate": ca.certificate if ca else "",
                **({"Floating": _describe_floating(view, floating, reports)} if floating else {}),
            }
        )

    async def logs(self, request: Request) -> Response:
        """Respond with the last `tail` failed requests to `host`, to `service`, or to any route."""
        view = self._view()
        host = request.query.get("host", "")
        name = request.query.get("service")
        tail = min(read_number(request, "tail") or DEFAULT_TAIL, MAX_TAIL)
        keys = [
            entry.route.key
            for entry in all_routes(view, self._crypto).entries
            if request.rights.sees(entry.stack)
            and (not name or entry.service == name)
            and (not host or host_matches(entry.route.host, host))
        ]
        if host and not keys:
            raise NotFoundError("route", host, hint="`swarmd route ls` lists the hosts")
        if not (keys and self._get_calls):
            return respond.json({"Requests": [], "Problems": []})
        exact_host = "" if host.startswith("*") else host
        rows, problems = await gather_failures(
            view, self._get_calls(), keys, exact_host, tail, self._now
        )
        return respond.json({"Requests": rows, "Problems": problems})


def _describe_floating(
    view: View, plan: FloatingPlan, reports: Mapping[NodeID, ProxyReport]
) -> dict[str, object]:
    holders = (node_id for node_id, report in reports.items() if report.holds_address)
    pending = (view.nodes()[node_id] for node_id, report in reports.items() if report.may_hand_over)
    return {
        "Address": plan.address,
        "Holders": sorted(view.nodes()[node_id].hostname for node_id in holders),
        "Candidates": sorted(view.nodes()[node_id].hostname for node_id in plan.candidates),
        "Leaving": sorted(
            node.hostname for node in pending if node.spec.availability is Availability.DRAIN
        ),
    }
