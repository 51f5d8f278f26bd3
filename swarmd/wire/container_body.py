"""The body of the engine's `POST /containers/create`, as far as a task's container needs it.

The names are Docker's.  What has its default value is left out, and the engine decides.
"""

from collections.abc import Mapping

import msgspec

from swarmd.model.base import NO_LABELS, Labels
from swarmd.model.spec import Healthcheck


class LogConfig(msgspec.Struct, frozen=True, omit_defaults=True, rename="pascal"):
    """Where the engine sends the container's output."""

    type: str = ""
    config: Labels = NO_LABELS


class PortBinding(msgspec.Struct, frozen=True, omit_defaults=True, rename="pascal"):
    """The host's port for one of the container's.  If it is empty, the engine chooses."""

    host_port: str
    #: An empty address stands for all addresses.
    host_ip: str = ""


class RestartPolicy(msgspec.Struct, frozen=True, rename="pascal"):
    """When the engine restarts the container."""

    name: str = "no"


class HostConfig(msgspec.Struct, frozen=True, omit_defaults=True, rename="pascal"):
    """What the container gets from its host."""

    network_mode: str
    #: sent although it is the default: only the cluster restarts a task
    restart_policy: RestartPolicy
    mounts: tuple[Mapping[str, object], ...] = ()
    memory: int = 0
    nano_cpus: int = 0
    pids_limit: int = 0
    ulimits: tuple[Mapping[str, object], ...] = ()
    sysctls: Labels = NO_LABELS
    cap_add: tuple[str, ...] = ()
    cap_drop: tuple[str, ...] = ()
    group_add: tuple[str, ...] = ()
    dns: tuple[str, ...] = ()
    dns_search: tuple[str, ...] = ()
    dns_options: tuple[str, ...] = ()
    extra_hosts: tuple[str, ...] = ()
    init: bool | None = None
    readonly_rootfs: bool = False
    oom_score_adj: int = 0
    security_opt: tuple[str, ...] = ()
    log_config: LogConfig | None = None
    port_bindings: Mapping[str, tuple[PortBinding, ...]] = {}
    isolation: str = ""
    privileged: bool = False
    devices: tuple[Mapping[str, str], ...] = ()
    device_requests: tuple[Mapping[str, object], ...] = ()
    volumes_from: tuple[str, ...] = ()
    cpu_shares: int = 0
    cpuset_cpus: str = ""
    memory_swap: int = 0
    pid_mode: str = ""
    ipc_mode: str = ""
    shm_size: int = 0
    runtime: str = ""
    memory_swappiness: int | None = None


class EndpointIPAMConfig(msgspec.Struct, frozen=True, omit_defaults=True):
    """The addresses that the container is to have in a network."""

    ipv4: str = msgspec.field(name="IPv4Address", default="")
    ipv6: str = msgspec.field(name="IPv6Address", default="")


class EndpointSettings(msgspec.Struct, frozen=True, omit_defaults=True, rename="pascal"):
    """The container's place in one network."""

    ipam_config: EndpointIPAMConfig | None = msgspec.field(name="IPAMConfig", default=None)
    mac_address: str = ""
    #: `container:alias`
    links: tuple[str, ...] = ()
    gw_priority: int = 0
    aliases: tuple[str, ...] = ()
    driver_opts: Labels | None = None


class NetworkingConfig(msgspec.Struct, frozen=True, omit_defaults=True, rename="pascal"):
    """The networks that the container is in from the start, by name."""

    endpoints_config: Mapping[str, EndpointSettings] = {}


class CreateBody(msgspec.Struct, frozen=True, omit_defaults=True, rename="pascal"):
    """The body of `POST /containers/create`."""

    image: str
    labels: Labels
    host_config: HostConfig
    networking_config: NetworkingConfig | None = None
    hostname: str = ""
    env: tuple[str, ...] = ()
    entrypoint: tuple[str, ...] = ()
    cmd: tuple[str, ...] = ()
    working_dir: str = ""
    user: str = ""
    tty: bool = False
    open_stdin: bool = False
    healthcheck: Healthcheck | None = None
    stop_signal: str = ""
    #: In seconds.  The engine also applies it when the engine itself shuts down.
    stop_timeout: int | None = None
    exposed_ports: Mapping[str, Mapping[str, str]] = {}
    #: the input ends when the first attached client ends it
    stdin_once: bool = False
    domainname: str = ""
