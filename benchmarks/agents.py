"""A manager with a thousand agents: whether it hears each heartbeat, and how soon a task is on its node.

    python -m benchmarks.agents [--agents 1000] [--tasks 10] [--seconds 30]

One swarmd runs on one processor.  The agents are real sessions over TLS, all in one process: they join,
beat, follow their assignments and data planes, and say at once that their tasks run.  First each service
brings a task for each agent; then, while all these run, single tasks come one by one.  An assignment
takes from the client's request until the agent has the task.
"""

import asyncio
import os
import statistics
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import cast

import uvloop

from benchmarks.peers import Api, arguments, form, hosts, processor_s, sleeper, swarmd_on
from swarmd.ca.crypto import X509Crypto
from swarmd.daemon.lifecycle.join import Joining, join
from swarmd.errors import SwarmError
from swarmd.linux.clock import SystemClock, SystemRandom
from swarmd.model.assignment import Heartbeat, SessionRequest, StatusReport, StatusUpdate
from swarmd.model.base import Record
from swarmd.model.node import EngineDescription, NodeDescription, Resources
from swarmd.model.spec import Platform
from swarmd.model.task import TaskState, TaskStatus
from swarmd.net.streams import TLSNetwork
from swarmd.peers import methods
from swarmd.peers.dispatcher_client import RpcDispatcher
from swarmd.peers.identity import Identity
from swarmd.peers.pool import ConnectionPool
from swarmd.ports import Address, Clock, Crypto, Network, Random
from swarmd.ports.bundle import Ports
from swarmd.store.entry import FEATURE_LEVEL
from swarmd.wire.packed import pack, unpack
from swarmd.wire.plane_shards import PlaneRequest

SOCKET = Path("/run/swarmd.sock")
#: So many at once, each of two handshakes and a certificate.
JOINING = 8
SINGLES = 50
#: For a phase to come to its end.
LONGEST_S = 240.0


def joining_ports(clock: Clock, random: Random, crypto: Crypto, network: Network) -> Ports:
    """All the ports that a join and a session need."""
    return cast(
        "Ports", SimpleNamespace(clock=clock, random=random, crypto=crypto, network=network)
    )


class _Framing(Record, frozen=True):
    """Of a `PlaneChange`."""

    has_more: bool = False


class Agent:
    """One node's session, without an engine behind it."""

    def __init__(
        self, identity: Identity, number: int, came: Callable[[str], None], ports: Ports
    ) -> None:
        self._number = number
        self._came = came
        self._clock = ports.clock
        self._links = ConnectionPool(ports.network, lambda: identity.credentials, lambda *_: None)
        self._known: set[str] = set()
        self._period_s = 0.0
        self.has_session = asyncio.Event()
        self.has_plane = asyncio.Event()
        self.plane_bytes = 0

    async def run(
        self, leader: str, shards: tuple[int, ...] = (), *, wants_plane: bool = True
    ) -> None:
        """Until the session with the manager at this address ends.  It has these of its data plane."""
        self._client = RpcDispatcher(self._links, leader)
        self.has_session.clear()
        self.has_plane.clear()
        async with asyncio.TaskGroup() as group:
            group.create_task(self._links.run())
            async for message in self._client.open(SessionRequest(description=self._describe())):
                self._period_s = message.heartbeat_period_s
                if not self.has_session.is_set():
                    self.has_session.set()
                    beat = Heartbeat(session_id=message.session_id, engine_reachable=True)
                    group.create_task(self._beat(beat))
                    group.create_task(self._follow(message.session_id))
                    if wants_plane:
                        request = PlaneRequest(session_id=message.session_id, shards=shards)
                        group.create_task(self._follow_plane(request))
                    else:
                        self.has_plane.set()
            raise ConnectionError("the manager ended the session")

    def _describe(self) -> NodeDescription:
        return NodeDescription(
            hostname=f"agent{self._number}",
            platform=Platform(os="linux", architecture="x86_64"),
            resources=Resources(nano_cpus=8 * 10**9, memory_bytes=16 << 30),
            engine=EngineDescription(engine_version="28.5.1"),
            feature_level=FEATURE_LEVEL,
        )

    async def _beat(self, beat: Heartbeat) -> None:
        while True:
            await asyncio.sleep(self._period_s)
            await self._client.heartbeat(beat)

    async def _follow(self, session_id: str) -> None:
        async for message in self._client.assignments(session_id):
            new = [task for task in message.tasks if task.id not in self._known]
            self._known.update(task.id for task in new)
            for task in new:
                self._came(task.service_id)
            if new:
                runs = TaskStatus(state=TaskState.RUNNING, timestamp=self._clock.wall())
                updates = tuple(StatusUpdate(task_id=task.id, status=runs) for task in new)
                await self._client.report(StatusReport(session_id=session_id, updates=updates))

    async def _follow_plane(self, request: PlaneRequest) -> None:
        leader = self._client.address
        async for message in self._links.stream(leader, methods.RESUME_PLANE, pack(request)):
            self.plane_bytes += len(message)
            # Its parts stay encoded: all agents share one processor.
            if not (self.has_plane.is_set() or unpack(message, _Framing).has_more):
                self.has_plane.set()


class Swarm:
    """All agents, and the client that gives them work."""

    def __init__(self) -> None:
        self._api = Api(SOCKET)
        #: service → when each of its tasks came
        self._arrivals: dict[str, list[float]] = {}
        self._news = asyncio.Event()
        self._running: list[asyncio.Task[None]] = []
        #: why sessions ended
        self.lost: list[str] = []

    def came(self, service_id: str) -> None:
        """An agent has a task."""
        self._arrivals.setdefault(service_id, []).append(time.perf_counter())
        self._news.set()

    async def join(self, count: int, door: str, token: str, running: asyncio.TaskGroup) -> None:
        """Make the agents, and open their sessions, which go on in the group."""
        ports = joining_ports(SystemClock(), SystemRandom(), X509Crypto(), TLSNetwork())
        address = Address(door)
        joining = Joining(
            remote_addresses=(door,), token=token, listen_address=address, advertise_address=address
        )
        room = asyncio.Semaphore(JOINING)

        async def one(number: int) -> None:
            async with room:
                agent = Agent(await join(joining, ports), number, self.came, ports)
                self._running.append(running.create_task(self._keep(agent, door)))
                await agent.has_plane.wait()

        async with asyncio.TaskGroup() as group:
            for number in range(count):
                group.create_task(one(number))

    def end(self) -> None:
        """All agents go at once."""
        for task in self._running:
            task.cancel()

    async def _keep(self, agent: Agent, door: str) -> None:
        try:
            await agent.run(door)
        except* (SwarmError, OSError) as errors:
            self.lost.append(str(errors.exceptions[0]))
            agent.has_plane.set()

    async def deploy(self, name: str, replicas: int) -> list[float]:
        """Seconds from the request until each task was with its agent."""
        began = time.perf_counter()
        found = await asyncio.to_thread(
            self._api.record, "POST", "/services/create", sleeper(name, replicas)
        )
        identity = str(found["ID"])
        async with asyncio.timeout(LONGEST_S):
            while len(self._arrivals.get(identity, ())) < replicas:
                self._news.clear()
                await self._news.wait()
        return [at - began for at in self._arrivals[identity]]

    async def absent(self) -> int:
        """Nodes that the manager does not hold to be ready."""
        nodes = await asyncio.to_thread(self._api.rows, "/nodes")
        return sum("ready" not in str(node["Status"]) for node in nodes)


def told(what: str, times: list[float]) -> None:
    """One row: median, 99th percentile and the longest."""
    cuts = statistics.quantiles(times, n=100, method="inclusive")
    print(f"{what:44} {cuts[49]:8.2f} {cuts[98]:8.2f} {max(times):8.2f}", flush=True)


async def drive(door: str, token: str, count: int, tasks: int, seconds: int) -> None:
    """Everything that the agents do, inside the manager's host."""
    swarm = Swarm()
    async with asyncio.TaskGroup() as running:
        began = time.perf_counter()
        await swarm.join(count, door, token, running)
        print(f"{count} agents joined in {time.perf_counter() - began:.0f} s", flush=True)
        print(
            f"{'seconds until a task is with its agent':44} {'median':>8} {'99 %':>8} {'longest':>8}"
        )
        many = [await swarm.deploy(f"many{number}", count) for number in range(tasks)]
        told(f"{tasks} services of {count} tasks", [one for times in many for one in times])
        single = [await swarm.deploy(f"single{number}", 1) for number in range(SINGLES)]
        told(f"single tasks, while {tasks * count} run", [one for times in single for one in times])
        await asyncio.sleep(seconds)
        absent = await swarm.absent()
        print(f"sessions lost: {len(swarm.lost)} {swarm.lost[:1]}; nodes not ready: {absent}")
        swarm.end()


def main() -> None:
    """Run and print."""
    if sys.argv[1:2] == ["inside"]:
        door, token, *numbers = sys.argv[2:]
        uvloop.run(drive(door, token, *map(int, numbers)))
        return
    options = arguments(__doc__, agents=1000, tasks=10, seconds=30)
    with hosts(1) as lab:
        manager = swarmd_on(lab, 1)
        form([manager], managers=1)
        api = manager.api()
        (node,) = api.rows("/nodes")
        version = cast("dict[str, int]", node["Version"])["Index"]
        drained = {"Role": "manager", "Availability": "drain"}
        api.ask("POST", f"/nodes/{node['ID']}/update?version={version}", drained)
        for thread in Path(f"/proc/{manager.process.pid()}/task").iterdir():
            os.sched_setaffinity(int(thread.name), {0})
        tokens = cast("dict[str, str]", api.record("GET", "/swarm")["JoinTokens"])
        numbers = map(str, (options.agents, options.tasks, options.seconds))
        inside = [sys.executable, "-m", "benchmarks.agents", "inside"]
        before = processor_s(manager)
        began = time.perf_counter()
        door = f"{manager.address}:2377"
        subprocess.run(
            lab.command(manager.host, [*inside, door, tokens["Worker"], *numbers]), check=True
        )
        taken = processor_s(manager) - before
        took = time.perf_counter() - began
        print(f"the manager took {taken:.0f} s of a processor in {took:.0f} s")


if __name__ == "__main__":
    main()
