"""Deploys broken versions of a service, which must roll back to the last working one.

The containers of a broken version fail at once (`engine_state.BROKEN`). The second half of this
module is the workload `--canaries`.
"""

import json
from collections import defaultdict
from random import Random

import msgspec

from swarmd.errors import InvalidArgumentError, NotFoundError, SwarmError
from swarmd.model import settings
from swarmd.model.ids import ServiceID
from swarmd.model.node import Availability, NodeState
from swarmd.model.routing import routes
from swarmd.model.service import Awaited, Service, UpdateState
from swarmd.model.spec import ServiceSpec
from swarmd.model.task import TaskState
from swarmd.sim.checks.history import UnansweredError
from swarmd.sim.fakes.engine_state import BROKEN
from swarmd.sim.workloads.bad_releases import BadReleases, find_open_verdict, find_wrong_verdict
from swarmd.sim.workloads.client import Client, Found
from swarmd.sim.workloads.wishes import Wishes
from swarmd.sim.world import World
from swarmd.store.view import View

RELEASED = "canary"
REPLICAS = 2


class _ContainerSpec(msgspec.Struct, rename="pascal"):
    """What a version runs."""

    image: str


class _Template(msgspec.Struct, rename="pascal"):
    """The task template of the service."""

    container_spec: _ContainerSpec


class _Spec(msgspec.Struct, rename="pascal"):
    """The spec of the service."""

    task_template: _Template


class _Found(Found, rename="pascal"):
    """The service as a client reads it."""

    spec: _Spec


class ReleaseClients:
    """Clients that deploy working and broken versions of one service."""

    def __init__(self, world: World, client: Client, wishes: Wishes) -> None:
        self._client = client
        self._wishes = wishes
        self._chance = Random(f"releases {world.seed}")
        self._number = 0

    async def once(self) -> None:
        """Deploy a new version.  Raises SwarmError or UnansweredError."""
        before = self._wishes.release
        self._wishes.release = None
        try:
            self._wishes.release = await self._ask(before)
        except SwarmError:
            self._wishes.release = before
            raise

    async def _ask(self, before: int | None) -> int:
        """Create or update the service, and return the version that must run in the end."""
        self._number += 1
        try:
            found = await self._client.read_as(_Found, "service_inspect", RELEASED)
        except NotFoundError:
            await self._client.write("service_create", "POST", "", _spec(self._number))
            return self._number
        # A broken version never follows another one, because it could only roll back to that.
        works = found.spec.task_template.container_spec.image != BROKEN
        is_broken = before is not None and works and self._chance.random() < 0.7
        await self._client.write(
            "service_update",
            "POST",
            found.id,
            _spec(self._number, is_broken=is_broken),
            version=str(found.version["Index"]),
        )
        return before if before is not None and is_broken else self._number


def _spec(number: int, *, is_broken: bool = False) -> bytes:
    """Build a spec. A working version continues after failures, which dying hosts may cause."""
    policy = {"Parallelism": 1, "Monitor": 500_000_000}
    return json.dumps(
        {
            "Name": RELEASED,
            "TaskTemplate": {
                "ContainerSpec": {
                    "Image": BROKEN if is_broken else "busybox",
                    "Env": [f"MARK={number}"],
                },
                "RestartPolicy": {"Condition": "any", "Delay": 500_000_000},
            },
            "Mode": {"Replicated": {"Replicas": REPLICAS}},
            "UpdateConfig": {**policy, "FailureAction": "rollback" if is_broken else "continue"},
            "RollbackConfig": {**policy, "FailureAction": "continue"},
        }
    ).encode()


def _get_image(spec: ServiceSpec) -> str:
    container = spec.task_template.container_spec
    return container.image if container else ""


def _read_mark(spec: ServiceSpec) -> int:
    container = spec.task_template.container_spec
    return int(container.env[0].removeprefix("MARK=")) if container else 0


def unreleased(view: View, wishes: Wishes) -> str:
    """Explain why the last working version is not the one that runs, or return "" if it is."""
    if wishes.release is None:
        return ""
    service = view.service_named(RELEASED)
    if service is None:
        return f"{RELEASED} was acknowledged, and is not there"
    status = service.update_status
    if (
        _get_image(view.spec(service)) == BROKEN
        and status
        and status.state is UpdateState.COMPLETED
    ):
        return ""  # `ReleaseChecks` has judged that
    mark = _read_mark(view.spec(service))
    # A broken version may have replaced the wished one before that had worked.
    is_passed_over = status and status.state.is_rollback and view.current(service).proven_at
    if mark != wishes.release and not (is_passed_over and mark < wishes.release):
        return f"{RELEASED} is to run version {wishes.release}, not {mark}"
    has_nodes = any(
        node.spec.availability is Availability.ACTIVE and node.status.state is NodeState.READY
        for node in view.nodes().values()
    )
    return _describe_missing_tasks(view, service) if has_nodes else ""


def _describe_missing_tasks(view: View, service: Service) -> str:
    tasks = [task for task in view.tasks_of(service.id).values() if task.is_wanted]
    works = sum(task.is_running and _get_image(view.spec_of(task)) != BROKEN for task in tasks)
    if (works, len(tasks)) != (REPLICAS, REPLICAS):
        return f"{RELEASED} has {[task.status for task in tasks]}"
    status = service.update_status
    is_under_way = status is not None and status.state.is_under_way
    return f"{RELEASED} is still being updated: {status}" if is_under_way else ""


class ReleaseChecks:
    """Checks that a rollback survives changes of leader and ends at a working version."""

    def __init__(self, world: World) -> None:
        self._world = world
        world.on_newer.append(self._on_newer_state)

    def _on_newer_state(self, before: View | None, view: View, _touched: object) -> None:
        service = view.service_named(RELEASED)
        if service is None or service.update_status is None:
            return
        state = service.update_status.state
        old = before.service(service.id) if before is not None else None
        if (
            state is UpdateState.UPDATING
            and old is not None
            and old.spec_version == service.spec_version
            and old.update_status is not None
            and old.update_status.state is UpdateState.ROLLBACK_STARTED
        ):
            self._world.violate(f"the rollback of {RELEASED} became an update")
        worked = (
            _read_mark(stored.spec)
            for stored in view.specs_of(service.id).values()
            if stored.proven_at
        )
        if state.is_rollback and max(worked, default=0) > _read_mark(view.spec(service)):
            self._world.violate(f"the rollback of {RELEASED} passed over a version that worked")
        if _get_image(view.spec(service)) != BROKEN:
            return
        if state in (UpdateState.ROLLBACK_STARTED, UpdateState.ROLLBACK_COMPLETED):
            self._world.violate(f"{RELEASED} was rolled back to a version that does not work")
        if state is UpdateState.COMPLETED and _knew_of_a_crash(view, service):
            self._world.violate(f"{RELEASED} was updated to a version that does not work")


def _knew_of_a_crash(view: View, service: Service) -> bool:
    """Whether a new task's failure was reported before the update completed.

    Engines drop events, so every crash may go unnoticed for longer than the monitor period.
    """
    completed_at = service.update_status.completed_at if service.update_status else 0
    return any(
        task.spec_version == service.spec_version
        and task.state is TaskState.FAILED
        and task.observed_at < completed_at
        for task in view.tasks_of(service.id).values()
    )


# ---- the workload `--canaries`: one service whose updates users steer at random

_CANARY_SERVICE = "web"
_VERBS = ("promote", "promote", "abort", "pause", "resume")
#: The requests that each task gets through each node, in each turn.
_REQUESTS = 10


def _read_release(spec: ServiceSpec) -> int:
    container = spec.task_template.container_spec
    return int(container.args[0]) if container else 0


def _is_bad(spec: ServiceSpec) -> bool:
    """Whether its tasks run, but fail all requests."""
    return _read_release(spec) % 2 == 1


class Canaries:
    """Clients that release, scale and roll back the service, and steer its updates."""

    def __init__(self, world: World, client: Client, has_route: bool) -> None:
        self._world = world
        self._client = client
        self._has_route = has_route
        self._chance = Random(f"canaries {world.seed}")
        self._release = 0
        self._bad_releases = BadReleases(world, client) if has_route else None
        self._view: View | None = None
        world.on_newer.append(self._on_newer_state)

    def _on_newer_state(self, _before: View | None, view: View, _touched: object) -> None:
        self._view = view

    def _send_requests(self, view: View) -> None:
        """Send requests through each proxy to each task that it knows."""
        for proxy in (machine.host.proxy for machine in self._world.machines):
            for service_id, addresses in proxy.servers.items():
                if service_id != view.id_by_name("service", _CANARY_SERVICE):
                    continue
                for task in view.tasks_of(ServiceID(service_id)).values():
                    held = (address for part in task.attachments for address in part.addresses)
                    errors = _REQUESTS * _is_bad(view.spec_of(task))
                    if task.is_wanted:
                        for address in filter(addresses.__contains__, held):
                            proxy.serve(
                                service_id, address, count=_REQUESTS, errors=errors, speed=0
                            )

    async def once(self) -> None:
        """Send one request, or let the swarm work."""
        if self._view is not None:
            self._send_requests(self._view)
        try:
            if self._bad_releases:
                await self._bad_releases.once()
            # A verdict needs some time in which no user acts.
            await self._change(self._chance.random() * (3 if self._has_route else 1))
        except UnansweredError:
            pass
        except SwarmError as error:
            self._world.trace("refused", type(error).__name__, str(error))
            if isinstance(error, InvalidArgumentError):
                self._world.violate(f"a valid spec was refused: {error}")

    async def _change(self, roll: float) -> None:
        write = self._client.write
        try:
            found = await self._client.read("service_inspect", _CANARY_SERVICE)
        except NotFoundError:
            await write("service_create", "POST", "", self._spec())
            return
        if roll < 0.2:
            self._release += roll < 0.1
            query = {
                "version": str(found.version["Index"]),
                "rollback": "previous" if roll > 0.18 else "",
            }
            await write("service_update", "POST", found.id, self._spec(), **query)
        elif roll < 0.3:
            await write(f"service_{self._chance.choice(_VERBS)}", "POST", found.id)

    def _spec(self) -> bytes:
        chance = self._chance
        routed = {
            routes.ROUTE: "web.test:80",
            routes.CANARY_PREVIEW: "next.test",
            routes.CANARY_VERDICT: "6s",
        }
        spec = {
            "Name": _CANARY_SERVICE,
            "Labels": {settings.CANARY: chance.choice(("0%", "10%", "50%"))}
            | (routed if self._has_route else {}),
            "TaskTemplate": {
                "ContainerSpec": {"Image": "busybox", "Args": [str(self._release)]},
                "RestartPolicy": {"Delay": 500_000_000},
            },
            "Mode": {"Replicated": {"Replicas": chance.randint(1, 4)}},
            "EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": 8080}]},
            "UpdateConfig": {
                "Parallelism": 1,
                "Order": chance.choice(("start-first", "stop-first")),
                "FailureAction": chance.choice(("rollback", "pause", "continue")),
                "Monitor": 1_000_000_000,
            },
        }
        return json.dumps(spec).encode()


class CanaryChecks:
    """Checks that only a promoted release has a slot to itself, and that no update hangs silently."""

    def __init__(self, world: World) -> None:
        self._world = world
        #: the promoted releases, and those that came before any had worked
        self._admitted: set[tuple[str, ...]] = set()
        world.on_newer.append(self._on_newer_state)

    def _check_verdict(self, before: View, service: Service) -> None:
        """Check that a verdict follows from how the releases answer, and that no figures are lost."""
        old = before.service(service.id)
        status = service.update_status
        old_status = old.update_status if old else None
        if not (old and old_status and status and status.trial and old_status.trial):
            return
        if old_status.trial.began_at == status.trial.began_at and (
            status.trial.new.requests < old_status.trial.new.requests
        ):
            self._world.violate(
                f"the figures of {_CANARY_SERVICE} went from {old_status.trial} to {status.trial}"
            )
        if old_status.message == status.message or not old_status.awaits:
            return
        is_bad = _is_bad(before.spec(old))
        if status.message.startswith("canary aborted, because") and not is_bad:
            self._world.violate(f"a good release was taken back: {status.message}")
        is_promoted = status.message.startswith("canary promoted, because")
        if is_promoted and is_bad and not status.trial.old.errors:
            self._world.violate(f"a bad release replaced a good one: {status.message}")

    def _on_newer_state(self, before: View | None, view: View, _touched: object) -> None:
        if before is not None and (wrong := find_wrong_verdict(before, view)):
            self._world.violate(wrong)
        if (service := view.service_named(_CANARY_SERVICE)) is None:
            return
        if before is not None:
            self._check_verdict(before, service)
        versions = view.specs_of(service.id)
        releases = {
            number: container.args
            for number, stored in versions.items()
            if (container := stored.spec.task_template.container_spec)
        }
        has_good = any(stored.proven_at for stored in versions.values())
        self._admitted |= {
            releases[number]
            for number, stored in versions.items()
            if stored.is_promoted or not has_good
        }
        slots = defaultdict(set)
        for task in view.tasks_of(service.id).values():
            if task.is_wanted:
                slots[task.slot].add(releases[task.spec_version])
        for slot, found in slots.items():
            if found.isdisjoint(self._admitted):
                self._world.violate(f"slot {slot} has only {sorted(found)}, which nobody promoted")

    def unsettled(self, view: View) -> str:
        """Return the first problem in the final state, or "" if there is none."""
        service = view.service_named(_CANARY_SERVICE)
        if service is None or not any(node.is_ready for node in view.nodes().values()):
            return ""
        status = service.update_status
        replicas = view.spec(service).replicas
        running = [
            candidate
            for candidate in view.tasks_of(service.id).values()
            if candidate.is_wanted and candidate.is_running
        ]
        if len({task.slot for task in running}) != replicas:
            return f"{_CANARY_SERVICE} runs {len(running)} tasks for {replicas} replicas"
        if status and status.awaits is Awaited.PROMOTION and len(running) == replicas:
            return f"{_CANARY_SERVICE} awaits a promotion without a canary"
        is_hung = status and status.state.is_under_way and status.awaits in (None, Awaited.VERDICT)
        return f"the update of {_CANARY_SERVICE} hangs" if is_hung else find_open_verdict(view)
