"""Measures what this node and its tasks use, and collects all nodes' figures on a manager.

`Sampler` runs on every node, and reads the counters of CPU, memory, disk and traffic.  `Collector`
asks the samplers of all nodes for their results.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Mapping, Sequence

import msgspec

from swarmd.agent.presence import LocalContainer
from swarmd.errors import EngineError, UnavailableError
from swarmd.ingress.virtual_ips.counters import ContainerCounts
from swarmd.model.ids import NodeID, ServiceID
from swarmd.model.node import Node
from swarmd.model.usage import Current, Series, Usage
from swarmd.peers import methods
from swarmd.peers.fan_out import for_ready_nodes
from swarmd.peers.identity import Identity
from swarmd.peers.pool import ConnectionPool
from swarmd.ports import DiskSpace, Meters, Peer, Seconds
from swarmd.ports.bundle import Ports
from swarmd.ports.engine import EngineInfo
from swarmd.ports.traffic import Tally
from swarmd.store.view import View
from swarmd.usage.recorder import Recorder, Sample, TaskReading
from swarmd.wire.packed import pack, unpack

CollectUsage = Callable[[View], Awaitable[Usage]]


#: The interval between samples.
SAMPLE_S: Seconds = 5.0
#: The longest wait for one node.
ANSWER_S: Seconds = 2.0
#: The longest wait for all nodes.
COLLECT_S: Seconds = 15.0


class Sampler:
    """The loop that feeds this node's `Recorder`."""

    def __init__(
        self,
        ports: Ports,
        connections: Callable[[], Awaitable[Mapping[ServiceID, int]]],
        counts: ContainerCounts,
        requests: Callable[[], Awaitable[Mapping[ServiceID, int]]],
        read_answers: Callable[[], Awaitable[Mapping[str, Tally]]] | None = None,
        get_oom_kills: Callable[[], Mapping[ServiceID, int]] = dict,
    ) -> None:
        self._ports = ports
        self._connections = connections
        self._counts = counts
        self._requests = requests
        self._read_answers = read_answers
        self._get_oom_kills = get_oom_kills
        self.recorder = Recorder()
        self._running: Sequence[LocalContainer] = ()
        self._disk = DiskSpace()

    def on_local(self, containers: Sequence[LocalContainer]) -> None:
        """Store which of this node's task containers are running, given the list of all."""
        self._running = [container for container in containers if container.pid]

    async def run(self) -> None:
        """Sample until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._watch_disk())
            while True:
                await self.sample()
                await asyncio.sleep(SAMPLE_S)

    async def sample(self) -> None:
        """Read and record all counters once."""
        connections: Mapping[ServiceID, int] = {}
        vip_connections: Mapping[ServiceID, int] = {}
        packets: Mapping[ServiceID, int] = {}
        # These counters come from nftables.  The routing mesh already reports nftables errors.
        with contextlib.suppress(OSError):
            connections = await self._connections()
            vip_connections = await self._counts.connections()
            packets = await self._counts.packets()
        requests = self.recorder.sample.requests if self.recorder.sample else {}
        answers = self.recorder.sample.answers if self.recorder.sample else {}
        with contextlib.suppress(OSError):
            requests = await self._requests()
            if requests and self._read_answers:
                answers = await self._read_answers()
        meters = self._ports.meters
        readings = meters.containers(
            {container.container_id: container.pid for container in self._running}
        )
        tasks = {
            container.task.id: TaskReading(
                service_id=container.task.service_id,
                service_name=container.spec.name,
                name=container.task.short_name(container.spec.name),
                reading=readings[container.container_id],
            )
            for container in self._running
            if container.container_id in readings
        }
        at = self._ports.clock.monotonic()
        host = meters.host()
        self.recorder.record(
            Sample(
                at=at,
                host=host,
                disk=self._disk,
                tasks=tasks,
                connections=connections,
                vip_connections=vip_connections,
                packets=packets,
                requests=requests,
                answers=answers,
                oom_kills=dict(self._get_oom_kills()),
            )
        )

    async def _watch_disk(self) -> None:
        """Measure the disk until cancelled.

        This runs apart from the samples, which must go on while the engine or its disk hangs.
        """
        info = None
        while True:
            try:
                info = info or await self._ports.engine.info()
                self._disk = await measure_engine_disk(self._ports.meters, info)
            except EngineError, OSError:
                info = None
                self._disk = DiskSpace()
            await asyncio.sleep(SAMPLE_S)

    async def answer(self, _peer: Peer, payload: bytes) -> bytes:
        """Answer a manager with `report`."""
        return self.report(payload)

    def report(self, service_id: bytes) -> bytes:
        """Return a service's packed `Series`, or `Current` for an empty id.

        Raises UnavailableError.
        """
        if service_id:
            return pack(self.recorder.series(ServiceID(service_id.decode("ascii", "replace"))))
        if self.recorder.current is None:
            raise UnavailableError("the node has just started measuring")
        return pack(self.recorder.current)


class Collector:
    """Asks all nodes for their usage.  Nodes that do not answer are left out."""

    def __init__(
        self, identity: Callable[[], Identity], peers: ConnectionPool, own: Sampler
    ) -> None:
        self._identity = identity
        self._peers = peers
        self._own = own
        self._current: Mapping[NodeID, Current] = {}
        self._fresh_until: Seconds = float("-inf")
        self._collecting = asyncio.Lock()

    async def current(self, view: View) -> Mapping[NodeID, Current]:
        """Return the latest sample of each node.

        The result is cached for half of `SAMPLE_S`, so that callers share one collection.
        """
        now = asyncio.get_running_loop().time
        async with self._collecting:
            if now() >= self._fresh_until:
                usage_by_node: dict[NodeID, Current] = {}

                def keep(node_id: NodeID, reported: Current) -> None:
                    # A faulty node could fill the cache with services that do not exist.
                    existing_services = {
                        service_id: load
                        for service_id, load in reported.services.items()
                        if view.service(service_id)
                    }
                    usage_by_node[node_id] = msgspec.structs.replace(
                        reported, services=existing_services
                    )

                await self._collect(view, b"", Current, keep)
                self._current = usage_by_node
                self._fresh_until = now() + SAMPLE_S / 2
        return self._current

    async def series(self, view: View, service_id: ServiceID) -> tuple[Series, set[NodeID]]:
        """Return a service's load summed over the nodes, and the nodes that answered."""
        total = Series()
        answered = set()

        def add(node_id: NodeID, series: Series) -> None:
            nonlocal total
            total = total.plus(series)
            answered.add(node_id)

        await self._collect(view, service_id.encode(), Series, add)
        return total, answered

    async def _collect[T](
        self, view: View, question: bytes, type_: type[T], take: Callable[[NodeID, T], None]
    ) -> None:
        async def ask(node: Node) -> None:
            take(node.id, unpack(await self._ask(node, question), type_))

        await for_ready_nodes(view, ask, each_s=ANSWER_S, all_s=COLLECT_S)

    async def _ask(self, node: Node, question: bytes) -> bytes:
        own = self._identity()
        if node.id == own.node_id:
            return self._own.report(question)
        link = await self._peers.to_node(node, own.advertise_address)
        return await link.call(methods.USAGE, question, timeout_s=None)


async def measure_engine_disk(meters: Meters, info: EngineInfo) -> DiskSpace:
    """Return the space of the engine's disk, or of the images' disk if that is fuller.

    Raises OSError.
    """
    spaces = [await meters.disk(info.root_dir)]
    if info.image_dir != info.root_dir:
        with contextlib.suppress(FileNotFoundError):  # containerd has another mount namespace
            spaces.append(await meters.disk(info.image_dir))
    return max(spaces, key=lambda space: space.used_bytes / (space.total_bytes or 1))
