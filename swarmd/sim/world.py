"""The simulated world: hosts with disks, clocks, engines and daemons, and their network.

Everything that happens follows from the seed. Each life of a daemon is a `Process` that runs the
real `Daemon` on simulated ports. The world also keeps the trace and the violations, and calls the
checks through its `on_` hooks.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from random import Random

from swarmd.agent.description import NodeFacts
from swarmd.daemon.daemon import Daemon
from swarmd.errors import StateError
from swarmd.gossip.settings import GossipSettings
from swarmd.lib.tasks import leaves
from swarmd.manager.manager import Manager
from swarmd.model.containers.docker_socket import SWARMD_PATH, HeldSocket
from swarmd.node.settings import NodeSettings
from swarmd.ports import Container
from swarmd.ports.bundle import Ports
from swarmd.ports.follower import Follower
from swarmd.raft.interface import RaftConfig
from swarmd.sim.fakes.chance import SimClock, SimRandom
from swarmd.sim.fakes.crypto import SimCrypto
from swarmd.sim.fakes.disk import SimDisk, SimLogFiles
from swarmd.sim.fakes.engine import SimEngine
from swarmd.sim.fakes.engine_state import EngineState, Registry
from swarmd.sim.fakes.kernel import SimKernel
from swarmd.sim.fakes.memory_files import SimMemoryFiles
from swarmd.sim.fakes.meters import IdleMeters
from swarmd.sim.fakes.net import Fabric, SimNetwork
from swarmd.sim.fakes.notifier import SimNotifier
from swarmd.sim.fakes.pool import SimPool, SimPoolMaker
from swarmd.sim.fakes.probes import Probes
from swarmd.sim.fakes.prometheus import SimPrometheus
from swarmd.sim.fakes.proxy import SimProxy
from swarmd.sim.fakes.signers import SimAcme, SimSigners
from swarmd.sim.fakes.task_probes import Servers, SimTaskProbes
from swarmd.sim.fakes.volumes import SimArchive, SimVolumeFiles, Storage
from swarmd.sim.fakes.vrrp import Router, Segment, SimVrrp
from swarmd.sim.host import Host, Process
from swarmd.sim.loop import SimLoop
from swarmd.sim.trace import Trace
from swarmd.store.apply import Touched
from swarmd.store.view import View

#: Journal files are small, because the simulated disk keeps each byte twice.
RAFT = RaftConfig(journal_step_bytes=1 << 15, segment_bytes=1 << 20)

#: systemd's pause before it starts a daemon again that has ended (packaging/swarmd.service).
RESTART_S = 2.0


class Machine:
    """A host, its engine, and the daemon that runs on it at the moment."""

    def __init__(self, host: Host, engine: EngineState) -> None:
        self.host = host
        self.engine = engine
        self.daemon: Daemon | None = None
        #: virtual time since which the daemon has run undisturbed
        self.undisturbed_since = 0.0
        self.started_at = 0.0
        self.lives = 0
        #: Whether the daemon has finished starting.
        self.is_up = False
        #: Whether it was asked to leave the swarm, which removes its containers.
        self.is_leaving = False
        self.meters = IdleMeters()
        #: The socket that systemd hands to the next daemon.
        self.held_socket: HeldSocket | None = HeldSocket(SWARMD_PATH, inode=1)

    @property
    def name(self) -> str:
        """The host's name in the trace: `h1`, `h2`."""
        return self.host.name

    @property
    def manager(self) -> Manager | None:
        """The daemon's manager; None if it is not a manager now."""
        node = self.daemon.node if self.daemon else None
        return node.manager if node else None

    @property
    def node_id(self) -> str:
        """The daemon's current node id; empty if it is down or in no swarm."""
        node = self.daemon.node if self.daemon else None
        return node.identity.node_id if node else ""


class World:
    """The whole simulation: machines, network and trace."""

    def __init__(self, loop: SimLoop, seed: int, count: int) -> None:
        self.loop = loop
        self.seed = seed
        self.chance = Random(f"world {seed}")
        self.trace = Trace(loop.time)
        #: The violated invariants, oldest first.
        self.violations: list[str] = []
        self._is_over = False
        self.servers = Servers()
        self.signers = SimSigners()
        self.acme = SimAcme(lambda: [machine.host for machine in self.machines], self.violate)
        self.prometheus = SimPrometheus()
        self.notifier = SimNotifier()
        self.fabric = Fabric(loop, Random(f"net {seed}"), self.trace)
        self.registry = Registry()
        self.follower: Follower | None = None
        #: The `--allow` options of the daemons that start from now on.
        self.grants: tuple[str, ...] = ()
        #: Their limits and intervals.
        self.raft = RAFT
        self.gossip = GossipSettings()
        self.storage = Storage()
        self.segment = Segment(self.fabric)
        self.machines = [self._machine(number) for number in range(1, count + 1)]
        #: Called each time a daemon starts.
        self.on_life: Callable[[Machine], None] = lambda _machine: None
        #: called when an engine creates, starts or removes a container
        self.on_act: Callable[[Machine, str, Container], None] = lambda *_: None
        #: Called with each state that no manager had reached before. The arguments are the previous
        #: state, the new one, and the records that were touched.
        self.on_newer: list[Callable[[View | None, View, Sequence[Touched] | None], None]] = []

    def _machine(self, number: int) -> Machine:
        name = f"h{number}"
        clock = SimClock(self.loop)
        host = Host(name, f"10.77.0.{10 + number}", clock)
        host.world_host = self._host_at
        self.segment.routers[name] = Router(host)
        chance = Random(f"engine {self.seed} {name}")
        engine = EngineState(name, clock, chance, host.kernel, host.memory)
        engine.registry = self.registry
        engine.list_host_ports = lambda: host.proxy.serving.ports if host.proxy.serving else ()
        machine = Machine(host, engine)
        engine.on_act = lambda what, container: self._acted(machine, what, container)
        return machine

    def _host_at(self, address: str) -> Host:
        return next(machine.host for machine in self.machines if machine.host.address == address)

    def _acted(self, machine: Machine, what: str, container: Container) -> None:
        self.trace("engine", machine.name, what, container.name)
        self.on_act(machine, what, container)

    def violate(self, what: str) -> None:
        """Record the violation of an invariant."""
        self.violations.append(f"{self.loop.now:.3f} s: {what}")

    # ---- lives

    def start(self, machine: Machine) -> None:
        """Start a daemon on a host that has power."""
        daemon = self.begin(machine)
        process = machine.host.process
        assert process is not None
        process.spawn(self.live_out(machine, process, self._run(machine, daemon)))
        self.on_life(machine)

    def begin(self, machine: Machine) -> Daemon:
        """Create a new process and its daemon, which the caller must run."""
        host = machine.host
        machine.lives += 1
        process = host.process = Process(host)
        random = SimRandom(f"{self.seed} {host.name} {machine.lives}")
        chance = Random(f"disk {self.seed} {host.name} {machine.lives}")
        kernel = SimKernel(host.kernel, lambda: process.is_alive)
        ports = Ports(
            clock=host.clock,
            random=random,
            crypto=SimCrypto(random.token),
            disk=SimDisk(host.disk, lambda: process.is_alive, chance),
            memory_files=SimMemoryFiles(host.memory, lambda: process.is_alive),
            log_files=SimLogFiles(host.disk, lambda: process.is_alive),
            network=SimNetwork(self.fabric, process),
            engine=SimEngine(machine.engine, lambda: process.is_alive),
            kernel=kernel,
            meters=machine.meters,
            pool_maker=SimPoolMaker(machine.engine, lambda: process.is_alive),
            pool=SimPool(machine.engine, lambda: process.is_alive),
            volume_files=SimVolumeFiles(machine.engine, lambda: process.is_alive),
            archive=SimArchive(machine.engine, lambda: process.is_alive, self.storage),
            signers=self.signers,
            registries=self.registry,
            follower=self.follower,
            task_probes=SimTaskProbes(self.servers, machine.engine),
            prometheus=self.prometheus,
            notifier=self.notifier,
            proxy=SimProxy(host.proxy, lambda: process.is_alive),
            vrrp=SimVrrp(self.segment, host.name, lambda: process.is_alive),
            check_vrrp_config=self.segment.routers[host.name].check_config,
            acme=self.acme,
            resolver_sockets=kernel.listen,
            probe=self.probe_from(host),
            tunnel_probe=self.probe_from(host),
            echo=Probes(self.fabric, host),
        )
        facts = NodeFacts(hostname=host.name, grants=self.grants, held_socket=machine.held_socket)
        settings = NodeSettings(facts=facts, raft=self.raft, gossip=self.gossip)
        machine.daemon = Daemon(ports, settings)
        machine.is_up = machine.is_leaving = False
        machine.undisturbed_since = machine.started_at = self.loop.now
        self.trace("start", host.name)
        return machine.daemon

    def probe_from(self, host: Host) -> Callable[[str], Awaitable[bool]]:
        """The host's `Ports.probe`."""
        return Probes(self.fabric, host).is_answered

    @staticmethod
    async def _run(machine: Machine, daemon: Daemon) -> None:
        await daemon.start()
        machine.is_up = True
        await daemon.run()

    async def live_out(self, machine: Machine, process: Process, life: Awaitable[None]) -> None:
        """Await `life`, and restart a process that exits by itself, as systemd does."""
        try:
            await life
        except (StateError, OSError, ExceptionGroup) as error:
            if not all(isinstance(leaf, StateError | OSError) for leaf in leaves(error)):
                raise
            self.trace("ended", machine.name, *map(str, leaves(error)))
        self.loop.call_soon(self._ended, machine, process)

    def _ended(self, machine: Machine, process: Process) -> None:
        if machine.host.process is process:
            self.kill(machine)
            self.loop.call_later(RESTART_S, self._start_again, machine)

    def _start_again(self, machine: Machine) -> None:
        if machine.host.process is None and machine.host.has_power and not self._is_over:
            self.start(machine)

    def kill(self, machine: Machine, *, power: bool = False) -> None:
        """Kill the daemon with SIGKILL. With `power`, its whole host loses power."""
        host = machine.host
        process = machine.host.process
        if process is None:
            return
        self.trace("kill", host.name, power)
        if power:
            host.has_power = False
            host.clock.boots += 1
            host.kernel.crash()
            host.memory.folders.clear()
            host.proxy.end()
            self.segment.routers[host.name].end()
            self.fabric.lost_power(host.name)
            machine.engine.stop(containers_die=True)
        process.kill()
        host.kernel.resolvers.clear()
        self.fabric.killed(process)
        host.process = None
        machine.daemon = None
        if power:
            host.disk.crash(self.chance)

    def shut_down(self) -> None:
        """Kill every daemon at the end of a run, and prevent the restarts that are pending."""
        for machine in self.machines:
            self.kill(machine)
        self._is_over = True

    def revive(self, machine: Machine) -> None:
        """Restore power and start the engine and the daemon, unless the daemon runs."""
        if machine.host.process is None:
            machine.host.has_power = True
            machine.engine.start()
            self.start(machine)

    def disturb(self) -> None:
        """Record a network fault: reset `undisturbed_since` on every machine."""
        for machine in self.machines:
            machine.undisturbed_since = self.loop.now

    def live(self) -> list[Machine]:
        """Machines whose daemon runs."""
        return [machine for machine in self.machines if machine.daemon is not None]

    async def until(self, holds: Callable[[], bool], within_s: float) -> bool:
        """Wait up to `within_s` for `holds()` to become true; returns whether it did."""
        end = self.loop.now + within_s
        while not holds():
            if self.loop.now >= end or self.violations:
                return holds()
            await asyncio.sleep(0.1)
        return True
