"""Clients that create, change and remove jobs, and the invariants of jobs.

A job's containers exit by themselves after a while, most with success (`engine_state.WORK`).
"""

import json
from collections.abc import Sequence
from random import Random

import msgspec

from swarmd.api.docker.services import counted
from swarmd.errors import NotFoundError, SwarmError
from swarmd.model.labels import TASK_ID_LABEL
from swarmd.model.node import Availability, NodeState
from swarmd.model.service import Service
from swarmd.model.task import Task
from swarmd.ports import Container
from swarmd.sim.fakes.engine_state import WORK
from swarmd.sim.workloads.client import Client
from swarmd.sim.workloads.wishes import JobWish, Wishes
from swarmd.sim.world import Machine, World
from swarmd.store.apply import Touched
from swarmd.store.view import View

#: A replicated job and a global job.
JOBS = ("migrate", "sweep")
AT_ONCE = 2
TOTALS = (1, 3, 5, 8)


class JobClients:
    """Clients that create, change and remove jobs."""

    def __init__(self, world: World, client: Client, wishes: Wishes) -> None:
        self._client = client
        self._wishes = wishes
        self._chance = Random(f"jobs {world.seed}")
        self._number = 0

    async def once(self, name: str) -> None:
        """Create, change or remove the named job.  Raises SwarmError or UnansweredError."""
        wishes = self._wishes.jobs
        before = wishes.get(name)
        wishes[name] = None
        try:
            wishes[name] = await self._ask(name, before)
        except SwarmError:
            wishes[name] = before
            raise

    async def _ask(self, name: str, before: JobWish | None) -> JobWish:
        chance = self._chance
        self._number += 1
        wish = JobWish(total=chance.choice(TOTALS), force=self._number)
        try:
            found = await self._client.read("service_inspect", name)
        except NotFoundError:
            await self._client.write("service_create", "POST", "", _spec(name, wish))
            return wish
        if chance.random() < 0.1:
            await self._client.write("service_remove", "DELETE", name)
            return msgspec.structs.replace(wish, is_removed=True)
        # The same `force` continues the current run.
        if before is not None and chance.random() < 0.7:
            wish = msgspec.structs.replace(wish, force=before.force)
        version = str(found.version["Index"])
        await self._client.write(
            "service_update", "POST", found.id, _spec(name, wish), version=version
        )
        return wish


def _spec(name: str, wish: JobWish) -> bytes:
    job = {"MaxConcurrent": AT_ONCE, "TotalCompletions": wish.total}
    return json.dumps(
        {
            "Name": name,
            "Labels": {"total": str(wish.total)},
            "TaskTemplate": {
                "ContainerSpec": {"Image": WORK},
                "RestartPolicy": {"Condition": "any", "Delay": 500_000_000},
                "ForceUpdate": wish.force,
            },
            "Mode": {"ReplicatedJob": job} if name == JOBS[0] else {"GlobalJob": {}},
        }
    ).encode()


# ---- the final state


def unfinished(view: View, wishes: Wishes) -> str:
    """Describe the first job that differs from its request or is not done, or return ""."""
    for name, wish in wishes.jobs.items():
        if wish is None:
            continue
        service = view.service_named(name)
        if (service is None) != wish.is_removed:
            return f"{name} was {'removed but exists' if wish.is_removed else 'created but is missing'}"
        if service is not None and (problem := _describe_missing_work(view, service, wish)):
            return f"{name}: {problem}"
    return ""


def _describe_missing_work(view: View, service: Service, wish: JobWish) -> str:
    done = counted(view, service).completed_tasks
    if view.spec(service).slots is not None:
        return "" if done == wish.total else f"{done} of {wish.total} are done"
    places = {task.node_id for task in _list_current_run(view, service) if task.has_completed}
    for node in view.nodes().values():
        is_open = node.spec.availability is Availability.ACTIVE
        if is_open and node.status.state is NodeState.READY and node.id not in places:
            return f"{node.hostname} has not completed its task"
    return ""


def _list_current_run(view: View, service: Service) -> Sequence[Task]:
    assert service.job is not None
    tasks = view.tasks_of(service.id).values()
    return [task for task in tasks if task.job_iteration == service.job.iteration]


# ---- the invariants of every state


def _is_lost(view: View, task: Task) -> bool:
    node = view.node(task.node_id)
    return bool(task.node_id) and (node is None or node.status.state is NodeState.DOWN)


class JobChecks:
    """Checks that each slot completes and counts once per run, within the concurrency limit."""

    def __init__(self, world: World) -> None:
        self._world = world
        #: For each service and run, the slots or nodes that have completed in any state so far.
        self._done: dict[tuple[str, int], set[int | str]] = {}
        #: The tasks whose nodes were marked as down. The swarm does not wait for their containers.
        self._lost: set[str] = set()
        world.on_newer.append(self._on_newer_state)

    def _on_newer_state(
        self, before: View | None, view: View, _touched: Sequence[Touched] | None
    ) -> None:
        for service in view.services().values():
            if service.job is not None:
                self._check_job(before, view, service)

    def _check_job(self, before: View | None, view: View, service: Service) -> None:
        assert service.job is not None
        done = self._done.setdefault((service.id, service.job.iteration), set())
        self._lost.update(
            task.id for task in view.tasks_of(service.id).values() if _is_lost(view, task)
        )
        tasks = _list_current_run(view, service)
        for task in tasks:
            place = task.slot or task.node_id
            if place in done and before is not None and before.task(task.id) is None:
                self._world.violate(f"{service.name} begins {place} again, which had completed")
        done.update(task.slot or task.node_id for task in tasks if task.has_completed)
        total = view.spec(service).slots
        if total is None:
            return
        shown = counted(view, service).completed_tasks
        known = len([place for place in done if isinstance(place, int) and place <= total])
        if shown != known:
            self._world.violate(f"{service.name} shows {shown} completions, and has {known}")

    def started(self, machine: Machine, container: Container, view: View) -> None:
        """Check the concurrency limit when a job's container starts."""
        own = view.task(container.labels.get(TASK_ID_LABEL, ""))
        if own is None or not own.slot or own.job_iteration is None:
            return
        running = [
            task.id
            for other in self._world.machines
            for container in other.engine.containers.values()
            if container.status == "running"
            and (task := view.task(container.labels.get(TASK_ID_LABEL, ""))) is not None
            and task.service_id == own.service_id
            and task.id not in self._lost
        ]
        if len(running) > AT_ONCE:
            self._world.violate(
                f"{machine.name} starts task {own.id} as number {len(running)} of {AT_ONCE} at once"
            )
