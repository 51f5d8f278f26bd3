"""Simulates the visitors of a site and its operator, who write what they see into a ledger.

A request passes a node's proxy, reaches a container through the kernels' tables, and needs the
database.  Its outcome follows from the hosts' state, never from the swarm's records.
"""

import asyncio
import contextlib
from collections.abc import Iterator
from functools import partial
from random import Random

from swarmd.model.labels import SERVICE_NAME_LABEL
from swarmd.model.network import Network
from swarmd.ports import Container
from swarmd.ports.traffic import Ending
from swarmd.sim.checks.history import UnansweredError
from swarmd.sim.checks.ledger import Ledger, Request, parse_message, parse_status
from swarmd.sim.fakes.engine_state import fate_of
from swarmd.sim.fakes.packets import Wire
from swarmd.sim.workloads.application import DB
from swarmd.sim.workloads.client import Client
from swarmd.sim.world import Machine, World

SITE = "shop.test"
RECEIVER = "json://hooks.test/ledger"
#: The image of containers that run, and answer all requests with 500.
FAILING = "failing"
#: The possible intervals between two requests. The longest is the least traffic for which the
#: ledger's rule holds.
_INTERVALS_S = (0.25, 1.0, 2.0, 6.0)
_STATUS_INTERVAL_S = 2.0
_SCANNER = "198.51.100.1"
_SCAN_INTERVAL_S = 0.5
#: The share of its requests at which a leaking container loses a worker process.
_OOM_SHARE = 0.5


class Visitors:
    """Keeps the ledger of one site."""

    def __init__(self, world: World, client: Client) -> None:
        self._world = world
        self._client = client
        self._chance = Random(f"visitors {world.seed}")
        self._wire = Wire(world.machines)
        self.ledger = Ledger()
        self.uses_floating_address = False
        #: The answer that each failing container gives to all requests, by its id. None means that
        #: it hangs.
        self.failing: dict[str, int | Ending | None] = {}
        #: ids of containers whose worker processes run out of memory
        self.leaking: set[str] = set()

    async def run(self, ingress: Network) -> None:
        """Send requests and watch the swarm, until cancelled."""
        interval_s = self._chance.choice(_INTERVALS_S)
        async with asyncio.TaskGroup() as group:
            group.create_task(self._watch())
            while True:
                is_served = self._visit(ingress)
                self.ledger.requests.append(Request(self._world.loop.now, is_served))
                await asyncio.sleep(interval_s)

    async def scan(self, duration_s: float) -> None:
        """Ask for pages that do not exist.  A scanner is no client, so the ledger leaves it out."""
        for number in range(int(duration_s / _SCAN_INTERVAL_S)):
            proxy = self._chance.choice(self._world.machines).host.proxy
            proxy.request(SITE, lambda _address: 404, client=_SCANNER, path=f"/{number}.php")
            await asyncio.sleep(_SCAN_INTERVAL_S)

    def find_containers(self, service: str) -> Iterator[tuple[Machine, Container]]:
        """The running containers of a service, with their machines."""
        for machine in self._world.machines:
            for container in machine.engine.containers.values():
                if (
                    container.status == "running"
                    and container.labels[SERVICE_NAME_LABEL] == service
                ):
                    yield machine, container

    def _visit(self, ingress: Network) -> bool:
        """Send one request, and return whether it was served. Like a load balancer, skip dead hosts."""
        machines = [machine for machine in self._world.machines if machine.host.has_power]
        if self.uses_floating_address:
            holders = self._world.segment.list_holders()
            if not (machines := [machine for machine in machines if machine.name in holders]):
                return False
        entry = self._chance.choice(machines or self._world.machines)
        client = f"203.0.113.{self._chance.randint(1, 20)}"
        respond = partial(self._respond, ingress, entry)
        return entry.host.proxy.request(SITE, respond, client=client) == 200

    def _respond(self, ingress: Network, entry: Machine, address: str) -> int | Ending | None:
        container = self._wire.routed(entry, ingress, address)
        if container is None:
            return Ending.UNREACHABLE
        machine = next(
            candidate
            for candidate in self._world.machines
            if container.id in candidate.engine.containers
        )
        if not self._is_connected(entry, machine):
            return Ending.UNREACHABLE
        if container.id in self.leaking and self._chance.random() < _OOM_SHARE:
            machine.engine.tell(container, "oom")
            return Ending.DROPPED
        if container.id in self.failing or fate_of(container) == FAILING:
            return self.failing.get(container.id, 500)
        has_database = any(
            self._is_connected(machine, home) and database.id not in self.failing
            for home, database in self.find_containers(DB)
        )
        return 200 if has_database else 503

    def _is_connected(self, here: Machine, there: Machine) -> bool:
        fabric = self._world.fabric
        names = (here.name, there.name)
        is_blocked = frozenset(names) in fabric.blocked_overlays
        return not is_blocked and fabric.passes(*names) and fabric.passes(*reversed(names))

    async def _watch(self) -> None:
        world = self._world
        while True:
            with contextlib.suppress(UnansweredError):
                problems = await self._client.read_list("problem_list")
                self.ledger.statuses.append(parse_status(world.loop.now, problems))
            for at, message in world.notifier.received.pop(RECEIVER, ()):
                world.trace("message", message.title)
                self.ledger.notices.extend(parse_message(at, message.title, message.body))
            await asyncio.sleep(_STATUS_INTERVAL_S)
