"""Clients that compete for the same services, and record the histories of what they were told.

Each client reads a service and changes what it has read, without waiting for the others. The
services have no tasks, because only their records matter.
"""

import asyncio
import json
from random import Random

import msgspec

from swarmd.errors import NotFoundError, SwarmError
from swarmd.ports import Seconds
from swarmd.sim.checks.history import ABSENT, Histories, UnansweredError
from swarmd.sim.workloads.client import Client, Found
from swarmd.sim.world import Machine, World

CONTESTED = ("ledger", "register")
#: Clients per contested service.
RIVALS = 2
PAUSE_S = 1.5
#: How often the rivals check whether two managers believe that they lead.
DOUBT_S = 0.05


class _Spec(msgspec.Struct, rename="pascal"):
    """The labels of a service's spec."""

    labels: dict[str, str]


class Marked(Found, rename="pascal"):
    """A service as a rival reads it."""

    spec: _Spec

    @property
    def mark(self) -> str:
        """The label value that identifies this state of the service in histories."""
        return self.spec.labels["mark"]


class Rivals:
    """The clients of one world that compete for the same services."""

    def __init__(self, world: World, client: Client) -> None:
        self._world = world
        self._client = client
        self._chance = Random(f"rivals {world.seed}")
        self._histories = Histories(CONTESTED, world.loop.time)

    async def run(self, end: Seconds) -> None:
        """Send competing requests until `end`."""
        async with asyncio.TaskGroup() as group:
            for name in CONTESTED * RIVALS:
                group.create_task(self._compete(end, name))
            group.create_task(self._probe_stale_leaders(end, group))

    async def _compete(self, end: Seconds, name: str) -> None:
        while self._world.loop.now < end and not self._world.violations:
            await asyncio.sleep(self._chance.uniform(0.0, PAUSE_S))
            await self._once(name)

    async def _probe_stale_leaders(self, end: Seconds, group: asyncio.TaskGroup) -> None:
        """Whenever two managers believe that they lead, ask the old one for what the new one wrote."""
        while self._world.loop.now < end and not self._world.violations:
            leaders = {
                term: machine
                for machine in self._world.live()
                if (manager := machine.manager) and manager.is_leader()
                if (term := manager.raft.leading_term()) is not None
            }
            if len(leaders) > 1:
                old, *_, new = (leaders[term] for term in sorted(leaders))
                group.create_task(self._write_new_read_old(old, new))
                await asyncio.sleep(PAUSE_S)
            await asyncio.sleep(DOUBT_S)

    async def _write_new_read_old(self, old: Machine, new: Machine) -> None:
        name = self._chance.choice(CONTESTED)
        await self._once(name, new)
        await self._read(name, old)

    async def _once(self, name: str, at: Machine | None = None) -> None:
        """Read the service, and change what was read."""
        mark, version = await self._read(name, at)
        if mark is None:
            return
        if mark != ABSENT and self._chance.random() < 0.1:
            request = self._client.write("service_remove", "DELETE", name, b"", at)
            await self._histories.change(name, None, ABSENT, request)
            return
        after = self._histories.new_mark()
        body = marked(name, after)
        if mark == ABSENT:
            request = self._client.write("service_create", "POST", "", body, at)
        else:
            request = self._client.write("service_update", "POST", name, body, at, version=version)
        await self._histories.change(name, mark, after, request)

    async def _read(self, name: str, at: Machine | None = None) -> tuple[str | None, str]:
        """Return the service's mark and version. The mark is None if no manager answered."""
        called = self._world.loop.now
        mark = ABSENT
        version = ""
        try:
            found = await self._client.read_as(Marked, "service_inspect", name, at)
            version = str(found.version["Index"])
            mark = found.mark
        except NotFoundError:
            pass
        except SwarmError, UnansweredError:
            return None, ""
        self._histories.read(name, called, mark)
        return mark, version

    async def look(self) -> None:
        """Read each service once more, so that the last acknowledged write is checked too."""
        for name in CONTESTED:
            await self._read(name)

    def judge(self) -> None:
        """Report a violation if a history is not linearizable."""
        if problem := self._histories.problem():
            self._world.violate(problem)


def marked(name: str, mark: str) -> bytes:
    """The spec of a service with this mark and no tasks."""
    return json.dumps(
        {
            "Name": name,
            "Labels": {"mark": mark},
            "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}},
            "Mode": {"Replicated": {"Replicas": 0}},
        }
    ).encode()
