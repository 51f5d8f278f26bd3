"""The leader gives the table of routes to the nodes that answer them.

A node sends the digest of the table that it has, and gets an answer when the table changes.  A node
asks only if its network configuration has a service with a route, so a swarm without routes
computes nothing.  A service *claims* port 80 or 443 on a node if it publishes that port and may run
there.
"""

import asyncio
import contextlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from hashlib import blake2b
from typing import NamedTuple

import msgspec

from swarmd.dispatcher.scheduler.port_claims import find_claimant, list_claims
from swarmd.lib.bell import Broadcast
from swarmd.model import settings
from swarmd.model.cluster import RouteCA
from swarmd.model.ids import NodeID, RequestID
from swarmd.model.networking.floating import select_proxies
from swarmd.model.routing.routes import HTTP_PORT, HTTPS_PORT, MAX_HEADER_SIZE, PROXY_PROTOCOL
from swarmd.ports import Crypto, Peer, Seconds, Timestamp
from swarmd.ports.proxy import ProxyRoute, ProxyTable, RouteKey, SiteCertificate
from swarmd.routes.certificates import (
    Records,
    Wish,
    account_of,
    due,
    find_issued,
    hosts_of,
    opened,
    records_of,
    wish_of,
)
from swarmd.routes.messages import POLL_S, Published, proxy_nodes
from swarmd.routes.table import Routes, all_routes, trusted_proxies
from swarmd.store.apply import Touched
from swarmd.store.entry import Change, Kind, PutCluster
from swarmd.store.sequencer import Write
from swarmd.store.store import Store
from swarmd.store.view import View
from swarmd.wire.packed import pack

#: The table is computed at most this often.
_REBUILD_INTERVAL_S: Seconds = 0.1
_DAY = 86_400 * 10**9
#: Certificates of the swarm's CA are valid for 90 days, and all are renewed after 60.
_CERTIFICATE_LIFETIME = 90 * _DAY
_RENEWAL_INTERVAL = 60 * _DAY
#: The name in the default certificate, which must not tell a scanner the swarm's hosts.
_DEFAULT_HOST = "default.invalid"
_WATCHED_KINDS = frozenset((Kind.SERVICE, Kind.SPEC, Kind.SECRET, Kind.CLUSTER, Kind.NODE))


class _ClaimedPort(NamedTuple):
    """One of the proxy's ports, and a service that publishes it on some node."""

    port: int
    service: str
    #: True if the service is meant to have tasks now.
    is_needed: bool


class RouteFeed:
    """Serves the table during one leadership term."""

    def __init__(
        self, store: Store, crypto: Crypto, on_table: Callable[[], None] = lambda: None
    ) -> None:
        self._store = store
        self._crypto = crypto
        self._on_table = on_table
        self._changed = Broadcast()
        self._building = asyncio.Lock()
        self._is_stale = True
        #: The nodes that get the table.
        self.node_ids: frozenset[NodeID] = frozenset()
        #: The routes of the published table.
        self.served: Mapping[RouteKey, ProxyRoute] = {}
        self._published = Published()
        self._packed = pack(self._published)
        #: The claimed ports of each node that has any.
        self._claimed: Mapping[NodeID, Sequence[_ClaimedPort]] = {}
        #: The certificates from the swarm's CA, by host.  A new leader issues its own.
        self._issued: dict[str, str] = {}
        self._renew_at: Timestamp = 0
        #: The ACME records and the time at which they were read.  They are read again only by
        #: `take_certificates`, so that several new certificates share one reload of the proxies.
        self._acme_snapshot: tuple[Records, Timestamp] | None = None

    @contextlib.contextmanager
    def watching(self) -> Iterator[None]:
        """Watch the store for changes while the block runs."""
        unwatch = self._store.watch(self._on_change)
        try:
            self._on_change(None)
            yield
        finally:
            unwatch()

    async def answer(self, peer: Peer, digest: bytes) -> bytes:
        """Return the packed `Published` as soon as its digest differs from the node's `digest`.

        Return b"" if the table has not changed within `POLL_S`.
        """
        ends_at = asyncio.get_running_loop().time() + POLL_S
        while True:
            await self.refresh()
            published = self._select_for(NodeID(peer.node_id))
            if digest != published.digest.encode():
                if published is self._published:
                    return self._packed
                return pack(published)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout_at(ends_at):
                    if not self._is_stale:
                        await self._changed.wait()
                    await asyncio.sleep(_REBUILD_INTERVAL_S)
                    continue
            return b""

    def _select_for(self, node_id: NodeID) -> Published:
        """Return the table for one node, with the ports that services claim on that node.

        Those ports are hashed into a suffix of the node's digest, so a change of the ports sends
        nothing to the other nodes.
        """
        if node_id not in self.node_ids:
            return Published()
        if not (claimed := self._claimed.get(node_id)):
            return self._published
        suffix = blake2b(pack(claimed), digest_size=8).hexdigest()
        digest = f"{self._published.digest}-{suffix}"
        return msgspec.structs.replace(
            self._published,
            digest=digest,
            claimed=tuple((claim.port, claim.service) for claim in claimed),
            unused=tuple(claim.port for claim in claimed if not claim.is_needed),
        )

    def take_certificates(self) -> None:
        """Serve the certificates that are stored now, and the challenges of the hosts that are due."""
        self._acme_snapshot = records_of(self._store.view()), self._store.now()
        self._on_change(None)

    def _on_change(self, touched: Sequence[Touched] | None) -> None:
        if touched is None or any(change.kind in _WATCHED_KINDS for change in touched):
            self._is_stale = True
            self._changed.notify()

    async def refresh(self) -> None:
        """Bring the table up to date.  Raises SwarmError."""
        async with self._building:
            if self._store.now() >= self._renew_at:
                self._issued = {}
                self._renew_at = self._store.now() + _RENEWAL_INTERVAL
            elif not self._is_stale:
                return
            self._is_stale = False
            try:
                await self._build()
            except BaseException:
                self._is_stale = True
                raise

    async def _build(self) -> None:
        view = self._store.view()
        nodes = proxy_nodes(view)
        routes = all_routes(view, self._crypto)
        served = tuple(entry.route for entry in routes.entries if entry.is_served)
        hosts = dict.fromkeys(route.host for route in served)
        ca = await self._ensure_ca() if hosts else None
        labels = view.cluster.spec.labels if view.cluster else {}
        table = ProxyTable(
            trusted=trusted_proxies(view),
            expects_proxy_protocol=bool(settings.value(labels, PROXY_PROTOCOL)),
            max_header_bytes=settings.value(labels, MAX_HEADER_SIZE),
            reserved=routes.reserved,
        )
        if ca is not None:
            needed_hosts = {*hosts, _DEFAULT_HOST}
            self._issued = {host: pem for host, pem in self._issued.items() if host in needed_hosts}
            self._acme_snapshot = self._acme_snapshot or (records_of(view), self._store.now())
            records, read_at = self._acme_snapshot
            wish, _ = wish_of(view, self._crypto)
            certificates = tuple(
                [await self._choose_certificate(host, routes, records, wish, ca) for host in hosts]
            )
            http_hosts = [host for host in hosts_of(routes) if wish and not wish.uses_dns(host)]
            account = account_of(records, wish) if wish else None
            if wish and account and (due_hosts := tuple(due(http_hosts, records, wish, read_at))):
                thumbprint = account.thumbprint
                table = msgspec.structs.replace(table, challenged=due_hosts, thumbprint=thumbprint)
            default_certificate = await self._issue(_DEFAULT_HOST, ca)
            table = msgspec.structs.replace(
                table,
                routes=served,
                certificates=certificates,
                default_certificate=default_certificate,
            )
        self.node_ids = nodes
        self._claimed = _find_claimed_ports(view)
        if table != self._published.table:
            digest = blake2b(pack(table), digest_size=16).hexdigest()
            self._published = Published(digest=digest, table=table)
            self._packed = pack(self._published)
            self.served = {route.key: route for route in table.routes}
            self._on_table()

    async def _choose_certificate(
        self, host: str, routes: Routes, records: Records, wish: Wish | None, ca: RouteCA
    ) -> SiteCertificate:
        """Return the host's own certificate, or else one from ACME, or else one from the swarm's CA."""
        if own := routes.certificates.get(host):
            return SiteCertificate(host=host, pem=own.facts.pem, is_own=True)
        if record := find_issued(host, records, wish):
            return SiteCertificate(host=host, pem=opened(self._crypto, record).pem)
        return await self._issue(host, ca)

    async def _issue(self, host: str, ca: RouteCA) -> SiteCertificate:
        if host not in self._issued:
            now = self._store.now()
            root = (ca.certificate, ca.key)
            self._issued[host] = self._crypto.issue_site(
                host, root, now, now + _CERTIFICATE_LIFETIME
            )
            await asyncio.sleep(0)  # Let other tasks run, because there may be thousands of hosts.
        return SiteCertificate(host=host, pem=self._issued[host])

    async def _ensure_ca(self) -> RouteCA | None:
        """Return the routes' CA, and create it for the first route."""
        cluster = self._store.view().cluster
        if cluster is None:
            return None
        if cluster.route_ca is None:
            certificate, key = self._crypto.new_site_root(cluster.id, self._store.now())
            new = RouteCA(certificate=certificate, key=key)

            def decide(view: View, _now: Timestamp) -> Sequence[Change]:
                if view.cluster is None or view.cluster.route_ca is not None:
                    return ()
                return [PutCluster(record=msgspec.structs.replace(view.cluster, route_ca=new))]

            await self._store.write(
                Write(request_id=RequestID(""), principal="routes", decide=decide)
            )
            cluster = self._store.view().cluster
        return cluster.route_ca if cluster else None


def _find_claimed_ports(view: View) -> dict[NodeID, list[_ClaimedPort]]:
    """Return the ports that services claim on each node that answers routes."""
    ports_by_node: dict[NodeID, list[_ClaimedPort]] = {}
    for port in (HTTP_PORT, HTTPS_PORT):
        if not (claims := list_claims(view, ("tcp", port))):
            continue
        needed = [claim for claim in claims if view.scaled_spec(claim.service).slots != 0]
        for node in select_proxies(view.nodes().values()):
            active_claimant = find_claimant(view, needed, node)
            if service := active_claimant or find_claimant(view, claims, node):
                claim = _ClaimedPort(port, service.name, is_needed=active_claimant is not None)
                ports_by_node.setdefault(node.id, []).append(claim)
    return ports_by_node
