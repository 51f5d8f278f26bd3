"""Three daemons on simulated ports, in one swarm or on their way into it."""

import asyncio
import json
from collections.abc import Callable

import pytest
from msgspec.structs import replace

from swarmd.api.message import Request
from swarmd.ca.tokens import join_token
from swarmd.daemon import preflight
from swarmd.engine.version import ApiVersion
from swarmd.gossip.settings import GossipSettings
from swarmd.model.node import Node, Role
from swarmd.ports import Engine, EngineInfo
from swarmd.sim.loop import SimLoop
from swarmd.sim.world import RAFT, Machine, World
from swarmd.wire.swarm import JoinRequest
from tests.unit.daemon.scene import INIT

API = ApiVersion(1, 51)
WITHIN_S = 30.0
#: Fewer idle turns.  Elections keep their timeouts.
CALM_RAFT = replace(RAFT, heartbeat_s=0.15, turn_s=0.15)
#: Fewer probes.  A suspect keeps its time to answer.
_CALM_GOSSIP = GossipSettings(probe_interval_s=1.0, suspicion_multiplier=0.6)


class Swarm:
    """Three hosts, or more; the first has founded the swarm."""

    def __init__(self, seed: int = 1, hosts: int = 3) -> None:
        self.loop = SimLoop(seed)
        self.world = World(self.loop, seed, hosts)
        self.first, self.second, self.third, *_ = self.world.machines

    async def start(self) -> None:
        """The daemons run, in no swarm."""
        for machine in self.world.machines:
            self.world.start(machine)
        assert await self.world.until(lambda: all(m.is_up for m in self.world.machines), WITHIN_S)

    async def found(self) -> None:
        await self.start()
        assert self.first.daemon is not None
        await self.first.daemon.init(INIT)

    def end(self) -> None:
        """Nothing runs any more."""
        for machine in self.world.live():
            self.world.kill(machine)
        self.loop.run_until_complete(asyncio.sleep(5))  # what was cancelled unwinds
        self.loop.close()

    async def join(self, machine: Machine, role: Role) -> None:
        assert self.first.daemon is not None
        assert machine.daemon is not None
        cluster = self.first.daemon.view().cluster
        assert cluster is not None
        secrets = cluster.join_secrets
        secret = secrets.manager if role is Role.MANAGER else secrets.worker
        request = JoinRequest(
            remote_addrs=(f"{self.first.host.address}:2377",),
            join_token=join_token(cluster.root_certificate, secret),
        )
        await machine.daemon.join(request)

    async def of_managers(self) -> None:
        """All of them are."""
        for machine in (self.second, self.third):
            await self.join(machine, Role.MANAGER)
        assert await self.world.until(lambda: all(map(self.is_voter, self.nodes())), WITHIN_S)

    def cut_off(self, machine: Machine) -> None:
        """It hears nobody, and nobody hears it."""
        others = [m.name for m in self.world.machines if m is not machine]
        self.world.fabric.cut = {
            way for other in others for way in ((other, machine.name), (machine.name, other))
        }

    def restart_and_lose_engine(self, machine: Machine, lose: Callable[[], None]) -> None:
        """Its next daemon passes the checks at its start, and then `lose` breaks the engine."""
        reach = preflight.reach

        async def reach_once(engine: Engine) -> EngineInfo:
            info = await reach(engine)
            lose()
            return info

        self.world.kill(machine)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(preflight, "reach", reach_once)
            self.loop.call_soon(self.world.start, machine)
            self.loop.run_until_complete(asyncio.sleep(1))
        assert machine.node_id

    def nodes(self) -> list[Node]:
        """As the first host knows them."""
        assert self.first.daemon is not None
        return list(self.first.daemon.view().nodes().values())

    def node(self, machine: Machine) -> Node:
        return next(n for n in self.nodes() if n.status.addr == machine.host.address)

    @staticmethod
    def is_voter(node: Node) -> bool:
        return node.member is not None and not node.member.is_learner

    async def give(self, machine: Machine, role: Role) -> None:
        """`node promote` or `demote`."""
        node = self.node(machine)
        body = {"Role": role, "Availability": "active"}
        request = Request(
            method="POST",
            target=f"/nodes/{node.id}/update",
            params={"id": node.id},
            query={"version": str(node.meta.version)},
            version=API,
            headers={"content-type": "application/json"},
            body=json.dumps(body).encode(),
        )
        assert self.first.daemon is not None
        await self.first.daemon.nouns.handlers()["node_update"](request)


class CalmSwarm(Swarm):
    """For long stories, in which idle Raft members and gossip would take half of the CPU time.

    It notices a death a second or two later, so a test of that delay needs the plain `Swarm`.
    """

    def __init__(self, seed: int = 1, hosts: int = 3) -> None:
        super().__init__(seed, hosts)
        self.world.raft = CALM_RAFT
        self.world.gossip = _CALM_GOSSIP
