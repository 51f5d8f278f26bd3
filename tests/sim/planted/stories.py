"""What few seeds do by chance, done for certain: the acts of users and faults, written down.

A story takes the place of a run's random requests and faults.  The checks are the run's own.
"""

import asyncio
import json
from collections.abc import Awaitable, Callable, Iterator
from typing import Any

import msgspec
import pytest

from swarmd.model.node import Availability
from swarmd.sim import run
from swarmd.sim.checks.checkers import QUIET_S
from swarmd.sim.fakes import task_probes
from swarmd.sim.fakes.engine_state import SCRIPT, SICK
from swarmd.sim.faults import STALLS_S
from swarmd.sim.managers.sitting import Sitting
from swarmd.sim.outcome import Mix
from swarmd.sim.workloads import application, jobs, releases, workload
from swarmd.sim.workloads.application import MIGRATE, WEB
from swarmd.sim.workloads.fleet import FILLER, PICKY, URGENT
from swarmd.sim.workloads.wishes import JobWish, ServiceWish

Acts = Callable[[Any], Awaitable[None]]
#: Virtual seconds for converging: a story has waited for what takes long.
SETTLING_S = 20.0
PAIR = Mix(managers=1, workers=1)
FLEET = Mix(fleet=True, managers=1, workers=1)
SHOP = Mix(application=True, managers=1, workers=1)


class Story(msgspec.Struct, frozen=True):
    """A run of whole managers or of a whole swarm that follows a script."""

    acts: Acts
    mix: Mix
    seed: int = 0

    @property
    def words(self) -> str:
        return f"the story `{self.acts.__name__}`"

    def find(self) -> str:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(Sitting if self.mix.only_managers else run._Run, "_break", self.acts)
            patch.setattr(run, "LIVENESS_S", SETTLING_S)
            return run.run(self.seed, mix=self.mix).violation

    def others(self) -> Iterator[Story]:
        return (Story(self.acts, self.mix, seed) for seed in range(1, 100))


STORIES: dict[str, Story] = {}


def story(mix: Mix) -> Callable[[Acts], Story]:
    def register(acts: Acts) -> Story:
        return STORIES.setdefault(acts.__name__, Story(acts, mix))

    return register


def violation_in(name: str) -> str:
    """By name, so that another process can be asked."""
    return STORIES[name].find()


async def _wait(one: run._Run, seconds: float) -> None:
    """Less after a violation."""
    await one._world.until(lambda: False, seconds)


async def _create(one: run._Run, name: str, **wished: Any) -> None:
    one._wishes.services[name] = None
    await one._workload._wish(name, ServiceWish(**wished), "service_create", "POST")


async def _update(one: run._Run, name: str, body: bytes, **more: str) -> None:
    found = await one._client.read("service_inspect", name)
    version = str(found.version["Index"])
    await one._client.write("service_update", "POST", found.id, body, version=version, **more)


@story(PAIR)
async def a_broken_release(one: run._Run) -> None:
    await one._client.write("service_create", "POST", "", releases._spec(1))
    one._wishes.release = 1
    await _wait(one, 10)
    await _update(one, releases.RELEASED, releases._spec(2, is_broken=True))
    await _wait(one, 10)


@story(PAIR)
async def two_services_in_two_networks(one: run._Run) -> None:
    """The second publishes its port on loopback."""
    for mark, (name, network) in enumerate(zip(workload.NAMES, workload.NETWORKS, strict=False)):
        await one._workload._network(network)
        await _create(one, name, replicas=2, mark=mark, network=network, published_port=8000 + mark)


@story(PAIR)
async def more_tasks_than_fit(one: run._Run) -> None:
    await _create(one, "alpha", replicas=5, mark=0, memory_bytes=3000 << 20)
    await _create(one, "beta", replicas=3, mark=0, host_port=9000)


@story(PAIR)
async def a_job_that_runs_twice(one: run._Run) -> None:
    name = jobs.JOBS[0]
    first, second = (jobs._spec(name, JobWish(total=5, force=force)) for force in (1, 2))
    await one._client.write("service_create", "POST", "", first)
    await _wait(one, 20)
    await _update(one, name, second)
    await _wait(one, 20)


@story(Mix(managers=1, workers=0))
async def a_leader_that_stalls(one: run._Run) -> None:
    """Alone: the silence of several nodes at once is doubted anyway."""
    await _wait(one, QUIET_S)
    for _ in range(20):
        one._world.machines[0].host.clock.jump(max(STALLS_S))
        await _wait(one, 1.1)


async def _release(one: run._Run, name: str, image: str, action: str) -> None:
    shop = one._workload
    shop._images[name] = image
    shop._updates[name]["FailureAction"] = action
    await shop._deploy("")


@story(SHOP)
async def two_broken_releases_in_a_row(one: run._Run) -> None:
    await _release(one, WEB, f"{SICK}:1", "pause")
    await _wait(one, 20)
    await _release(one, WEB, f"{SICK}:2", "rollback")
    await _wait(one, 20)


@story(SHOP)
async def a_task_lost_while_an_update_is_paused(one: run._Run) -> None:
    one._workload._replicas = 3
    one._workload._most_per_node = 0
    await one._workload._deploy("")
    await _wait(one, 15)
    await _release(one, WEB, f"{SICK}:1", "pause")
    await _wait(one, 15)
    for engine in (machine.engine for machine in one._world.machines):
        for container in tuple(engine.containers.values()):
            if container.name.startswith(WEB) and container.status == "running":
                engine.exited(container.id, 1)
    await _wait(one, 15)


@story(SHOP)
async def a_broken_migration(one: run._Run) -> None:
    one._workload._images[WEB] = "busybox:1"
    one._workload._needs = 1
    await _release(one, MIGRATE, f"{SICK}:1", "pause")
    await _wait(one, 30)


@story(SHOP)
async def an_atomic_deployment_whose_client_is_killed(one: run._Run) -> None:
    one._workload._images[WEB] = "busybox:1"
    body = json.dumps(one._workload._spec(WEB)).encode()
    await _update(one, WEB, body, deployment="killed; atomic")
    await _wait(one, 70)


@story(SHOP)
async def a_new_migration(one: run._Run) -> None:
    """As a service that runs once, and not as a job."""
    await one._client.write("service_remove", "DELETE", MIGRATE)
    one._workload._migrate_mode = application._ONE
    for image in (f"{SCRIPT}:1", f"{SCRIPT}:2"):
        await _release(one, MIGRATE, image, "pause")
        await _wait(one, 15)


@story(SHOP)
async def a_scheduled_job_that_does_not_end(one: run._Run) -> None:
    await _wait(one, 60 + application.DUMP_LIMIT_S)


@story(PAIR)
async def a_service_beside_a_drained_node(one: run._Run) -> None:
    await _wait(one, 2)
    node = one._operator._node(one._world.machines[1])
    await one._operator._change(node, availability=Availability.DRAIN)
    await _create(one, "alpha", replicas=2, mark=0)


@story(PAIR)
async def a_service_that_is_ready_late(one: run._Run) -> None:
    one._workload._probes = task_probes.PROBED
    with pytest.MonkeyPatch.context() as patch:
        patch.setitem(task_probes._UNWELL, task_probes._READY_PORT, 1)
        await _create(one, "alpha", replicas=2, mark=2)
        await _wait(one, 5)


@story(PAIR)
async def a_secret_that_changes_while_its_tasks_start(one: run._Run) -> None:
    payloads = one._workload._payloads
    await payloads._write("secret_create", "pw", "")
    await _create(one, "alpha", replicas=5, mark=0, files=("pw",))
    for _ in range(3):
        found = await one._client.read("secret_inspect", "pw")
        version = str(found.version["Index"])
        await payloads._write("secret_update", "pw", found.id, version=version)
    await _wait(one, 10)


@story(FLEET)
async def an_urgent_service_in_a_full_swarm(one: run._Run) -> None:
    for name in (URGENT, FILLER):
        await one._workload._change(name)
        await _wait(one, 5)


@story(FLEET)
async def a_service_that_wants_each_host_once(one: run._Run) -> None:
    one._workload._constraints = ["node.hostname UNIQUE"]
    spec = one._workload._spec(PICKY) | {"Mode": {"Replicated": {"Replicas": 3}}}
    await one._client.write("service_create", "POST", "", json.dumps(spec).encode())
    await _wait(one, 5)


@story(Mix(only_managers=True))
async def a_disk_lost_with_the_leader(one: Sitting) -> None:
    """The third manager has missed the last writes, and must not be elected."""
    council = one._council
    leader = one._members.leader()
    first, second, third = sorted(council.machines, key=lambda m: m is not leader._machine)
    council.kill(third)
    await one._writers.run(council.loop.now + 2)
    council.kill(first)
    one._members._replace(second)
    council.revive(third)
    await asyncio.sleep(10)


@story(Mix(application=True, managers=3, workers=0))
async def a_power_cut_after_which_the_database_is_late(one: run._Run) -> None:
    """Three managers, so that the others elect a leader without the host of the database."""
    world = one._world
    shop = one._workload
    shop._replicas = 3
    shop._most_per_node = 0
    await shop._deploy("")
    await _wait(one, 10)
    last = next(
        machine
        for machine in world.machines
        if any(c.name.startswith(application.DB) for c in machine.engine.containers.values())
    )
    for machine in world.machines:
        world.kill(machine, power=True)
    for machine in world.machines:
        if machine is not last:
            world.revive(machine)
    await _wait(one, 10)
