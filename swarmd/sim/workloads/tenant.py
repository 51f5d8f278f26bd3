"""The tenant workload: services of all modes that together want more than their stack's quota.

A token that is limited to the stack makes all changes. It also asks for a bind mount, and goes on
asking after its revocation. Every service has a secret in a variable, and one mounts the engine's
socket.

The checks count the used resources themselves, because the product's accounting is what they check.
"""

import base64
import contextlib
import json
from collections import defaultdict
from collections.abc import Iterator
from functools import partial
from random import Random
from typing import Any

import msgspec

from swarmd.errors import (
    InvalidArgumentError,
    NotAuthenticatedError,
    NotFoundError,
    NotPermittedError,
    PreconditionError,
    SwarmError,
    UnavailableError,
)
from swarmd.model import settings
from swarmd.model.containers.docker_socket import DOCKER_PATH, SWARM
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.node import NodeState
from swarmd.model.spec import ServiceSpec
from swarmd.model.task import Task
from swarmd.model.user import Caller, Rights, UserRole
from swarmd.sim.checks.history import UnansweredError
from swarmd.sim.fakes.engine_state import WORK
from swarmd.sim.workloads.client import Client
from swarmd.sim.workloads.payloads import MARK
from swarmd.sim.world import World
from swarmd.store.view import View

STACK = "tenant"
STEADY = "steady"
SURGING = "surging"
EVERYWHERE = "everywhere"
GREEDY = "greedy"
BATCH = "batch"
TENANT = (STEADY, SURGING, EVERYWHERE, GREEDY, BATCH)
_QUERY = "demand"
_MIB = 1 << 20
_MEMORY_QUOTA = 2000 * _MIB
_TASK_QUOTA = 10
_DEFAULT_MEMORY = 100 * _MIB
_RIGHTS = Rights(
    role=UserRole.DEPLOY,
    stacks=(STACK,),
    grants=(f"bind={DOCKER_PATH}", f"label={settings.PROMETHEUS}", "managers", "service=*"),
)
_SECRET = f"{STACK}_key"


class Tenant:
    """Clients that create, change, roll back and remove the stack's services."""

    def __init__(self, world: World, client: Client, logs_in: bool) -> None:
        self._world = world
        self._client = client
        self._logs_in = logs_in
        self._chance = Random(f"tenant {world.seed}")
        self._tokens = 0
        self._caller = _caller(0)
        self._secret_id = ""

    async def begin(self) -> None:
        """Set the quota and make a token, before the stack exists."""
        quota = {
            "MemoryBytes": _MEMORY_QUOTA,
            "Tasks": _TASK_QUOTA,
            "DefaultMemoryBytes": _DEFAULT_MEMORY,
        }
        await self._client.write("stack_quota_update", "POST", STACK, json.dumps(quota).encode())
        data = base64.b64encode(MARK).decode()
        secret = {"Name": _SECRET, "Labels": {NAMESPACE_LABEL: STACK}, "Data": data}
        await self._client.write("secret_create", "POST", "", json.dumps(secret).encode())
        self._secret_id = (await self._client.read("secret_inspect", _SECRET)).id
        await self._renew_token()

    async def _renew_token(self) -> None:
        self._tokens += 1
        name = f"ci{self._tokens}"
        caller = _caller(self._tokens)
        body = {"Name": name, "Digest": caller.digest, "Lifetime": 10**15}
        body |= msgspec.to_builtins(_RIGHTS)
        await self._client.write("token_create", "POST", "", json.dumps(body).encode())
        old = self._caller
        self._caller = caller
        if old.digest != _caller(0).digest:
            await self._client.write("token_remove", "DELETE", old.name.partition("(")[0])
            await self._must_fail(old, self._spec(STEADY), "a revoked token")

    async def _must_fail(self, caller: Caller, spec: dict[str, Any], what: str) -> None:
        body = json.dumps({**spec, "Name": f"{STACK}_intruder"}).encode()
        with contextlib.suppress(NotPermittedError):
            await self._client.write_as(caller, "service_create", "POST", "", body)
            self._world.violate(f"{what} has created a service")

    async def once(self) -> None:
        """Change the load, or one service."""
        chance = self._chance
        if self._logs_in and chance.random() < 0.05:
            await self._log_in()
        if chance.random() < 0.2:
            self._world.prometheus.results[_QUERY] = chance.choice((1, 3, 50))
            return
        try:
            roll = chance.random()
            if roll < 0.06:
                await self._renew_token()
            elif roll < 0.1:
                spec = self._spec(STEADY)
                mount = {"Type": "bind", "Source": "/", "Target": "/host"}
                spec["TaskTemplate"]["ContainerSpec"]["Mounts"] = [mount]
                await self._must_fail(self._caller, spec, "a spec with a bind mount")
            else:
                await self._change(chance.choice(TENANT))
        except UnansweredError:
            pass
        except SwarmError as error:
            self._world.trace("refused", type(error).__name__, str(error))
            is_revoked = isinstance(error, NotAuthenticatedError)  # by another client meanwhile
            if isinstance(error, InvalidArgumentError | NotPermittedError) and not is_revoked:
                self._world.violate(f"a valid spec was refused: {error}")

    async def _log_in(self) -> None:
        """Create a login and a receiver. Their password must not reach any disk in plain text."""
        login = {"Registry": "docker.io", "Username": STACK, "Password": MARK.decode()}
        receiver = {"Name": STACK, "Address": f"json://{STACK}:{MARK.decode()}@hooks.test"}
        with contextlib.suppress(UnansweredError, UnavailableError, PreconditionError):
            await self._client.write("login_create", "POST", "", json.dumps(login).encode())
            await self._client.write("receiver_create", "POST", "", json.dumps(receiver).encode())

    async def _change(self, name: str) -> None:
        write = partial(self._client.write_as, self._caller)
        roll = self._chance.random()
        body = json.dumps(self._spec(name)).encode()
        try:
            found = await self._client.read("service_inspect", name)
        except NotFoundError:
            await write("service_create", "POST", "", body)
            return
        if roll < 0.15:
            await write("service_remove", "DELETE", found.id)
            return
        query = {
            "version": str(found.version["Index"]),
            "rollback": "previous" if roll < 0.3 else "",
        }
        await write("service_update", "POST", found.id, body, **query)

    def _spec(self, name: str) -> dict[str, Any]:
        chance = self._chance
        labels = {NAMESPACE_LABEL: STACK}
        file = {"Name": "key", "UID": "0", "GID": "0", "Mode": 0o444}
        task: dict[str, Any] = {
            "ContainerSpec": {
                "Image": WORK if name == BATCH else "busybox",
                "Env": ['KEY={{secret "key"}}'],
                "Secrets": [{"SecretID": self._secret_id, "SecretName": _SECRET, "File": file}],
            },
            "RestartPolicy": {"Delay": 500_000_000},
            "Resources": {"Limits": {"MemoryBytes": chance.choice((0, 0, 200, 500)) * _MIB}},
        }
        mode: dict[str, Any] = {"Replicated": {"Replicas": chance.randint(0, 5)}}
        update = {
            "Parallelism": chance.randint(0, 2),
            "Order": "start-first" if name == SURGING else "stop-first",
            "FailureAction": chance.choice(("rollback", "continue")),
            "Monitor": 1_000_000_000,
        }
        if name == EVERYWHERE:
            mode = {"Global": {}}
            task["Placement"] = {"Constraints": ["node.labels.zone!=west"]}
            socket = {"Type": "bind", "Source": DOCKER_PATH, "Target": DOCKER_PATH}
            task["ContainerSpec"]["Mounts"] = [socket]
        elif name == BATCH:
            mode = {"ReplicatedJob": {"MaxConcurrent": 2, "TotalCompletions": 2}}
            labels |= {settings.SCHEDULE: "* * * * *", settings.CONCURRENCY: "allow"}
        elif name == GREEDY:
            labels |= {
                settings.AUTOSCALE: f"prometheus={_QUERY}",
                settings.PROMETHEUS: "http://prometheus.test",
                settings.SCALE_DOWN_WINDOW: "10s",
                settings.MAX: "20",
            }
        spec = {"Name": name, "Labels": labels, "TaskTemplate": task, "Mode": mode}
        return spec if name == BATCH else {**spec, "UpdateConfig": update}


def _caller(number: int) -> Caller:
    return Caller(name=f"ci{number}(token)", rights=_RIGHTS, digest=f"{number:064x}")


class TenantChecks:
    """Checks that no placement exceeds the stack's quota, and that all accepted services run."""

    def __init__(self, world: World) -> None:
        self._world = world
        world.on_newer.append(self._on_newer_state)

    def _on_newer_state(self, before: View | None, view: View, _touched: object) -> None:
        if before is None:
            return
        placed = [
            candidate
            for candidate in view.tasks()
            if candidate.takes_room and not _had_room(before, candidate)
        ]
        for task in placed:
            if not _get_memory_limit(view.spec_of(task)):
                self._world.violate(f"task {task.id} was placed without a memory limit")
            if view.spec_of(task).docker_socket == SWARM:
                self._world.violate(f"task {task.id} has swarmd's socket without its grant")
        # A node that returns may still run tasks which have been replaced meanwhile.
        down_nodes = {node_id for state in (before, view) for node_id in _list_down_nodes(state)}
        old_usage, new_usage = (_count_usage(state, down_nodes) for state in (before, view))
        for old, new, limit in zip(old_usage, new_usage, (_MEMORY_QUOTA, _TASK_QUOTA), strict=True):
            if placed and new > max(old, limit):
                self._world.violate(f"task {placed[0].id} takes its stack to {new}, over {limit}")

    def unsettled(self, view: View) -> str:
        """Return the first problem in the final state, or "" if there is none."""
        return next(_find_final_problems(view), "")


def _find_final_problems(view: View) -> Iterator[str]:
    if not any(node.is_ready for node in view.nodes().values()):
        return
    for service in view.services().values():
        wanted = [task for task in view.tasks_of(service.id).values() if task.is_wanted]
        running = sum(task.is_running for task in wanted)
        spec = view.scaled_spec(service)
        if any(
            task.node_id and not view.nodes()[task.node_id].is_ready
            for task in wanted
            if not task.takes_room
        ):
            continue  # a global task waits for its paused node, and its update with it
        if spec.mode.replicated and running != spec.replicas:
            yield f"{service.name} runs {running} tasks for {spec.replicas} replicas"
        if service.update_status and service.update_status.state.is_under_way:
            yield f"the update of {service.name} hangs"


def _had_room(view: View, task: Task) -> bool:
    return (old := view.task(task.id)) is not None and old.takes_room


def _list_down_nodes(view: View) -> Iterator[str]:
    return (node.id for node in view.nodes().values() if node.status.state is NodeState.DOWN)


def _get_memory_limit(spec: ServiceSpec) -> int:
    resources = spec.task_template.resources
    return resources.limits.memory_bytes if resources and resources.limits else 0


def _count_usage(view: View, down: set[str]) -> tuple[int, int]:
    """Return the memory and the number of tasks on nodes that are up.

    A slot counts once, with its largest task.
    """
    slots: defaultdict[object, int] = defaultdict(int)
    for task in view.tasks():
        if task.takes_room and view.node(task.node_id) and task.node_id not in down:
            key = (task.service_id, task.slot_key, task.job_iteration)
            slots[key] = max(slots[key], _get_memory_limit(view.spec_of(task)))
    return sum(slots.values()), len(slots)
