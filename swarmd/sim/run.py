"""Runs one seed: boot a swarm, run faults and clients, heal the faults, check the result."""

import asyncio
import gc
from collections.abc import Callable
from random import Random

import msgspec

from swarmd.ca.tokens import join_token
from swarmd.model.cluster import ClusterSpec, RaftSettings
from swarmd.model.node import Role
from swarmd.sim.checks.application_checks import ApplicationChecks
from swarmd.sim.checks.checkers import Checkers
from swarmd.sim.checks.ending import unwell
from swarmd.sim.checks.fleet_checks import FleetChecks
from swarmd.sim.checks.reaching import uncertified
from swarmd.sim.faults import Faults
from swarmd.sim.loop import SimLoop
from swarmd.sim.managers.council import Council
from swarmd.sim.managers.sitting import Sitting
from swarmd.sim.outcome import MIX, Mix, Outcome
from swarmd.sim.workloads.application import APPLICATION_S, Application
from swarmd.sim.workloads.client import Client
from swarmd.sim.workloads.fleet import FLEET_S, Fleet
from swarmd.sim.workloads.followers import FOLLOWERS_S, FollowerChecks, Followers
from swarmd.sim.workloads.operators import Operator
from swarmd.sim.workloads.outages import Outages
from swarmd.sim.workloads.previews import Previews
from swarmd.sim.workloads.releases import Canaries, CanaryChecks
from swarmd.sim.workloads.rivals import Rivals
from swarmd.sim.workloads.tenant import Tenant, TenantChecks
from swarmd.sim.workloads.wishes import NodeWish, Wishes
from swarmd.sim.workloads.workload import ACME, Workload
from swarmd.sim.world import World
from swarmd.wire.swarm import InitRequest, JoinRequest

#: The virtual seconds during which faults are injected.
SAFETY_S = 45.0
#: The time limit for converging afterwards.
LIVENESS_S = 120.0
#: The virtual seconds that daemons may take to start, before they are in a swarm.
START_S = 5.0
#: The share of the requests that change nodes, in the usual workload.
OPERATIONS = 0.3
#: The same share in the other workloads.
FEWER_OPERATIONS = 0.08
#: How many faults may overlap.
FAULTS = 2
#: Snapshots are taken often enough to matter.
SPEC = ClusterSpec(name="default", labels={}, raft=RaftSettings(snapshot_interval=200))


def run(
    seed: int, prepare: Callable[[World], object] = lambda _world: None, mix: Mix = MIX
) -> Outcome:
    """Run a seed; `prepare` may change the world first, such as to plant a bug."""
    loop = SimLoop(seed)
    gc.disable()  # The moment of a garbage collection must not change the run.
    try:
        simulation: Sitting | _Run
        if mix.only_managers:
            council = Council(loop, seed, mix.managers)
            world: World = council
            prepare(world)
            simulation = Sitting(council, mix)
        else:
            world = World(loop, seed, mix.managers + mix.workers)
            prepare(world)
            simulation = _Run(world, mix)
        loop.run_until_complete(simulation.all())
        for error in loop.unhandled:
            world.violate(f"unhandled exception: {error!r}")
        return Outcome(
            digest=world.trace.digest,
            violation=world.violations[0] if world.violations else "",
            answered=simulation.answered,
            steps=loop.steps,
            command=mix.command(seed),
        )
    finally:
        gc.enable()
        loop.close()


class _Run:
    """The phases of a run."""

    def __init__(self, world: World, mix: Mix) -> None:
        self._world = world
        self._mix = mix
        self._client = Client(world)
        self._wishes = Wishes()
        self._workload: Application | Canaries | Fleet | Followers | Previews | Tenant | Workload
        checks: (
            type[ApplicationChecks | CanaryChecks | FleetChecks | FollowerChecks | TenantChecks]
            | None
        ) = None
        if mix.application:
            self._workload = Application(world, self._client)
            checks = ApplicationChecks
        elif mix.fleet:
            self._workload = Fleet(world, self._client)
            checks = FleetChecks
        elif mix.canaries:
            self._workload = Canaries(world, self._client, mix.routes)
            checks = CanaryChecks
        elif mix.followers:
            self._workload = Followers(world, self._client)
            checks = FollowerChecks
        elif mix.previews:
            self._workload = Previews(world, self._client)
        elif mix.tenant:
            self._workload = Tenant(world, self._client, mix.logins)
            checks = TenantChecks
        else:
            self._workload = Workload(world, self._client, self._wishes, has_routes=mix.routes)
        self._operator = Operator(world, self._client, self._wishes)
        self._rivals = Rivals(world, self._client)
        self._faults = Faults(world, mix.faults)
        self._checkers = Checkers(world, self._client)
        self._own_checks = checks(world) if checks else None
        world.on_newer.append(self._operator.follow)
        self._chance = Random(f"run {world.seed}")

    @property
    def answered(self) -> int:
        """The number of answered requests."""
        return self._client.answered

    async def all(self) -> None:
        """Boot the swarm, inject faults, heal them, and check the result."""
        async with asyncio.TaskGroup() as group:
            looking = group.create_task(self._check_managers())
            await self._boot()
            if isinstance(self._workload, Application | Tenant | Workload):
                await self._workload.begin()
            if self._mix.ledger:
                await Outages(self._world, self._client, self._mix.faults).run(
                    is_floating=self._mix.floating
                )
            else:
                await self._break()
            await self._heal()
            looking.cancel()
            self._world.shut_down()
            await asyncio.sleep(2)  # let what was cancelled unwind

    async def _check_managers(self) -> None:
        while not self._world.violations:
            self._checkers.look()
            await asyncio.sleep(0.05)

    async def _boot(self) -> None:
        world = self._world
        for machine in world.machines:
            world.start(machine)
        await world.until(lambda: all(machine.is_up for machine in world.machines), START_S)
        first = world.machines[0].daemon
        assert first is not None
        world.acme.is_strict = self._mix.routes
        spec = msgspec.structs.replace(SPEC, labels=ACME) if self._mix.routes else SPEC
        await first.init(InitRequest(spec=spec))
        secrets = first.view().cluster
        assert secrets is not None
        for position, machine in enumerate(world.machines[1:], start=1):
            is_manager = position < self._mix.managers
            role = Role.MANAGER if is_manager else Role.WORKER
            secret = secrets.join_secrets.manager if is_manager else secrets.join_secrets.worker
            assert machine.daemon is not None
            await machine.daemon.join(
                JoinRequest(
                    remote_addrs=(f"{world.machines[0].host.address}:2377",),
                    join_token=join_token(secrets.root_certificate, secret),
                )
            )
            self._wishes.nodes[machine.node_id] = NodeWish(role=role)
        self._wishes.nodes[world.machines[0].node_id] = NodeWish(role=Role.MANAGER)

    async def _break(self) -> None:
        mix = self._mix
        is_usual = not (
            mix.fleet
            or mix.application
            or mix.tenant
            or mix.canaries
            or mix.followers
            or mix.previews
        )
        if is_usual:
            duration_s = SAFETY_S
        elif mix.fleet:
            duration_s = FLEET_S
        elif mix.followers:
            duration_s = FOLLOWERS_S
        else:
            duration_s = APPLICATION_S
        end = self._world.loop.now + duration_s
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(self._fault_until(end)) for _ in range(FAULTS)]
            if is_usual:
                tasks.append(group.create_task(self._rivals.run(end)))
            while self._world.loop.now < end and not self._world.violations:
                await asyncio.sleep(self._chance.uniform(0.1, 1.0))
                is_about_nodes = self._chance.random() < (
                    OPERATIONS if is_usual else FEWER_OPERATIONS
                )
                actor = self._operator if is_about_nodes else self._workload
                tasks.append(group.create_task(actor.once()))
            if self._world.violations:
                for task in tasks:  # They would reveal nothing more, and may take long.
                    task.cancel()
        self._rivals.judge()

    async def _fault_until(self, end: float) -> None:
        while self._world.loop.now < end and not self._world.violations:
            await asyncio.sleep(self._chance.uniform(1.0, 8.0))
            await self._faults.once()

    async def _heal(self) -> None:
        world = self._world
        world.fabric.cut.clear()
        world.servers.is_healed = True
        for machine in world.machines:
            world.revive(machine)
            machine.engine.start()
        async with asyncio.TaskGroup() as group:
            mending = group.create_task(self._operator.mend())
            # An abandoned deployment takes a minute to fail, and its rollback may take another.
            within_s = LIVENESS_S * (1.5 if self._mix.application or self._mix.followers else 1)
            is_well = await world.until(lambda: not self._find_final_problem(), within_s)
            if not is_well and not world.violations:
                problem = self._find_final_problem()
                world.violate(
                    f"not converged {within_s:g} s after everything was healed: {problem}"
                )
            mending.cancel()
        await self._rivals.look()
        self._rivals.judge()

    def _find_final_problem(self) -> str:
        view = self._checkers.newest
        if view is None:
            return "no manager has a state"
        if self._own_checks and (problem := self._own_checks.unsettled(view)):
            return problem
        if isinstance(self._workload, Previews) and (problem := self._workload.unsettled(view)):
            return problem
        if isinstance(self._workload, Followers) and (lag := self._workload.branch.unsettled(view)):
            return lag
        if self._mix.routes and (problem := uncertified(view, self._world)):
            return problem
        return unwell(view, self._wishes, self._world.machines)
