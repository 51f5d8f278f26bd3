"""The preview workload: stacks that get a TTL, are renewed, made permanent, or lend their volume.

A volume may vanish only if its stack was given a TTL that has run out, and nobody else has used it.
"""

import json
import math
from dataclasses import dataclass, field
from random import Random

from swarmd.errors import SwarmError
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.spec import SECOND
from swarmd.sim.checks.history import UnansweredError
from swarmd.sim.workloads.client import Client
from swarmd.sim.world import World
from swarmd.store.clock import SLEW
from swarmd.store.view import View

_TTL_S = 20
#: Managers tolerate this difference between their times.
_CLOCK_ERROR_S = 2


@dataclass(slots=True)
class _Stack:
    """What the clients were promised about one stack."""

    name: str
    #: The time until which its volumes must stay, as `Previews._measure_time` tells it.
    safe_until: float = math.inf
    #: Whether a request to keep its data was sent, whatever its outcome.
    may_stay: bool = False
    #: the hosts on which its volume was seen
    hosts: set[str] = field(default_factory=set)
    #: the nodes on which the leader has undertaken to delete it
    clean_nodes: tuple[str, ...] = ()
    has_expired: bool = False

    @property
    def volume(self) -> str:
        """The name of its one volume."""
        return f"{self.name}_data"


class Previews:
    """The clients, and the checks of what they were promised."""

    def __init__(self, world: World, client: Client) -> None:
        self._world = world
        self._client = client
        self._chance = Random(f"previews {world.seed}")
        self._stacks: list[_Stack] = []
        self._count = 0
        world.on_newer.append(self._check)

    async def once(self) -> None:
        """Create a stack, or renew or keep a recent one."""
        roll = self._chance.random()
        try:
            if roll < 0.2 or not self._stacks:
                await self._create(has_ttl=self._chance.random() < 0.8)
                return
            stack = self._chance.choice(self._stacks[-8:])
            if roll < 0.3:
                await self._keep(stack, by_mount=roll < 0.26)
            elif roll < 0.5:
                safe_until = await self._set_ttl(stack, _TTL_S)
                stack.safe_until = max(stack.safe_until, safe_until if not stack.has_expired else 0)
        except UnansweredError:
            pass
        except SwarmError as error:
            self._world.trace("refused", type(error).__name__, str(error))

    async def _create(self, *, has_ttl: bool) -> None:
        self._count += 1
        stack = _Stack(f"pr-{self._count}")
        if has_ttl:
            stack.safe_until = await self._set_ttl(stack, _TTL_S)
        await self._deploy(stack.name, stack.volume, 2, "up; expiring" if has_ttl else "")
        self._stacks.append(stack)

    async def _keep(self, stack: _Stack, *, by_mount: bool) -> None:
        stack.may_stay = True
        borrower = f"user-of-{stack.name}"
        if by_mount:
            await self._deploy(borrower, stack.volume, 0, "")
        else:
            await self._set_ttl(stack, 0)
        if not stack.has_expired:
            stack.safe_until = math.inf
        if by_mount:
            await self._client.write("service_remove", "DELETE", f"{borrower}_db")

    async def _set_ttl(self, stack: _Stack, ttl_s: int) -> float:
        """Set the stack's TTL, and return the earliest time at which it may end."""
        sent_at = self._measure_time()
        body = json.dumps({"TTL": ttl_s * SECOND}).encode()
        await self._client.write("stack_expiry_update", "POST", stack.name, body)
        return sent_at + ttl_s * (1 - SLEW) - _CLOCK_ERROR_S

    def _measure_time(self) -> float:
        """Return the loop's time plus all stalls, since a stalled leader has seen that time pass."""
        stalled_s = sum(machine.host.clock.jumped_s for machine in self._world.machines)
        return self._world.loop.now + stalled_s

    async def _deploy(self, stack: str, volume: str, replicas: int, deployment: str) -> None:
        labels = {"Labels": {NAMESPACE_LABEL: stack}}
        mount = {"Type": "volume", "Source": volume, "Target": "/data", "VolumeOptions": labels}
        spec = {
            "Name": f"{stack}_db",
            **labels,
            "TaskTemplate": {"ContainerSpec": {"Image": "busybox", "Mounts": [mount]}},
            "Mode": {"Replicated": {"Replicas": replicas}},
        }
        await self._client.write(
            "service_create", "POST", "", json.dumps(spec).encode(), deployment=deployment
        )

    def _check(self, _before: View | None, view: View, _touched: object) -> None:
        world = self._world
        for stack in self._stacks:
            if (expiry := view.expiries().get(stack.name)) and expiry.has_expired:
                stack.has_expired = True
                stack.clean_nodes = expiry.clean_nodes
            hosts = {host.name for host in world.machines if stack.volume in host.engine.volumes}
            if (lost := stack.hosts - hosts) and self._measure_time() < stack.safe_until:
                world.violate(f"volume {stack.volume} had to stay, and is gone from {min(lost)}")
            stack.hosts = hosts

    def unsettled(self, view: View) -> str:
        """Return the first problem in the final state, or "" if there is none."""
        if view.expiries():
            return f"stack {min(view.expiries())} still has a TTL"
        for stack in self._stacks:
            if stack.may_stay or stack.safe_until == math.inf:
                continue
            if view.services_in(stack.name):
                return f"stack {stack.name} has not expired"
            for host in self._world.machines:
                if host.node_id in stack.clean_nodes and stack.volume in host.engine.volumes:
                    return f"{host.name} still has volume {stack.volume}"
        return ""
