"""Decodes a service's spec from Docker's JSON, and encodes the service that clients inspect.

Source: moby api/types/swarm/service.go, daemon/cluster/convert/service.go, and
api/server/router/swarm/helpers.go (adjustForAPIVersion).
"""

from collections.abc import Mapping
from typing import Any

import msgspec

from swarmd.defaults import RESTART_DELAY, STOP_GRACE, UPDATE_MONITOR, UPDATE_PARALLELISM
from swarmd.errors import BadRequestError, UnsupportedError
from swarmd.lib.memo import Memo
from swarmd.model.containers.container_options import MEMORY_SWAP
from swarmd.model.ids import NetworkID
from swarmd.model.network import Network
from swarmd.model.networking.port_addresses import Addresses, addresses_of, port_addresses
from swarmd.model.service import JobStatus, Service, UpdateStatus
from swarmd.model.settings import PUBLISH_ON, has_ipv6_vip
from swarmd.model.spec import (
    DNSConfig,
    EndpointSpec,
    Placement,
    PortConfig,
    ResourceRequirements,
    RestartPolicy,
    ServiceSpec,
    UpdateConfig,
)
from swarmd.wire.codec import at_path, convert, encoded, parse, to_docker
from swarmd.wire.network import prefixed
from swarmd.wire.times import rfc3339

_CONTAINER = "TaskTemplate.ContainerSpec."
#: Each field with the API version that introduced it.  As in Docker, the field is dropped from the
#: request of an older client.
_FIELDS_BY_API_VERSION: tuple[tuple[tuple[int, int], str], ...] = (
    ((1, 40), _CONTAINER + "Sysctls"),
    ((1, 40), _CONTAINER + "Privileges.CredentialSpec.Config"),
    ((1, 40), "TaskTemplate.Placement.MaxReplicas"),
    ((1, 41), _CONTAINER + "CapabilityAdd"),
    ((1, 41), _CONTAINER + "CapabilityDrop"),
    ((1, 41), _CONTAINER + "Ulimits"),
    ((1, 41), "TaskTemplate.Resources.Limits.Pids"),
    ((1, 44), _CONTAINER + "Healthcheck.StartInterval"),
    ((1, 44), _CONTAINER + "Privileges.Seccomp"),
    ((1, 44), _CONTAINER + "Privileges.AppArmor"),
    ((1, 44), _CONTAINER + "Privileges.NoNewPrivileges"),
    ((1, 46), _CONTAINER + "Mounts[].TmpfsOptions.Options"),
    ((1, 46), _CONTAINER + "OomScoreAdj"),
)
#: Fields that Docker knows and no record holds.  They are refused, so that they are not silently
#: lost.
_UNSUPPORTED_FIELDS = (
    (_CONTAINER + "Mounts[].ImageOptions.Subpath", "a subpath of an image mount"),
    (_CONTAINER + "Mounts[].ClusterOptions", "a cluster volume"),
)
_OTHER_RUNTIMES = ("PluginSpec", "NetworkAttachmentSpec")
_OTHER_RUNTIME_KEYS = frozenset(map(str.lower, _OTHER_RUNTIMES))
#: The API version that introduced the swap settings.  For them, zero is a real value.
SWAP_SINCE = (1, 52)
_SWAP_NEEDS = "needs API 1.52"
_SWAP_ERRORS = {
    "SwapBytes": (
        f"a service's swap limit (--memory-swap, SwapBytes) {_SWAP_NEEDS}: upgrade, or set the "
        f"container label {MEMORY_SWAP} to the bytes of memory and swap together, or to -1"
    ),
    "MemorySwappiness": (
        f"a service's swappiness (--memory-swappiness, MemorySwappiness) {_SWAP_NEEDS}: upgrade, "
        "or leave it out"
    ),
}
#: The endpoint spec that Docker shows of a service without one.
_DEFAULT_ENDPOINT_SPEC = encoded(EndpointSpec(mode="vip"))
#: Caches the JSON of specs, because lists ask for the same ones again and again.
_encode_spec: Memo[ServiceSpec, msgspec.Raw] = Memo(encoded)


def decode_spec(body: bytes, version: tuple[int, int]) -> ServiceSpec:
    """Decode a service's spec from a client of this API version, without validating or normalizing.

    Raises msgspec.DecodeError, BadRequestError, UnsupportedError.
    """
    value = parse(body)
    if _may_have_unsupported(value):
        _refuse_unsupported(value)
    for since, path in _FIELDS_BY_API_VERSION:
        if version < since:
            for holder, key in at_path(value, path):
                del holder[key]
    return convert(value, ServiceSpec)


def _may_have_unsupported(value: Any) -> bool:
    """Whether the spec has any of the parts that `_refuse_unsupported` looks into.

    This quick check spares most specs the slower search.
    """
    for spec, spelling in at_path(value, "TaskTemplate"):
        template = spec[spelling]
        if not isinstance(template, dict):
            continue
        for key, part in template.items():
            name = key.lower()
            if name in _OTHER_RUNTIME_KEYS:
                return True
            if name == "containerspec" and at_path(part, "Mounts"):
                return True
    return False


def _refuse_unsupported(value: Any) -> None:
    for other in _OTHER_RUNTIMES:
        if at_path(value, f"TaskTemplate.{other}"):
            if at_path(value, "TaskTemplate.ContainerSpec"):
                raise BadRequestError("mismatched Runtime and *Spec fields")
            raise UnsupportedError(f"services with a {other} are not supported yet")
    for path, what in _UNSUPPORTED_FIELDS:
        if any(holder[key] for holder, key in at_path(value, path)):
            raise UnsupportedError(f"{what} is not supported yet")


def refuse_swap(spec: Any) -> None:
    """Raises UnsupportedError if a spec in JSON has settings of swap, in whichever API version."""
    for name, message in _SWAP_ERRORS.items():
        matches = at_path(spec, f"TaskTemplate.Resources.{name}")
        if any(holder[key] is not None for holder, key in matches):
            raise UnsupportedError(message)


# ---- writing


class ServiceCounts(msgspec.Struct, frozen=True, rename="pascal"):
    """Docker's `ServiceStatus`: the task counts that `service ls` shows."""

    running_tasks: int
    desired_tasks: int
    completed_tasks: int = 0
    #: not Docker's: which metric the autoscaler lacks, and what to do
    missing_metric: str | msgspec.UnsetType = msgspec.UNSET
    data_owner: str | msgspec.UnsetType = msgspec.UNSET
    #: not Docker's: "not run yet", "retrying" or "failed", which the counts do not tell apart
    job_state: str | msgspec.UnsetType = msgspec.UNSET
    #: not Docker's: the percentage of connections that the current version gets as a canary
    canary_share: int | msgspec.UnsetType = msgspec.UNSET


class _Version(msgspec.Struct, frozen=True, rename="pascal"):
    index: int


class Iteration(msgspec.Struct, frozen=True, omit_defaults=True, rename="pascal", gc=False):
    """The number of a job's run; Docker omits it for the first run."""

    index: int = 0


class _JobStatus(msgspec.Struct, frozen=True, rename="pascal"):
    job_iteration: Iteration
    last_execution: str
    #: not in Docker's API
    awaits_run: bool | msgspec.UnsetType = msgspec.UNSET


class _VirtualIP(msgspec.Struct, frozen=True, omit_defaults=True):
    network_id: str = msgspec.field(name="NetworkID")
    #: Empty for a node-local network.
    addr: str = msgspec.field(name="Addr", default="")


class _Endpoint(msgspec.Struct, frozen=True, omit_defaults=True):
    spec: msgspec.Raw | None = msgspec.field(name="Spec", default=None)
    ports: msgspec.Raw | None = msgspec.field(name="Ports", default=None)
    virtual_ips: tuple[_VirtualIP, ...] = msgspec.field(name="VirtualIPs", default=())


#: The endpoint of a service without ports and virtual addresses, whatever its spec says.
_EMPTY_ENDPOINT = _Endpoint(spec=msgspec.Raw(b"{}"))


class _UpdateStatus(msgspec.Struct, frozen=True, omit_defaults=True, rename="pascal"):
    state: str
    started_at: str | None = None
    completed_at: str | None = None
    message: str = ""
    #: this field and the next are not in Docker's API
    awaits: str | None = None
    trial: str = ""


class ShownService(msgspec.Struct, frozen=True, omit_defaults=True, rename="pascal"):
    """A service as clients inspect it.  The JSON of its specs is shared, not copied."""

    id: str = msgspec.field(name="ID")
    version: _Version
    created_at: str
    updated_at: str
    spec: msgspec.Raw
    previous_spec: msgspec.Raw | None = None
    endpoint: _Endpoint = _Endpoint()
    update_status: _UpdateStatus | None = None
    service_status: ServiceCounts | None = None
    job_status: _JobStatus | None = None

    def encoded(self, counts: ServiceCounts | None = None) -> bytes:
        """Return the service's JSON, with the counts if they were asked for."""
        whole = self if counts is None else msgspec.structs.replace(self, service_status=counts)
        return msgspec.json.encode(whole)


def shown(
    service: Service,
    spec: ServiceSpec,
    previous: ServiceSpec | None,
    networks: Mapping[NetworkID, Network],
) -> ShownService:
    """Return a service as clients see it, without its counts.

    `networks` supplies the prefix lengths of its VIPs.
    """
    meta = service.meta
    return ShownService(
        id=service.id,
        version=_Version(meta.version),
        created_at=rfc3339(meta.created_at),
        updated_at=rfc3339(meta.updated_at),
        spec=_encode_spec(spec),
        previous_spec=None if previous is None else _encode_spec(previous),
        endpoint=_endpoint(service, spec, networks),
        update_status=_encode_update(service.update_status),
        job_status=_encode_job(service.job),
    )


def encode(
    service: Service,
    spec: ServiceSpec,
    previous: ServiceSpec | None,
    networks: Mapping[NetworkID, Network],
    counts: ServiceCounts | None = None,
) -> bytes:
    """Encode a service for `inspect`."""
    return shown(service, spec, previous, networks).encoded(counts)


def _endpoint(
    service: Service, spec: ServiceSpec, networks: Mapping[NetworkID, Network]
) -> _Endpoint:
    if not (service.ports or service.virtual_ips or spec.task_template.networks):
        return _EMPTY_ENDPOINT
    ips = _list_virtual_ips(service, spec, networks)
    ports = _with_addresses(_list_published(service.ports), spec)
    if not (service.ports or ips):
        return _EMPTY_ENDPOINT
    return _Endpoint(
        spec=encoded(spec.endpoint_spec) if spec.endpoint_spec else _DEFAULT_ENDPOINT_SPEC,
        ports=encoded(ports) if ports else None,
        virtual_ips=ips,
    )


def _list_virtual_ips(
    service: Service, spec: ServiceSpec, networks: Mapping[NetworkID, Network]
) -> tuple[_VirtualIP, ...]:
    """Return the service's virtual addresses, and an empty entry for each node-local network."""
    ips: list[_VirtualIP] = []
    for vip in service.virtual_ips:
        network = networks.get(vip.network_id)
        if network is None:
            continue
        addresses: tuple[str, ...] = (vip.address,)
        if has_ipv6_vip(spec.labels):
            addresses = network.addresses(addresses)  # adds the IPv6 address, if there is one
        ips += [_VirtualIP(vip.network_id, prefixed(address, network)) for address in addresses]
    if spec.uses_vip:
        configs = spec.task_template.networks
        ips += [_VirtualIP(network_id=config.target) for config in configs if config.node_local]
    return tuple(ips)


class _Port(PortConfig, frozen=True, kw_only=True):
    #: not in Docker's API
    host_ips: Addresses = msgspec.field(name="HostIPs", default=())


def _with_addresses(ports: tuple[PortConfig, ...], spec: ServiceSpec) -> tuple[PortConfig, ...]:
    if PUBLISH_ON not in spec.labels:
        return ports
    addresses_by_mode = {
        is_ingress: port_addresses(spec, is_ingress=is_ingress) for is_ingress in (True, False)
    }
    return tuple(
        _Port(**msgspec.structs.asdict(port), host_ips=addresses)
        for port in ports
        if (addresses := addresses_of(addresses_by_mode[port.is_ingress], port)) is not None
    )


def _list_published(ports: tuple[PortConfig, ...]) -> tuple[PortConfig, ...]:
    """Return the ports that have a number, or mode=host, where the engine may choose for each task."""
    return tuple(port for port in ports if port.published_port or not port.is_ingress)


def _encode_update(status: UpdateStatus | None) -> _UpdateStatus | None:
    if status is None:
        return None
    return _UpdateStatus(
        state=status.shown_state.value,
        started_at=rfc3339(status.started_at) if status.started_at else None,
        completed_at=rfc3339(status.completed_at) if status.completed_at else None,
        message=status.message,
        awaits=status.awaits and status.awaits.value,
        trial=status.trial.text if status.trial else "",
    )


def _encode_job(job: JobStatus | None) -> _JobStatus | None:
    if job is None:
        return None
    return _JobStatus(
        job_iteration=Iteration(job.iteration),
        last_execution=rfc3339(job.started_at),
        awaits_run=job.awaits_run or msgspec.UNSET,
    )


# ---- insertDefaults=true (swarmkit api/defaults/service.go)

_DEFAULT_UPDATE = UpdateConfig(
    parallelism=UPDATE_PARALLELISM, monitor=UPDATE_MONITOR, max_failure_ratio=0.0
)
_DEFAULT_RESTART = RestartPolicy(delay=RESTART_DELAY, max_attempts=0)


def _with_defaults(spec: ServiceSpec) -> ServiceSpec:
    template = spec.task_template
    container = template.container_spec
    if container is not None:
        grace = container.stop_grace_period
        container = msgspec.structs.replace(
            container,
            stop_grace_period=STOP_GRACE if grace is None else grace,
            dns_config=container.dns_config or DNSConfig(),
        )
    restart = template.restart_policy or _DEFAULT_RESTART
    if restart.delay is None:
        restart = msgspec.structs.replace(restart, delay=_DEFAULT_RESTART.delay)
    return msgspec.structs.replace(
        spec,
        task_template=msgspec.structs.replace(
            template,
            container_spec=container,
            resources=template.resources or ResourceRequirements(),
            restart_policy=restart,
            placement=template.placement or Placement(),
        ),
        update_config=_with_monitor(spec.update_config),
        rollback_config=_with_monitor(spec.rollback_config),
    )


#: A spec with its defaults filled in.
with_defaults: Memo[ServiceSpec, ServiceSpec] = Memo(_with_defaults)


def _with_monitor(config: UpdateConfig | None) -> UpdateConfig:
    if config is None:
        return _DEFAULT_UPDATE
    if config.monitor is None:
        return msgspec.structs.replace(config, monitor=_DEFAULT_UPDATE.monitor)
    return config


def task_template(spec: ServiceSpec) -> dict[str, Any]:
    """Return the spec of a task, which Docker shows without its runtime."""
    document: dict[str, Any] = to_docker(spec.task_template)
    document.pop("Runtime", None)
    return document
