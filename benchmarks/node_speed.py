"""What a change costs a node where 10,000 tasks serve.

    python -m benchmarks.node_speed [--services 100] [--tasks 100] [--nodes 100] [--containers 10]
                                    [--changes 20] [--pause 300]

All network loops of a daemon run, and write to network namespaces that end with the benchmark, so it
needs root.  The leader, the engine and the other nodes are stand-ins.  `--containers` is the number of
this node's containers in the networks.  No client connects, so no conntrack entry needs deleting.

The figures are medians of the process's CPU time, from a change until `--pause` milliseconds later.
"In loop" is the part in the event loop; the rest is in the threads that write to the kernel.  The bytes
are those of the longest text for nftables.  After a pause the CPU's caches are cold.  The periodic
comparisons and probes are switched off.
"""

import asyncio
import contextlib
import json
import resource
import statistics
import subprocess
import time
from collections import defaultdict
from collections.abc import AsyncGenerator, Awaitable, Collection, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any, cast

import uvloop

from benchmarks.peers import arguments
from swarmd.daemon.main import calm_collector
from swarmd.dataplane.dns.sockets import listen
from swarmd.dataplane.dns.upstreams import Upstreams
from swarmd.dataplane.loop import DataPlanes
from swarmd.dataplane.withdrawals import Withdrawn
from swarmd.ingress.virtual_ips.loop import GATHER_S
from swarmd.lib.repairs import Pace
from swarmd.linux.clock import SystemClock, SystemRandom
from swarmd.linux.firewall.nft_sockets import inside
from swarmd.linux.networking.kernel import LinuxKernel
from swarmd.model.ids import NetworkID, NodeID, ServiceID, TaskID
from swarmd.model.networking.dataplane import (
    Backend,
    Endpoint,
    PlaneNetwork,
    PlaneNode,
    PlanePort,
    ServiceNetwork,
)
from swarmd.model.networking.dataplane_delta import (
    BackendPart,
    EndpointPart,
    NetworkPart,
    NodePart,
    Part,
    PlaneChange,
    ServicePart,
)
from swarmd.model.spec import ServiceMode, ServiceSpec, TaskSpec
from swarmd.ports import EngineNetwork
from swarmd.wire.bridge import BRIDGE_OPTION
from swarmd.wire.packed import pack
from tests.beside import beside

APP = NetworkID("app")
INGRESS = NetworkID("ingress")
HERE = NodeID("n0")
#: the second byte of each network's addresses
_SUBNETS = {APP: 1, INGRESS: 2}
#: where the nodes' and the virtual addresses begin; tasks come before them
_NODES = 25_000
_VIPS = 60_000
_CLUSTERS = {
    "in an overlay network": (APP,),
    "published": (INGRESS,),
    "both, so that each task is two backends": (INGRESS, APP),
}
_NEVER_S = 86_400.0


def address(network_id: NetworkID, number: int) -> tuple[str]:
    """Each number has one in each network."""
    return (f"10.{_SUBNETS[network_id]}.{(number + 1) // 256}.{(number + 1) % 256}",)


class Cluster:
    """Services of equal size; in the ingress network, each publishes a port."""

    def __init__(self, options: SimpleNamespace, networks: Sequence[NetworkID]) -> None:
        self.services = options.services
        self.tasks = options.tasks
        self.nodes = options.nodes
        self.networks = networks
        self.all_tasks = self.services * self.tasks
        self.here = range(0, options.containers * self.nodes, self.nodes)

    def node_of(self, task: int) -> NodeID:
        """Where a task runs."""
        is_here = task in self.here or task == self.all_tasks + 2
        return HERE if is_here else NodeID(f"n{1 + task % (self.nodes - 1)}")

    def _service_of(self, task: int) -> ServiceID:
        return ServiceID(f"s{min(task // self.tasks, self.services)}")

    def parts(self) -> Iterator[Part]:
        """The whole data plane."""
        for i in self.networks:
            subnets = (f"10.{_SUBNETS[i]}.0.0/16",)
            network = PlaneNetwork(
                id=i,
                name=i,
                vni=4096 + _SUBNETS[i],
                subnets=subnets,
                endpoints=(),
                is_ingress=i == INGRESS,
            )
            yield NetworkPart(id=i, network=network)
        for number in range(self.nodes):
            yield from self.node(number)
        for service in range(self.services):
            yield from self.service(service, is_there=True)
        for task in range(self.all_tasks):
            yield from self.backends(task, is_there=True)
        for task in range(self.all_tasks + 2):  # two for `Rows.small_service`
            yield from self.endpoints(task, is_there=True)

    def node(self, number: int) -> Iterator[Part]:
        """A node joins."""
        node_id = NodeID(f"n{number}")
        path = f"172.16.{(number + 1) // 256}.{(number + 1) % 256}"
        yield NodePart(id=node_id, node=PlaneNode(id=node_id, data_path=path))
        for i in self.networks:
            own = Endpoint(addresses=address(i, _NODES + number), node_id=node_id)
            yield EndpointPart(network_id=i, node_id=node_id, endpoint=own)

    def service(self, number: int, *, is_there: bool) -> Iterator[Part]:
        """A service is created or removed."""
        port = PlanePort(protocol="tcp", published_port=10_000 + number, target_port=80)
        for i in self.networks:
            part = ServiceNetwork(network_id=i, virtual_ips=address(i, _VIPS + number))
            yield ServicePart(
                id=ServiceID(f"s{number}"),
                network_id=i,
                name=f"s{number}",
                part=part if is_there else None,
                ports=(port,) if INGRESS in self.networks else (),
            )

    def endpoints(self, number: int, *, is_there: bool) -> Iterator[Part]:
        """A task gets its addresses, or loses them."""
        task_id = TaskID(f"t{number}")
        node_id = self.node_of(number)
        for i in self.networks:
            one = Endpoint(addresses=address(i, number), node_id=node_id, task_id=task_id)
            yield EndpointPart(network_id=i, task_id=task_id, endpoint=one if is_there else None)

    def backends(self, number: int, *, is_there: bool) -> Iterator[Part]:
        """A task begins to serve, or ceases to."""
        task_id = TaskID(f"t{number}")
        node_id = self.node_of(number)
        service_id = self._service_of(number)
        for i in self.networks:
            own = address(i, number)
            names = (f"{service_id}.{number}",)
            one = Backend(addresses=own, node_id=node_id, task_id=task_id, names=names)
            yield BackendPart(
                service_id=service_id,
                network_id=i,
                task_id=task_id,
                backend=one if is_there else None,
            )

    def container(self, number: int, pid: int, *, is_serving: bool = True) -> SimpleNamespace:
        """What the agent knows of a task that runs here."""
        task = SimpleNamespace(
            id=f"t{number}",
            service_id=self._service_of(number),
            attachments=[
                SimpleNamespace(network_id=i, addresses=address(i, number)) for i in self.networks
            ],
        )
        return SimpleNamespace(
            task=task,
            spec=ServiceSpec(
                name="web", labels={}, task_template=TaskSpec(force_update=0), mode=ServiceMode()
            ),
            container_id=f"c{number}",
            pid=pid,
            is_serving=is_serving,
            is_unready=False,
        )


class Engine:
    """Creates the bridges of networks."""

    def __init__(self, kernel: LinuxKernel) -> None:
        self._kernel = kernel
        self._networks = list[EngineNetwork]()

    async def info(self) -> SimpleNamespace:
        """As `Engine.info`."""
        return SimpleNamespace(engine_version="28.5.2", has_nftables=False)

    async def list_networks(self, label: str) -> Sequence[EngineNetwork]:
        """As `Engine.list_networks`."""
        return [network for network in self._networks if label in network.labels]

    async def create_network(self, body: bytes) -> None:
        """As `Engine.create_network`."""
        asked = json.loads(body)
        name = asked["Name"]
        bridge = asked["Options"][BRIDGE_OPTION]
        own = f"addr add {asked['IPAM']['Config'][0]['Gateway']}/16 dev {bridge}"
        await self._kernel.ip([f"link add {bridge} up type bridge", own])
        self._networks.append(
            EngineNetwork(
                id=name,
                name=name,
                driver="bridge",
                labels=asked["Labels"],
                options=asked["Options"],
            )
        )


class Kernel(LinuxKernel):
    """Notes the longest text for nftables."""

    longest = 0

    async def nft(self, text: str, *, pid: int = 0) -> None:
        """As `Kernel.nft`."""
        self.longest = max(self.longest, len(text))
        await super().nft(text, pid=pid)

    async def nft_each(
        self, text: str, pids: Sequence[int], table: str = ""
    ) -> Mapping[int, Mapping[str, int]]:
        """As `Kernel.nft_each`."""
        self.longest = max(self.longest, len(text))
        return await super().nft_each(text, pids, table)

    async def output(self, *argv: str) -> str:
        """As `Kernel.output`, but the relay's process is not started."""
        return "" if "relay" in argv else await super().output(*argv)


class Node:
    """The network loops of a daemon, and the leader's stream to them."""

    def __init__(self) -> None:
        self.kernel = Kernel()
        self._containers: tuple[SimpleNamespace, ...] = ()
        self._changes: asyncio.Queue[bytes] = asyncio.Queue()
        ports: Any = SimpleNamespace(
            kernel=self.kernel,
            engine=Engine(self.kernel),
            clock=SystemClock(),
            random=SystemRandom(),
            resolver_sockets=listen,
            standby=None,
            idle_relay=None,
            proxy=SimpleNamespace(may_run=lambda: False, list_busy_addresses=None),
            probe=self._probe,
            tunnel_probe=self._probe,
            supervise=lambda _name, run: run(),
        )
        delivery: Any = SimpleNamespace(tell=None, is_behind_nat=lambda _: False)
        self.planes = DataPlanes(ports, cast("Any", self), HERE, Upstreams, delivery, lambda: None)

    async def _probe(self, *_: object) -> bool:
        return await asyncio.Event().wait()

    async def stream(self, *_: object) -> AsyncGenerator[bytes]:
        """As `ConnectionPool.stream`."""
        while True:
            yield await self._changes.get()

    def send(self, *parts: Part, **more: Any) -> Awaitable[None]:
        """Pack a change of the leader; it arrives when the result is awaited."""
        return self._changes.put(pack(PlaneChange(parts=parts, **more)))

    async def run(self, *more: SimpleNamespace) -> None:
        """The agent reports the containers of `start`, and these."""
        self.planes.on_local(cast("Any", (*self._containers, *more)))

    async def start(self, cluster: Cluster, pids: Collection[int]) -> None:
        """Returns when all is written."""
        await self.kernel.ip(
            ["link set lo up", "link add eth0 up type bridge", "addr add 172.16.0.1/16 dev eth0"]
        )
        self.planes.on_session("leader", cast("Any", SimpleNamespace(session_id="1")))
        self._containers = tuple(map(cluster.container, cluster.here, pids, strict=False))
        await self.run()
        await self.send(*cluster.parts(), is_complete=True, node_id=HERE)
        while await _cpu_ms(asyncio.sleep(0), 2.5) > 1:
            pass
        if self.planes.warnings:
            raise SystemExit("\n".join(self.planes.warnings))


def _cpu_s() -> float:
    """With that of `nft`, which runs as a process where many ports are published."""
    children = resource.getrusage(resource.RUSAGE_CHILDREN)
    return time.process_time() + children.ru_utime + children.ru_stime


async def _cpu_ms(change: Awaitable[object], pause_s: float) -> float:
    began = _cpu_s()
    await change
    await asyncio.sleep(pause_s)
    return (_cpu_s() - began) * 1e3


class Rows:
    """Sends changes to a node, and notes their CPU time and their longest text for nftables."""

    def __init__(self, node: Node, cluster: Cluster, pause_s: float) -> None:
        self._node = node
        self._cluster = cluster
        self._pause_s = pause_s
        self.ms = defaultdict[str, list[float]](list)
        #: the part of it in the loop's thread
        self.loop_ms = defaultdict[str, list[float]](list)
        self.longest = defaultdict[str, int](int)

    async def _row(
        self, what: str, change: Awaitable[object], *, is_gathered: bool = False
    ) -> None:
        self._node.kernel.longest = 0
        began = time.thread_time()
        self.ms[what].append(await _cpu_ms(change, self._pause_s + GATHER_S * is_gathered))
        self.loop_ms[what].append((time.thread_time() - began) * 1e3)
        self.longest[what] = max(self.longest[what], self._node.kernel.longest)

    async def replace(self, task: int, *, is_crash: bool) -> None:
        """A task of another node ends, and starts again."""
        row = self._row
        send = self._node.send
        cluster = self._cluster
        peer: Any = SimpleNamespace(node_id=cluster.node_of(task))
        withdrawal = pack(Withdrawn(task_ids=(TaskID(f"t{task}"),)))
        withdraw = partial(self._node.planes.withdrawn, peer, withdrawal)
        backends = partial(cluster.backends, task)
        endpoints = partial(cluster.endpoints, task)
        if is_crash:
            await row("crash: its node withdraws the task", withdraw())
            gone = send(*backends(is_there=False), *endpoints(is_there=False))
            await row("crash: the leader removes it", gone)
        else:
            await row("stop: the task ceases to serve", send(*backends(is_there=False)))
            await row("stop: its node withdraws it", withdraw())
            await row("stop: it loses its addresses", send(*endpoints(is_there=False)))
        await row("start: a task gets its addresses", send(*endpoints(is_there=True)))
        await row("start: it begins to serve", send(*backends(is_there=True)), is_gathered=True)

    async def small_service(self) -> None:
        """One more service is created, has up to two tasks, and is removed."""
        row = self._row
        send = self._node.send
        cluster = self._cluster
        service = partial(cluster.service, cluster.services)
        number = cluster.all_tasks
        first, second = (partial(cluster.backends, number + n) for n in (0, 1))
        await row("service: it is created", send(*service(is_there=True)), is_gathered=True)
        await row("service: its first task serves", send(*first(is_there=True)))
        await row("service: its second serves", send(*second(is_there=True)), is_gathered=True)
        await row("service: its second stops", send(*second(is_there=False)))
        await row("service: its last task stops", send(*first(is_there=False)))
        await row("service: it is removed", send(*service(is_there=False)), is_gathered=True)

    async def join(self, number: int) -> None:
        """One more node joins."""
        await self._row("a node joins", self._node.send(*self._cluster.node(number)))

    async def local_task(self) -> None:
        """One more container runs on this node, and ends before it serves."""
        row = self._row
        node = self._node
        number = self._cluster.all_tasks + 2
        endpoints = partial(self._cluster.endpoints, number)
        await row("here: a task gets its addresses", node.send(*endpoints(is_there=True)))
        with namespace() as pid:
            container = self._cluster.container(number, pid, is_serving=False)
            await row("here: its container gets its table", node.run(container), is_gathered=True)
            await _cpu_ms(asyncio.sleep(0), GATHER_S)
            await row("here: its container ends", node.run())
        await _cpu_ms(asyncio.sleep(0), GATHER_S)
        await row("here: it loses its addresses", node.send(*endpoints(is_there=False)))


async def measure(cluster: Cluster, pids: Collection[int], changes: int, pause_s: float) -> Rows:
    """Each kind of change, several times."""
    node = Node()
    rows = Rows(node, cluster, pause_s)
    async with beside(node.planes.run()):
        await node.start(cluster, pids)
        others = [task for task in range(cluster.all_tasks) if cluster.node_of(task) != HERE]
        for change, task in enumerate(Random(0).sample(others, changes)):
            await rows.replace(task, is_crash=bool(change % 2))
        for _ in range(changes // 2):
            await rows.small_service()
        for _ in range(changes // 4):
            await rows.local_task()
        for number in range(changes):
            await rows.join(cluster.nodes + number)
    return rows


@contextlib.contextmanager
def namespace() -> Iterator[int]:
    """The pid of a process in a new network namespace."""
    argv = ["unshare", "--net", "sh", "-c", "echo ready; read end"]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        if not (process.stdout and process.stdout.readline()):
            raise SystemExit("could not create a network namespace: run this as root")
        yield process.pid


@contextlib.contextmanager
def host() -> Iterator[None]:
    """Move this thread, and those that it starts, into a new network namespace."""
    with namespace() as pid, Path(f"/proc/{pid}/ns/net").open("rb") as file, inside(file.fileno()):
        yield


def main() -> None:
    """Run and print."""
    options: Any = arguments(
        __doc__, services=100, tasks=100, nodes=100, containers=10, changes=20, pause=300
    )
    calm_collector()
    setattr(Pace, "pause_after", lambda *_: _NEVER_S)  # noqa: B010 - a method
    for title, networks in _CLUSTERS.items():
        with host(), contextlib.ExitStack() as stack:
            pids = [stack.enter_context(namespace()) for _ in range(options.containers)]
            cluster = Cluster(options, networks)
            rows = uvloop.run(measure(cluster, pids, options.changes, options.pause / 1e3))
        print(f"{title:41}  ms in loop    bytes", flush=True)
        for what, ms in rows.ms.items():
            whole, in_loop = map(statistics.median, (ms, rows.loop_ms[what]))
            print(f"  {what:36} {whole:7.1f} {in_loop:7.1f} {rows.longest[what]:8}")


if __name__ == "__main__":
    main()
