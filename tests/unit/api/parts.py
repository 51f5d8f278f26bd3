"""The API with a swarm that tests speak for: state, networks and handlers are plain attributes."""

import contextlib
from collections.abc import AsyncIterator, Mapping, Sequence
from types import SimpleNamespace

import msgspec

from swarmd.api import respond, routes
from swarmd.api.access.containers import CallerContainers
from swarmd.api.access.gate import Gate
from swarmd.api.audit import Trace
from swarmd.api.dispatch import RequestRouter
from swarmd.api.docker.events import EventLog
from swarmd.api.message import Handler, Request, Response
from swarmd.api.proxy.container_lookup import Inventory
from swarmd.api.proxy.containers import MergedContainers
from swarmd.api.proxy.events import MergedEvents
from swarmd.api.proxy.network_connect import Attaching, PlainNode
from swarmd.api.proxy.network_names import KnownNetworks
from swarmd.api.proxy.networks import MergedNetworks
from swarmd.api.proxy.remote_containers import RemoteContainers
from swarmd.api.proxy.secret_guard import SecretGuard
from swarmd.api.proxy.system import Merged
from swarmd.api.proxy.upstream import Upstream
from swarmd.api.server import Guards, Server
from swarmd.api.socket_activation import Inherited
from swarmd.ca.crypto import X509Crypto
from swarmd.errors import NotManagerError
from swarmd.health.doctor.facts import Limits
from swarmd.model.ids import NodeID
from swarmd.model.networking.dataplane import PlaneNetwork
from swarmd.store.view import View
from swarmd.wire.errors import NOT_IN_SWARM

#: Where the secrets and configs of tasks are.
FILES = "/run/swarmd-0123456789ab"


class Swarm:
    """`SwarmStatus` and `ClusterNetworks` of a node that is what the test says."""

    def __init__(self) -> None:
        self.said = "inactive"
        self.warnings: list[str] = []
        self.limits = Limits()
        #: None: this node is no manager
        self.networks: list[dict[str, object]] | None = None
        self.removed: list[str] = []
        #: networks in which the node takes part
        self.here: list[PlaneNetwork] = []
        #: None: it is in no swarm
        self.plain: PlainNode | None = None
        #: names of networks that something uses
        self.refusal: Exception | None = None
        self.events = EventLog()
        #: the time of day, ns
        self.now = 1_795_240_183 * 10**9
        #: None: this node is no manager
        self.records: View | None = None
        #: node → the socket of its API
        self.doors: dict[str, str] = {}
        self.reported = Inventory({})
        #: tasks that have only configs
        self.secretless: set[str] = set()
        self.allows_copies = False

    async def inventory(self) -> Inventory:
        return self.reported

    def view(self) -> View:
        if self.records is None:
            raise NotManagerError(NOT_IN_SWARM)
        return self.records

    def own_id(self) -> NodeID:
        return NodeID("n1")

    async def socket_of(self, node_id: NodeID) -> str:
        return self.doors[node_id]

    def state(self) -> str:
        return self.said

    def section(self) -> dict[str, object]:
        section = {"NodeID": "", "LocalNodeState": self.said.split("/")[0], "RemoteManagers": None}
        return section | ({"Warnings": self.warnings} if self.warnings else {})

    async def list(self, request: Request) -> Sequence[bytes]:
        del request
        if self.networks is None:
            raise NotManagerError(NOT_IN_SWARM)
        return [msgspec.json.encode(network) for network in self.networks]

    async def create(self, request: Request) -> Response:
        if self.networks is None:
            raise NotManagerError(NOT_IN_SWARM)
        spec = msgspec.json.decode(request.body, type=dict[str, object])
        self.networks.append({"Id": f"id-of-{spec['Name']}", "Scope": "swarm", **spec})
        return respond.json({"Id": f"id-of-{spec['Name']}", "Warning": ""}, status=201)

    async def remove(self, network_id: str, request: Request) -> Response:
        del request
        if self.refusal is not None:
            raise self.refusal
        self.removed.append(network_id)
        return respond.empty(204)


async def refuse(request: Request) -> Response:
    """What every path of ours answers on a node without a swarm."""
    del request
    raise NotManagerError(NOT_IN_SWARM)


@contextlib.asynccontextmanager
async def serving(
    engine_socket: str,
    hosts: Sequence[str],
    swarm: Swarm,
    ours: Mapping[str, Handler] = {},
    held: Sequence[Inherited] = (),
) -> AsyncIterator[Upstream]:
    """The API on `hosts`, before the engine behind a socket; `ours` replaces refusals by name."""
    upstream = Upstream(engine_socket)
    await upstream.open()
    try:
        known = KnownNetworks(lambda: swarm.here)
        attaching = Attaching(upstream, lambda: swarm.plain)
        front = RequestRouter(
            {name: ours.get(name, refuse) for name in routes.names(routes.Kind.OURS)},
            Merged(upstream, swarm, release="0.0.1", limits=lambda: swarm.limits).handlers(),
            MergedContainers(upstream, known).handlers(),
            MergedNetworks(upstream, swarm, attaching.settle, lambda: swarm.now).handlers(),
            attaching.handlers(),
            MergedEvents(upstream, swarm.events, known, lambda: swarm.now).handlers(),
        )
        elsewhere = RemoteContainers(upstream, swarm, swarm.socket_of)
        try:
            copies = SecretGuard(upstream, FILES, lambda task_id: task_id not in swarm.secretless)
            trace = Trace(front, swarm.own_id, lambda: swarm.now / 1e9)
            records = SimpleNamespace(view=swarm.view, now=lambda: swarm.now)
            containers = CallerContainers(records, elsewhere, front, trace, X509Crypto())
            gate = Gate(records, front, ())
            guards = Guards(trace, None if swarm.allows_copies else copies, gate, containers)
            async with Server(hosts, front, upstream, elsewhere, guards, held=held):
                yield upstream
        finally:
            await elsewhere.close()
    finally:
        await upstream.close()
