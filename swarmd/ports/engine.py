"""The local Docker Engine, and what it says of its containers, networks and events."""

from collections.abc import AsyncGenerator, AsyncIterator, Callable, Collection, Mapping, Sequence
from typing import Protocol

import msgspec

from swarmd.lib.redact import redacted
from swarmd.ports.clock import Timestamp
from swarmd.ports.compose import ComposeContainer, Writes


class Mount(msgspec.Struct, frozen=True, kw_only=True):
    """A mount of a container; only the fields that swarmd uses."""

    type: str
    source: str
    target: str


class ContainerEnd(msgspec.Struct, frozen=True, kw_only=True):
    """A container's endpoint in one network, kept while it is stopped."""

    #: the static address if there is one, else the current address
    address: str = ""
    #: empty while it does not run
    mac: str = ""
    aliases: tuple[str, ...] = ()


class ContainerMount(msgspec.Struct, frozen=True, kw_only=True):
    """A writable volume or bind mount of a container."""

    target: str
    #: where the host has the files
    path: str
    #: the name of the volume; empty for a bind mount
    volume: str = ""


class Container(msgspec.Struct, frozen=True, kw_only=True):
    """What the engine says of one container (`GET /containers/{id}/json`)."""

    id: str
    name: str
    labels: Mapping[str, str]
    #: created | running | paused | restarting | removing | exited | dead
    status: str
    pid: int = 0
    exit_code: int = 0
    error: str = ""
    oom_killed: bool = False
    #: "" (no check) | starting | healthy | unhealthy | interrupted.  The last means that a pause or
    #: an exit has stopped the checks, and that they have neither passed nor used up their retries since
    health: str = ""
    #: the nanoseconds after its start in which failed checks are not to count
    health_start_period: int = 0
    #: the end of what the last failed check printed, unless a later one passed
    health_output: str = ""
    #: whether it mounts any volume, including the anonymous ones that its image declares
    has_volumes: bool = False
    started_at: Timestamp = 0
    finished_at: Timestamp = 0
    #: The image reference that the container was created with.
    image: str = ""
    #: The id of that image.
    image_id: str = ""
    #: the signal that stops it, as set for the container or in its image; empty means SIGTERM
    stop_signal: str = ""
    #: network name -> address
    addresses: Mapping[str, str] = {}
    #: the container's endpoints, by network name
    ends: Mapping[str, ContainerEnd] = {}
    hostname: str = ""
    #: the name servers that the user set
    name_servers: tuple[str, ...] = ()
    #: ("tcp", target port, published port) as bound by the engine
    ports: tuple[tuple[str, int, int], ...] = ()
    #: the volumes and the host's folders that it can write to
    mounts: tuple[ContainerMount, ...] = ()
    #: whether swarmd writes its /etc/hosts (`wire.hosts_file`).  That file is not among `mounts`
    has_hosts_file: bool = False


class Program(msgspec.Struct, frozen=True, kw_only=True):
    """How a container starts its first process, with what its image has set."""

    #: `USER` or `USER:GROUP`, by name or number; empty means root
    user: str = ""
    #: the entrypoint, followed by its arguments
    command: tuple[str, ...] = ()
    variables: Mapping[str, str] = {}
    working_dir: str = ""

    def __repr__(self) -> str:
        """Without the command and the variables, which may hold secrets."""
        return redacted(self, "command", "variables")


class Exec(msgspec.Struct, frozen=True, kw_only=True):
    """A command in a container (`GET /exec/{id}/json`)."""

    is_running: bool = False
    #: None until it has ended
    exit_code: int | None = None


class EngineInfo(msgspec.Struct, frozen=True, kw_only=True):
    """What the engine says of itself and its machine (`GET /info`, `GET /version`)."""

    id: str
    hostname: str
    os: str
    architecture: str
    nano_cpus: int
    memory_bytes: int
    engine_version: str
    api_version: str
    min_api_version: str
    labels: Mapping[str, str] = {}
    #: (type, name), sorted
    plugins: tuple[tuple[str, str], ...] = ()
    #: "active" if the engine itself is in swarm mode, in which case swarmd does not start
    swarm_state: str = "inactive"
    #: "name=userns", "name=seccomp,profile=builtin"
    security_options: tuple[str, ...] = ()
    #: the engine's data directory
    root_dir: str = ""
    #: the data directory of the host's own containerd, if that holds the engine's images
    containerd_dir: str = ""
    #: The engine filters with nftables instead of iptables, which is possible from version 29.
    has_nftables: bool = False
    #: Containers keep running while the engine is down.
    has_live_restore: bool = False
    #: With the engine's own settings, the logs of containers grow without a limit.  False if
    #: unknown.
    has_endless_logs: bool = False
    #: changes with each start of the engine; empty = unknown
    start_id: str = ""
    #: its `node-generic-resources`: (kind, count or name of a unit)
    generic_resources: tuple[tuple[str, int | str], ...] = ()
    #: the kernel's memory controller is on
    can_limit_memory: bool = True

    @property
    def image_dir(self) -> str:
        """A directory on the disk that images fill."""
        return self.containerd_dir or self.root_dir


class EngineEvent(msgspec.Struct, frozen=True, kw_only=True):
    """One line of `GET /events`, as far as the agent reads it."""

    type: str
    action: str
    id: str
    labels: Mapping[str, str]
    at: Timestamp


class LogChunk(msgspec.Struct, frozen=True, kw_only=True):
    """One line of a container's log."""

    #: 1 stdout, 2 stderr
    stream: int
    at: Timestamp
    data: bytes
    #: what the log driver adds, as the engine writes it: `key=value,key=value`, query-escaped
    details: str = ""


class EngineNetwork(msgspec.Struct, frozen=True, kw_only=True):
    """A network of the engine (`GET /networks`)."""

    id: str
    name: str
    driver: str
    labels: Mapping[str, str] = {}
    options: Mapping[str, str] = {}


class EngineImage(msgspec.Struct, frozen=True, kw_only=True):
    """An image in the engine's store."""

    id: str
    tags: tuple[str, ...] = ()
    #: as Go names it, such as arm64; empty if the engine does not say
    architecture: str = ""
    #: the digests of its uncompressed layers, the lowest first
    layers: tuple[str, ...] = ()
    #: `repository@digest`
    repo_digests: tuple[str, ...] = ()
    #: the paths that it declares with `VOLUME`
    volumes: tuple[str, ...] = ()
    size_bytes: int = 0


class Volume(msgspec.Struct, frozen=True, kw_only=True):
    """A volume of the engine (`GET /volumes/{name}`)."""

    name: str
    driver: str
    options: Mapping[str, str] = {}
    labels: Mapping[str, str] = {}
    #: where the host has its files: its mountpoint, or a directory of the pool
    path: str = ""
    #: The names of the running containers that mount the volume.  Only a list of volumes has them.
    running: tuple[str, ...] = ()
    #: The same for the stopped containers.
    stopped: tuple[str, ...] = ()
    #: None unless it was measured
    size_bytes: int | None = None
    #: Where containers mount the volume.  It is set only in a list, and only for an anonymous
    #: volume.
    target: str = ""
    #: its mountpoint, if that is a link into the pool
    link: str = ""
    #: The content of the volume's stamp, the file that tells which copy of the volume this is.  It is
    #: set only in a node's answer to a manager.
    stamp: bytes | None = None

    @property
    def is_plain(self) -> bool:
        """Whether it is an ordinary directory of the engine, without a driver or options."""
        return self.driver == "local" and not self.options

    @property
    def mountpoint(self) -> str:
        """What the engine mounts."""
        return self.link or self.path


class Writer(msgspec.Struct, frozen=True, kw_only=True):
    """A container with writable mounts."""

    id: str
    name: str
    #: the names of those volumes, and the paths of the host
    sources: tuple[str, ...]
    #: Also true while the container is paused or restarting.
    is_running: bool = True
    #: empty for a container that is no task of this swarm
    task_id: str = ""
    #: its project, if Docker Compose made it
    project: str = ""
    #: where it mounts anonymous volumes
    anonymous_targets: tuple[str, ...] = ()
    #: its service in `project`
    service: str = ""


class Engine(Protocol):
    """The local Docker Engine, as far as the agent and the overlay drive it.

    Every method raises EngineError: with the engine's status and message, or with status 0 if it
    cannot be reached.  Bodies are Docker's JSON, made by `wire`.
    """

    async def info(self) -> EngineInfo: ...

    async def list_containers(self, label: str) -> Sequence[str]:
        """Return the ids of all containers, stopped ones too, with the label `key` or `key=value`."""
        ...

    async def list_names(self, without_label: str) -> Mapping[str, str]:
        """Map name to id for all containers without the label, newest first."""
        ...

    async def list_members(self, networks: Sequence[str], without_label: str) -> Mapping[str, str]:
        """List all containers, stopped ones too, that are in any of the networks and lack the label.

        Maps each id to a marker that changes on a start, stop, rename or change of networks.
        """
        ...

    async def inspect_container(self, reference: str) -> Container | None:
        """Inspect a container by id or name.  Return None if there is none (404)."""
        ...

    async def inspect_program(self, container_id: str) -> Program:
        """Return how the container starts its first process."""
        ...

    async def read_text(self, container_id: str, path: str) -> str:
        """Return a small file of a container that need not run, or "" if it has no such file."""
        ...

    async def create_container(
        self, name: str, body: bytes, on_warning: Callable[[str], None] | None = None
    ) -> str:
        """Create a container, and return its id.

        Raises EngineError 404 "No such image: …" if the image is not here.

        `on_warning` gets each of the engine's warnings, such as that it has discarded a limit.
        """
        ...

    async def start_container(self, container_id: str) -> None: ...

    async def kill_container(self, container_id: str, signal: str) -> None:
        """Send a signal.  It is no error if the container does not run (409) or exist (404)."""
        ...

    async def remove_container(self, container_id: str, *, keeps_volumes: bool = False) -> None:
        """Remove a container by force, with its anonymous volumes unless `keeps_volumes` is set.

        It is no error if the container does not exist.
        """
        ...

    async def inherit_files(self, container_id: str, former_id: str) -> None:
        """Give a container that has never run the files that an ended one has outside its mounts.

        Both must have the same image.  The files are moved all at once and durably, so the former
        container no longer has them.  Raises ProgramError or OSError if they cannot be moved.
        """
        ...

    async def find_inheritance_time(self, container_id: str) -> Timestamp:
        """Return when `inherit_files` gave a container the files that it has, or 0.

        Raises like that method.
        """
        ...

    async def list_compose_containers(self, project: str) -> Sequence[ComposeContainer]:
        """Return all containers that Docker Compose has made for a project, ordered by name."""
        ...

    async def inspect_writes(self, container: ComposeContainer) -> Writes:
        """Return what a container has written outside its mounts.

        The engine may read all its files.
        """
        ...

    def export_directory(self, container_id: str, path: str) -> AsyncGenerator[bytes]:
        """Stream a tar archive of a directory in a container, which may be stopped."""
        ...

    async def find_image_of(self, container: ComposeContainer) -> EngineImage | None:
        """Return the container's image, or else one with the same content that has taken its tag."""
        ...

    async def stop_container(self, container_id: str) -> None:
        """Stop a container with its own signal and grace period.

        It is no error if the container is stopped or does not exist.
        """
        ...

    async def set_restart_policy(self, container_id: str, name: str, max_retries: int) -> None:
        """Change a container's restart policy.  It is no error if the container does not exist."""
        ...

    async def create_exec(self, container_id: str, body: bytes) -> str:
        """Create an exec, and return its id.

        Raises EngineError 409 if the container does not run.
        """
        ...

    async def start_exec(self, exec_id: str) -> None:
        """Start an exec without waiting for its end.  If it was started before, nothing happens."""
        ...

    async def inspect_exec(self, exec_id: str) -> Exec | None:
        """Return an exec's state, or None if the engine does not know it.

        The engine forgets an exec when it restarts, and minutes after the exec has ended.
        """
        ...

    async def pull_image(
        self, reference: str, registry_auth: str, answered: Callable[[], None]
    ) -> str:
        """Pull an image and return its digest ("sha256:…"; empty if the engine reports none).

        Calls `answered` once the registry has responded.
        `registry_auth` is the value of X-Registry-Auth, or empty.
        """
        ...

    async def list_images(self) -> Sequence[str]:
        """Return the ids of all images."""
        ...

    async def image_names(self, prefix: str) -> Sequence[str]:
        """Return the tags of all images that begin with `prefix`."""
        ...

    async def inspect_image(self, reference: str) -> EngineImage | None:
        """Inspect an image by name or id; None if it does not exist."""
        ...

    async def keep_image(self, reference: str) -> str:
        """Give an image a second name if it would be lost when its tag moves.

        Return that name or "".
        """
        ...

    async def hold_images(self, references: Collection[str]) -> None:
        """Keep exactly these images from being pruned, as far as a stopped container can."""
        ...

    async def list_held_images(self) -> Collection[str]:
        """Return the references that `hold_images` has kept."""
        ...

    async def remove_image(self, image_id: str) -> bool:
        """Remove an image, but not its parents.  False if it is in use."""
        ...

    def save_image(self, image_id: str) -> AsyncGenerator[bytes]:
        """Return the archive of `docker save`, in chunks."""
        ...

    async def image_manifests(self, digest: str) -> Sequence[bytes]:
        """Return the registry's index and manifests of a pulled image, as far as they are found."""
        ...

    async def load_image(self, archive: AsyncIterator[bytes]) -> str:
        """Add the image in an archive from `save_image`, and return its id or its tag."""
        ...

    async def inspect_volume(self, name: str) -> Volume | None:
        """Return the volume, or None if there is none (404)."""
        ...

    async def create_volume(self, name: str, labels: Mapping[str, str]) -> Volume:
        """Create a local volume, or return the existing one of that name."""
        ...

    async def remove_volume(self, name: str) -> None:
        """Remove a volume.

        A missing volume is no error.  Raises EngineError 409 while a container mounts it.  The
        container with which `hold_volumes` protects it does not count.
        """
        ...

    async def hold_volumes(self, names: Collection[str]) -> None:
        """Keep exactly the plain ones of these volumes from prunes, even while swarmd does not run."""
        ...

    async def list_volumes(self) -> Sequence[Volume]:
        """Return all volumes with their containers.

        Option values, which may be passwords, are left out.
        """
        ...

    async def list_remote_volumes(self) -> Sequence[str]:
        """Return the names of the volumes that have a driver or options, as for NFS."""
        ...

    async def list_writers(
        self, cluster_id: str, *, with_stopped: bool = False
    ) -> Sequence[Writer]:
        """Return the running writers except sidecars, and the tasks that are yet to start.

        The result is empty if all of them are tasks.  `with_stopped` adds the containers that start
        with the engine.
        """
        ...

    async def disk_usage(self) -> Mapping[str, int]:
        """Return the bytes that the engine uses, by category.  This is slow.

        The keys are `images`, `containers`, `containers' logs`, `volumes` and `build cache`.
        """
        ...

    async def volume_sizes(self) -> Mapping[str, int]:
        """Return the size of each volume on the engine's own disk.

        This reads all their directories.
        """
        ...

    def events(self) -> AsyncIterator[EngineEvent]:
        """Stream container events from now on.  Raises EngineError when the stream breaks."""
        ...

    def logs(
        self,
        container_id: str,
        *,
        follow: bool,
        tail: str,
        since: str,
        streams: tuple[bool, bool],
        details: bool = False,
    ) -> AsyncIterator[LogChunk]:
        """Stream a container's log.

        `streams` selects stdout and stderr.  `tail` is "all" or a number, and `since` is as in
        Docker's query.  The lines' `details` are empty unless they are asked for.
        """
        ...

    async def list_networks(self, label: str) -> Sequence[EngineNetwork]: ...

    async def inspect_network(self, reference: str) -> bytes | None:
        """Return Docker's JSON of any network, not only swarmd's, or None if there is none."""
        ...

    async def write_hosts_file(self, path: str, text: str, owner: tuple[int, int]) -> None:
        """Write a file of `wire.hosts_file`, for this user and group.  Raises OSError."""
        ...

    async def list_hosts_files(self, folder: str) -> Sequence[str]:
        """Return the names of those files.  Raises OSError."""
        ...

    async def remove_hosts_file(self, path: str) -> None:
        """Remove one of them, unless it is gone.  Raises OSError."""
        ...

    async def list_host_gateways(self) -> Sequence[str]:
        """Return the addresses for which `host-gateway` stands in a container's extra hosts."""
        ...

    async def create_network(self, body: bytes) -> str: ...

    async def remove_network(self, network_id: str) -> None:
        """Remove a network.

        A missing network is no error.  Raises EngineError 403 while containers are attached.
        """
        ...

    async def connect_network(self, network_id: str, body: bytes) -> None: ...

    async def disconnect_network(self, network_id: str, container_id: str) -> None:
        """Disconnect a container by force.  It is no error if either does not exist."""
        ...
