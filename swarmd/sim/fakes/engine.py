"""The simulated Engine port: a daemon's calls to the `EngineState` of its host."""

import asyncio
import base64
import io
import json
import tarfile
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Collection, Mapping, Sequence
from itertools import starmap

import msgspec

from swarmd.engine.archive import digest_of, layers_of
from swarmd.engine.volumes import parse_writers
from swarmd.errors import EngineError
from swarmd.lib.golang import moment_ns
from swarmd.model.labels import TASK_ID_LABEL
from swarmd.model.names import registry_of
from swarmd.ports import (
    Container,
    EngineEvent,
    EngineInfo,
    EngineNetwork,
    LogChunk,
    Timestamp,
    Volume,
)
from swarmd.ports.compose import ComposeContainer, Writes
from swarmd.ports.engine import ContainerMount, EngineImage, Exec, Program, Writer
from swarmd.sim.fakes.engine_requests import CreateRequest
from swarmd.sim.fakes.engine_state import (
    BROKEN,
    EngineState,
    OwnFiles,
    archive_of,
    fate_of,
    volume_path,
)
from swarmd.wire.bridge import BRIDGE_OPTION
from swarmd.wire.hosts_file import is_hosts_file


class _NetworkBody(msgspec.Struct, rename="pascal"):
    """The fields that the simulator reads of a request to create a network."""

    name: str
    driver: str = "bridge"
    labels: dict[str, str] = {}
    options: dict[str, str] = {}


class SimEngine:
    """The Engine port of one process."""

    def __init__(self, state: EngineState, is_alive: Callable[[], bool]) -> None:
        self._state = state
        #: the texts that tasks mount as /etc/hosts, by path
        self._hosts_files: dict[str, str] = {}
        self._is_alive = is_alive

    async def _call(self, low: float = 0.001, high: float = 0.01) -> EngineState:
        await asyncio.sleep(self._state.chance.uniform(low, high))
        await self._reach()
        if self._state.failures > 0:
            self._state.failures -= 1
            raise EngineError(500, "simulated failure")
        return self._state

    async def _reach(self) -> None:
        while self._state.is_hanging:
            self._state.failed_at = asyncio.get_running_loop().time()
            await asyncio.sleep(0.1)
        if not self._state.is_up or self._state.failures:
            self._state.failed_at = asyncio.get_running_loop().time()
        if not self._is_alive():
            raise asyncio.CancelledError
        if not self._state.is_up:
            raise EngineError(0, "Cannot connect to the Docker daemon. Is it running?")

    def _find(self, reference: str) -> Container | None:
        found = self._state.containers.get(reference)
        if found is not None:
            return found
        return next(
            (
                container
                for container in self._state.containers.values()
                if container.name == reference
            ),
            None,
        )

    async def info(self) -> EngineInfo:
        """As `Engine.info`."""
        state = await self._call()
        return EngineInfo(
            id=state.name,
            hostname=state.name,
            os="linux",
            architecture="x86_64",
            nano_cpus=4 * 10**9,
            memory_bytes=8 << 30,
            engine_version="28.5.2",
            api_version="1.51",
            min_api_version="1.24",
            swarm_state=state.swarm_state,
            has_live_restore=state.has_live_restore,
            start_id=str(state.stops),
        )

    async def list_containers(self, label: str) -> Sequence[str]:
        """As `Engine.list_containers`."""
        state = await self._call()
        key, _, value = label.partition("=")
        return [
            container.id
            for container in state.containers.values()
            if key in container.labels and value in ("", container.labels[key])
        ]

    async def inspect_container(self, reference: str) -> Container | None:
        """As `Engine.inspect_container`."""
        await self._call()
        return self._find(reference)

    async def inspect_program(self, container_id: str) -> Program:
        """As `Engine.inspect_program`: every simulated program runs as root."""
        await self._call()
        if self._find(container_id) is None:
            raise EngineError(404, f"No such container: {container_id}")
        return Program()

    async def read_text(self, container_id: str, path: str) -> str:
        """As `Engine.read_text`: simulated images have no files."""
        del container_id, path
        await self._call()
        return ""

    async def create_container(
        self, name: str, body: bytes, on_warning: Callable[[str], None] | None = None
    ) -> str:
        """As `Engine.create_container`."""
        state = await self._call(0.005, 0.05)
        if self._find(name) is not None:
            raise EngineError(409, f"Conflict. The container name {name} is already in use")
        parsed = msgspec.json.decode(body, type=CreateRequest)
        if parsed.image not in state.images:
            raise EngineError(404, f"No such image: {parsed.image}")
        sources = tuple(mount.source for mount in parsed.host_config.mounts)
        state.check_sources(sources)
        mounted = {mount.target for mount in parsed.host_config.mounts if mount.source}
        asked = (mount.target for mount in parsed.host_config.mounts if mount.type == "volume")
        declared = {*state.registry.list_volumes(parsed.image), *asked}
        anonymous = {path: state.add_anonymous_volume(path) for path in sorted(declared - mounted)}
        sources += tuple(anonymous.values())
        writable = {
            mount.target: mount.source
            for mount in parsed.host_config.mounts
            if mount.source and not (mount.read_only or is_hosts_file(mount.source))
        }
        networks = parsed.networking_config.endpoints_config or {}
        container = Container(
            id=state.new_id(),
            name=name,
            labels=parsed.labels,
            status="created",
            image=parsed.image,
            image_id=state.image_ids.get(parsed.image, ""),
            mounts=tuple(starmap(_describe_mount, (writable | anonymous).items())),
            has_hosts_file=any(map(is_hosts_file, sources)),
            addresses={
                name: endpoint.ipam.ipv4 if endpoint.ipam else ""
                for name, endpoint in networks.items()
            },
            ports=tuple(
                (protocol, int(target), int(binding.host_port))
                for port, bindings in (parsed.host_config.port_bindings or {}).items()
                for target, _, protocol in (port.partition("/"),)
                for binding in bindings
            ),
        )
        state.sources[container.id] = sources
        labels = {mount.source: mount.volume_options.labels for mount in parsed.host_config.mounts}
        for volume in state.volumes_of(container.id):
            state.volume(volume, labels.get(volume) or {})
        state.put(container, "create")
        state.on_act("create", container)
        if on_warning:
            for warning in state.warnings:
                on_warning(warning)
        return container.id

    async def start_container(self, container_id: str) -> None:
        """As `Engine.start_container`."""
        state = await self._call(0.02, 0.3)
        container = self._find(container_id)
        if container is None:
            raise EngineError(404, f"No such container: {container_id}")
        if container.status == "running":
            return
        task = container.labels.get(TASK_ID_LABEL, "")
        running = state.started(container)
        state.starts[task] = state.starts.get(task, 0) + 1
        state.on_act("start", running)

    async def kill_container(self, container_id: str, signal: str) -> None:
        """As `Engine.kill_container`; the process obeys after a moment."""
        state = await self._call()
        container = self._find(container_id)
        if container is not None and container.status == "running":
            code = 137 if signal in ("SIGKILL", "KILL", "9") else 143
            if code == 137:
                state.killed_at[container.id] = asyncio.get_running_loop().time()
            delay = 0.001 if code == 137 else state.chance.uniform(0.01, 1.5)
            asyncio.get_running_loop().call_later(delay, state.exited, container.id, code)

    async def remove_container(self, container_id: str, *, keeps_volumes: bool = False) -> None:
        """As `Engine.remove_container`."""
        del keeps_volumes
        state = await self._call(0.005, 0.05)
        container = self._find(container_id)
        if container is not None:
            state.lose(container.id)
            # A node kills a container first, to copy its log.  That is one removal for the checks.
            killed_at = state.killed_at.pop(container.id, float("-inf"))
            if asyncio.get_running_loop().time() - killed_at < 1.0:
                container = msgspec.structs.replace(container, status="running")
            state.on_act("remove", container)

    async def inherit_files(self, container_id: str, former_id: str) -> None:
        """As `Engine.inherit_files`.  It takes no time."""
        await self._reach()
        state = self._state
        if not {container_id, former_id} <= state.containers.keys():
            raise EngineError(404, "No such container")
        names, _ = state.own_files.pop(former_id, OwnFiles())
        state.own_files[container_id] = OwnFiles(names, state.clock.wall())

    async def find_inheritance_time(self, container_id: str) -> Timestamp:
        """As `Engine.find_inheritance_time`.  It takes no time."""
        await self._reach()
        return self._state.own_files.get(container_id, OwnFiles()).inherited_at

    async def list_compose_containers(self, project: str) -> Sequence[ComposeContainer]:
        """As `Engine.list_compose_containers`.  It takes no time."""
        await self._reach()
        return self._state.list_compose_containers(project)

    async def inspect_writes(self, container: ComposeContainer) -> Writes:
        """As `Engine.inspect_writes`.  It takes no time."""
        await self._reach()
        return container.writes or Writes()

    async def export_directory(self, container_id: str, path: str) -> AsyncGenerator[bytes]:
        """As `Engine.export_directory`: one chunk for each write."""
        for write in (await self._call()).directories[f"{container_id}:{path}"]:
            yield write.encode()

    async def find_image_of(self, container: ComposeContainer) -> EngineImage | None:
        """As `Engine.find_image_of`."""
        return await self.inspect_image(container.image_id)

    async def stop_container(self, container_id: str) -> None:
        """As `Engine.stop_container`."""
        (await self._call(0.01, 1.5)).exited(container_id, 143)

    async def set_restart_policy(self, container_id: str, name: str, max_retries: int) -> None:
        """As `Engine.set_restart_policy`.  The policy is only recorded."""
        (await self._call()).restart_policies[container_id] = name, max_retries

    async def create_exec(self, container_id: str, body: bytes) -> str:
        """As `Engine.create_exec`."""
        state = await self._call()
        container = self._find_running(container_id)
        exec_id = state.new_id()
        state.execs[exec_id] = container.id, body, Exec()
        return exec_id

    def _find_running(self, container_id: str) -> Container:
        container = self._find(container_id)
        if container is None or container.status != "running":
            raise EngineError(409, f"container {container_id} is not running")
        return container

    async def start_exec(self, exec_id: str) -> None:
        """As `Engine.start_exec`; the command succeeds after a moment."""
        state = await self._call(0.005, 0.05)
        container_id, body, found = state.execs[exec_id]
        if found == Exec():
            state.hook_started(self._find_running(container_id), body)
            state.execs[exec_id] = container_id, body, Exec(is_running=True)
            ended = {exec_id: (container_id, body, Exec(exit_code=0))}
            asyncio.get_running_loop().call_later(
                state.chance.uniform(0, 1), state.execs.update, ended
            )

    async def inspect_exec(self, exec_id: str) -> Exec | None:
        """As `Engine.inspect_exec`."""
        found = (await self._call()).execs.get(exec_id)
        return found[2] if found else None

    async def pull_image(
        self, reference: str, registry_auth: str, answered: Callable[[], None]
    ) -> str:
        """As `Engine.pull_image`."""
        state = await self._call(0.01, 0.1)
        state.pulls.append(reference)
        while state.pulling == "is silent":  # noqa: ASYNC110  nobody tells when it speaks again
            await asyncio.sleep(0.1)
        if not reference or state.pulling == "refuses":
            raise EngineError(500, f"the registry refuses {reference} ({registry_auth})")
        if state.registry.lacks(reference):
            raise EngineError(404, f"manifest for {reference} not found")
        if registry_of(reference) in state.registry.passwords:
            shown = json.loads(base64.urlsafe_b64decode(registry_auth) or "{}")
            state.registry.admit(registry_of(reference), shown.get("password", ""))
        answered()
        digest = state.registry.digest(reference)
        await self._call(0.1, 4.0)
        state.images |= {reference, f"{reference.partition('@')[0]}@{digest}"}
        state.digests[reference] = digest
        return digest

    async def list_images(self) -> Sequence[str]:
        """As `Engine.list_images`."""
        return sorted((await self._call()).images)

    async def image_names(self, prefix: str) -> Sequence[str]:
        """As `Engine.image_names`."""
        return sorted(name for name in (await self._call()).images if name.startswith(prefix))

    async def inspect_image(self, reference: str) -> EngineImage | None:
        """As `Engine.inspect_image`."""
        state = await self._call()
        if reference not in state.images:
            return None
        declared = state.registry.list_volumes(reference)
        if blobs := state.built.get(reference):
            return EngineImage(id=digest_of(blobs[0]), layers=layers_of(blobs[0]), volumes=declared)
        digest = state.digests.get(reference)
        names = (f"{reference.partition('@')[0]}@{digest}",) if digest else ()
        return EngineImage(id=reference, repo_digests=names, volumes=declared)

    async def keep_image(self, reference: str) -> str:
        """As `Engine.keep_image`.  No simulated tag moves."""
        del reference
        return ""

    async def hold_images(self, references: Collection[str]) -> None:
        """As `Engine.hold_images`.  It takes no time, and no container stands for a holder."""
        await self._reach()
        self._state.held_images = self._state.images & set(references)

    async def list_held_images(self) -> Collection[str]:
        """As `Engine.list_held_images`.  It takes no time."""
        await self._reach()
        return set(self._state.held_images)

    async def remove_image(self, image_id: str) -> bool:
        """As `Engine.remove_image`."""
        state = await self._call()
        if image_id in state.held_images:
            return False
        state.images.discard(image_id)
        return True

    async def save_image(self, image_id: str) -> AsyncGenerator[bytes]:
        """As `Engine.save_image`."""
        built = (await self._call()).built.values()
        blobs = next((image for image in built if digest_of(image[0]) == image_id), None)
        yield archive_of(*blobs) if blobs else image_id.encode()

    async def image_manifests(self, digest: str) -> Sequence[bytes]:
        """As `Engine.image_manifests`.  Simulated images have none."""
        del digest
        return ()

    async def load_image(self, archive: AsyncIterator[bytes]) -> str:
        """As `Engine.load_image`."""
        state = await self._call()
        data = b"".join([chunk async for chunk in archive])
        image_id = _load_built(state, data) if not data or b"\0" in data else data.decode()
        state.images.add(image_id)
        return image_id

    async def inspect_volume(self, name: str) -> Volume | None:
        """As `Engine.inspect_volume`."""
        volume = (await self._call()).volumes.get(name)
        return volume and self._state.follow_link(volume)

    async def list_volumes(self) -> Sequence[Volume]:
        """As `Engine.list_volumes`."""
        return [self._with_users(volume) for volume in (await self._call()).volumes.values()]

    async def list_remote_volumes(self) -> Sequence[str]:
        """As `Engine.list_remote_volumes`.  It takes no time."""
        return sorted(name for name, volume in self._state.volumes.items() if not volume.is_plain)

    async def list_writers(
        self, cluster_id: str, *, with_stopped: bool = False
    ) -> Sequence[Writer]:
        """As `Engine.list_writers`.  It takes no time, and no container has a restart policy."""
        del with_stopped
        await self._reach()
        listed = parse_writers(self._state.encode_containers(), cluster_id)
        writers = [writer for writer in listed if writer.is_running or writer.task_id]
        return () if all(writer.task_id for writer in writers) else writers

    def _with_users(self, volume: Volume) -> Volume:
        users = [
            container
            for container in self._state.containers.values()
            if volume.name in self._state.sources[container.id]
        ]
        running = tuple(container.name for container in users if container.status == "running")
        stopped = tuple(container.name for container in users if container.status != "running")
        return msgspec.structs.replace(
            self._state.follow_link(volume), running=running, stopped=stopped
        )

    async def create_volume(self, name: str, labels: Mapping[str, str]) -> Volume:
        """As `Engine.create_volume`."""
        return (await self._call()).volume(name, labels)

    async def remove_volume(self, name: str) -> None:
        """As `Engine.remove_volume`."""
        state = await self._call()
        if any(name in sources for sources in state.sources.values()):
            raise EngineError(409, f"remove {name}: volume is in use")
        state.held.discard(name)
        state.volumes.pop(name, None)
        state.directories.pop(state.locate(name), None)
        state.links.pop(volume_path(name), None)

    async def hold_volumes(self, names: Collection[str]) -> None:
        """As `Engine.hold_volumes`.  It takes no time, and no container stands for a holder."""
        await self._reach()
        volumes = self._state.volumes
        self._state.held = {name for name in names if name in volumes and volumes[name].is_plain}

    async def disk_usage(self) -> Mapping[str, int]:
        """As `Engine.disk_usage`: only built images have a size."""
        state = await self._call()
        blobs = {blob for name in state.images for blob in state.built.get(name, ())}
        return {"images": sum(map(len, blobs))}

    async def volume_sizes(self) -> Mapping[str, int]:
        """As `Engine.volume_sizes`: simulated volumes are empty."""
        return dict.fromkeys((await self._call()).volumes, 0)

    async def events(self) -> AsyncIterator[EngineEvent]:
        """As `Engine.events`."""
        state = await self._call()
        queue = state.listen()
        try:
            while (event := await queue.get()) is not None:
                if state.chance.random() > state.missed_events:
                    yield event
            raise EngineError(0, "the stream of events broke")
        finally:
            state.unlisten(queue)

    async def logs(
        self,
        container_id: str,
        *,
        follow: bool,
        tail: str,
        since: str,
        streams: tuple[bool, bool],
        details: bool = False,
    ) -> AsyncIterator[LogChunk]:
        """As `Engine.logs`: one line from the container's start.  It takes no time."""
        del details
        await self._reach()
        if (container := self._find(container_id)) is None:
            raise EngineError(404, f"No such container: {container_id}")
        text = f"{follow} {tail} {since}" if fate_of(container) != BROKEN else "it is broken\n"
        if container.started_at >= (moment_ns(since, 0) if since else 0):
            yield LogChunk(
                stream=1 if streams[0] else 2, at=container.started_at, data=text.encode()
            )

    async def list_networks(self, label: str) -> Sequence[EngineNetwork]:
        """As `Engine.list_networks`."""
        state = await self._call()
        key, _, value = label.partition("=")
        return [
            network
            for network in state.networks.values()
            if key in network.labels and value in ("", network.labels[key])
        ]

    async def inspect_network(self, reference: str) -> bytes | None:
        """As `Engine.inspect_network`, but only by id, and without addresses."""
        if (network := (await self._call()).networks.get(reference)) is None:
            return None
        return msgspec.json.encode(
            {key.title(): value for key, value in msgspec.to_builtins(network).items()}
        )

    async def write_hosts_file(self, path: str, text: str, owner: tuple[int, int]) -> None:
        """As `Engine.write_hosts_file`."""
        assert owner == (0, 0), "no simulated engine remaps users"
        self._hosts_files[path] = text

    async def list_hosts_files(self, folder: str) -> list[str]:
        """As `Engine.list_hosts_files`."""
        return [path.removeprefix(f"{folder}/") for path in self._hosts_files]

    async def remove_hosts_file(self, path: str) -> None:
        """As `Engine.remove_hosts_file`."""
        self._hosts_files.pop(path, None)

    async def list_host_gateways(self) -> Sequence[str]:
        """As `Engine.list_host_gateways`."""
        await self._call()
        return ("172.17.0.1",)

    async def create_network(self, body: bytes) -> str:
        """As `Engine.create_network`."""
        state = await self._call()
        parsed = msgspec.json.decode(body, type=_NetworkBody)
        network = EngineNetwork(
            id=state.new_id(),
            name=parsed.name,
            driver=parsed.driver,
            labels=parsed.labels,
            options=parsed.options,
        )
        bridge = network.options.get(BRIDGE_OPTION, "")
        if bridge in state.kernel.links:
            raise EngineError(403, f"networks have same bridge name {bridge}")
        if bridge:
            state.kernel.add_bridge(bridge, network.labels)
        state.networks[network.id] = network
        return network.id

    async def remove_network(self, network_id: str) -> None:
        """As `Engine.remove_network`."""
        state = await self._call()
        network = state.networks.get(network_id)
        if network is None:
            return
        if any(
            network.name in container.addresses
            for container in state.containers.values()
            if container.pid
        ):
            raise EngineError(403, f"network {network.name} has active endpoints")
        del state.networks[network_id]
        bridge = network.options.get(BRIDGE_OPTION, "")
        if bridge in state.kernel.links:
            state.kernel.delete_link(bridge)

    async def connect_network(self, network_id: str, body: bytes) -> None:
        """As `Engine.connect_network`."""
        state = await self._call()
        if network_id not in state.networks or not body:
            raise EngineError(404, f"network {network_id} not found")

    async def list_names(self, without_label: str) -> Mapping[str, str]:
        """As `Engine.list_names`."""
        containers = reversed((await self._call()).containers.values())
        return {
            container.name: container.id
            for container in containers
            if without_label not in container.labels
        }

    async def list_members(self, networks: Sequence[str], without_label: str) -> Mapping[str, str]:
        """As `Engine.list_members`."""
        return {
            container.id: f"{container.status} {container.pid}"
            for container in (await self._call()).containers.values()
            if without_label not in container.labels
            and not container.addresses.keys().isdisjoint(networks)
        }

    async def disconnect_network(self, network_id: str, container_id: str) -> None:
        """As `Engine.disconnect_network`; simulated containers keep the networks they start with."""
        del network_id, container_id
        await self._call()


def _load_built(state: EngineState, data: bytes) -> str:
    """Load an archive, and return the image's tag or id.

    Like the classic image store, it opens only the layers that it lacks.
    """
    try:
        with tarfile.open(fileobj=io.BytesIO(data)) as archive:
            files = {
                member.name: file.read()
                for member in archive
                if (file := archive.extractfile(member))
            }
        if files and all(name.startswith("blobs/") for name in files):  # from `save_image`
            first, *rest = files
            files["manifest.json"] = msgspec.json.encode([{"Config": first, "Layers": rest}])
        [image] = msgspec.json.decode(files["manifest.json"])
        config = files[image["Config"]]
        layers = list[bytes]()
        present = [blobs[1:] for name, blobs in state.built.items() if name in state.images]
        for number, digest in enumerate(layers_of(config)):
            below = (
                chain[number] for chain in present if chain[number:] and [*chain[:number]] == layers
            )
            layer = next((layer for layer in below if digest_of(layer) == digest), None)
            layers.append(layer or files[image["Layers"][number]])
    except (tarfile.TarError, KeyError) as error:
        raise EngineError(500, f"the archive is incomplete: {error}") from error
    name = str(image["RepoTags"][0]) if "RepoTags" in image else digest_of(config)
    state.built[name] = (config, *layers)
    state.loaded.append(len(data))
    return name


def _describe_mount(target: str, source: str) -> ContainerMount:
    if source.startswith("/"):
        return ContainerMount(target=target, path=source)
    return ContainerMount(target=target, path=volume_path(source), volume=source)
