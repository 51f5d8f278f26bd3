"""30,000 nodes and 250,000 tasks in the simulator: what each phase costs the managers.

    python -m benchmarks.largest_swarm [--nodes 30000] [--services 250] [--tasks 1000] [--published 100]
        [--planes 30000]

Three managers run the whole daemon, with Raft, store and sessions.  The workers are the agents of
`benchmarks.agents`: they join, send heartbeats, follow their assignments and report.  They have no
engine, gossip or open port.  The first `--planes` of them receive their data plane, without applying it;
that takes most of the run's time.  Virtual time waits for the processor, so a phase whose CPU time exceeds
its virtual time would overload a real leader.

The first workers run `--published` services with a port each.  So each manager, as a node, also writes
entries and rules for every worker that joins.  `benchmarks.largest` measures single decisions at this size.
"""

import asyncio
import contextlib
import contextvars
import gc
import json
import resource
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from functools import partial
from ipaddress import IPv4Address
from typing import Any

from benchmarks.agents import Agent, joining_ports
from benchmarks.peers import arguments, sleeper
from swarmd.ca.tokens import join_token
from swarmd.daemon.daemon import Daemon
from swarmd.daemon.lifecycle.join import Joining, join
from swarmd.daemon.main import calm_collector
from swarmd.dispatcher.feed.plane_log import PlaneLog
from swarmd.dispatcher.wakeups import PAUSE_S
from swarmd.errors import SwarmError
from swarmd.lib.repairs import Pace
from swarmd.model.cluster import ClusterSpec
from swarmd.model.ids import NetworkID
from swarmd.model.node import Availability, NodeState
from swarmd.model.task import TaskState
from swarmd.ports import Address
from swarmd.sim.fakes import kernel
from swarmd.sim.fakes.chance import SimClock, SimRandom
from swarmd.sim.fakes.crypto import SimCrypto
from swarmd.sim.fakes.net import SimNetwork
from swarmd.sim.host import Host, Process
from swarmd.sim.loop import SimLoop
from swarmd.sim.workloads.client import Client
from swarmd.sim.world import Machine, World
from swarmd.store.view import View
from swarmd.wire.swarm import InitRequest, JoinRequest

MANAGERS = 3
#: Joins at once; the port admits 256 peers without a certificate.
JOINING = 200
#: Virtual seconds of a join.  Without them, all joins would fall into one round of the leader's messages.
JOIN_S = 1.0
#: Virtual seconds: of a quiet phase, and the longest of any other.
QUIET_S = 60.0
LONGEST_S = 300.0
#: For each node: a comparison of 30,000 takes a second.
COMPARISON_PAUSE_S = 50 / 30_000
#: Of each published service.
REPLICAS = 3
#: Agents look for a new leader within this time.
RETRY_S = 2.0
_FIRST_WORKER = IPv4Address("172.16.0.1")
#: The host whose code runs; empty for agents and clients.
_HOST = contextvars.ContextVar("host", default="")


class TimedLoop(SimLoop):
    """Adds up the CPU time of each manager's callbacks."""

    def __init__(self) -> None:
        super().__init__(seed=0)
        self.spent_s: Counter[str] = Counter()
        self.longest_s = 0.0
        #: all hosts share one garbage collector, so it is counted apart
        self.longest_collection_s = self._collected_s = self._collecting_since = 0.0
        gc.callbacks.append(self._on_collection)

    def _on_collection(self, phase: str, _info: object) -> None:
        now = time.thread_time()
        if phase == "stop":
            self._collected_s += now - self._collecting_since
            self.longest_collection_s = max(self.longest_collection_s, now - self._collecting_since)
        self._collecting_since = now

    def call_soon(self, callback: Any, *args: Any, context: Any = None) -> asyncio.Handle:  # type: ignore[override]  # whatever it is given
        """As `AbstractEventLoop.call_soon`, by which every task takes its steps."""
        if (context or contextvars.copy_context()).get(_HOST):
            callback = partial(self._timed, callback)
        return super().call_soon(callback, *args, context=context)

    def _timed(self, callback: Callable[..., object], *args: object) -> None:
        began = time.thread_time() - self._collected_s
        callback(*args)
        took = time.thread_time() - self._collected_s - began
        self.spent_s[_HOST.get()] += took  # type: ignore[assignment]  # Counter is typed for int
        self.longest_s = max(self.longest_s, took)


class TimedWorld(World):
    """Its managers' tasks know their host."""

    def begin(self, machine: Machine) -> Daemon:
        """As `World.begin`."""
        daemon = super().begin(machine)
        process = machine.host.process
        assert process is not None
        context = contextvars.Context()
        spawn = process.spawn
        context.run(_HOST.set, machine.name)
        process.spawn = lambda work: context.copy().run(spawn, work)  # type: ignore[method-assign]  # for this process alone
        return daemon

    def probe_from(self, host: Host) -> Callable[[str], Awaitable[bool]]:  # noqa: ARG002  the same for all
        """Every node answers, although the workers have no overlay."""
        return lambda _address: asyncio.sleep(0.001, result=True)


class Swarm:
    """The managers, the agents, and the phases that are measured."""

    def __init__(self, loop: TimedLoop, planes: int) -> None:
        self._loop = loop
        self._planes = planes
        self._world = TimedWorld(loop, 0, MANAGERS)
        self._world.fabric.trace = lambda *_: None  # it would hash every message
        self._client = Client(self._world)
        self._hosts = {machine.host.address: machine.host for machine in self._world.machines}
        for host in self._hosts.values():
            host.world_host = self._hosts.__getitem__
        self._agents: list[Agent] = []
        self._processes: list[Process] = []
        self._arrived = self._lost = 0
        #: of the data plane that the workers have when they lose their leader
        self._shards: tuple[int, ...] = ()

    async def run(self, nodes: int, services: int, tasks: int, published: int) -> None:
        """Run all phases, and print a row for each."""
        token = await self._form()
        await self._join_each(iter(range(REPLICAS)), token)
        for number in range(published):
            ports = {"Ports": [{"TargetPort": 80}]}
            await self._create(f"published{number}", REPLICAS, EndpointSpec=ports)
        await self._until_running(published * REPLICAS)
        self._arrived = 0
        async with self._phase(f"{nodes} nodes join"):
            numbers = iter(range(REPLICAS, nodes))
            async with asyncio.TaskGroup() as group:
                for _ in range(JOINING):
                    group.create_task(self._join_each(numbers, token))
            await asyncio.sleep(2 * PAUSE_S * nodes)  # until all know of the last
        async with self._phase("nothing happens"):
            await asyncio.sleep(QUIET_S)
        async with self._phase(f"{services * tasks} tasks are placed and run"):
            for number in range(services):
                await self._create(f"s{number}", tasks)
            await self._until_running(services * tasks)
        async with self._phase("nothing happens"):
            await asyncio.sleep(QUIET_S)
        async with self._phase("one more task is placed and runs"):
            await self._create("single", 1)
            await self._until(lambda: self._arrived > services * tasks)
        self._shards = self._plane_shards()
        async with self._phase("the leader dies, and all sessions move"):
            self._world.kill(self._leader())
            await self._until(lambda: self._lost >= nodes)
            await self._until(lambda: all(agent.has_plane.is_set() for agent in self._agents))
        async with self._phase("nothing happens"):
            await asyncio.sleep(QUIET_S)
        self._end()
        await asyncio.sleep(2)  # let what was cancelled unwind

    @contextlib.asynccontextmanager
    async def _phase(self, what: str) -> AsyncIterator[None]:
        loop = self._loop
        loop.spent_s.clear()
        loop.longest_s = 0.0
        loop.longest_collection_s = 0.0
        began = loop.now
        for agent in self._agents:
            agent.plane_bytes = 0
        yield
        sent = sum(agent.plane_bytes for agent in self._agents) / 2**20
        first, second, *_ = (*sorted(loop.spent_s.values(), reverse=True), 0, 0)
        resident = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss // 1024
        figures = f"{loop.now - began:9.1f} {first:9.1f} {second:9.1f} {loop.longest_s:9.2f}"
        print(
            f"{what:44} {figures} {loop.longest_collection_s:9.2f} {sent:9.0f} {resident:9}",
            flush=True,
        )

    async def _form(self) -> str:
        """Start the managers, which take no tasks; returns the workers' token."""
        world = self._world
        drained = Availability.DRAIN
        for machine in world.machines:
            world.start(machine)
        await self._until(lambda: all(machine.is_up for machine in world.machines))
        first, *others = (machine.daemon for machine in world.machines if machine.daemon)
        spec = ClusterSpec(name="default", labels={})
        await self._on(0, first.init(InitRequest(spec=spec, availability=drained)))
        cluster = first.view().cluster
        assert cluster is not None
        token = partial(join_token, cluster.root_certificate)
        request = JoinRequest(
            remote_addrs=(self._door(),),
            join_token=token(cluster.join_secrets.manager),
            availability=drained,
        )
        for position, daemon in enumerate(others, 1):
            await self._on(position, daemon.join(request))
        return token(cluster.join_secrets.worker)

    async def _on(self, position: int, work: object) -> None:
        process = self._world.machines[position].host.process
        assert process is not None
        await process.spawn(work)

    def _leader(self) -> Machine:
        """Raises LookupError during an election."""
        for machine in self._world.live():
            if machine.manager and machine.manager.is_leader():
                return machine
        raise LookupError("no manager leads")

    def _view(self) -> View:
        daemon = self._leader().daemon
        assert daemon is not None
        return daemon.view()

    def _door(self) -> Address:
        return Address(f"{self._leader().host.address}:2377")

    async def _join_each(self, numbers: Iterator[int], token: str) -> None:
        for number in numbers:
            address = str(_FIRST_WORKER + number)
            host = self._hosts[address] = Host(f"w{number}", address, SimClock(self._loop))
            host.world_host = self._hosts.__getitem__
            self._processes.append(process := Process(host))
            random = SimRandom(host.name)
            network = SimNetwork(self._world.fabric, process)
            ports = joining_ports(host.clock, random, SimCrypto(random.token), network)
            own = Address(f"{address}:2377")
            joining = Joining(
                remote_addresses=(self._door(),),
                token=token,
                listen_address=own,
                advertise_address=own,
            )
            agent = Agent(await join(joining, ports), number, self._came, ports)
            self._agents.append(agent)
            process.spawn(self._keep(agent, wants_plane=number < self._planes))
            await agent.has_plane.wait()
            await asyncio.sleep(self._world.chance.uniform(0, 2 * JOIN_S))

    async def _keep(self, agent: Agent, *, wants_plane: bool) -> None:
        while True:
            try:
                await agent.run(self._door(), self._shards, wants_plane=wants_plane)
            except* SwarmError, OSError, LookupError:
                self._lost += agent.has_session.is_set()
                agent.has_session.clear()
                agent.has_plane.clear()
            await asyncio.sleep(self._world.chance.uniform(0, RETRY_S))

    def _plane_shards(self) -> tuple[int, ...]:
        """All workers have the ingress network alone, so one data plane stands for all."""
        view = self._view()
        log = PlaneLog()
        list(log.learn(view))
        wholes = [log.whole(view, place) for place in (NetworkID(""), *view.networks())]
        while any(whole.fill() for whole in wholes):
            pass
        return tuple(name for whole in wholes for name, _ in whole.shards)

    def _came(self, _service_id: str) -> None:
        self._arrived += 1

    async def _create(self, name: str, replicas: int, **more: object) -> None:
        body = json.dumps(sleeper(name, replicas) | more).encode()
        await self._client.write("service_create", "POST", "", body, self._leader())

    async def _until_running(self, count: int) -> None:
        await self._until(lambda: self._arrived >= count)
        running = TaskState.RUNNING
        await self._until(lambda: all(t.status.state is running for t in self._view().tasks()))

    async def _until(self, holds: Callable[[], bool]) -> None:
        if not await self._world.until(holds, LONGEST_S):
            raise SystemExit(f"a phase did not end within {LONGEST_S:g} virtual seconds")

    def _end(self) -> None:
        nodes = self._view().nodes().values()
        down = sum(node.status.state is NodeState.DOWN and not node.member for node in nodes)
        print(f"sessions lost: {self._lost}, one for each node is due; workers down: {down}")
        for process in self._processes:
            process.kill()
        self._world.shut_down()


def main() -> None:
    """Run and print."""
    options = arguments(
        __doc__, nodes=30_000, services=250, tasks=1_000, planes=30_000, published=100
    )
    calm_collector()
    # The simulated kernel keeps its rules as one text.  `benchmarks.node_speed` has the real one.
    setattr(kernel, "applied", lambda known, _text: known)  # noqa: B010 - a function
    # Periodic comparisons pause for fifty times as long as they took, but take no virtual time.
    pause_s = max(5.0, options.nodes * COMPARISON_PAUSE_S)
    setattr(Pace, "pause_after", lambda *_: pause_s)  # noqa: B010 - a method
    heads = "virtual", "leader", "follower", "longest", "collector", "MiB sent", "resident"
    print(f"{'seconds':44} {' '.join(f'{head:>9}' for head in heads)}")
    with contextlib.closing(TimedLoop()) as loop:
        swarm = Swarm(loop, options.planes)
        size = options.nodes, options.services, options.tasks
        loop.run_until_complete(swarm.run(*size, options.published))
        for error in loop.unhandled:
            raise error


if __name__ == "__main__":
    main()
