"""The workload `--ledger`, in which a site meets lasting faults and planned work, one at a time.

Its invariant is the rule of `checks.ledger`.
"""

import asyncio
import contextlib
import json
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from random import Random
from typing import Any, ClassVar

from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.routing.routes import ROUTE
from swarmd.model.settings import DEPENDS_ON, FLOATING_ADDRESS, STICKY
from swarmd.model.spec import SECOND
from swarmd.ports import Container
from swarmd.ports.traffic import Ending
from swarmd.sim.checks.ledger import AFTERMATH_S, MAX_GAP_S, Fault, Period, find_violations
from swarmd.sim.faults import Faults
from swarmd.sim.workloads.application import DB, STACK, WEB
from swarmd.sim.workloads.client import Client
from swarmd.sim.workloads.visitors import FAILING, RECEIVER, SITE, Visitors
from swarmd.sim.world import Machine, World

_EPISODES = 3
#: How many virtual seconds a lasting fault lasts.
_FAULT_S = 100.0
#: How long tasks get to start after a change.
_SETTLE_S = 20.0
_MAINTENANCE = ("restart", "reboot", "engine-upgraded")


def _build_template(image: str) -> dict[str, Any]:
    return {"ContainerSpec": {"Image": image}, "Networks": [{"Target": STACK}]}


class Outages:
    """Deploys the site, and runs a few episodes of faults or planned work.

    `names` limits the kinds of episodes, and the kinds of brief faults.
    """

    def __init__(self, world: World, client: Client, names: Sequence[str] = ()) -> None:
        self._world = world
        self._client = client
        self._chance = Random(f"outages {world.seed}")
        self._visitors = Visitors(world, client)
        self._ledger = self._visitors.ledger
        self._brief_faults = Faults(world, names)
        self._maintenance = Faults(world, _MAINTENANCE)
        self._names = list(names) or [*self.KINDS, "brief"]
        self._releases = 0

    async def run(self, *, is_floating: bool = False) -> None:
        """Run the episodes, and judge the ledger after each."""
        world = self._world
        if is_floating:
            await self._add_floating_address()
        await self._deploy()
        daemon = world.machines[0].daemon
        assert daemon is not None
        (ingress,) = (net for net in daemon.view().networks().values() if net.is_ingress)
        async with asyncio.TaskGroup() as group:
            visiting = group.create_task(self._visitors.run(ingress))
            for name in self._chance.sample(self._names, min(_EPISODES, len(self._names))):
                await asyncio.sleep(self._chance.uniform(5, 30))
                world.trace("episode", name)
                await self.KINDS.get(name, Outages._inject_brief_faults)(self)
                await asyncio.sleep(MAX_GAP_S)
                await world.until(lambda: not self._ledger.statuses[-1].problems, AFTERMATH_S)
                for violation in find_violations(self._ledger):
                    world.violate(f"{name}: {violation}")
                if is_floating and len(holders := world.segment.list_holders()) != 1:
                    world.violate(f"{name}: the floating address is held by {holders}")
                if world.violations:
                    break
            visiting.cancel()

    async def _add_floating_address(self) -> None:
        version = await self._client.version("swarm_inspect", "")
        body = json.dumps({"Name": "default", "Labels": {FLOATING_ADDRESS: "10.77.0.200"}}).encode()
        await self._client.write("swarm_update", "POST", "", body, version=version)
        self._visitors.uses_floating_address = True

    async def _deploy(self) -> None:
        database = {
            "Name": DB,
            "Labels": {NAMESPACE_LABEL: STACK, STICKY: "yes"},
            "TaskTemplate": _build_template("busybox"),
        }
        for handler, body in (
            ("receiver_create", {"Name": "ops", "Address": RECEIVER}),
            ("cluster_network_create", {"Name": STACK, "Driver": "overlay"}),
            ("service_create", database),
            ("service_create", self._build_web_spec("busybox")),
        ):
            await self._client.write(handler, "POST", "", json.dumps(body).encode())
        await asyncio.sleep(_SETTLE_S)

    def _build_web_spec(self, image: str) -> dict[str, Any]:
        self._releases += 1
        return {
            "Name": WEB,
            "Labels": {NAMESPACE_LABEL: STACK, ROUTE: f"{SITE}:80", DEPENDS_ON: DB},
            "TaskTemplate": _build_template(f"{image}:{self._releases}"),
            "Mode": {"Replicated": {"Replicas": self._chance.randint(1, 4)}},
            "UpdateConfig": {
                "Parallelism": 1,
                "Monitor": SECOND,
                "Order": self._chance.choice(("start-first", "stop-first")),
            },
        }

    async def _update(self, image: str) -> None:
        version = await self._client.version("service_inspect", WEB)
        body = json.dumps(self._build_web_spec(image)).encode()
        await self._client.write("service_update", "POST", WEB, body, version=version)
        await asyncio.sleep(_SETTLE_S)

    def _pick(self, service: str) -> tuple[Machine, Container]:
        return self._chance.choice(list(self._visitors.find_containers(service)))

    @contextlib.contextmanager
    def _record_fault(self, pattern: str, *, needs_person: bool = False) -> Iterator[None]:
        fault = Fault(self._world.loop.now, pattern=pattern, needs_person=needs_person)
        self._ledger.faults.append(fault)
        yield
        fault.end = self._world.loop.now

    @contextlib.contextmanager
    def _announce(self) -> Iterator[None]:
        self._ledger.announced.append(work := Period(self._world.loop.now))
        yield
        work.end = self._world.loop.now

    # ---- faults

    async def _hang_proxy(self) -> None:
        proxy = self._chance.choice(self._world.machines).host.proxy
        with self._record_fault("(?i)proxy"):
            proxy.is_hung = True
            await asyncio.sleep(_FAULT_S)
            proxy.is_hung = False

    async def _fail_task(self, service: str = WEB) -> None:
        _, container = self._pick(service)
        answers = (500, Ending.DROPPED, Ending.REFUSED, None)
        with self._record_fault(f"{WEB}|{SITE}"):
            self._visitors.failing[container.id] = self._chance.choice(answers)
            await asyncio.sleep(_FAULT_S)
            self._visitors.failing.clear()

    async def _fail_database(self) -> None:
        await self._fail_task(DB)

    async def _block_overlay(self) -> None:
        home, _ = self._pick(DB)
        others = [machine.name for machine in self._world.machines if machine is not home]
        if not others:
            return
        here = home.name
        there = self._chance.choice(others)
        with self._record_fault(f"{here}.*{there}|{there}.*{here}|overlay", needs_person=True):
            self._world.fabric.blocked_overlays.add(frozenset((here, there)))
            await asyncio.sleep(_FAULT_S)
            self._world.fabric.blocked_overlays.clear()

    async def _leak_memory(self) -> None:
        with self._record_fault(f"{WEB}.*memory"):
            containers = self._visitors.find_containers(WEB)
            self._visitors.leaking = {container.id for _, container in containers}
            await asyncio.sleep(_FAULT_S)
            self._visitors.leaking = set()

    async def _release_failing_version(self) -> None:
        with self._record_fault(f"{WEB}|{SITE}"):
            await self._update(FAILING)
            await asyncio.sleep(_FAULT_S - _SETTLE_S)
            await self._update("busybox")

    async def _inject_brief_faults(self) -> None:
        """Inject the brief faults of the other workloads. They may cause any problem."""
        with self._record_fault(""):
            for _ in range(3):
                await self._brief_faults.once()
                await asyncio.sleep(_SETTLE_S)

    # ---- episodes that must cause no alarm

    async def _release(self) -> None:
        with self._announce():
            await self._update("busybox")

    async def _maintain_host(self) -> None:
        with self._announce():
            await self._maintenance.once()
            await asyncio.sleep(_SETTLE_S)

    async def _scan(self) -> None:
        await self._visitors.scan(_FAULT_S)

    KINDS: ClassVar[Mapping[str, Callable[[Outages], Awaitable[None]]]] = {
        "proxy-hangs": _hang_proxy,
        "task-fails": _fail_task,
        "database-fails": _fail_database,
        "overlay-blocked": _block_overlay,
        "oom-kills": _leak_memory,
        "bad-release": _release_failing_version,
        "good-release": _release,
        "maintenance": _maintain_host,
        "scanner": _scan,
    }
