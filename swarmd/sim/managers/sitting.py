"""One run of a council: boot, inject faults, heal, and check that all managers agree."""

import asyncio
from functools import partial
from random import Random

from swarmd.sim.checks.agreement import Agreement
from swarmd.sim.faults import Faults
from swarmd.sim.managers.council import Council
from swarmd.sim.managers.members import Members
from swarmd.sim.managers.writers import Writers
from swarmd.sim.outcome import Mix
from swarmd.sim.world import Machine

#: The virtual seconds during which faults are injected.
SAFETY_S = 25.0
#: The time limit for converging afterwards.
LIVENESS_S = 60.0
#: The faults that affect a manager's records.
FAULTS = (
    "kill",
    "power",
    "blackout",
    "cut",
    "cut-one-way",
    "disk-full",
    "disk-hangs",
    "drift",
    "stall",
)
#: Longest downtime of a leader that was killed while it answered.
STRUCK_S = 3.0
#: The most faults that may overlap.
AT_ONCE = 2


class Sitting:
    """The phases of a run."""

    def __init__(self, council: Council, mix: Mix) -> None:
        self._council = council
        self._writers = Writers(council)
        self._members = Members(council)
        self._faults = Faults(council, mix.faults or FAULTS)
        self._agreement = Agreement(self._writers.acknowledged, council.trace, council.violate)
        self._chance = Random(f"sitting {council.seed}")

    @property
    def answered(self) -> int:
        """The number of answered requests."""
        return self._writers.answered

    async def all(self) -> None:
        """Boot the managers, inject faults, heal them, and check the result."""
        council = self._council
        async with asyncio.TaskGroup() as group:
            background = [
                group.create_task(self._check_agreement()),
                group.create_task(self._members.keep()),
            ]
            for machine in council.machines:
                council.start(machine)
            if not await council.until(self._members.is_whole, LIVENESS_S):
                council.violate("the managers did not form a cluster")
            await self._break()
            self._writers.judge()
            await self._heal()
            self._writers.judge()
            for task in background:
                task.cancel()
            council.shut_down()
            await asyncio.sleep(1)  # let what was cancelled unwind
        if left := len(asyncio.all_tasks()) - 1:
            council.violate(f"{left} asyncio tasks still run after every process was killed")

    async def _check_agreement(self) -> None:
        while not self._council.violations:
            self._agreement.look(list(self._council.replicas.items()))
            await asyncio.sleep(0.05)

    async def _break(self) -> None:
        end = self._council.loop.now + SAFETY_S
        async with asyncio.TaskGroup() as group:
            group.create_task(self._writers.run(end))
            group.create_task(self._members.change_until(end))
            group.create_task(self._kill_leaders_until(end))
            for _ in range(AT_ONCE):
                group.create_task(self._fault_until(end))

    async def _fault_until(self, end: float) -> None:
        while self._council.loop.now < end and not self._council.violations:
            await asyncio.sleep(self._chance.uniform(0.5, 4.0))
            await self._faults.once()

    async def _kill_leaders_until(self, end: float) -> None:
        """Repeatedly kill the leader at the very moment at which it has answered a write."""
        council = self._council
        while council.loop.now < end and not council.violations:
            await asyncio.sleep(self._chance.uniform(2.0, 8.0))
            killed: list[Machine] = []
            self._writers.on_answer = partial(self._kill_leader, killed)
            await council.until(partial(bool, killed), STRUCK_S)
            self._writers.on_answer = lambda: None
            await asyncio.sleep(self._chance.uniform(0.0, STRUCK_S))
            for machine in killed:
                council.revive(machine)

    def _kill_leader(self, killed: list[Machine]) -> None:
        for machine in self._council.machines:
            replica = self._council.replicas.get(machine.name)
            if not killed and replica is not None and replica.is_leader():
                killed.append(machine)
                self._council.kill(machine)

    async def _heal(self) -> None:
        council = self._council
        council.fabric.cut.clear()
        for machine in council.machines:
            council.revive(machine)
        if not await council.until(self._has_converged, LIVENESS_S) and not council.violations:
            indexes = {
                name: running.store.glance().index for name, running in council.replicas.items()
            }
            council.violate(
                f"not converged {LIVENESS_S:g} s after everything was healed: {indexes}"
            )
        await self._writers.look()

    def _has_converged(self) -> bool:
        """Whether every host is a member, and all have applied the same entries."""
        replicas = self._council.replicas.values()
        return (
            self._members.is_whole()
            and len({replica.store.glance().index for replica in replicas}) == 1
        )
