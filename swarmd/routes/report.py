"""Collects the state of each node's proxy, and builds the rows of `swarmd route ls`."""

from collections.abc import Awaitable, Callable, Iterator, Mapping

import msgspec

from swarmd.dispatcher.control.versions import canary_shares
from swarmd.dispatcher.feed.build import is_serving
from swarmd.model.ids import NodeID, ServiceID
from swarmd.model.node import Node, NodeState
from swarmd.peers import methods
from swarmd.peers.fan_out import for_ready_nodes
from swarmd.peers.identity import Identity
from swarmd.peers.pool import ConnectionPool
from swarmd.ports import Crypto, Seconds, Timestamp
from swarmd.ports.proxy import ProxyRoute
from swarmd.routes.certificates import find_issued, problem_of, records_of, wish_of
from swarmd.routes.messages import ProxyReport, proxy_nodes
from swarmd.routes.table import Entry, Routes, all_routes
from swarmd.store.view import View
from swarmd.wire.packed import unpack
from swarmd.wire.times import rfc3339

#: The time-out for one node's report.
ANSWER_S: Seconds = 2.0
#: The time-out for the reports of all nodes.
COLLECT_S: Seconds = 10.0


class Row(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """One route, as the API shows it."""

    host: str
    path: str
    service: str
    stack: str
    port: int
    ready_tasks: int
    #: "swarm CA", "secret NAME", or the issuer of a certificate from ACME
    certificate: str
    #: empty for a certificate of the swarm's CA
    expires_at: str
    requests: int
    errors: int
    problem: str
    #: The host to which the route redirects.
    redirect_to: str = ""
    #: What protects the route: any of "allow-list", "rate", "password" and "forward-auth".  A route
    #: that answers only 503 has just "closed".
    guards: tuple[str, ...] = ()


async def collect(
    view: View, own: Identity, peers: ConnectionPool, here: Callable[[], Awaitable[ProxyReport]]
) -> dict[NodeID, ProxyReport]:
    """Return the reports of the nodes that answer routes, leaving out those that do not reply."""
    reports = {}
    proxy_ids = proxy_nodes(view)

    async def ask(node: Node) -> None:
        if node.id == own.node_id and node.id in proxy_ids:
            reports[node.id] = await here()
        elif node.id in proxy_ids:
            link = await peers.to_node(node, own.advertise_address)
            answer = await link.call(methods.PROXY, b"", timeout_s=None)
            reports[node.id] = unpack(answer, ProxyReport)

    await for_ready_nodes(view, ask, each_s=ANSWER_S, all_s=COLLECT_S)
    return reports


def node_problems(view: View, reports: Mapping[NodeID, ProxyReport]) -> Iterator[str]:
    """Yield a sentence for each fault of a node that should answer routes."""
    proxy_ids = proxy_nodes(view)
    if not proxy_ids:
        yield "no node answers routes: set the label swarmd.proxy=yes on one"
    for node in view.nodes().values():
        if node.id not in proxy_ids or node.status.state is not NodeState.READY:
            continue
        name = f"node {node.hostname or node.id}"
        if node.id not in reports:
            yield f"{name} did not report on its proxy: run `swarmd doctor`"
        else:
            yield from (f"{name}: {problem}" for problem in reports[node.id].problems)


class Certified(msgspec.Struct, frozen=True):
    """What is shown of a host's certificate."""

    issuer: str = "swarm CA"
    #: when the certificate expires, or 0 for a certificate of the swarm's CA
    expires_at: Timestamp = 0
    problem: str = ""


def certified(view: View, crypto: Crypto, found: Routes, now: Timestamp) -> dict[str, Certified]:
    """Return the certificate of each served host, and any problem with it."""
    records = records_of(view)
    wish, settings_problem = wish_of(view, crypto)

    def describe(host: str) -> Certified:
        if own := found.certificates.get(host):
            expired = f"its certificate has expired: put a new one into secret {own.secrets}"
            expires_at = own.facts.not_after
            return Certified(
                f"secret {own.secrets}", expires_at, expired if expires_at < now else ""
            )
        problem = problem_of(host, records, wish, now) if wish else ""
        cause = wish.dns.problem if wish and wish.uses_dns(host) else settings_problem
        problem = f"no certificate is ordered: {cause}" if cause else problem
        if record := find_issued(host, records, wish):
            return Certified(record.issuer, record.expires_at, problem)
        is_awaited = wish and wish.covers(host)
        return Certified("swarm CA (ordering)" if is_awaited else "swarm CA", 0, problem)

    return {
        entry.route.host: describe(entry.route.host) for entry in found.entries if entry.is_served
    }


def route_problems(view: View, crypto: Crypto, now: Timestamp) -> Iterator[str]:
    """Yield a sentence for each fault of a route that the committed state shows."""
    routes = all_routes(view, crypto)
    hosts = certified(view, crypto, routes, now)
    for entry in routes.entries:
        if problem := entry.problem or hosts.get(entry.route.host, Certified()).problem:
            yield f"Route {entry.route.key[1]} of service {entry.service}: {problem}."


def row(
    view: View, entry: Entry, hosts: Mapping[str, Certified], reports: Mapping[NodeID, ProxyReport]
) -> Row:
    """Return a route's row, with its tasks, its certificate and the sums of the nodes' counters."""
    route = entry.route
    node_reports = reports.values() if entry.is_served else ()
    certificate = hosts[route.host] if entry.is_served else Certified()
    address = route.key[1]
    counts = [report.counts.get(address, (0, 0)) for report in node_reports]
    refusals = (
        report.refusals.get(key) for report in node_reports for key in (address, route.host)
    )
    problem = entry.problem or next(filter(None, refusals), certificate.problem)
    tasks = list(view.tasks_of(route.service_id).values())
    if route.is_preview:
        shares = canary_shares(view, view.services()[ServiceID(route.service_id)])
        tasks = [task for task in tasks if task.spec_version in shares]
    ingress = {network.id} if (network := view.ingress()) else ()
    return Row(
        host=route.host,
        path=route.path,
        service=entry.service,
        stack=entry.stack,
        port=route.port,
        ready_tasks=sum(
            is_serving(view, task)
            and any(attachment.network_id in ingress for attachment in task.attachments)
            for task in tasks
        ),
        certificate=certificate.issuer,
        expires_at=rfc3339(certificate.expires_at) if certificate.expires_at else "",
        requests=sum(requests for requests, _ in counts),
        errors=sum(errors for _, errors in counts),
        problem=problem,
        redirect_to=route.redirect_to,
        guards=_list_guards(route),
    )


def _list_guards(route: ProxyRoute) -> tuple[str, ...]:
    guards = {
        "allow-list": route.allowed,
        "rate": route.rate,
        "password": route.users,
        "forward-auth": route.forward_auth,
    }
    if route.is_closed:
        return ("closed",)
    return tuple(name for name, setting in guards.items() if setting)
