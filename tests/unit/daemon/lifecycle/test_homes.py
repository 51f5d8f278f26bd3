"""A sticky slot starts on no old or empty volume after a restore or a second join, unless told to."""

import asyncio
import json
import re

import pytest

from swarmd.api.extensions.doctor import doubts
from swarmd.errors import NotPermittedError, PreconditionError
from swarmd.model.node import NodeState, Role
from swarmd.model.settings import home_label
from swarmd.model.storage.per_slot import PER, expand_per_slot
from swarmd.model.user import Caller, Rights, UserRole
from swarmd.sim.workloads.client import Client, at
from swarmd.sim.world import Machine
from tests.unit.daemon.asking import ask
from tests.unit.daemon.lifecycle.helpers.restore import bring_back, empty, taken
from tests.unit.daemon.swarm import Swarm

HOME = home_label("db", 1)
WITHIN_S = 90.0


class Database:
    """One sticky slot, which begins on the second host."""

    def __init__(self, swarm: Swarm) -> None:
        self.swarm = swarm
        self.client = Client(swarm.world)
        #: the hosts on which its container has run, in order
        self.path: list[Machine] = []

    async def begin(self) -> None:
        await self.swarm.join(self.swarm.second, Role.WORKER)
        await self.label(self.swarm.node(self.swarm.second).id, "yes")
        await self.client.write("service_create", "POST", "", self.spec(1))
        await self.runs_on(self.swarm.second)

    @staticmethod
    def spec(replicas: int) -> bytes:
        mount = {"Type": "volume", "Source": "data", "Target": "/d", PER: "slot"}
        task = {"ContainerSpec": {"Image": "busybox", "Mounts": [mount]}}
        mode = {"Replicated": {"Replicas": replicas}}
        spec = {"Name": "db", "Labels": {}, "TaskTemplate": task, "Mode": mode}
        return json.dumps(expand_per_slot(spec)).encode()

    async def scale(self, replicas: int) -> None:
        assert self.swarm.first.daemon is not None
        version = str(self.swarm.first.daemon.view().index)
        await self.client.write(
            "service_update", "POST", "db", self.spec(replicas), version=version
        )

    async def label(self, node_id: str, value: str | None) -> None:
        await asyncio.sleep(2)
        (node,) = [one for one in self.swarm.nodes() if one.id == node_id]
        labels = {HOME: value} if value else {}
        body = json.dumps({"Role": node.spec.role, "Availability": "active", "Labels": labels})
        version = str(node.meta.version)
        await self.client.write("node_update", "POST", node_id, body.encode(), version=version)

    async def move(self, old: Machine, new: Machine) -> None:
        await self.scale(0)
        await self.label(self.swarm.node(new).id, "yes")
        await self.label(self.swarm.node(old).id, None)
        await self.scale(1)
        await self.runs_on(new)

    def hosts(self) -> list[Machine]:
        found = [
            machine
            for machine in self.swarm.world.machines
            if any(one.status == "running" for one in machine.engine.containers.values())
        ]
        self.path += [machine for machine in found if machine not in self.path[-1:]]
        return found

    def error(self) -> str:
        self.hosts()
        assert self.swarm.first.daemon is not None
        tasks = self.swarm.first.daemon.view().tasks()
        return "".join(task.status.err for task in tasks if task.is_wanted)

    async def runs_on(self, machine: Machine) -> None:
        assert await self.swarm.world.until(lambda: self.hosts() == [machine], WITHIN_S), (
            self.error()
        )

    async def settles(self) -> None:
        """Watch its hosts for a long time."""
        assert not await self.swarm.world.until(lambda: self.hosts() is None, WITHIN_S)
        assert not self.swarm.world.violations

    async def waits(self, why: str) -> None:
        assert await self.swarm.world.until(lambda: why in self.error(), WITHIN_S), self.error()

    async def obey(self) -> None:
        """Do what the command in the task's error says."""
        found = re.search(r"`swarmd volume return db\.1 (\w+)`", self.error())
        assert found, self.error()
        await self.client.write("loss_return", "POST", "db.1", node=found[1])

    async def restore_after_a_move(self) -> None:
        """The backup has the slot on the second host.  It has moved to the third since."""
        swarm = self.swarm
        state = await taken(swarm.first)
        if len(swarm.nodes()) < len(swarm.world.machines):
            await swarm.join(swarm.third, Role.WORKER)
        await self.move(swarm.second, swarm.third)
        await empty(swarm, swarm.first)
        await bring_back(swarm.first, state)

    async def leave(self, machine: Machine) -> None:
        await at(machine, lambda daemon: ask(daemon, "swarm_leave", {"force": "1"}))
        await asyncio.sleep(5)


@pytest.fixture
def db(swarm: Swarm) -> Database:
    made = Database(swarm)
    swarm.loop.run_until_complete(made.begin())
    return made


@pytest.mark.slow
def test_a_restore_leaves_a_slot_where_it_has_moved(swarm: Swarm, db: Database) -> None:
    async def story() -> None:
        await swarm.join(swarm.third, Role.WORKER)
        await db.restore_after_a_move()
        await db.settles()
        assert (db.hosts(), db.path) == ([swarm.third], [swarm.second, swarm.third])
        assert [n for n in swarm.nodes() if HOME in n.spec.labels] == [swarm.node(swarm.third)]

    swarm.loop.run_until_complete(story())


def test_a_slot_that_moved_to_a_host_which_the_backup_lacks_waits_until_that_joins(
    swarm: Swarm, db: Database
) -> None:
    async def story() -> None:
        await db.restore_after_a_move()
        await db.waits(f"the data of db.1 on {swarm.second.name} is old")
        assert swarm.first.daemon is not None
        ((_, finding),) = doubts(swarm.first.daemon.view())
        assert finding.text.startswith("Service db: the data of db.1")
        await db.leave(swarm.third)
        assert db.hosts() == []
        await swarm.join(swarm.third, Role.WORKER)
        await db.runs_on(swarm.third)
        assert db.path == [swarm.second, swarm.third]
        assert doubts(swarm.first.daemon.view()) == []

    swarm.loop.run_until_complete(story())


def test_a_task_that_was_about_to_start_in_the_backup_starts_on_no_old_data(
    swarm: Swarm, db: Database
) -> None:
    async def story() -> None:
        await db.scale(0)
        await asyncio.sleep(10)
        await db.scale(1)
        view = swarm.first.daemon.view
        while not any(task.node_id for task in view().tasks()):  # noqa: ASYNC110
            await asyncio.sleep(0.001)
        await db.restore_after_a_move()
        await db.waits("is old")
        assert db.path == [swarm.second, swarm.third]

    swarm.loop.run_until_complete(story())


@pytest.mark.slow
def test_the_operator_may_choose_the_old_data(swarm: Swarm, db: Database) -> None:
    async def story() -> None:
        await db.restore_after_a_move()
        await db.leave(swarm.third)
        await db.waits("is old")
        deployer = Caller(name="ann", rights=Rights(role=UserRole.DEPLOY))
        with pytest.raises(NotPermittedError, match="administer"):
            await db.client.write_as(
                deployer, "loss_return", "POST", "db.1", node=swarm.second.name
            )
        await db.obey()
        await db.runs_on(swarm.second)
        await swarm.join(swarm.third, Role.WORKER)
        await db.scale(0)
        await asyncio.sleep(30)
        await db.scale(1)
        await db.runs_on(swarm.second)

    swarm.loop.run_until_complete(story())


@pytest.mark.slow
def test_a_slot_that_was_moved_back_by_hand_stays_there(swarm: Swarm, db: Database) -> None:
    async def story() -> None:
        await swarm.join(swarm.third, Role.WORKER)
        await db.move(swarm.second, swarm.third)
        state = await taken(swarm.first)
        await db.move(swarm.third, swarm.second)
        await empty(swarm, swarm.first)
        await bring_back(swarm.first, state)
        await db.settles()
        assert db.hosts() == [swarm.second]
        assert db.path == [swarm.second, swarm.third, swarm.second]

    swarm.loop.run_until_complete(story())


@pytest.mark.parametrize("way", ["return", "removal"])
def test_a_slot_returns_to_a_host_that_joined_again(swarm: Swarm, db: Database, way: str) -> None:
    async def story() -> None:
        old = swarm.node(swarm.second).id
        await db.leave(swarm.second)
        assert swarm.node(swarm.second).status.state is NodeState.DOWN
        with pytest.raises(
            PreconditionError, match=r"has the data of db\.1.*starts elsewhere with empty"
        ):
            await db.client.write("node_remove", "DELETE", old)
        await swarm.join(swarm.second, Role.WORKER)
        await db.waits(f"{swarm.second.name} has joined again with the data of db.1")
        if way == "return":
            await db.obey()
        else:
            await db.client.write("node_remove", "DELETE", old)
        await db.runs_on(swarm.second)
        assert db.path == [swarm.second]

    swarm.loop.run_until_complete(story())


def test_a_forced_removal_gives_the_data_up_for_good(swarm: Swarm, db: Database) -> None:
    async def story() -> None:
        old = swarm.node(swarm.second).id
        await db.leave(swarm.second)
        await db.client.write("node_remove", "DELETE", old, force="1")
        await db.runs_on(swarm.first)
        await swarm.join(swarm.second, Role.WORKER)
        await db.scale(0)
        await asyncio.sleep(30)
        await db.scale(1)
        await db.runs_on(swarm.first)

    swarm.loop.run_until_complete(story())
