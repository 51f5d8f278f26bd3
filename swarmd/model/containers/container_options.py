"""Container options that Docker's service spec lacks, stored as `swarmd.*` container labels.

Every client preserves labels.  These are labels of the container and not of the service, because a
change of them has to replace the tasks.
"""

import contextlib
import functools
import json
import posixpath
import re
import shlex
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from swarmd.defaults import STOP_GRACE
from swarmd.errors import InvalidArgumentError
from swarmd.lib.golang import nanoseconds, split_command
from swarmd.model.containers.container_settings import NAME_PATTERN, SETTINGS, require_match
lazy from swarmd.model.spec import ServiceSpec

PRIVILEGED = "swarmd.privileged"
DEVICES = "swarmd.devices"
GPUS = "swarmd.gpus"
GPU_DRIVER = "swarmd.gpu-driver"
GPU_CAPABILITIES = "swarmd.gpu-capabilities"
NETWORK_OF = "swarmd.network-of"
VOLUMES_FROM = "swarmd.volumes-from"
CPU_SHARES = "swarmd.cpu-shares"
CPUSET = "swarmd.cpuset"
MEMORY_SWAP = "swarmd.memory-swap"
PID = "swarmd.pid"
IPC = "swarmd.ipc"
PID_OF = "swarmd.pid-of"
IPC_OF = "swarmd.ipc-of"
SHM_SIZE = "swarmd.shm-size"
RUNTIME = "swarmd.runtime"
API = "swarmd.api"
DOCKER_SOCKET = "swarmd.docker-socket"
READY = "swarmd.ready"
LIVE = "swarmd.live"
COMMAND_SECRETS = "swarmd.command-secrets"
POST_START = "swarmd.post-start"
PRE_STOP = "swarmd.pre-stop"

#: The labels that name a task's *partners*: the services whose namespaces or volumes it uses.
PARTNER_LABELS = (NETWORK_OF, PID_OF, IPC_OF, VOLUMES_FROM)
#: The value that turns `API`, `READY` or `LIVE` off.
OFF = "none"
#: The engine's count for every GPU of the host.
ALL_GPUS = -1
#: A device of the Container Device Interface: `nvidia.com/gpu=all`.
_CDI = re.compile(rf"{NAME_PATTERN}/{NAME_PATTERN}=[\w.:-]+", re.ASCII)
_DEVICE = re.compile(r"(/dev/[^:]+)(?::(/[^:]*))?(?::([rwm]{1,3}))?")
#: A probe's URL has no host, because a probe goes to the task itself.
_PROBE = re.compile(r"(https?|tcp)://:([1-9]\d{0,4})(/[!-~]{0,1000})?", re.ASCII)
_HEADER = re.compile(r"([\w-]{1,100}): *([ -~]{0,1000})", re.ASCII)
_LAST_PORT = 65535
_MAX_HEADERS = 8
_SECOND = nanoseconds("1s")
#: How long all hooks after one start may take together.
POST_START_LIMIT = 600 * _SECOND
#: The field of `ContainerOptions` for each label.
_FIELDS = {label: label.removeprefix("swarmd.").replace("-", "_") for label in SETTINGS}
_HOOK_KEYS = {
    "command": str,
    "user": str,
    "privileged": bool,
    "working_dir": str,
    "environment": dict,
}


@dataclass(frozen=True, slots=True)
class Device:
    """A device of the host: a path, or a CDI name, which has no target."""

    source: str
    target: str = ""
    permissions: str = "rwm"


@dataclass(frozen=True, slots=True)
class Gpus:
    """A number of GPUs, or particular ones."""

    count: int = 0
    ids: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class VolumeSource:
    """A service whose mounts the container gets too."""

    service: str
    is_read_only: bool = False


@dataclass(frozen=True, kw_only=True, slots=True)
class Probe:
    """A request that the agent sends to the task periodically.  Times are in nanoseconds."""

    scheme: str = "tcp"
    port: int = 0
    path: str = "/"
    #: "Name: value"
    headers: tuple[str, ...] = ()
    interval: int
    timeout: int
    #: the number of failures in a row after which the probe counts as failed
    retries: int = 3
    #: for a liveness probe, how long failures are ignored until the probe first passes
    start_period: int = 0

    @property
    def url(self) -> str:
        """The probe's URL for messages.  It omits the query, which may hold a key."""
        path = "" if self.scheme == "tcp" else self.path.partition("?")[0]
        return f"{self.scheme}://:{self.port}{path}"


@dataclass(frozen=True, kw_only=True, slots=True, repr=False)
class Hook:
    """A command that runs in the task's container.  Empty fields inherit from the container."""

    command: tuple[str, ...]
    user: str = ""
    privileged: bool = False
    working_dir: str = ""
    #: `NAME=value`, or `NAME` to remove a variable
    environment: tuple[str, ...] = ()


_READINESS_DEFAULTS = Probe(interval=5 * _SECOND, timeout=2 * _SECOND, retries=2)
_LIVENESS_DEFAULTS = Probe(interval=10 * _SECOND, timeout=5 * _SECOND, start_period=300 * _SECOND)


@dataclass(frozen=True, kw_only=True, slots=True)
class ContainerOptions:
    """The parsed labels; each field is named after its label."""

    privileged: bool = False
    devices: tuple[Device, ...] = ()
    gpus: Gpus | None = None
    gpu_driver: str = ""
    gpu_capabilities: tuple[str, ...] = ()
    network_of: str = ""
    volumes_from: tuple[VolumeSource, ...] = ()
    cpu_shares: int = 0
    cpuset: str = ""
    memory_swap: int = 0
    #: `host`, or empty for a namespace of its own
    pid: str = ""
    #: like `pid`, but also `shareable`, so that others can join the namespace, or `none`
    ipc: str = ""
    pid_of: str = ""
    ipc_of: str = ""
    #: in bytes; unlike a tmpfs on /dev/shm, it also applies to containers that join the IPC
    #: namespace
    shm_size: int = 0
    runtime: str = ""
    #: whether a read-only socket of the swarm's API is mounted into the container (`task_api`)
    api: bool = False
    ready: Probe | None = None
    live: Probe | None = None
    post_start: tuple[Hook, ...] = ()
    pre_stop: tuple[Hook, ...] = ()
    #: whether `{{secret ...}}` is expanded in the entrypoint, the command and the health check
    command_secrets: bool = False
    #: Which API the user wants behind a mount of Docker's socket: "swarm", "engine", or "" for no
    #: choice.  `ServiceSpec.docker_socket` has the leader's decision.
    docker_socket: str = ""

    @property
    def hooks(self) -> tuple[Hook, ...]:
        """All hooks: those after the start, then those before the stop."""
        return (*self.post_start, *self.pre_stop)

    @property
    def joined(self) -> tuple[str, ...]:
        """The services whose namespaces the container joins.

        Unlike volumes, namespaces end with the container that owns them.
        """
        return tuple(filter(None, (self.network_of, self.pid_of, self.ipc_of)))

    @property
    def shared(self) -> tuple[str, ...]:
        """The services whose namespaces or volumes the container uses, with `network_of` first."""
        return tuple(
            dict.fromkeys((*self.joined, *(source.service for source in self.volumes_from)))
        )


NO_OPTIONS = ContainerOptions()


def options_of(spec: ServiceSpec) -> ContainerOptions:
    """Return the options of a stored spec.

    An invalid label is skipped; `model.validation` says why one may be stored.
    """
    container = spec.task_template.container_spec
    labels = container.labels if container else {}
    if PARSERS.keys().isdisjoint(labels):
        return NO_OPTIONS
    return _parse_options(
        tuple((label, text) for label, text in labels.items() if label in PARSERS)
    )


@functools.lru_cache(maxsize=256)
def _parse_options(labels: tuple[tuple[str, str], ...]) -> ContainerOptions:
    options = NO_OPTIONS
    for label, text in labels:
        with contextlib.suppress(InvalidArgumentError):
            options = with_label(options, label, text)
    return options


def pre_stop_limit(spec: ServiceSpec) -> int:
    """Return the nanoseconds that all hooks before one stop may take, or 0 if there are none."""
    container = spec.task_template.container_spec
    if container is None or not options_of(spec).pre_stop:
        return 0
    return max(container.stop_grace_period or 0, STOP_GRACE)


def with_label(options: ContainerOptions, label: str, text: str) -> ContainerOptions:
    """Return the options with one more label applied.

    Raises InvalidArgumentError, which names the expected form.
    """
    if not text:
        return options
    parse = PARSERS[label]
    return replace(options, **{_FIELDS[label]: parse(text)})


def check_options(spec: ServiceSpec) -> None:
    """Raise InvalidArgumentError if an option is invalid, misplaced or contradicts the spec."""
    container = spec.task_template.container_spec
    if container is None:
        return
    for label in PARSERS:
        if label in spec.labels:
            raise InvalidArgumentError(
                f"{label} is a container label: set it with --container-label, or under a "
                "service's `labels` in a stack file"
            )
        if label not in container.labels:
            continue
        try:
            with_label(NO_OPTIONS, label, container.labels[label])
        except InvalidArgumentError as error:
            raise InvalidArgumentError(f"container label {label}: {error}") from error
    if spec.runs_to_completion and options_of(spec).ready:
        raise InvalidArgumentError(
            f"a task that runs to completion is never waited for to be ready: remove {READY}"
        )
    for mode, partner in ((PID, PID_OF), (IPC, IPC_OF)):
        if container.labels.get(mode) and container.labels.get(partner):
            raise InvalidArgumentError(f"{mode} and {partner} exclude each other: remove one")
    dns = container.dns_config
    network_settings = {
        "networks": spec.task_template.networks,
        "published ports": spec.ports,
        "hostname": container.hostname,
        "extra hosts": container.hosts,
        "DNS settings": dns and (dns.nameservers or dns.search or dns.options),
    }
    owner = options_of(spec).network_of
    if owner and (conflicts := [name for name, value in network_settings.items() if value]):
        raise InvalidArgumentError(
            f"the service uses the network of {owner}: move its {' and '.join(conflicts)} there"
        )


def _split_list(text: str) -> list[str]:
    return [item.strip() for item in text.split(",")]


def _parse_name(text: str) -> str:
    return require_match(NAME_PATTERN, text, "a name")


def is_cdi_name(text: str) -> bool:
    """Whether the text names a device of the Container Device Interface."""
    return _CDI.fullmatch(text) is not None


def _parse_device(text: str) -> Device:
    if is_cdi_name(text):
        return Device(text)
    match = _DEVICE.fullmatch(text)
    # With `..`, a path could match a pattern of `--allow` and name another device.
    if match is None or ".." in match[1].split("/"):
        raise InvalidArgumentError(
            f'"{text}" is invalid: write /dev/NAME[:TARGET][:rwm], or a CDI name'
        )
    path, target, permissions = match.groups()
    source = posixpath.normpath(path)
    return Device(source, target or source, permissions or "rwm")


def _parse_gpus(text: str) -> Gpus:
    require_match(
        r"all|[1-9]\d{0,3}|device=[\w:/-]+(,[\w:/-]+)*", text, "all, a count or device=0,1"
    )
    if text.startswith("device="):
        return Gpus(ids=tuple(_split_list(text.removeprefix("device="))))
    return Gpus(count=ALL_GPUS if text == "all" else int(text))


def _parse_volume_source(text: str) -> VolumeSource:
    require_match(rf"{NAME_PATTERN}(:r[ow])?", text, "SERVICE or SERVICE:ro")
    name, _, mode = text.partition(":")
    return VolumeSource(name, mode == "ro")


def _parse_probe(text: str, defaults: Probe) -> Probe | None:
    if text == OFF:
        return None
    try:
        url, *options = split_command(text) or [""]
    except ValueError as error:
        raise InvalidArgumentError(f"{error}: close the quote") from error
    match = _PROBE.fullmatch(url)
    scheme, port, path = match.groups("") if match else ("", "", "")
    if match is None or int(port) > _LAST_PORT or (scheme == "tcp" and path):
        raise InvalidArgumentError(
            f'"{url}" is invalid: write http://:PORT/PATH, https://:PORT/PATH or tcp://:PORT, '
            "without a host"
        )
    probe = replace(defaults, scheme=scheme, port=int(port), path=path or "/")
    for option in options:
        name, _, value = option.partition("=")
        probe = _with_probe_option(probe, name, value)
    return probe


def _with_probe_option(probe: Probe, name: str, text: str) -> Probe:
    if name == "retries":
        return replace(
            probe, retries=int(require_match(r"[1-9]\d{0,3}", text, "a count such as 3"))
        )
    if name == "header":
        match = _HEADER.fullmatch(text)
        if match is None or probe.scheme == "tcp" or len(probe.headers) == _MAX_HEADERS:
            raise InvalidArgumentError(
                f"write header=NAME:VALUE, at most {_MAX_HEADERS} times, and only for HTTP"
            )
        return replace(probe, headers=(*probe.headers, f"{match[1]}: {match[2]}"))
    duration_options = ["interval", "timeout"]
    if probe.start_period:  # only a liveness probe has one
        duration_options.append("start-period")
    if name not in duration_options:
        durations = "=, ".join(duration_options)
        raise InvalidArgumentError(
            f'the option "{name}" is unknown: write {durations}=, retries= or header='
        )
    with contextlib.suppress(ValueError):
        if (duration := nanoseconds(text)) >= _SECOND:
            field: dict[str, Any] = {name.replace("-", "_"): duration}
            return replace(probe, **field)
    raise InvalidArgumentError(f'"{name}={text}" is invalid: write 1s or more, such as 5s or 2m')


def _parse_hooks(text: str) -> tuple[Hook, ...]:
    """Parse a JSON list of hooks.  Errors omit the text, because it may hold a password."""
    try:
        entries = json.loads(text)
    except ValueError, RecursionError:
        entries = None
    if not (isinstance(entries, list) and all(map(_is_hook, entries))):
        raise InvalidArgumentError(
            'write a JSON list such as [{"command": "touch /up", "user": "root", "privileged": '
            'false, "working_dir": "/", "environment": {"NAME": "value"}}]'
        )
    return tuple(map(_parse_hook, entries))


def _is_hook(entry: object) -> bool:
    return (
        isinstance(entry, dict)
        and all(type(value) is _HOOK_KEYS.get(key) for key, value in entry.items())
        and all(isinstance(value, str | None) for value in entry.get("environment", {}).values())
    )


def _parse_hook(entry: Mapping[str, Any]) -> Hook:
    try:
        # JSON allows a lone surrogate, which is not valid text.  Encoding it raises an error.
        json.dumps(entry, ensure_ascii=False).encode()
        command = tuple(shlex.split(entry.get("command", "")))
    except ValueError as error:
        raise InvalidArgumentError("a hook has an open quote or a broken character") from error
    if not command:
        raise InvalidArgumentError("a hook has no command: give it one")
    working_dir = entry.get("working_dir")
    if working_dir and not working_dir.startswith("/"):
        raise InvalidArgumentError("a hook's working_dir is relative: begin it with /")
    variables = entry.get("environment", {}).items()
    environment = tuple(name if value is None else f"{name}={value}" for name, value in variables)
    return Hook(**{**entry, "command": command, "environment": environment})


#: The parser of each label.  Plain values use the parser from the table of settings.
PARSERS: Mapping[str, Callable[[str], Any]] = {
    **{label: partial(setting.type.parse, label) for label, setting in SETTINGS.items()},
    DEVICES: lambda text: tuple(map(_parse_device, _split_list(text))),
    GPUS: _parse_gpus,
    GPU_CAPABILITIES: lambda text: tuple(map(_parse_name, _split_list(text))),
    VOLUMES_FROM: lambda text: tuple(map(_parse_volume_source, _split_list(text))),
    READY: lambda text: _parse_probe(text, _READINESS_DEFAULTS),
    LIVE: lambda text: _parse_probe(text, _LIVENESS_DEFAULTS),
    POST_START: _parse_hooks,
    PRE_STOP: _parse_hooks,
}
