"""A simulated operator: changes availability, labels and roles; removes and rejoins nodes."""

import asyncio
import json
from functools import partial
from random import Random

import msgspec

from swarmd.api.message import Request
from swarmd.ca.tokens import join_token
from swarmd.errors import SwarmError
from swarmd.model.node import Availability, Node, NodeState, Role
from swarmd.model.settings import home_service
from swarmd.sim.checks.history import UnansweredError
from swarmd.sim.workloads.client import API, Client, Found, at
from swarmd.sim.workloads.wishes import NodeWish, Wishes
from swarmd.sim.world import Machine, World
from swarmd.store.view import View
from swarmd.wire.swarm import JoinRequest

#: The range of the number of managers.
MANAGERS = range(3, 6)
#: A node that was killed is marked as down within this time, unless it was started again.
DOWN_S = 45.0
AVAILABILITIES = (*(Availability.ACTIVE,) * 3, *(Availability.DRAIN,) * 2, Availability.PAUSE)


class _Spec(msgspec.Struct, rename="pascal"):
    labels: dict[str, str] | None = None


class _FoundNode(Found, rename="pascal"):
    spec: _Spec


class Operator:
    """A simulated operator who changes the nodes of one world."""

    def __init__(self, world: World, client: Client, wishes: Wishes) -> None:
        self._world = world
        self._client = client
        self._wishes = wishes
        self._chance = Random(f"operator {world.seed}")
        self._busy: set[str] = set()
        #: The newest state that any manager has.
        self.newest: View | None = None

    def follow(self, _before: View | None, view: View, _touched: object) -> None:
        """Remember the newest view."""
        self.newest = view

    async def once(self) -> None:
        """Run one random operation on a node that has none in progress."""
        idle = [candidate for candidate in self._world.machines if candidate.name not in self._busy]
        if not idle:
            return
        machine = self._chance.choice(idle)
        self._busy.add(machine.name)
        operations = (
            self._change_availability,
            self._change_zone,
            self._change_role,
            self._leave,
            self._replace,
        )
        operation = self._chance.choices(operations, (4, 3, 3, 2, 2))[0]
        try:
            if self._node(machine):
                await operation(machine)
            else:
                await self._mend(machine)
        except (SwarmError, UnansweredError) as error:
            self._world.trace("refused", machine.name, type(error).__name__, str(error))
        finally:
            self._busy.discard(machine.name)

    # ---- a node's spec

    async def _change_availability(self, machine: Machine) -> None:
        if (node := self._node(machine)) is not None:
            await self._change(node, availability=self._chance.choice(AVAILABILITIES))

    async def _change_zone(self, machine: Machine) -> None:
        if (node := self._node(machine)) is not None:
            await self._change(node, zone=self._chance.choice(("east", "west")))

    async def _change_role(self, machine: Machine) -> None:
        """Promote or demote the node, if the number of managers then stays within `MANAGERS`."""
        node = self._node(machine)
        if node is None:
            return
        is_manager = node.spec.role is Role.MANAGER
        if len(self._list_managers()) + (-1 if is_manager else 1) in MANAGERS:
            await self._change(node, role=Role.WORKER if is_manager else Role.MANAGER)

    def _list_managers(self) -> list[Node]:
        """Return the nodes whose desired role is manager, whatever their present role."""
        nodes = self.newest.nodes().values() if self.newest else ()
        return [node for node in nodes if node.spec.role is Role.MANAGER]

    def _is_spare(self, node: Node) -> bool:
        """Whether the swarm can do without this manager.

        It cannot while another node is leaving, because that one is a member until it is demoted.
        """
        if any(machine.is_leaving for machine in self._world.machines):
            return False
        managers = self._list_managers()
        return len(managers) - 1 in MANAGERS and all(
            _is_ready_voter(member) for member in (*managers, node)
        )

    async def _change(self, node: Node, **parts: object) -> None:
        before = self._wishes.nodes.get(node.id)
        found = await self._client.read_as(_FoundNode, "node_inspect", node.id)
        version = str(found.version["Index"])
        kept = {key: value for key, value in (found.spec.labels or {}).items() if key != "zone"}
        base = before or NodeWish(role=node.spec.role)
        wish = msgspec.structs.replace(base, **parts)
        body = {
            "Labels": kept | ({"zone": wish.zone} if wish.zone else {}),
            "Role": wish.role,
            "Availability": wish.availability,
        }
        self._wishes.nodes[node.id] = None
        try:
            await self._client.write(
                "node_update", "POST", node.id, json.dumps(body).encode(), version=version
            )
        except SwarmError:
            self._wishes.nodes[node.id] = before
            raise
        self._wishes.nodes[node.id] = wish

    # ---- nodes that leave, and join again from the same machine

    async def _leave(self, machine: Machine) -> None:
        """Leave the swarm and join it again. A manager does so only if there are enough others."""
        node = self._node(machine)
        if node is None or not (_is_worker(node) or self._is_spare(node)):
            await self._change_role(machine)
            return
        await self._force_leave(machine)
        if not _is_worker(node):
            # It may have left without telling the others, and nothing else removes its Raft member.
            await self._change(node, role=Role.WORKER)
        steps = [partial(self._remove_node, node), partial(self._join, machine)]
        first, then = reversed(steps) if _has_data(node) else steps
        await first()
        await asyncio.sleep(self._chance.uniform(0.0, 3.0))
        await then()

    async def _replace(self, machine: Machine) -> None:
        """Kill a worker, remove it from the swarm, and restart it without its knowing of that."""
        node = self._node(machine)
        if node is None or not _is_worker(node):
            await self._change_role(machine)
            return
        self._world.kill(machine)
        await self._world.until(lambda: self._get_node_state(node) is NodeState.DOWN, DOWN_S)
        try:
            await self._remove_node(node)
        finally:
            self._world.revive(machine)

    async def _remove_node(self, node: Node) -> None:
        """Remove the node, as `node rm` does."""
        before = self._wishes.nodes.get(node.id)
        self._wishes.nodes[node.id] = None
        try:
            force = {"force": "1"} if _has_data(node) else {}
            await self._client.write("node_remove", "DELETE", node.id, b"", None, **force)
        except SwarmError:
            self._wishes.nodes[node.id] = before
            raise
        del self._wishes.nodes[node.id]

    async def _force_leave(self, machine: Machine) -> None:
        self._world.trace("leaves", machine.name)
        request = Request(method="POST", target="/swarm/leave", version=API, query={"force": "1"})
        machine.undisturbed_since = self._world.loop.now
        machine.is_leaving = True
        await at(machine, lambda daemon: daemon.nouns.handlers()["swarm_leave"](request))

    async def _join(self, machine: Machine) -> None:
        if self.newest is None or (cluster := self.newest.cluster) is None:
            return
        self._world.trace("joins", machine.name)
        managers = [
            node.member.address for node in self.newest.nodes().values() if node.member is not None
        ]
        request = JoinRequest(
            remote_addrs=tuple(self._chance.sample(managers, len(managers))),
            join_token=join_token(cluster.root_certificate, cluster.join_secrets.worker),
        )
        machine.is_leaving = False
        await at(machine, lambda daemon: daemon.join(request))
        if machine.node_id:
            self._wishes.nodes[machine.node_id] = NodeWish(role=Role.WORKER)

    # ---- healing at the end of a run

    async def mend(self) -> None:
        """Keep bringing machines back into the swarm, until cancelled."""
        while True:
            for machine in self._world.machines:
                try:
                    await self._mend(machine)
                except (SwarmError, UnansweredError) as error:
                    self._world.trace("refused", machine.name, type(error).__name__, str(error))
            await asyncio.sleep(1.0)

    async def _mend(self, machine: Machine) -> None:
        if machine.daemon is None or not machine.is_up or self.newest is None:
            return
        if machine.node_id and self.newest.node(machine.node_id) is None:
            await self._force_leave(machine)
        if not machine.node_id:
            await self._join(machine)

    def _node(self, machine: Machine) -> Node | None:
        """Return the machine's node record in the newest state, or None."""
        if self.newest is None or not machine.node_id:
            return None
        return self.newest.node(machine.node_id)

    def _get_node_state(self, node: Node) -> NodeState | None:
        record = self.newest.node(node.id) if self.newest else None
        return record.status.state if record else None


def _is_worker(node: Node) -> bool:
    """Whether the node is no manager, and is neither being promoted nor being demoted."""
    return Role.MANAGER not in (node.spec.role, node.role) and node.member is None


def _is_ready_voter(node: Node) -> bool:
    return node.status.state is NodeState.READY and node.is_voter


def _has_data(node: Node) -> bool:
    return any(map(home_service, node.spec.labels))
