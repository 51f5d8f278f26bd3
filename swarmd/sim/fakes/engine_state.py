"""The state of a simulated Docker Engine, and the registry that it pulls from.

The state belongs to the host, so containers outlive swarmd.  The engine can be down, hang, refuse
calls and lose containers.
"""

import asyncio
import base64
import hashlib
import io
import json
import tarfile
from collections.abc import Callable, Collection, Mapping, Sequence
from random import Random
from typing import NamedTuple

import msgspec

from swarmd.engine.archive import digest_of
from swarmd.errors import EngineError, ProgramError
from swarmd.model.names import familiar_image, registry_of, tagged_image
from swarmd.model.storage.pool import POOL_NAME
from swarmd.ports import (
    Container,
    EngineEvent,
    EngineNetwork,
    Volume,
)
from swarmd.ports.compose import ComposeContainer
from swarmd.ports.engine import Exec
from swarmd.ports.pool import Scrub
from swarmd.ports.registries import Account, Manifest, RegistryError
from swarmd.sim.fakes.chance import SimClock
from swarmd.sim.fakes.kernel import KernelState
from swarmd.sim.fakes.memory_files import MemoryState
from swarmd.wire.bridge import BRIDGE_OPTION

#: The image of containers that end by themselves. One in `_RUNS_PER_FAILURE` of them fails.
WORK = "work"
_WORK_DURATION_S = (0.2, 8.0)
_RUNS_PER_FAILURE = 6
#: The image of containers that fail at once.
BROKEN = "broken"
#: The image of containers that do their work and exit with 0.
SCRIPT = "script"
#: The image of containers that never pass their health check, and fail after a while.
SICK = "sick"
#: An image whose digest has this prefix behaves like `BROKEN`.
BROKEN_DIGEST = "sha256:badbadbadbad"


def archive_of(*blobs: bytes) -> bytes:
    """Pack blobs as `docker save` does, but without the files that swarmd does not trust."""
    data = io.BytesIO()
    with tarfile.open(fileobj=data, mode="w") as archive:
        for blob in blobs:
            member = tarfile.TarInfo(f"blobs/{digest_of(blob).replace(':', '/')}")
            member.size = len(blob)
            archive.addfile(member, io.BytesIO(blob))
    return data.getvalue()


def fate_of(container: Container) -> str:
    """Return the container's image without tag and digest. That name decides how it behaves."""
    if BROKEN_DIGEST in container.image:
        return BROKEN
    return container.image.partition("@")[0].partition(":")[0]


POOL_PATH = f"/{POOL_NAME}"


def volume_path(name: str) -> str:
    """A volume's mountpoint."""
    return f"/volumes/{name}/_data"


class Registry:
    """The registry of all engines.

    It has every image except those in `unknown`. A push changes the digests.
    """

    def __init__(self) -> None:
        self.pushes = 0
        #: The paths that an image declares with `VOLUME`, by its name and tag, or by its digest.
        self.volumes: dict[str, tuple[str, ...]] = {}
        #: The one password that each registry host accepts now. Other hosts ask for none.
        self.passwords: dict[str, str] = {}
        #: Whether credential programs fail. Otherwise they answer with that password.
        self.has_broken_programs = False
        #: the tags that `push` has set, with their digests
        self.tags: dict[str, str] = {}
        #: The manifests of each index, by its digest. None means that it was deleted.
        self.indexes: dict[str, Sequence[Manifest] | None] = {}
        #: The images that `fetch_digest` was asked for.
        self.lookups: list[str] = []
        #: The error that lookups raise, if any.
        self.lookup_error: RegistryError | None = None
        #: the tags and ids of images that were built by hand
        self.unknown: set[str] = set()

    def push(self, tag: str, *, is_broken: bool = False) -> str:
        """Point one tag to a new image, and return its digest."""
        digest = digest_of(self.digest(tag).encode())
        prefix = BROKEN_DIGEST if is_broken else ""
        self.tags[tag] = prefix + digest[len(prefix) :]
        return self.tags[tag]

    def push_index(self, tag: str, *, is_broken: bool = False, **digests: str) -> str:
        """As `push`, for an index with a manifest for each of these architectures."""
        digest = self.push(tag, is_broken=is_broken)
        self.indexes[digest] = [Manifest(f"linux/{name}", digests[name]) for name in digests]
        return digest

    def list_volumes(self, reference: str) -> tuple[str, ...]:
        """The paths that an image declares."""
        by_name = self.volumes.get(reference.partition("@")[0], ())
        return self.volumes.get(self.digest(reference), by_name)

    async def fetch_digest(self, image: str, auth: str) -> str:
        """As `Registries.fetch_digest`."""
        self.lookups.append(image)
        await self._answer(image, auth)
        return self.digest(familiar_image(image))

    async def fetch_manifests(self, image: str, auth: str) -> Sequence[Manifest]:
        """As `Registries.fetch_manifests`."""
        await self._answer(image, auth)
        digest = self.digest(image)
        if (index := self.indexes.get(digest, [Manifest("", digest)])) is None:
            raise RegistryError("manifest unknown")
        return index

    async def _answer(self, image: str, auth: str) -> None:
        await asyncio.sleep(0.2)
        if self.lookup_error:
            raise self.lookup_error
        if self.lacks(image):
            raise RegistryError("manifest unknown")
        login = json.loads(base64.urlsafe_b64decode(auth) or "{}")
        try:
            self.admit(registry_of(image), login.get("password", ""))
        except EngineError as error:
            raise RegistryError(error.message) from error

    def lacks(self, reference: str) -> bool:
        """Whether the image was built by hand, and never pushed."""
        return tagged_image(reference.partition("@")[0]) in self.unknown

    def admit(self, host: str, password: str) -> None:
        """Raises EngineError if the registry wants another password."""
        if self.passwords.get(host, password) != password:
            raise EngineError(500, "unauthorized: authentication required")

    async def verify(self, account: Account) -> None:
        """As `Registries.verify`."""
        self.admit(account.serveraddress, account.password)

    async def ask_program(self, name: str, server: str) -> Account:
        """As `Registries.ask_program`."""
        if self.has_broken_programs:
            raise ProgramError(f"docker-credential-{name} ended with 1")
        return Account(
            serveraddress=server, username=name, password=self.passwords.get(server, "x")
        )

    def digest(self, reference: str) -> str:
        """The digest that `reference` resolves to now."""
        name, _, digest = reference.partition("@")
        text = f"{name} {self.pushes}"
        return (
            digest or self.tags.get(name) or f"sha256:{hashlib.sha256(text.encode()).hexdigest()}"
        )


class OwnFiles(NamedTuple):
    """The files that a container has outside its mounts."""

    names: tuple[str, ...] = ()
    #: when it got them from its predecessor, or 0
    inherited_at: int = 0


class EngineState:
    """An engine and its containers. It belongs to the host."""

    #: The size of the host's pool.
    pool_bytes = 100 << 30
    #: How much larger than the pool its file or device is.
    pool_slack_bytes = 0
    is_pool_device = False
    #: See `PoolFile.grows`.
    pool_grows = False
    #: See `PoolFile.unfinished_bytes`.
    pool_goal_bytes = 0
    #: The size of the disk that holds a pool's file.
    disk_bytes = 100 << 30
    #: How much other data is on that disk.
    other_bytes = 0
    #: the loop's time when a call last hung or failed
    failed_at = 0.0

    def __init__(
        self,
        name: str,
        clock: SimClock,
        chance: Random,
        kernel: KernelState,
        memory: MemoryState,
    ) -> None:
        self.name = name
        self.clock = clock
        self.chance = chance
        self.kernel = kernel
        self.memory = memory
        #: the TCP ports at which programs of its host listen
        self.list_host_ports: Callable[[], Collection[int]] = tuple
        self.is_up = True
        self.stops = 0
        #: The share of events that a reader silently misses, as a slow reader does.
        self.missed_events = 0.05
        #: Whether its containers keep running while it is stopped.
        self.has_live_restore = chance.random() < 0.3
        #: calls get no answer while it is set
        self.is_hanging = False
        #: "active" if the engine has a swarm of its own
        self.swarm_state = "inactive"
        #: The warnings that it returns for each container that it creates.
        self.warnings: Sequence[str] = ()
        self.containers: dict[str, Container] = {}
        #: The sources of each container's mounts, by the container's id.
        self.sources: dict[str, tuple[str, ...]] = {}
        #: For each container, the files that a test has put outside its mounts.
        self.own_files: dict[str, OwnFiles] = {}
        #: For each project, the details of those `containers` that Docker Compose has created.
        self.projects: dict[str, list[ComposeContainer]] = {}
        self.restart_policies: dict[str, tuple[str, int]] = {}
        #: The container, request and state of each exec, by its id.
        self.execs: dict[str, tuple[str, bytes, Exec]] = {}
        self.networks: dict[str, EngineNetwork] = {}
        self.volumes: dict[str, Volume] = {}
        #: The writes that each directory has received, by its path.
        self.directories: dict[str, tuple[str, ...]] = {}
        self.marked: set[str] = set()
        #: The stamp of each volume, by its mountpoint.
        self.stamps: dict[str, bytes] = {}
        #: the volumes that a prune spares
        self.held: set[str] = set()
        self.has_pool = False
        #: The pool's fault: "frozen", "hung", "read-only", or empty.
        self.pool_fault = ""
        #: The time that a probe of the pool takes.
        self.pool_delay_s = 0.0
        self.is_pool_damaged = False
        self.last_scrub = Scrub()
        #: For each mountpoint that is a link, the directory in the pool to which it leads.
        self.links: dict[str, str] = {}
        #: For each snapshot that was sent, whether it was sent incrementally.
        self.sent_snapshots: list[bool] = []
        #: The longest time that a part of a copy takes.
        self.copy_s = 1.0
        #: Whether copies fail for lack of room.
        self.is_full = False
        #: When each container got SIGKILL while it ran.
        self.killed_at: dict[str, float] = {}
        #: The images that it has, by name and by digest.
        self.images: set[str] = set()
        #: For each reference that was pulled, its digest at that time.
        self.digests: dict[str, str] = {}
        #: The config and then the layers of each built image in `images`.
        self.built: dict[str, tuple[bytes, ...]] = {}
        #: The id of each image that was built by hand, by its tag.
        self.image_ids: dict[str, str] = {}
        #: the references of the images that have a holder
        self.held_images: set[str] = set()
        #: each reference that it has asked a registry for
        self.pulls: list[str] = []
        #: the size of each archive of a built image that it has loaded
        self.loaded: list[int] = []
        self.registry = Registry()
        #: the registry's current behaviour: "answers" | "refuses" | "is silent"
        self.pulling = "answers"
        #: The number of upcoming calls that will fail.
        self.failures = 0
        #: How often the container of each task was started. More than once is a restart.
        self.starts: dict[str, int] = {}
        #: Called with an action such as "start" and its container, at every create, start, end and
        #: removal. Failed starts count too.
        self.on_act: Callable[[str, Container], None] = lambda _what, _container: None
        self._queues: list[asyncio.Queue[EngineEvent | None]] = []
        self._id_count = 0
        #: The pid of the newest container.
        self._last_pid = 1000

    def new_id(self) -> str:
        """A new id of 64 hex digits."""
        self._id_count += 1
        return f"{self.name}-{self._id_count}".encode().hex().ljust(64, "0")

    def build_image(self, tag: str) -> str:
        """As `docker build --tag`.  Returns the id of the image, which no registry has."""
        layer = f"{tag} {self.new_id()}".encode()
        config = json.dumps({"rootfs": {"diff_ids": [digest_of(layer)]}}).encode()
        image_id = digest_of(config)
        for name in (image_id, tag, tagged_image(tag)):
            self.images.add(name)
            self.built[name] = (config, layer)
            self.image_ids[name] = image_id
            self.registry.unknown.add(name)
        return image_id

    def prune_images(self, *, with_containers: bool = False) -> None:
        """As `docker image prune --all`, or as `system prune --all` if no holder is back in time."""
        if with_containers:
            for container in list(self.containers.values()):
                if container.status != "running":
                    self.lose(container.id)
            if self.held_images:
                self.tell(Container(id="holder", name="", labels={}, status=""), "destroy")
            self.held_images = set()
        used = self.held_images | {container.image for container in self.containers.values()}
        kept = set(map(self._identify_image, used))
        self.images = {name for name in self.images if self._identify_image(name) in kept}

    def _identify_image(self, reference: str) -> str:
        """Return a key that is the same for all names of one image."""
        digest = reference.partition("@")[2] or self.digests.get(reference)
        return digest or self.image_ids.get(reference, reference)

    def volume(self, name: str, labels: Mapping[str, str]) -> Volume:
        """Return the volume with this name, and create it if there is none."""
        if name not in self.volumes:
            self.volumes[name] = Volume(
                name=name, driver="local", labels=labels, path=volume_path(name)
            )
            self.directories[volume_path(name)] = ()
            self.marked.discard(volume_path(name))
            self.stamps.pop(volume_path(name), None)
        return self.follow_link(self.volumes[name])

    def locate(self, name: str) -> str:
        """The directory with a volume's writes."""
        return self.links.get(volume_path(name), volume_path(name))

    def follow_link(self, volume: Volume) -> Volume:
        """As `linux.storage.pool.follow_link`."""
        path = self.links.get(volume.path)
        return msgspec.structs.replace(volume, path=path, link=volume.path) if path else volume

    def add_anonymous_volume(self, target: str) -> str:
        """Create an anonymous volume for the mount path `target`, and return its name."""
        volume = self.volume(self.new_id(), {})
        self.volumes[volume.name] = msgspec.structs.replace(volume, target=target)
        return volume.name

    def volumes_of(self, container_id: str) -> list[str]:
        """The named volumes that a container mounts."""
        return [
            source for source in self.sources[container_id] if source and not source.startswith("/")
        ]

    def add_foreign(self, name: str, volume: str, labels: Mapping[str, str]) -> str:
        """Run a container that is no task, with a volume.  Returns its id."""
        container = Container(id=self.new_id(), name=name, labels=labels, status="running")
        self.sources[container.id] = (self.volume(volume, {}).name,)
        self.put(container, "start")
        return container.id

    def list_compose_containers(self, project: str) -> list[ComposeContainer]:
        """Those of a project's containers that still exist, with their current state."""
        return [
            msgspec.structs.replace(
                made,
                is_running=current.status == "running",
                started_at=str(current.started_at),
                restart_policy=self.restart_policies.get(made.id, made.restart_policy),
            )
            for made in self.projects.get(project, ())
            if (current := self.containers.get(made.id))
        ]

    def encode_containers(self) -> bytes:
        """The response of `GET /containers/json`, in which all volumes are writable."""
        return msgspec.json.encode(
            [
                {
                    "Id": container.id,
                    "Names": [container.name],
                    "State": container.status,
                    "Labels": container.labels,
                    "Mounts": [
                        {"Name": name, "RW": True} for name in self.volumes_of(container.id)
                    ],
                }
                for container in self.containers.values()
            ]
        )

    def _write(self, container: Container, what: str) -> None:
        """Record a write to the container's volumes. It makes one at its start, and one at its end."""
        for path in map(self.locate, self.volumes_of(container.id)):
            if path in self.directories:
                self.directories[path] += (f"{what} {container.name}",)

    def hook_started(self, container: Container, request: bytes) -> None:
        """Report "hook twice" if the container has already run the same command."""
        earlier = (entry for entry in self.execs.values() if entry[:2] == (container.id, request))
        if any(found != Exec() for _, _, found in earlier):
            self.on_act("hook twice", container)

    def put(self, container: Container, action: str) -> None:
        """Store a changed container and send an event for it."""
        self.containers[container.id] = container
        self.tell(container, action)

    def tell(self, container: Container, action: str) -> None:
        """Send a container event to all subscribers."""
        event = EngineEvent(
            type="container",
            action=action,
            id=container.id,
            labels={**container.labels, "exitCode": str(container.exit_code)}
            if action == "die"
            else container.labels,
            at=self.clock.wall(),
        )
        for queue in self._queues:
            queue.put_nowait(event)

    def exited(self, container_id: str, code: int, act: str = "exit") -> None:
        """Record that the container's process has ended."""
        container = self.containers.get(container_id)
        if container is not None and container.status == "running":
            self._drop_namespace(container)
            self._write(container, "end")
            ended = msgspec.structs.replace(
                container,
                status="exited",
                exit_code=code,
                pid=0,
                finished_at=self.clock.wall(),
            )
            self.put(ended, "die")
            self.on_act(act, ended)

    def lose(self, container_id: str) -> None:
        """Remove a container and send its destroy event."""
        container = self.containers.pop(container_id)
        del self.sources[container_id]
        self.own_files.pop(container_id, None)
        self._drop_namespace(container)
        self.tell(container, "destroy")

    def _drop_namespace(self, container: Container) -> None:
        """Remove the container's network namespace, which ends with its last process."""
        if container.pid:
            self.kernel.tables.pop(container.pid, None)

    def _check_ports(self, container: Container, others: Sequence[Container]) -> None:
        bound = {published for other in others for _, _, published in other.ports}
        if bound & {published for _, _, published in container.ports}:
            raise EngineError(500, "Bind for 0.0.0.0 failed: port is already allocated")
        for protocol, _, published in container.ports:
            if protocol == "tcp" and published in self.list_host_ports():
                raise EngineError(
                    500, f"listen tcp4 0.0.0.0:{published}: bind: address already in use"
                )

    def started(self, container: Container) -> Container:
        """Start the container in a network namespace of its own, and return its new state.

        Raises EngineError, as the engine does, if a mount source or network is missing, or an
        address or port is in use.
        """
        if any(map(self.memory.lacks, self.sources[container.id])):
            self.on_act("start without files", container)
        self.check_sources(self.sources[container.id])
        others = [other for other in self.containers.values() if other.status == "running"]
        for name, address in container.addresses.items():
            if not any(network.name == name for network in self.networks.values()):
                raise EngineError(404, f"network {name} not found")
            if any(other.addresses.get(name) == address for other in others):
                raise EngineError(403, "Address already in use")
        self._check_ports(container, others)
        paths = (
            self.follow_link(self.volumes[name]).path for name in self.volumes_of(container.id)
        )
        for path in sorted(set(filter(None, paths)) - self.directories.keys()):
            raise EngineError(500, f"{path}: no such file or directory")
        self._write(container, "start")
        self._last_pid += 1
        self.kernel.tables[self._last_pid] = ""
        image = fate_of(container)
        running = msgspec.structs.replace(
            container,
            status="running",
            pid=self._last_pid,
            started_at=self.clock.wall(),
            health="starting" if image == SICK else "",
        )
        self.put(running, "start")
        if image == WORK:
            code = int(self.chance.randrange(_RUNS_PER_FAILURE) == 0)
            delay = self.chance.uniform(*_WORK_DURATION_S)
            asyncio.get_running_loop().call_later(delay, self.exited, container.id, code)
        elif image in (SCRIPT, SICK):
            delay = self.chance.uniform(*_WORK_DURATION_S) / 2
            asyncio.get_running_loop().call_later(
                delay, self.exited, container.id, int(image == SICK)
            )
        elif image == BROKEN:
            asyncio.get_running_loop().call_later(0.05, self.exited, container.id, 1)
        return running

    def check_sources(self, sources: Sequence[str]) -> None:
        """Raises EngineError, as the engine does, if a mount source is missing."""
        for source in filter(self.memory.lacks, sources):
            raise EngineError(
                400,
                'invalid mount config for type "bind": bind source path does not exist: ' + source,
            )

    def stop(self, *, containers_die: bool) -> None:
        """Stop the engine and end its event streams.

        Its containers may exit with 0, as many programs do when they are told to stop.
        """
        self.is_up = False
        self.stops += 1
        if containers_die:
            for container_id in list(self.containers):
                self.exited(container_id, self.chance.choice((0, 137)), "cut off")
        for queue in self._queues:
            queue.put_nowait(None)

    def start(self) -> None:
        """Start the engine and recreate missing bridges."""
        self.is_up = True
        for network in self.networks.values():
            bridge = network.options.get(BRIDGE_OPTION, "")
            if bridge and bridge not in self.kernel.links:
                self.kernel.add_bridge(bridge, network.labels)

    def listen(self) -> asyncio.Queue[EngineEvent | None]:
        """Subscribe to events; None in the queue ends the stream."""
        queue: asyncio.Queue[EngineEvent | None] = asyncio.Queue()
        self._queues.append(queue)
        return queue

    def unlisten(self, queue: asyncio.Queue[EngineEvent | None]) -> None:
        """End a subscription."""
        self._queues.remove(queue)
