"""A simulated swarm whose database has one sticky slot, and what its operator does."""

import asyncio
import json
from collections.abc import Awaitable, Callable
from typing import Any

from swarmd.model import settings
from swarmd.model.node import Role
from swarmd.model.storage.operation import Action, Operation, Phase, operation_id
from swarmd.model.storage.per_slot import PER, expand_per_slot
from swarmd.ports import Container
from swarmd.sim.checks.checkers import Checkers
from swarmd.sim.workloads.client import Client
from swarmd.sim.workloads.data import DataChecks, set_up_backups
from swarmd.sim.world import Machine
from swarmd.store.view import View
from tests.unit.daemon.swarm import CalmSwarm

DUMPS = {settings.BACKUP_COMMAND: "dump", settings.RESTORE_COMMAND: "load"}
WITHIN_S = 120.0


class Scene:
    """The slot begins on the worker `home`; `other` is a worker too.  `DataChecks` watch it."""

    def __init__(self, managers: int = 1, seed: int = 1, spares: int = 0) -> None:
        self.swarm = CalmSwarm(seed, hosts=managers + spares + 2)
        self.world = self.swarm.world
        self.client = Client(self.swarm.world)
        self.managers = self.world.machines[:managers]
        self.home, self.other, *self.spares = self.world.machines[managers:]
        self.checks = DataChecks(self.world, "db", "data")
        self.view = View()
        self.world.on_newer.append(self._newer)
        self._checkers = Checkers(self.world, self.client)
        self.world.on_act = self._acted

    def _newer(self, before: View | None, view: View, _touched: object) -> None:
        self.view = view
        self.checks.follow(before or view, view)

    def _acted(self, machine: Machine, what: str, container: Container) -> None:
        if container.name.startswith("db."):
            self.checks.acted(machine, what, container)

    def play(
        self, story: Callable[[], Awaitable[None]], labels: dict[str, str] | None = None
    ) -> None:
        async def whole() -> None:
            await self._begin(labels or {})
            await story()

        try:
            self.swarm.loop.run_until_complete(whole())
        finally:
            self.swarm.end()
        assert not self.world.violations, self.world.violations
        assert not self.swarm.loop.unhandled, self.swarm.loop.unhandled

    async def _begin(self, labels: dict[str, str]) -> None:
        await self.swarm.found()
        for machine in self.world.machines[1:]:
            await self.swarm.join(
                machine, Role.MANAGER if machine in self.managers else Role.WORKER
            )
        await asyncio.sleep(5)
        self._checkers.look()  # it follows the managers' states from now on
        await set_up_backups(self.client, self.swarm.first)
        await self.set_node(self.home, Labels={settings.home_label("db", 1): "yes"})
        await self.client.write("service_create", "POST", "", self.spec(labels))
        await self.runs_on(self.home)

    @staticmethod
    def spec(labels: dict[str, str], replicas: int = 1, **template: Any) -> bytes:
        mount = {"Type": "volume", "Source": "data", "Target": "/d", PER: "slot"}
        task = {
            "ContainerSpec": {"Image": "busybox", "Mounts": [mount]},
            "Placement": {"Constraints": ["node.role==worker"]},
            **template,
        }
        mode = {"Replicated": {"Replicas": replicas}}
        spec = {"Name": "db", "Labels": dict(labels), "TaskTemplate": task, "Mode": mode}
        return json.dumps(expand_per_slot(spec)).encode()

    async def update(self, labels: dict[str, str], replicas: int = 1, **template: Any) -> None:
        version = await self.client.version("service_inspect", "db")
        body = self.spec(labels, replicas, **template)
        await self.client.write("service_update", "POST", "db", body, version=version)

    async def set_node(self, machine: Machine, **spec: Any) -> None:
        labels = self.view.nodes()[machine.node_id].spec.labels
        body = json.dumps({"Role": "worker", "Availability": "active", "Labels": labels, **spec})
        version = await self.client.version("node_inspect", machine.node_id)
        await self.client.write(
            "node_update", "POST", machine.node_id, body.encode(), version=version
        )

    async def ask(self, action: str, slot: str = "db.1", **more: object) -> None:
        body = json.dumps({"Action": action, "Slot": slot, **more}).encode()
        await self.client.write("operation_create", "POST", "", body)

    def last(self, action: str, service: str = "db", slot: int = 1) -> Operation | None:
        return self.view.operations().get(operation_id(service, slot, Action(action)))

    async def until(self, holds: Callable[[], object], within_s: float = WITHIN_S) -> None:
        """Looks often enough to see each phase."""
        end = self.world.loop.now + within_s
        self._checkers.look()
        while not holds():
            assert self.world.loop.now < end, (self.view.operations(), self.world.violations)
            await asyncio.sleep(0.005 if self.view.open_operations() else 0.1)

    async def reaches(self, action: str, *phases: Phase) -> Operation:
        await self.until(lambda: (one := self.last(action)) and one.phase in phases)
        found = self.last(action)
        assert found is not None
        return found

    async def outcome(self, action: str, **more: object) -> Operation:
        await self.ask(action, **more)
        return await self.reaches(action, Phase.DONE, Phase.FAILED)

    async def backed_up(self) -> dict[str, str]:
        """What names a new backup in a request."""
        made = await self.outcome("backup")
        assert made.backup is not None, made.problem
        await self.runs_on(self.home)
        return {"Backup": made.backup.id, "Mode": made.backup.mode}

    def hosts(self) -> list[Machine]:
        return [
            machine
            for machine in self.world.machines
            for one in machine.engine.containers.values()
            if one.status == "running" and one.name.startswith("db.1.")
        ]

    async def runs_on(self, machine: Machine) -> None:
        def is_known() -> bool:
            tasks = self.view.tasks_on(machine.node_id).values()
            return any(task.is_running and task.is_wanted and task.slot == 1 for task in tasks)

        await self.until(lambda: self.hosts() == [machine] and is_known())

    def cut_off(self, machine: Machine) -> None:
        self.swarm.cut_off(machine)
        machine.undisturbed_since = float("inf")

    async def settled(self) -> None:
        await self.until(lambda: not self.checks.unsettled(self.view))

    @staticmethod
    def writes(machine: Machine, volume: str = "data-1") -> tuple[str, ...]:
        return machine.engine.directories[machine.engine.locate(volume)]
