"""The application workload, which deploys releases of one stack that uses all features at once.

The stack has a database with a sticky slot, a migration, a web server that waits for both, a worker
that is autoscaled to zero, and a scheduled dump. A release changes some of them, and may break one.
It may be atomic or guarded, be deployed twice, or lose its client half-way.
"""

import asyncio
import json
from random import Random
from typing import Any

from swarmd.errors import InvalidArgumentError, NotFoundError, SwarmError
from swarmd.model import settings
from swarmd.model.deployment.rollout import AUTO_ROLLBACK
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.spec import SECOND
from swarmd.model.storage.per_slot import PER, expand_per_slot
from swarmd.sim.checks.history import UnansweredError
from swarmd.sim.fakes.engine_state import SCRIPT, SICK
from swarmd.sim.workloads.client import Client
from swarmd.sim.world import World

STACK = "shop"
DB = "db"
MIGRATE = "migrate"
WEB = "web"
WORKER = "worker"
DUMP = "dump"
#: In the order in which they start.
SERVICES = (DB, MIGRATE, WEB, WORKER, DUMP)
#: Virtual seconds of faults: enough for a due time and a few releases.
APPLICATION_S = 80.0
#: The environment variable of the web server that names the release of its migration.
NEEDS = "NEEDS"
DUMP_LIMIT_S = 10
_QUERY = "queue"
_SERVER = "busybox"
_ONE: dict[str, Any] = {"Replicated": {"Replicas": 1}}
_JOB: dict[str, Any] = {"ReplicatedJob": {}}
_GLOBAL_JOB: dict[str, Any] = {"GlobalJob": {}}


class Application:
    """A pipeline that deploys the stack, an operator who scales it, and the worker's load."""

    def __init__(self, world: World, client: Client) -> None:
        self._world = world
        self._client = client
        chance = self._chance = Random(f"application {world.seed}")
        self._is_busy = False
        self._deployments = 0
        #: The image of each service. Its tag is the number of the release that last changed it.
        self._images = {name: f"{SCRIPT if name == MIGRATE else _SERVER}:0" for name in SERVICES}
        self._needs = 0
        self._replicas = chance.randint(1, 3)
        self._migrate_mode = chance.choice((_JOB, _ONE))
        self._dump_mode = chance.choice((_JOB, _GLOBAL_JOB))
        self._most_per_node = chance.choice((0, 0, 1))
        self._updates = {name: self._update_config(name) for name in SERVICES}

    async def begin(self) -> None:
        """Deploy the first release, which works, and let it run."""
        self._world.prometheus.results[_QUERY] = 1
        await self._deploy("")
        await asyncio.sleep(20)

    async def once(self) -> None:
        """Deploy a release, scale, change the load, or do nothing."""
        roll = self._chance.random()
        if roll < 0.04:
            self._world.prometheus.results[_QUERY] = self._chance.choice((0, 0, 1, 2))
        if self._is_busy or not 0.04 <= roll < 0.1:
            return
        self._is_busy = True
        try:
            self._prepare_release()
            await self._deploy(
                self._chance.choice(("", "; atomic; guarded", "; atomic", "; atomic; timeout=20s"))
            )
        except UnansweredError:
            pass
        except SwarmError as error:
            self._world.trace("refused", type(error).__name__, str(error))
            if isinstance(error, InvalidArgumentError):
                self._world.violate(f"a valid spec was refused: {error}")
        finally:
            self._is_busy = False

    def _prepare_release(self) -> None:
        """Change the files, or leave them as they are."""
        chance = self._chance
        number = self._deployments
        if chance.random() < 0.2:
            return
        if chance.random() < 0.2:
            self._replicas = chance.randint(1, 3)
            return
        changed = [name for name in SERVICES if name == WEB or chance.random() < 0.5]
        broken = chance.choice(changed) if chance.random() < 0.5 else ""
        for name in changed:
            if name == broken:
                image = SICK
            elif name == MIGRATE:
                image = SCRIPT
            else:
                image = _SERVER
            self._images[name] = f"{image}:{number}"
        self._needs = int(self._images[MIGRATE].partition(":")[2])

    async def _deploy(self, terms: str) -> None:
        self._deployments += 1
        header = f"d{self._deployments}{terms}"
        write = self._client.write
        for name in SERVICES:
            body = json.dumps(self._spec(name)).encode()
            try:
                found = await self._client.read("service_inspect", name)
            except NotFoundError:
                await write("service_create", "POST", "", body, deployment=header)
                continue
            version = str(found.version["Index"])
            await write(
                "service_update", "POST", found.id, body, deployment=header, version=version
            )
            if self._chance.random() < 0.02:
                return  # the command is killed
        await write("stack_report", "POST", STACK, b"{}", deployment=header)

    def _update_config(self, name: str) -> dict[str, Any]:
        orders = ("stop-first",) if name in (DB, MIGRATE) else ("stop-first", "start-first")
        return {
            "Parallelism": 1,
            "Monitor": self._chance.choice((1, 5)) * SECOND,
            "Order": self._chance.choice(orders),
            "FailureAction": self._chance.choice(("rollback", "rollback", "pause")),
        }

    def _spec(self, name: str) -> dict[str, Any]:
        container: dict[str, Any] = {"Image": self._images[name]}
        task: dict[str, Any] = {"ContainerSpec": container, "RestartPolicy": {"Delay": SECOND}}
        mode = _ONE
        if name == DB:
            container["Mounts"] = [{"Type": "volume", "Source": DB, "Target": "/d", PER: "slot"}]
        elif name == MIGRATE:
            mode = self._migrate_mode
            task["RestartPolicy"] |= {"Condition": "on-failure", "MaxAttempts": 2}
        elif name == WEB:
            mode = {"Replicated": {"Replicas": self._replicas}}
            container["Env"] = [f"{NEEDS}={self._needs}"]
            task["Placement"] = {"MaxReplicas": self._most_per_node}
        elif name == DUMP:
            mode = self._dump_mode
        labels = {NAMESPACE_LABEL: STACK, **_LABELS[name]}
        update = {"UpdateConfig": self._updates[name]} if "Replicated" in mode else {}
        spec = {"Name": name, "Labels": labels, "TaskTemplate": task, "Mode": mode, **update}
        return expand_per_slot(spec)


_LABELS: dict[str, dict[str, str]] = {
    DB: {},
    MIGRATE: {settings.DEPENDS_ON: f"{DB}:healthy", settings.ONE_SHOT: "yes"},
    WEB: {
        settings.DEPENDS_ON: f"{DB}:healthy,{MIGRATE}:completed",
        settings.RESTART_MAX_DELAY: "8s",
        AUTO_ROLLBACK: "yes",
    },
    WORKER: {
        settings.DEPENDS_ON: WEB,
        settings.AUTOSCALE: f"prometheus={_QUERY}",
        settings.PROMETHEUS: "http://prometheus.test",
        settings.SCALE_DOWN_WINDOW: "5s",
        settings.MIN: "0",
        settings.MAX: "2",
    },
    # Its image is a server's, so only the time limit ends it.
    DUMP: {settings.SCHEDULE: "* * * * *", settings.TIME_LIMIT: f"{DUMP_LIMIT_S}s"},
}
