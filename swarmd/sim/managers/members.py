"""Manages a council's membership: every host's disk is a voter; leaders and disks change."""

import asyncio
from random import Random

from swarmd.errors import SwarmError
from swarmd.ports import Seconds
from swarmd.raft.interface import RaftID
from swarmd.sim.managers.council import Council, Replica
from swarmd.sim.world import Machine

#: Pauses between membership checks, and between membership changes.
LOOK_S = 0.3
DEEDS_S = (2.0, 8.0)


class Members:
    """Manages the Raft membership of one council."""

    def __init__(self, council: Council) -> None:
        self._council = council
        self._chance = Random(f"members {council.seed}")

    # ---- in order

    async def keep(self) -> None:
        """Keep every host a voter, until cancelled."""
        while True:
            leader = self.leader()
            if leader is not None:
                try:
                    await self._mend(leader)
                except SwarmError as error:
                    self._council.trace("members", str(error))
            await asyncio.sleep(LOOK_S)

    async def _mend(self, leader: Replica) -> None:
        """One change: a new disk learns, then votes; then the one that it replaces goes."""
        known = {member.id: member for member in leader.raft.status().members}
        present = [replica.raft_id for replica in self._council.replicas.values()]
        for raft_id in present:
            if raft_id not in known:
                await leader.raft.add_learner(raft_id)
                return
        for raft_id in present:
            if not known[raft_id].is_voter:
                await leader.raft.promote(raft_id)
                return
        if len(present) == len(self._council.machines):
            for raft_id in known:
                if raft_id not in present:
                    await leader.raft.remove(raft_id)

    def leader(self) -> Replica | None:
        """The leader with the highest term, if there is one."""
        led = [(r.raft.leading_term(), r) for r in self._council.replicas.values()]
        return max(
            ((t, r) for t, r in led if t is not None), key=lambda pair: pair[0], default=(0, None)
        )[1]

    def is_whole(self) -> bool:
        """Whether every host is a voter and there are no other members.

        The change that made it so must be committed.  Until then a lost disk may still count as a
        voter, and the loss of a second one would leave two of four: no majority.
        """
        leader = self.leader()
        replicas = self._council.replicas
        if leader is None or len(replicas) < len(self._council.machines):
            return False
        status = leader.raft.status()
        roles = {member.id: member.is_voter for member in status.members}
        return not status.is_changing and roles == {
            replica.raft_id: True for replica in replicas.values()
        }

    # ---- changes

    async def change_until(self, end: Seconds) -> None:
        """Transfer leadership or replace a disk at random intervals, until `end`."""
        loop = self._council.loop
        while loop.now < end and not self._council.violations:
            await asyncio.sleep(self._chance.uniform(*DEEDS_S))
            if self._chance.random() < 0.5:
                await self._hand_over()
            elif self.is_whole():
                self._replace(self._chance.choice(self._council.machines))

    async def _hand_over(self) -> None:
        leader = self.leader()
        if leader is None:
            return
        to: RaftID = self._chance.choice([member.id for member in leader.raft.status().members])
        self._council.trace("hands over", to)
        try:
            await leader.raft.transfer(to)
        except SwarmError as error:
            self._council.trace("not handed over", str(error))

    def _replace(self, machine: Machine) -> None:
        """The disk is lost; the host comes back with an empty one, as somebody new."""
        self._council.trace("new disk", machine.name)
        self._council.kill(machine)
        machine.host.disk.files.clear()
        self._council.revive(machine)
