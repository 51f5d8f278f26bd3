"""What the nodes say of their proxies, and the rows of `route ls`."""

from collections.abc import Awaitable, Callable, Iterator, Mapping

import msgspec

from swarmd.dispatcher.feed.build import is_serving
from swarmd.model.features import ROUTES_LEVEL
from swarmd.model.ids import NodeID
from swarmd.model.node import Node, NodeState
from swarmd.peers import methods
from swarmd.peers.fan_out import for_ready_nodes
from swarmd.peers.identity import Identity
from swarmd.peers.pool import ConnectionPool
from swarmd.ports import Crypto, Seconds, Timestamp
from swarmd.routes.table import Entry, Routes, all_routes, proxy_nodes
from swarmd.store.view import View
from swarmd.wire.packed import unpack
from swarmd.wire.times import rfc3339

ANSWER_S: Seconds = 2.0
COLLECT_S: Seconds = 10.0


class ProxyReport(msgspec.Struct, frozen=True, kw_only=True):
    """One node's proxy."""

    problems: tuple[str, ...] = ()
    #: by a route's address, or a certificate's host
    refusals: Mapping[str, str] = {}
    #: (requests, errors) by a route's address
    counts: Mapping[str, tuple[int, int]] = {}


class Row(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """One route, as the API shows it."""

    host: str
    path: str
    service: str
    stack: str
    port: int
    ready_tasks: int
    #: "swarm CA", or "secret NAME"
    certificate: str
    #: empty if swarmd renews the certificate
    expires_at: str
    requests: int
    errors: int
    problem: str


async def collect(
    view: View, own: Identity, peers: ConnectionPool, here: Callable[[], Awaitable[ProxyReport]]
) -> dict[NodeID, ProxyReport]:
    """The reports of the nodes that answer routes, as far as they reply."""
    found, wanted = {}, proxy_nodes(view)

    async def ask(node: Node) -> None:
        if node.id == own.node_id and node.id in wanted:
            found[node.id] = await here()
        elif node.id in wanted and node.feature_level >= ROUTES_LEVEL:
            link = await peers.to_node(node, own.advertise_address)
            answer = await link.call(methods.PROXY, b"", timeout_s=None)
            found[node.id] = unpack(answer, ProxyReport)

    await for_ready_nodes(view, ask, each_s=ANSWER_S, all_s=COLLECT_S)
    return found


def node_problems(view: View, reports: Mapping[NodeID, ProxyReport]) -> Iterator[str]:
    """A sentence for each fault of a node that should answer routes."""
    wanted = proxy_nodes(view)
    if not wanted:
        yield "no node answers routes: set the label swarmd.proxy=yes on one"
    for node in view.nodes().values():
        if node.id not in wanted or node.status.state is not NodeState.READY:
            continue
        name = f"node {node.hostname or node.id}"
        if node.feature_level < ROUTES_LEVEL:
            yield f"{name}: its swarmd is too old for routes. Upgrade it"
        elif node.id not in reports:
            yield f"{name} did not report on its proxy: run `swarmd doctor`"
        else:
            yield from (f"{name}: {problem}" for problem in reports[node.id].problems)


def route_problems(view: View, crypto: Crypto, now: Timestamp) -> Iterator[str]:
    """A sentence for each fault of a route that the committed state shows."""
    found = all_routes(view, crypto)
    for entry in found.entries:
        if problem := _problem(entry, found, now):
            yield f"Route {entry.route.key[1]} of service {entry.service}: {problem}."


def _problem(entry: Entry, found: Routes, now: Timestamp) -> str:
    own = found.certificates.get(entry.route.host)
    if own and own.facts.not_after < now and not entry.problem:
        return f"its certificate has expired: put a new one into secret {own.secrets}"
    return entry.problem


def row(
    view: View, entry: Entry, found: Routes, reports: Mapping[NodeID, ProxyReport], now: Timestamp
) -> Row:
    """A route with its tasks, its certificate and the sums of the nodes' counters."""
    route, told = entry.route, reports.values() if entry.is_served else ()
    own, address = found.certificates.get(route.host) if entry.is_served else None, route.key[1]
    counts = [one.counts.get(address, (0, 0)) for one in told]
    refusals = (one.refusals.get(key) for one in told for key in (address, route.host))
    problem = _problem(entry, found, now) or next(filter(None, refusals), "")
    tasks = view.tasks_of(route.service_id).values()
    ingress = {network.id for network in view.networks().values() if network.is_ingress}
    return Row(
        host=route.host,
        path=route.path,
        service=entry.service,
        stack=entry.stack,
        port=route.port,
        ready_tasks=sum(
            is_serving(view, task) and any(a.network_id in ingress for a in task.attachments)
            for task in tasks
        ),
        certificate=f"secret {own.secrets}" if own else "swarm CA",
        expires_at=rfc3339(own.facts.not_after) if own else "",
        requests=sum(requests for requests, _ in counts),
        errors=sum(errors for _, errors in counts),
        problem=problem,
    )
