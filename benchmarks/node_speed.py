"""What a change costs a node where 10,000 tasks serve: one task of them goes.

    python -m benchmarks.node_speed [--services 100] [--tasks 100] [--nodes 100] [--pause 300]

CPU milliseconds (medians) of the parts of the daemon, one by one, and how much nftables is told.  The
tables are written into network namespaces that end with the benchmark, so it needs root.

`--pause` is the milliseconds between changes.  After a pause the CPU's caches are cold; 0 measures a burst.
"""

import asyncio
import statistics
import subprocess
import time
from collections.abc import Callable, Iterator
from typing import ParamSpec, TypeVar

from msgspec.structs import replace

from benchmarks.peers import arguments
from swarmd.daemon.main import calm_collector
from swarmd.daemon.serving import Serving
from swarmd.dns.server import Resolver
from swarmd.ingress.routes import moved_work
from swarmd.ingress.rules import HostRules
from swarmd.ingress.vips import VipLoop
from swarmd.model.dataplane import (
    Backend,
    Endpoint,
    LocalTask,
    PlaneNetwork,
    PlaneNode,
    PlanePort,
    ServiceNetwork,
)
from swarmd.model.ids import NetworkID, NodeID, ServiceID, TaskID
from swarmd.model.planeparts import (
    BackendPart,
    EndpointPart,
    NetworkPart,
    NodePart,
    Part,
    PlaneChange,
    PlaneMirror,
    ServicePart,
)
from swarmd.net.kernel import LinuxKernel
from swarmd.net.table_writer import TableWriter
from swarmd.overlay.entries import moved
from tests.beside import beside

P, T = ParamSpec("P"), TypeVar("T")

CHANGES = 15
NET, HERE = NetworkID("net"), NodeID("n0")


def address(number: int) -> str:
    """Each number has one."""
    return f"10.{number >> 16 & 255}.{number >> 8 & 255}.{number & 255}"


def parts(services: int, tasks: int, nodes: int) -> Iterator[Part]:
    """One network with everything in it."""
    for number in range(nodes):
        node_id = NodeID(f"n{number}")
        yield NodePart(id=node_id, node=PlaneNode(id=node_id, data_path=address(1 << 20 | number)))
    network = PlaneNetwork(id=NET, name="net", vni=4097, subnets=("10.0.0.0/12",), endpoints=())
    yield NetworkPart(id=NET, network=network)
    for number in range(nodes):
        own = Endpoint(addresses=(address(1 << 18 | number),), node_id=NodeID(f"n{number}"))
        yield EndpointPart(network_id=NET, node_id=own.node_id, endpoint=own)
    for service in range(services):
        shown = ServiceNetwork(network_id=NET, virtual_ips=(address(1 << 19 | service),))
        name = f"s{service}"
        yield ServicePart(id=ServiceID(name), network_id=NET, name=name, part=shown)
        for number in range(service * tasks, (service + 1) * tasks):
            yield from task_parts(number, service, nodes, is_there=True)


def task_parts(number: int, service: int, nodes: int, *, is_there: bool) -> Iterator[Part]:
    """A task that comes or goes."""
    task_id, node_id, own = TaskID(f"t{number}"), NodeID(f"n{number % nodes}"), (address(number),)
    endpoint = Endpoint(addresses=own, node_id=node_id, task_id=task_id)
    backend = Backend(addresses=own, node_id=node_id, task_id=task_id, names=(f"s.{number}",))
    yield EndpointPart(network_id=NET, task_id=task_id, endpoint=endpoint if is_there else None)
    yield BackendPart(
        service_id=ServiceID(f"s{service}"),
        network_id=NET,
        task_id=task_id,
        backend=backend if is_there else None,
    )


class CountingKernel(LinuxKernel):
    """Counts what nftables are told."""

    def __init__(self) -> None:
        super().__init__()
        self.told_bytes = 0

    async def nft(self, text: str, *, pid: int = 0) -> None:
        """As `Kernel.nft`."""
        self.told_bytes += len(text)
        await super().nft(text, pid=pid)


class Row:
    """What one part took, change by change."""

    def __init__(self, what: str) -> None:
        self._what, self._taken = what, list[float]()

    def of(self, work: Callable[P, T], *args: P.args, **more: P.kwargs) -> T:
        """Measure one change."""
        began = time.process_time()
        done = work(*args, **more)
        self.took(began)
        return done

    def took(self, began: float) -> None:
        """One change has been carried out."""
        self._taken.append((time.process_time() - began) * 1e3)

    def print(self, note: str = "") -> None:
        """The row."""
        print(f"{self._what:48} {statistics.median(self._taken):8.2f} {note}", flush=True)


async def measure(services: int, tasks: int, nodes: int, pid: int, pause_s: float) -> None:
    """Run and print."""
    mirror, serving, kernel = PlaneMirror(), Serving(HERE), CountingKernel()
    vips = VipLoop(kernel)
    resolver = Resolver(vips.written)
    plane = mirror.take(
        PlaneChange(parts=tuple(parts(services, tasks, nodes)), is_complete=True, node_id=HERE)
    )
    assert plane is not None
    asking = LocalTask(
        task_id=TaskID("t0"),
        service_id=ServiceID("s0"),
        container_id="c",
        pid=pid,
        addresses={NET: (address(0),)},
    )
    whats = (
        "the leader's change is taken",
        "what is gone is taken out",
        "names",
        "lines of forwarding entries, for two processes",
    )
    rows = [Row(what) for what in whats]
    table = Row("the table of one container")
    sizes: list[int] = []
    async with beside(vips.run()):
        vips.follow_tasks([asking])
        vips.follow(plane)
        await vips.settled()
        for change in range(CHANGES):
            await asyncio.sleep(pause_s)
            number = tasks * change + 7
            gone = PlaneChange(parts=tuple(task_parts(number, change, nodes, is_there=False)))
            told = rows[0].of(mirror.take, gone)
            assert told is not None
            began = time.process_time()
            serving.take(told)
            newest = serving.plane()
            rows[1].took(began)
            assert newest is not None
            rows[2].of(resolver.follow, newest)
            rows[3].of(moved, plane, newest)
            plane = newest
            kernel.told_bytes = 0
            began = time.process_time()
            vips.follow(newest)
            await vips.settled()
            table.took(began)
            sizes.append(kernel.told_bytes)
    for row in rows:
        row.print()
    table.print(f"{statistics.median(sizes) / 1024:.1f} KiB for nftables")


async def measure_published(
    services: int, tasks: int, nodes: int, pid: int, pause_s: float
) -> None:
    """The same network as the ingress network, with a published port for each service."""
    mirror, rules, kernel = PlaneMirror(), HostRules(), CountingKernel()
    writer = TableWriter(kernel, pid=pid)
    whole = tuple(map(published, parts(services, tasks, nodes)))
    plane = mirror.take(PlaneChange(parts=whole, is_complete=True, node_id=HERE))
    assert plane is not None
    await writer.write(rules.of(plane))
    row = Row("published: the host's tables, lines of routes")
    for change in range(CHANGES):
        await asyncio.sleep(pause_s)
        gone = task_parts(tasks * change + 7, change, nodes, is_there=False)
        newest = mirror.take(PlaneChange(parts=tuple(gone)))
        assert newest is not None
        kernel.told_bytes, began = 0, time.process_time()
        moved_work(plane, newest)
        await writer.write(rules.of(newest))
        row.took(began)
        plane = newest
    row.print(f"{kernel.told_bytes / 1024:.1f} KiB for nftables")


def published(part: Part) -> Part:
    """A part as it is in the ingress network."""
    if isinstance(part, NetworkPart) and part.network:
        return replace(part, network=replace(part.network, is_ingress=True))
    if isinstance(part, ServicePart):
        port = PlanePort(protocol="tcp", published_port=10_000 + int(part.id[1:]), target_port=80)
        return replace(part, ports=(port,))
    return part


def main() -> None:
    """In a namespace of its own."""
    options = arguments(__doc__, services=100, tasks=100, nodes=100, pause=300)
    calm_collector()
    for run in (measure, measure_published):
        argv = ["unshare", "--net", "sh", "-c", "echo ready; read end"]
        with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as inside:
            if not (inside.stdout and inside.stdout.readline()):
                raise SystemExit("could not create a network namespace: run this as root")
            asyncio.run(
                run(options.services, options.tasks, options.nodes, inside.pid, options.pause / 1e3)
            )


if __name__ == "__main__":
    main()
