"""Keeps every host of a council a voter, while leaders change and disks are replaced."""

import asyncio
from random import Random

from swarmd.errors import SwarmError
from swarmd.ports import Seconds
from swarmd.raft.interface import RaftID
from swarmd.sim.managers.council import Council, Replica
from swarmd.sim.world import Machine

#: The pause between two checks of the membership.
LOOK_S = 0.3
#: The range of the pause between two leader transfers or disk replacements.
DEEDS_S = (2.0, 8.0)


class Members:
    """Manages the Raft membership of one council."""

    def __init__(self, council: Council) -> None:
        self._council = council
        self._chance = Random(f"members {council.seed}")

    # ---- repairs

    async def keep(self) -> None:
        """Keep every host a voter, until cancelled."""
        while True:
            leader = self.leader()
            if leader is not None:
                try:
                    await self._repair_membership(leader)
                except SwarmError as error:
                    self._council.trace("members", str(error))
            await asyncio.sleep(LOOK_S)

    async def _repair_membership(self, leader: Replica) -> None:
        """Make the next change that the membership needs.

        A new disk becomes a learner, and then a voter. After that, the member that it replaces is
        removed.
        """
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
        terms = [
            (replica.raft.leading_term(), replica) for replica in self._council.replicas.values()
        ]
        leaders = ((term, replica) for term, replica in terms if term is not None)
        _, newest = max(leaders, key=lambda pair: pair[0], default=(0, None))
        return newest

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
        target: RaftID = self._chance.choice([member.id for member in leader.raft.status().members])
        self._council.trace("hands over", target)
        try:
            await leader.raft.transfer(target)
        except SwarmError as error:
            self._council.trace("not handed over", str(error))

    def _replace(self, machine: Machine) -> None:
        """Lose the machine's disk. The host comes back with an empty one, as a new member."""
        self._council.trace("new disk", machine.name)
        self._council.kill(machine)
        machine.host.disk.files.clear()
        self._council.revive(machine)
