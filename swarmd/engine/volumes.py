"""Parses the engine's responses about volumes, and about the containers that have them."""

import posixpath
import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import NamedTuple

import msgspec

from swarmd.engine.observe import decoded
from swarmd.model.labels import TASK_ID_LABEL
from swarmd.model.storage.volumes import clean_paths
from swarmd.model.storage.writers import COMPOSE_PROJECT_LABEL, COMPOSE_SERVICE_LABEL, SIDECAR_LABEL
from swarmd.ports import Volume
from swarmd.ports.engine import Writer
from swarmd.wire.container import CLUSTER_LABEL
from swarmd.wire.hosts_file import is_hosts_file

#: The label of a *holder*: a container that keeps prunes from deleting the volumes that it has.
HOLDER_LABEL = "swarmd.keeps"
HOLDER_PREFIX = "swarmd-keeps-"
_ALIVE = ("running", "paused", "restarting")
_ANONYMOUS = re.compile("[0-9a-f]{64}")


class Holder(NamedTuple):
    """A container that keeps prunes from deleting its volumes."""

    name: str
    volumes: frozenset[str]
    is_running: bool


class _Usage(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    #: The size in bytes, or -1 for a volume that is not on the engine's disk.
    size: int = -1


class _Volume(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    name: str
    driver: str = ""
    options: dict[str, str] | None = None
    labels: dict[str, str] | None = None
    mountpoint: str = ""
    usage_data: _Usage | None = None


class _Volumes(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    volumes: list[_Volume] | None = None


class _Sized(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """A container, or a record of the build cache."""

    size: int = 0
    size_rw: int = 0
    #: Whether an image has the same layer.
    shared: bool = False


class _SizedImage(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    size: int = 0
    #: The bytes that other images have too, or -1 if that is unknown.
    shared_size: int = 0


class _DiskUsage(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    layers_size: int = 0
    images: list[_SizedImage] | None = None
    containers: list[_Sized] | None = None
    build_cache: list[_Sized] | None = None


class _Mount(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    #: The volume's name, or empty for another kind of mount.
    name: str = ""
    source: str = ""
    destination: str = ""
    is_writable: bool = msgspec.field(name="RW", default=False)


class _Container(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    id: str
    names: list[str] | None = None
    state: str = ""
    mounts: list[_Mount] | None = None
    labels: dict[str, str] | None = None

    @property
    def name(self) -> str:
        """The container's own name.  Its other names are those of links, and have a second slash."""
        return min(self.names or [self.id], key=lambda name: name.count("/")).removeprefix("/")

    @property
    def is_holder(self) -> bool:
        """Whether the container is a holder.  The label alone may come from an image."""
        labels = self.labels or {}
        is_task = TASK_ID_LABEL in labels
        return HOLDER_LABEL in labels and self.name.startswith(HOLDER_PREFIX) and not is_task


class _RestartPolicy(msgspec.Struct, frozen=True, rename="pascal"):
    name: str = ""
    maximum_retry_count: int = 0


class _State(msgspec.Struct, frozen=True, rename="pascal"):
    exit_code: int = 0


class _HostConfig(msgspec.Struct, frozen=True, rename="pascal"):
    restart_policy: _RestartPolicy = _RestartPolicy()


class _Inspected(msgspec.Struct, frozen=True, rename="pascal"):
    host_config: _HostConfig = _HostConfig()
    state: _State = _State()
    restart_count: int = 0


def inspected(data: bytes) -> Volume:
    """Parse the response of `GET /volumes/{name}`."""
    volume = decoded(data, _Volume)
    return Volume(
        name=volume.name, driver=volume.driver, options=volume.options or {}, path=volume.mountpoint
    )


def listed(volumes: bytes, containers: bytes) -> list[Volume]:
    """Join the responses of `GET /volumes` and `GET /containers/json`."""
    running: defaultdict[str, list[str]] = defaultdict(list)
    stopped: defaultdict[str, list[str]] = defaultdict(list)
    targets: dict[str, str] = {}
    for container in decoded(containers, list[_Container]):
        if container.is_holder:
            continue
        users = running if container.state in _ALIVE else stopped
        for mount in container.mounts or ():
            users[mount.name].append(container.name)
            if _ANONYMOUS.fullmatch(mount.name) and TASK_ID_LABEL in (container.labels or {}):
                targets[mount.name] = "".join(clean_paths([mount.destination]))
    return [
        Volume(
            name=volume.name,
            driver=volume.driver,
            options=dict.fromkeys(volume.options or (), ""),
            labels=volume.labels or {},
            path=volume.mountpoint,
            running=tuple(running[volume.name]),
            stopped=tuple(stopped[volume.name]),
            target=targets.get(volume.name, ""),
        )
        for volume in decoded(volumes, _Volumes).volumes or ()
    ]


def parse_holders(containers: bytes) -> list[Holder]:
    """Return the holders in the response of `GET /containers/json`."""
    return [
        Holder(
            name=container.name,
            volumes=frozenset(mount.name for mount in container.mounts or () if mount.name),
            is_running=container.state in _ALIVE,
        )
        for container in decoded(containers, list[_Container])
        if container.is_holder
    ]


def parse_writers(containers: bytes, cluster_id: str) -> Iterator[Writer]:
    """Yield the writers in the response of `GET /containers/json`, except sidecars and ended tasks."""
    for container in decoded(containers, list[_Container]):
        labels = container.labels or {}
        is_running = container.state in _ALIVE
        task_id = labels.get(TASK_ID_LABEL, "") if labels.get(CLUSTER_LABEL) == cluster_id else ""
        mounts = [
            mount
            for mount in container.mounts or ()
            if mount.is_writable and (mount.name or mount.source)
            if not is_hosts_file(mount.source)
        ]
        has_ended = not is_running and container.state != "created"
        is_sidecar = labels.get(SIDECAR_LABEL) == "yes"
        is_skipped = has_ended if task_id else is_sidecar
        if not mounts or is_skipped:
            continue
        anonymous = (mount for mount in mounts if _ANONYMOUS.fullmatch(mount.name))
        yield Writer(
            id=container.id,
            name=container.name,
            sources=tuple(
                sorted(mount.name or posixpath.normpath(mount.source) for mount in mounts)
            ),
            is_running=is_running,
            task_id=task_id,
            project=labels.get(COMPOSE_PROJECT_LABEL, ""),
            service=labels.get(COMPOSE_SERVICE_LABEL, ""),
            anonymous_targets=tuple(sorted(mount.destination for mount in anonymous)),
        )


def add_aliases(writers: Sequence[Writer], volumes: bytes) -> list[Writer]:
    """Add the other names of each writer's sources, given the response of `GET /volumes`.

    These are the folder that a volume binds, and the volume whose folder a container binds.
    """
    aliases = {}
    for volume in decoded(volumes, _Volumes).volumes or ():
        options = volume.options or {}
        aliases[volume.mountpoint] = volume.name
        is_bind = not {"bind", "rbind"}.isdisjoint(options.get("o", "").split(","))
        if options.get("device") and is_bind:
            aliases[volume.name] = posixpath.normpath(options["device"])
    return [
        msgspec.structs.replace(
            writer, sources=(*writer.sources, *filter(None, map(aliases.get, writer.sources)))
        )
        for writer in writers
    ]


def starts_with_engine(container: bytes) -> bool:
    """Whether a stopped container starts with its engine, given `GET /containers/{id}/json`."""
    details = decoded(container, _Inspected)
    policy = details.host_config.restart_policy
    if policy.name == "on-failure":
        # It restarts even if `docker stop` caused the exit code (moby/moby#35166).
        has_given_up = 0 < policy.maximum_retry_count <= details.restart_count
        return details.state.exit_code != 0 and not has_given_up
    return policy.name == "always"


def sizes(data: bytes) -> dict[str, int]:
    """Return each volume's size, given the response of `GET /system/df`."""
    return {
        volume.name: volume.usage_data.size
        for volume in decoded(data, _Volumes).volumes or ()
        if volume.usage_data and volume.usage_data.size >= 0
    }


def _compute_min_image_bytes(images: Sequence[_SizedImage]) -> int:
    """Return a lower bound of the bytes that these images take together."""
    shared = [max(image.shared_size, 0) for image in images]
    return sum(image.size for image in images) - sum(shared) + max(shared, default=0)


def parse_disk_usage(data: bytes, *, has_containerd_store: bool = False) -> dict[str, int]:
    """Sum up the response of `GET /system/df` for `Engine.disk_usage`."""
    usage = decoded(data, _DiskUsage)
    container_bytes = sum(max(container.size_rw, 0) for container in usage.containers or ())
    image_bytes = usage.layers_size
    if has_containerd_store:
        # That store counts the containers' files among the layers, so they are subtracted.  Recent
        # engines do not count them (https://github.com/moby/moby/pull/52901), and the subtraction
        # then takes off too much.  The lower bound limits that error.
        min_bytes = min(_compute_min_image_bytes(usage.images or ()), usage.layers_size)
        image_bytes = max(usage.layers_size - container_bytes, min_bytes)
    return {
        "images": image_bytes,
        "containers": container_bytes,
        "volumes": sum(sizes(data).values()),
        "build cache": sum(record.size for record in usage.build_cache or () if not record.shared),
    }
