"""The helpers of `test_server` that other tests use too."""

import asyncio
import socket
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager

import dns.asyncquery
import dns.message
import dns.rcode
import dns.rrset

from swarmd.dataplane.dns.forward import Forward, forward
from swarmd.dataplane.dns.server import Resolver
from swarmd.model.ids import NetworkID, NodeID, ServiceID, TaskID
from swarmd.model.networking.dataplane import (
    NO_TASK,
    DataPlane,
    Endpoint,
    PlaneNetwork,
    PlaneService,
    ServiceNetwork,
)

NODE = NodeID("node1")
TASK = TaskID("task1")
NETWORK = NetworkID("net1")
SERVER = "127.0.53.1"
ASKER = "127.0.53.9"


def loopback_plane(server: str = SERVER) -> DataPlane:
    endpoints = (
        Endpoint(addresses=(server,), node_id=NODE, task_id=NO_TASK),
        Endpoint(addresses=(ASKER,), node_id=NODE, task_id=TASK),
    )
    network = PlaneNetwork(
        id=NETWORK, name="net", vni=4097, subnets=("127.0.53.0/24",), endpoints=endpoints
    )
    service = PlaneService(
        id=ServiceID("s"),
        name="web",
        networks=(ServiceNetwork(network_id=NETWORK, virtual_ips=("10.0.0.200",)),),
    )
    return DataPlane(node_id=NODE, networks=(network,), services=(service,))


def free_port() -> int:
    with socket.socket() as probe:
        probe.bind((SERVER, 0))
        return int(probe.getsockname()[1])


@asynccontextmanager
async def running(
    written: Callable[[TaskID], Awaitable[None]],
    port: int,
    forward: Forward = forward,
    servers: Sequence[str] = (),
) -> AsyncIterator[Resolver]:
    resolver = Resolver(written, port=port, forward=forward, servers=lambda: servers)
    async with asyncio.timeout(20), asyncio.TaskGroup() as group:
        task = group.create_task(resolver.run())
        yield resolver
        task.cancel()


async def at_once(_: TaskID) -> None:
    return


async def ask(
    port: int, name: str, *, tcp: bool = False, source: str = ASKER, kind: str = "A"
) -> dns.message.Message:
    query = dns.message.make_query(name, kind)
    how = dns.asyncquery.tcp if tcp else dns.asyncquery.udp
    while True:
        try:
            return await how(query, SERVER, timeout=5, port=port, source=source)
        except ConnectionRefusedError:  # not yet bound
            await asyncio.sleep(0)
