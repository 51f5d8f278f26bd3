"""The HTTP server and its handlers, from the arguments of version 0.2.0."""

from collections.abc import Callable, Sequence
from typing import NamedTuple

from swarmd.api.access.containers import CallerContainers
from swarmd.api.access.gate import Gate
from swarmd.api.audit import Trace
from swarmd.api.cluster import Cluster
from swarmd.api.dispatch import RequestRouter
from swarmd.api.docker.swarm import SwarmHandlers
from swarmd.api.extensions.doctor import Doctor, Examination
from swarmd.api.message import Request, Response
from swarmd.api.proxy.remote_containers import RemoteContainers
from swarmd.api.proxy.upstream import Upstream
from swarmd.api.server import Guards, Server
from swarmd.api.socket_activation import Inherited
from swarmd.ca.crypto import X509Crypto
from swarmd.errors import BadRequestError
from swarmd.linux.clock import SystemClock
from swarmd.ports import Timestamp
from swarmd.store.view import View


class _Records(NamedTuple):
    view: Callable[[], View]
    now: Callable[[], Timestamp]


def init_doctor(self: Doctor, examination: Examination) -> None:
    """Use the real cryptography."""
    Doctor.__init__(self, examination, X509Crypto())


def init_server(
    self: Server,
    hosts: Sequence[str],
    front: RequestRouter,
    upstream: Upstream,
    elsewhere: RemoteContainers,
    held: Sequence[Inherited] = (),
) -> None:
    """Check and audit callers as a daemon does.  As in 0.2.0, root may copy a task's secrets."""
    swarm = elsewhere._swarm
    clock = SystemClock()
    records = _Records(swarm.view, clock.wall)
    trace = Trace(front, swarm.own_id, clock.monotonic)
    containers = CallerContainers(records, elsewhere, front, trace, X509Crypto())
    guards = Guards(trace, None, Gate(records, front, ()), containers)
    Server.__init__(self, hosts, front, upstream, elsewhere, guards, held=held)


def init_swarm_handlers(self: SwarmHandlers, cluster: Cluster) -> None:
    """Make handlers with which, as in 0.2.0, a recovery cannot change the swarm's settings."""

    async def refuse_update(_request: Request) -> Response:
        raise BadRequestError("`SwarmHandlers` was made without `update`")

    SwarmHandlers.__init__(self, cluster, refuse_update)
