"""Puts together the handlers that answer from a manager's state."""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Protocol

from swarmd.api.cluster import Cluster
from swarmd.api.docker.events import EventLog
from swarmd.api.extensions._backup_keys import KeyCheckHandlers
from swarmd.api.extensions._pools import PoolHandlers
from swarmd.api.extensions._protection import ProtectionHandlers
from swarmd.api.extensions.http_routes import RouteHandlers
from swarmd.api.extensions.images import ImageHandlers
from swarmd.api.extensions.take_over import TakeOverHandlers
from swarmd.api.extensions.usage import UsageHandlers
from swarmd.api.extensions.volumes import VolumeHandlers
from swarmd.api.handlers import ClusterHandlers
from swarmd.api.leader import Leadership
from swarmd.api.message import Handler
from swarmd.daemon.lifecycle.leave import depart
from swarmd.model.ids import NodeID
from swarmd.model.node import Node as NodeRecord
from swarmd.node.node import Node
from swarmd.ports import Timestamp
from swarmd.ports.bundle import Ports
from swarmd.routes.messages import ProxyReport
from swarmd.routes.report import collect
from swarmd.routes.samples import ProxyCalls
from swarmd.store.view import View
from swarmd.volumes.catalog import Catalog
from swarmd.volumes.hosts import HostFacts, HostRequest, ask_host


class _Daemon(Cluster, Leadership, Protocol):
    events: EventLog

    @property
    def node(self) -> Node | None: ...

    def now(self) -> Timestamp: ...


class ManagerApi:
    """Holds the groups of handlers.  `managing` returns the node, or raises unless it is a manager."""

    def __init__(self, daemon: _Daemon, ports: Ports, managing: Callable[[], Node]) -> None:
        self._get_manager_node = managing
        self._ports = ports
        self.usage = UsageHandlers(daemon.view, lambda: managing().collector)
        self.take_overs = TakeOverHandlers(daemon.view, lambda: managing().take_overs)
        self.volumes = VolumeHandlers(
            daemon.view, lambda: managing().volumes, Catalog(ports), daemon.now
        )
        #: The handlers for the swarm's objects, such as services, nodes and secrets.
        self.nouns = ClusterHandlers(
            daemon,
            daemon,
            ports.crypto,
            self._make_proxy_calls,
            events=daemon.events,
            volumes=self.volumes,
            depart=partial(depart, lambda: daemon.node),
            get_take_overs=lambda: managing().take_overs,
        )
        self._protection = ProtectionHandlers(
            ports, daemon.view, self._ask_host, self.volumes.collect
        )
        self._pools = PoolHandlers(daemon.view, self._ask_host)
        self._key_checks = KeyCheckHandlers(ports, daemon.view, self._ask_host)
        self.images = ImageHandlers(daemon.view, lambda: managing().images)
        self.routes = RouteHandlers(
            daemon.view, daemon.now, self._proxy_reports, ports.crypto, self._make_proxy_calls
        )

    def list_handlers(self) -> list[Mapping[str, Handler]]:
        """Return the handlers of each group, by route name."""
        groups = (
            self.usage,
            self.volumes,
            self.take_overs,
            self.images,
            self.routes,
            self.nouns,
            self._protection,
            self._pools,
            self._key_checks,
        )
        return [group.handlers() for group in groups]

    async def _ask_host(self, node: NodeRecord, request: HostRequest) -> HostFacts:
        local_node = self._get_manager_node()
        return await ask_host(self._ports, local_node.identity, local_node.peers, node, request)

    def _make_proxy_calls(self) -> ProxyCalls:
        node = self._get_manager_node()
        local_handlers = {**node.planes.proxy.traffic.handlers, **node.entrance.handlers}
        return ProxyCalls(lambda: node.identity, node.peers, local_handlers)

    async def _proxy_reports(self, view: View) -> Mapping[NodeID, ProxyReport]:
        node = self._get_manager_node()
        return await collect(view, node.identity, node.peers, node.planes.proxy.report)
