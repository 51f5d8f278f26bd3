"""The fleet workload: a schedule, autoscaling, rebalancing, volumes, hooks, topology, priorities."""

import json
from random import Random
from typing import Any

from swarmd.errors import InvalidArgumentError, NotFoundError, SwarmError
from swarmd.model import settings
from swarmd.model.containers.container_options import POST_START, PRE_STOP
from swarmd.model.storage.per_slot import PER, expand_per_slot
from swarmd.model.storage.volumes import DUMP_COVERS, FAILOVER_MAX_LOSS, MIRROR, SHARED_HOME
from swarmd.sim.checks.history import UnansweredError
from swarmd.sim.fakes.engine_state import WORK
from swarmd.sim.workloads.client import Client
from swarmd.sim.workloads.data import MODES, UPLOADS, DataClient
from swarmd.sim.world import World

CRON = "cron"
ELASTIC = "elastic"
MOBILE = "mobile"
DATABASE = "database"
PICKY = "picky"
URGENT = "urgent"
FILLER = "filler"
#: Two services that share a volume, and the home of the first. Every fourth seed has them.
SHARERS = ("writer", "reader")
FLEET = (CRON, ELASTIC, MOBILE, DATABASE, PICKY, URGENT, FILLER)
#: Virtual seconds of faults: enough for two due times, and for moves to a node that returns.
FLEET_S = 140.0
QUERY = "load"
VOLUME = "data"
_HOOKS = {
    POST_START: '[{"command": "warm"}, {"command": "register"}]',
    PRE_STOP: '[{"command": "leave"}]',
}
_CONSTRAINTS = (
    ["node.hostname UNIQUE"],
    ["node.hostname UNIQUE", "node.labels.zone !in (west)"],
    ["node.labels.zone MAX_PER 2"],
    ["node.hostname GROUP_BY", "node.hostname LIKE h[1-4]"],
    ["node.hostname CLUSTER"],
    [f"node.hostname APART {DATABASE}"],
    [f"node.hostname NEAR {DATABASE}"],
    ["node.role IS worker || node.labels.zone in (east)"],
)


class Fleet:
    """Clients that create, change and remove these services, and the load of the autoscaled one."""

    def __init__(self, world: World, client: Client) -> None:
        self._world = world
        self._client = client
        chance = self._chance = Random(f"fleet {world.seed}")
        self._constraints = chance.choice(_CONSTRAINTS)
        self._data = DataClient(world, client, DATABASE)
        names = self._names = (*FLEET, *SHARERS) if world.seed % 4 == 3 else FLEET
        self._versions = dict.fromkeys(names, 0)
        self._uncreated = chance.sample(names, len(names))
        self._labels: dict[str, dict[str, str]] = {
            CRON: {
                settings.SCHEDULE: "* * * * *",
                settings.CONCURRENCY: chance.choice(("allow", "replace", "forbid")),
            },
            ELASTIC: {
                settings.AUTOSCALE: f"prometheus={QUERY}",
                settings.PROMETHEUS: "http://prometheus.test",
                settings.SCALE_DOWN_WINDOW: "10s",
            },
            MOBILE: {settings.REBALANCE: chance.choice("12")},
            DATABASE: {
                **chance.choice(({}, {settings.ORDERED: "yes"}, {settings.MOVE_AFTER: "5s"})),
                **chance.choice(MODES),
                settings.BACKUP: "* * * * *",
            },
            **{name: {settings.STICKY: "yes", SHARED_HOME: SHARERS[0]} for name in SHARERS},
            PICKY: {},
            URGENT: {settings.PRIORITY: "100"},
            FILLER: {settings.PRIORITY: chance.choice("05")},
        }
        if world.seed % 3 == 2:
            self._add_mirror()

    def _add_mirror(self) -> None:
        """Make the database fail over to a mirror. One host may have no pool."""
        self._labels[DATABASE] |= {MIRROR: "5s", FAILOVER_MAX_LOSS: "2m"}
        without_pool = self._chance.choice((*self._world.machines, None))
        for machine in self._world.machines:
            machine.engine.has_pool = machine is not without_pool

    async def once(self) -> None:
        """Change the load, one service or its data, or do nothing.

        The pauses matter, because rebalancing starts only in a service that has settled.
        """
        chance = self._chance
        results = self._world.prometheus.results
        roll = chance.random()
        try:
            if self._uncreated:
                await self._change(self._uncreated.pop())
            elif roll < 0.25:
                await self._change(chance.choice(self._names))
            elif roll < 0.33:
                results[QUERY] = chance.choice((0, 1, 2, 4, 50))
            elif roll < 0.35:
                results.clear()
            elif roll < 0.5:
                await self._data.once()
        except UnansweredError:
            pass
        except SwarmError as error:
            self._world.trace("refused", type(error).__name__, str(error))
            if isinstance(error, InvalidArgumentError):
                self._world.violate(f"a valid spec was refused: {error}")

    async def _change(self, name: str) -> None:
        write = self._client.write
        self._versions[name] += self._chance.random() < 0.2
        body = json.dumps(self._spec(name)).encode()
        try:
            found = await self._client.read("service_inspect", name)
        except NotFoundError:
            await write("service_create", "POST", "", body)
            return
        if self._chance.random() < 0.08:
            await write("service_remove", "DELETE", found.id)
            await write("service_create", "POST", "", body)
        else:
            await write(
                "service_update", "POST", found.id, body, version=str(found.version["Index"])
            )

    def _spec(self, name: str) -> dict[str, Any]:
        chance = self._chance
        labels = dict(self._labels[name])
        container: dict[str, Any] = {"Image": "busybox", "Env": [f"V={self._versions[name]}"]}
        task = {"ContainerSpec": container, "RestartPolicy": {"Delay": 500_000_000}}
        replicas = chance.randint(4, 7) if name in (MOBILE, FILLER) else chance.randint(1, 4)
        mode = {"Replicated": {"Replicas": replicas}}
        if name == CRON:
            container["Image"] = WORK
            mode = {"ReplicatedJob": {}}
        elif name == ELASTIC:
            labels |= {settings.MIN: chance.choice("012"), settings.MAX: chance.choice("236")}
        elif name == DATABASE:
            container["Mounts"] = [
                {"Type": "volume", "Source": VOLUME, "Target": "/d", PER: "slot"}
            ]
            if settings.BACKUP_COMMAND in labels:
                labels[DUMP_COVERS] = "/d"
                container["Mounts"] += [
                    {"Type": "volume", "Source": UPLOADS, "Target": "/u", PER: "slot"}
                ]
        elif name in SHARERS:
            container["Mounts"] = [{"Type": "volume", "Source": "shared", "Target": "/s"}]
            container["Labels"] = _HOOKS
        elif name == PICKY:
            task["Placement"] = {"Constraints": self._constraints}
        elif name in (URGENT, FILLER):
            task["Resources"] = {
                "Reservations": {"MemoryBytes": (6 if name == URGENT else 3) << 30}
            }
        return expand_per_slot({"Name": name, "Labels": labels, "TaskTemplate": task, "Mode": mode})
