"""A network is removed while its tasks start, and a service in another network is not disturbed."""

import asyncio
import json
from collections.abc import Iterator

import pytest

from swarmd.errors import PreconditionError
from swarmd.model.node import Role
from swarmd.model.task import Task
from swarmd.ports import Container
from swarmd.sim.checks.reaching import unreached
from swarmd.sim.workloads.client import Client
from swarmd.store.view import View
from swarmd.wire.bridge import BRIDGE_OPTION
from tests.unit.daemon.swarm import WITHIN_S, Swarm


class Scene(Swarm):
    """Three nodes.  Each service has a task on every node, and a network of the same name."""

    def __init__(self) -> None:
        super().__init__()
        self.client = Client(self.world)

    def view(self) -> View:
        assert self.first.daemon is not None
        return self.first.daemon.view()

    def tasks(self, name: str) -> list[Task]:
        (service,) = (s for s in self.view().services().values() if s.name == name)
        return list(self.view().tasks_of(service.id).values())

    async def begin(self) -> None:
        await self.found()
        for machine in (self.second, self.third):
            await self.join(machine, Role.WORKER)
        await self.deploy("other", "10.8.0.0/24")
        await self.settle("other")

    async def deploy(self, name: str, subnet: str = "10.9.0.0/24") -> None:
        network = {"Name": name, "Driver": "overlay", "IPAM": {"Config": [{"Subnet": subnet}]}}
        template = {"ContainerSpec": {"Image": "busybox"}, "Networks": [{"Target": name}]}
        service = {"Name": name, "TaskTemplate": template, "Mode": {"Global": {}}}
        for handler, body in (("cluster_network_create", network), ("service_create", service)):
            await self.client.write(handler, "POST", "", json.dumps(body).encode(), self.first)

    async def remove(self, kind: str) -> None:
        await self.client.write(f"{kind}_remove", "DELETE", "web", b"", self.first)

    async def settle(self, name: str) -> None:
        def problem() -> str:
            if sum(task.is_running for task in self.tasks(name)) != 3:
                return str([task.status for task in self.tasks(name)])
            return unreached(self.view(), self.world.machines)

        assert await self.world.until(lambda: not problem(), WITHIN_S), problem()
        assert [task.is_running for task in self.tasks("other")] == [True] * 3


@pytest.fixture
def scene() -> Iterator[Scene]:
    made = Scene()
    made.loop.run_until_complete(made.begin())
    yield made
    made.end()


@pytest.mark.parametrize("moment", ["assigned", "create", "start"])
def test_a_stack_that_is_removed_as_it_starts_frees_its_subnet(scene: Scene, moment: str) -> None:
    async def story() -> None:
        reached = asyncio.Event()
        scene.world.on_act = lambda _machine, what, _one: reached.set() if what == moment else None
        await scene.deploy("web")
        with pytest.raises(PreconditionError, match="is in use by service"):
            await scene.remove("cluster_network")
        if moment != "assigned":
            await reached.wait()
        await scene.remove("service")
        await scene.remove("cluster_network")
        await scene.deploy("web")
        await scene.settle("web")

    scene.loop.run_until_complete(story())


def test_a_task_says_that_its_engine_lost_the_network_and_is_replaced(
    scene: Scene, monkeypatch: pytest.MonkeyPatch
) -> None:
    engine = scene.third.engine

    def prune_and_start(container: Container) -> Container:
        monkeypatch.undo()
        (network,) = (one for one in engine.networks.values() if one.name in container.addresses)
        del engine.networks[network.id]
        engine.kernel.delete_link(network.options[BRIDGE_OPTION])
        return engine.started(container)

    monkeypatch.setattr(engine, "started", prune_and_start)
    scene.loop.run_until_complete(scene.deploy("web"))
    scene.loop.run_until_complete(scene.settle("web"))
    (failed,) = (task for task in scene.tasks("web") if not task.is_running)
    assert failed.status.err == "starting container failed: network web not found"
