"""Clients that create, change and remove services, networks, secrets and configs."""

import base64
import json
from collections.abc import Mapping
from random import Random

import msgspec

from swarmd.errors import ConflictError, NotFoundError, SwarmError
from swarmd.model.containers.container_options import API
from swarmd.model.deployment.project import COMPOSE
from swarmd.model.routing.routes import (
    ACME_DIRECTORY,
    ACME_DNS,
    ACME_DNS_SECRET,
    ACME_EMAIL,
    ROUTE,
    TRAEFIK_LABELS,
)
from swarmd.model.settings import EARLY_NAMES, PUBLISH_ON
from swarmd.sim.checks.history import UnansweredError
from swarmd.sim.fakes.task_probes import PROBED
from swarmd.sim.workloads.client import Client, Found
from swarmd.sim.workloads.jobs import JOBS, JobClients
from swarmd.sim.workloads.payloads import MARK, PAYLOADS, PayloadClients, changed
from swarmd.sim.workloads.releases import RELEASED, ReleaseClients
from swarmd.sim.workloads.wishes import ServiceWish, Wishes
from swarmd.sim.world import World

NAMES = ("alpha", "beta", "gamma", "delta")
NETWORKS = ("front", "back")
CONSTRAINTS = ("node.role==worker", "node.labels.zone==east", "node.hostname!=h2")
#: A node has 8 GiB and 4 CPUs.
MEMORY_BYTES = (0, 1600 << 20, 3000 << 20)
NANO_CPUS = (0, 1_000_000_000, 2_000_000_000)
REPLICAS = (1, 2, 3, 5, 5, None)
#: The swarm's labels with `--routes`.
ACME = {ACME_EMAIL: "ops@example.com", ACME_DIRECTORY: "https://ca.test/directory"}
#: The usual workload proves half of its names by DNS-01.
_ACME_DNS = {ACME_DNS: "alpha.test=sim,gamma.test=sim", ACME_DNS_SECRET: "dns"}


class _ContainerSpec(msgspec.Struct, rename="pascal"):
    env: list[str]


class _Template(msgspec.Struct, rename="pascal"):
    container_spec: _ContainerSpec


class _Spec(msgspec.Struct, rename="pascal"):
    task_template: _Template


class _Found(Found, rename="pascal"):
    """A service as its client reads it."""

    spec: _Spec


class Workload:
    """The clients of services and networks."""

    def __init__(
        self, world: World, client: Client, wishes: Wishes, *, has_routes: bool = False
    ) -> None:
        self._has_routes = has_routes
        self._world = world
        self._client = client
        self._wishes = wishes
        self._chance = Random(f"workload {world.seed}")
        #: The objects that have a request in progress. Each has only one at a time.
        self._busy: set[str] = set()
        self._number = 0
        #: The container labels for probes. Probes slow every start down, so most runs have none.
        self._probes = PROBED if world.seed % 4 == 3 else {}
        self._payloads = PayloadClients(world, client, wishes)
        self._jobs = JobClients(world, client, wishes)
        self._releases = ReleaseClients(world, client, wishes)

    async def once(self) -> None:
        """Send one request about an object that has no request in progress."""
        chance = self._chance
        every = (*NAMES, *NAMES, *NETWORKS, *PAYLOADS, *JOBS, RELEASED)
        if self._has_routes:
            every += (TRAEFIK_LABELS,) * 2
        idle = [name for name in every if name not in self._busy]
        if not idle:
            return
        name = chance.choice(idle)
        self._busy.add(name)
        try:
            if name in PAYLOADS:
                await self._payloads.once(name)
            elif name in JOBS:
                await self._jobs.once(name)
            elif name == TRAEFIK_LABELS:
                await self._switch_traefik_labels()
            elif name == RELEASED:
                await self._releases.once()
            elif name in NETWORKS:
                await self._network(name)
            else:
                await self._change_service(name)
        except (SwarmError, UnansweredError) as error:
            self._world.trace("refused", name, type(error).__name__, str(error))
        finally:
            self._busy.discard(name)

    async def begin(self) -> None:
        """Turn DNS-01 on, before the faults."""
        if self._has_routes:
            data = base64.b64encode(b"LEXICON_SIM_AUTH_TOKEN=" + MARK).decode()
            body = json.dumps({"Name": _ACME_DNS[ACME_DNS_SECRET], "Data": data}).encode()
            await self._client.write("secret_create", "POST", "", body)
            await self._switch_traefik_labels()

    async def _switch_traefik_labels(self) -> None:
        """Turn Traefik's labels on, or sometimes off. That changes the previous spec of services."""
        names = [name for name in NAMES[2:] if name not in self._busy]
        if len(names) < len(NAMES[2:]):
            return
        self._busy.update(names)
        try:
            version = await self._client.version("swarm_inspect", "")
            labels = ACME | _ACME_DNS | {TRAEFIK_LABELS: self._chance.choice(("yes", "yes", "no"))}
            body = json.dumps({"Name": "default", "Labels": labels}).encode()
            for name in names:
                self._wishes.previous.pop(name, None)
            await self._client.write("swarm_update", "POST", "", body, version=version)
        finally:
            self._busy.difference_update(names)

    # ---- services

    async def _change_service(self, name: str) -> None:
        wishes = self._wishes.services
        if name not in wishes:
            wishes[name] = None
            await self._create(name)
            return
        match wishes[name]:
            case None:
                await self._recreate(name)
            case ServiceWish(is_removed=True):
                await self._create(name)
            case ServiceWish() as wish if self._chance.random() < 0.2:
                gone = msgspec.structs.replace(wish, is_removed=True)
                await self._wish(name, gone, "service_remove", "DELETE")
            case ServiceWish() if self._world.seed % 15 == 4 and self._chance.random() < 0.4:
                await self._restart_service(name)
            case ServiceWish() as wish:
                await self._update(name, wish)

    async def _restart_service(self, name: str) -> None:
        """Restart the service, or stop and start it. Its expected state is the same afterwards."""
        wish = self._wishes.services[name]
        self._wishes.services[name] = None
        for verb in self._chance.choice((("restart",), ("stop", "start"))):
            await self._client.write(f"service_{verb}", "POST", name)
        self._wishes.services[name] = wish

    async def _recreate(self, name: str) -> None:
        """Remove a service whose state is unknown, if it exists, and create it again."""
        try:
            await self._client.write("service_remove", "DELETE", name)
        except NotFoundError:
            self._world.trace("not there", name)
        await self._create(name)

    async def _create(self, name: str) -> None:
        wish = ServiceWish(replicas=self._chance.choice(REPLICAS), mark=0)
        await self._wish(name, self._randomize(name, wish), "service_create", "POST")

    async def _update(self, name: str, wish: ServiceWish) -> None:
        """Update the service: change its tasks, only scale it, or roll it back."""
        version = await self._client.version("service_inspect", name)
        previous = self._wishes.previous.get(name)
        # The leader's own updates, which bring new files, leave another previous spec.
        can_go_back = previous and not (previous.files or wish.files)
        # A rollback would keep the addresses of the ports.
        would_open = previous and wish.publish_on and not previous.publish_on
        if previous and can_go_back and self._chance.random() < 0.5 and not would_open:
            await self._wish(
                name, previous, "service_update", "POST", version=version, rollback="previous"
            )
            await self._check_rollback(name, previous)
            return
        if wish.replicas is not None:
            replicas = self._chance.choice(REPLICAS) or 4
            wish = msgspec.structs.replace(wish, replicas=replicas)
        if self._chance.random() < 0.6:
            wish = self._randomize(name, wish)
        await self._wish(name, wish, "service_update", "POST", version=version, keepSettings="0")

    async def _check_rollback(self, name: str, previous: ServiceWish) -> None:
        """Check that an acknowledged rollback has taken effect. No other client changes the service."""
        found = await self._client.read_as(_Found, "service_inspect", name)
        env = found.spec.task_template.container_spec.env
        if env != [f"MARK={previous.mark}"]:
            self._world.violate(f"{name} was rolled back to mark {previous.mark}, and has {env}")

    def _randomize(self, name: str, wish: ServiceWish) -> ServiceWish:
        """Return the wish with new random settings for the service's tasks."""
        chance = self._chance
        position = NAMES.index(name)
        self._number += 1
        is_dnsrr = chance.random() < 0.2
        return msgspec.structs.replace(
            wish,
            mark=self._number,
            constraint=chance.choice(("", "", "", *CONSTRAINTS)),
            memory_bytes=chance.choice(MEMORY_BYTES),
            nano_cpus=chance.choice(NANO_CPUS),
            # Two services may want the same host port, but never one that a third publishes.
            host_port=9000 + position // 2 if chance.random() < 0.25 else 0,
            published_port=0 if is_dnsrr else 8000 + position,
            network=chance.choice(
                ("", *(network for network in NETWORKS if self._wishes.networks.get(network)))
            ),
            is_dnsrr=is_dnsrr,
            files=changed(wish.files, chance, self._wishes),
        )

    async def _wish(
        self, name: str, wish: ServiceWish, handler: str, method: str, **query: str
    ) -> None:
        """Send the request for a wish, and expect that state once it is acknowledged."""
        before = self._wishes.services[name]
        reference = "" if handler == "service_create" else name
        body = b""
        if not wish.is_removed:
            files = await self._payloads.references(wish.files)
            has_route = self._has_routes and wish.mark % 4
            route = _build_route_labels(name, wish.mark) if has_route else {}
            image = "busybox"
            if self._world.seed % 4 == 2 and name in NAMES[:2]:
                image = await self._client.ship("made", name, b"base", b"%d" % wish.mark)
            body = _spec(name, wish, {"Image": image, **files}, self._probes, route)
        kept = self._wishes.previous.pop(name, None)
        self._wishes.services[name] = None
        try:
            await self._client.write(handler, method, reference, body, **query)
        except SwarmError:
            self._wishes.services[name] = before
            self._wishes.previous[name] = kept
            raise
        self._wishes.services[name] = wish
        if handler == "service_update":
            self._wishes.previous[name] = before

    # ---- networks

    async def _network(self, name: str) -> None:
        before = self._wishes.networks.get(name, False)
        self._wishes.networks[name] = None
        body = json.dumps({"Name": name, "Driver": "overlay"}).encode()
        try:
            if before:
                await self._client.write("cluster_network_remove", "DELETE", name)
            else:
                await self._client.write("cluster_network_create", "POST", "", body)
        except ConflictError:
            self._wishes.networks[name] = True
            raise
        except SwarmError:
            self._wishes.networks[name] = before
            raise
        self._wishes.networks[name] = not before


def _build_route_labels(name: str, mark: int) -> dict[str, str]:
    """Return the labels for a service's route.

    Half of the services use Traefik's labels, except in every third version. Such a service is also
    its own forward-auth server.
    """
    if name in NAMES[:2] or mark % 3 == 0:
        return {ROUTE: f"{name}.test/{mark % 2}:80"}
    return {
        "traefik.enable": "true",
        "traefik.http.routers.web.rule": f"Host(`{name}.test`) && PathPrefix(`/{mark % 2}`)",
        "traefik.http.routers.web.middlewares": name,
        f"traefik.http.middlewares.{name}.forwardauth.address": f"http://{name}/verify",
        "traefik.http.services.web.loadbalancer.server.port": "80",
    }


def _spec(
    name: str,
    wish: ServiceWish,
    content: Mapping[str, object],
    probes: Mapping[str, str],
    route: dict[str, str],
) -> bytes:
    mode = {"Global": {}} if wish.replicas is None else {"Replicated": {"Replicas": wish.replicas}}
    reserved = {"MemoryBytes": wish.memory_bytes, "NanoCPUs": wish.nano_cpus}
    ports: list[dict[str, object]] = []
    if wish.published_port:
        ports.append({"TargetPort": 80, "PublishedPort": wish.published_port})
    if wish.host_port:
        ports.append({"TargetPort": 90, "PublishedPort": wish.host_port, "PublishMode": "host"})
    if wish.mark % 3 == 1:
        container_labels: Mapping[str, str] = {**probes, API: "discover"}
    elif wish.mark % 3 == 2:
        container_labels = probes
    else:
        container_labels = {}
    labels = {"Labels": container_labels} if container_labels else {}
    container = {**content, "Env": [f"MARK={wish.mark}"], **labels}
    early = {EARLY_NAMES: "yes"} if probes and wish.mark % 2 else {}
    compose = {COMPOSE: "yes"} if probes and wish.mark % 4 < 2 else {}
    return json.dumps(
        {
            "Name": name,
            "Labels": route
            | early
            | compose
            | ({PUBLISH_ON: wish.publish_on} if wish.publish_on else {}),
            "TaskTemplate": {
                "ContainerSpec": container,
                "Resources": {"Reservations": reserved},
                "RestartPolicy": {"Condition": "any", "Delay": 500_000_000},
                "Placement": {"Constraints": [wish.constraint] if wish.constraint else []},
                "Networks": [{"Target": wish.network}] if wish.network else [],
            },
            "Mode": mode,
            "UpdateConfig": {"Parallelism": 2, "Monitor": 500_000_000, "FailureAction": "continue"},
            "EndpointSpec": {"Mode": "dnsrr" if wish.is_dnsrr else "vip", "Ports": ports},
        }
    ).encode()
