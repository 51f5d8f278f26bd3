"""Injects faults: crashes, partitions, packet loss, failing engines and disks, wrong clocks."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from random import Random

from swarmd.daemon.daemon import Daemon
from swarmd.sim.world import Machine, World

#: Durations of faults: from barely noticeable to long enough that a node is marked down.
SPELLS_S = (0.5, 3.0, 9.0)
#: Durations of process stalls.
STALLS_S = (1.0, 4.0, 12.0)
#: Offsets of a wrong wall clock.
WALLS_S = (-7200.0, -30.0, -1.0, 1.0, 30.0, 7200.0)


class Faults:
    """Injects temporary faults chosen by the seed; several may overlap."""

    def __init__(self, world: World, names: Sequence[str] = ()) -> None:
        self._world = world
        self._chance = Random(f"faults {world.seed}")
        #: The links that each active partition cuts.
        self._cuts: list[set[tuple[str, str]]] = []
        self._kinds = [kind for kind in self.KINDS if kind[0] in names or not names]

    async def once(self) -> None:
        """Inject one random fault and wait until it ends."""
        machine = self._chance.choice(self._world.machines)
        weights = [weight for _, _, weight in self._kinds]
        name, fault, _ = self._chance.choices(self._kinds, weights)[0]
        self._world.trace("fault", name, machine.name)
        await fault(self, machine)

    async def _wait_out_fault(self) -> None:
        await asyncio.sleep(self._chance.choice(SPELLS_S))

    # ---- processes and hosts

    async def _kill(self, machine: Machine) -> None:
        """Kill the daemon with SIGKILL. Its containers keep running."""
        self._world.kill(machine)
        await self._wait_out_fault()
        self._world.revive(machine)

    async def _cut_power(self, machine: Machine) -> None:
        """Cut the host's power, so that it loses what its disk has not synced."""
        self._world.kill(machine, power=True)
        await self._wait_out_fault()
        self._world.revive(machine)

    async def _blackout(self, _machine: Machine) -> None:
        """Cut the power of all hosts at once."""
        for machine in self._world.machines:
            self._world.kill(machine, power=True)
        for machine in self._world.machines:
            await asyncio.sleep(self._chance.uniform(0.1, 1.0))
            self._world.revive(machine)

    async def _restart(self, machine: Machine) -> None:
        """Stop the daemon gracefully, as for an upgrade."""
        await _run_in_daemon(machine, Daemon.prepare_stop)
        await self._kill(machine)

    async def _reboot(self, machine: Machine) -> None:
        """Reboot the host, with the steps in the order that systemd runs them."""
        await _run_in_daemon(machine, lambda daemon: daemon.vacate(is_engine_only=False))
        await _run_in_daemon(machine, Daemon.prepare_stop)
        await self._cut_power(machine)

    async def _drift(self, machine: Machine) -> None:
        machine.host.clock.drift(self._chance.uniform(0.98, 1.02))

    async def _set_wall_clock(self, machine: Machine) -> None:
        """Set the wall clock forwards or backwards, until a time server corrects it."""
        machine.host.clock.set_wall(self._chance.choice(WALLS_S))
        await self._wait_out_fault()
        machine.host.clock.set_wall(0.0)

    async def _stall(self, machine: Machine) -> None:
        """Act as if the daemon had been frozen, swapped out or busy for a while."""
        machine.host.clock.jump(self._chance.choice(STALLS_S))

    async def _disk_full(self, machine: Machine) -> None:
        machine.host.disk.is_full = True
        self._world.disturb()
        await self._wait_out_fault()
        machine.host.disk.is_full = False
        self._world.disturb()

    async def _disk_hangs(self, machine: Machine) -> None:
        """Make disk writes hang for a while, without failing."""
        machine.host.disk.is_hanging = True
        self._world.disturb()
        await self._wait_out_fault()
        machine.host.disk.is_hanging = False
        self._world.disturb()

    async def _memory_full(self, machine: Machine) -> None:
        """Leave no room for secrets and configs, so that their tasks go elsewhere or wait."""
        machine.host.memory.is_full = True
        await self._wait_out_fault()
        machine.host.memory.is_full = False

    # ---- the network

    async def _cut(self, machine: Machine) -> None:
        """Cut one host off from all others."""
        others = [peer.name for peer in self._world.machines if peer is not machine]
        links = {(machine.name, other) for other in others}
        await self._cut_links(links | {(there, here) for here, there in links})

    async def _cut_one_way(self, machine: Machine) -> None:
        """Cut a host off in one direction: it can either only send, or only receive."""
        others = [peer.name for peer in self._world.machines if peer is not machine]
        links = {(machine.name, other) for other in others}
        is_mute = self._chance.random() < 0.5
        await self._cut_links(links if is_mute else {(there, here) for here, there in links})

    async def _cut_links(self, links: set[tuple[str, str]]) -> None:
        self._cuts.append(links)
        self._apply_cuts()
        await self._wait_out_fault()
        self._cuts.remove(links)
        self._apply_cuts()

    def _apply_cuts(self) -> None:
        cut = self._world.fabric.cut = set().union(*self._cuts)
        self._world.trace("cut", sorted(cut))
        self._world.disturb()

    async def _disturb_datagrams(self, _machine: Machine) -> None:
        """Lose, duplicate and delay datagrams for a while."""
        fabric = self._world.fabric
        self._world.disturb()
        fabric.loss = 0.15
        fabric.double = 0.05
        fabric.late = 0.2
        await asyncio.sleep(5)
        fabric.loss = fabric.double = fabric.late = 0.0
        self._world.disturb()

    # ---- the engine

    async def _stop_engine(self, machine: Machine) -> None:
        """Stop the engine for a while. Its containers stop too, unless it has live-restore."""
        machine.engine.stop(containers_die=not machine.engine.has_live_restore)
        await self._wait_out_fault()
        if machine.host.has_power:
            machine.engine.start()

    async def _engine_upgraded(self, machine: Machine) -> None:
        await _run_in_daemon(machine, lambda daemon: daemon.vacate(is_engine_only=True))
        await self._stop_engine(machine)

    async def _engine_hangs(self, machine: Machine) -> None:
        machine.engine.is_hanging = True
        await self._wait_out_fault()
        machine.engine.is_hanging = False

    async def _engine_refuses(self, machine: Machine) -> None:
        machine.engine.failures = self._chance.randrange(1, 4)

    async def _registry_fails(self, machine: Machine) -> None:
        """Make the registry refuse every pull of one host, or not answer it."""
        machine.engine.pulling = self._chance.choice(("refuses", "is silent"))
        await self._wait_out_fault()
        machine.engine.pulling = "answers"

    async def _image_pushed(self, machine: Machine) -> None:
        """Make every tag point to another image from now on."""
        machine.engine.registry.pushes += 1

    async def _container_dies(self, machine: Machine) -> None:
        """Make the process of a task end by itself."""
        running = [
            container.id
            for container in machine.engine.containers.values()
            if container.status == "running"
        ]
        if running:
            machine.engine.exited(self._chance.choice(running), self._chance.choice((0, 1)))

    async def _prune(self, machine: Machine) -> None:
        """Remove stopped containers again and again, as a cleanup timer would."""
        for _ in range(20):
            containers = tuple(machine.engine.containers.values())
            for container in containers:
                if container.status != "running":
                    machine.engine.lose(container.id)
            await asyncio.sleep(0.1)

    async def _container_lost(self, machine: Machine) -> None:
        """Remove a container behind swarmd's back, through the engine's own socket."""
        if machine.engine.containers:
            machine.engine.lose(self._chance.choice(list(machine.engine.containers)))

    #: The name, the method and the weight of each kind of fault.
    KINDS = (
        ("kill", _kill, 4),
        ("power", _cut_power, 3),
        ("blackout", _blackout, 1),
        ("cut", _cut, 3),
        ("cut-one-way", _cut_one_way, 2),
        ("noise", _disturb_datagrams, 2),
        ("engine-away", _stop_engine, 2),
        ("engine-hangs", _engine_hangs, 1),
        ("engine-refuses", _engine_refuses, 1),
        ("registry-fails", _registry_fails, 2),
        ("image-pushed", _image_pushed, 1),
        ("container-dies", _container_dies, 2),
        ("container-lost", _container_lost, 1),
        ("prune", _prune, 1),
        ("disk-full", _disk_full, 1),
        ("disk-hangs", _disk_hangs, 2),
        ("memory-full", _memory_full, 1),
        ("drift", _drift, 1),
        ("wall", _set_wall_clock, 1),
        ("stall", _stall, 2),
        ("restart", _restart, 1),
        ("reboot", _reboot, 1),
        ("engine-upgraded", _engine_upgraded, 1),
    )


async def _run_in_daemon(machine: Machine, work: Callable[[Daemon], Awaitable[object]]) -> None:
    """Run `work` in the daemon's process. Return early if that does not run, or is killed."""
    if machine.daemon is not None and machine.host.process is not None:
        await asyncio.wait([machine.host.process.spawn(work(machine.daemon))])
