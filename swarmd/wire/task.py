"""Tasks in Docker's JSON.

Thousands of tasks are listed at once, and many of them share most of their JSON: their service's
spec, and their networks.  These shared pieces are encoded once per list, and inserted as raw JSON.

Source: moby api/types/swarm/task.go.
"""

from collections.abc import Iterable, Mapping

import msgspec

from swarmd.model.ids import NetworkID, ServiceID, Version
from swarmd.model.network import Network
from swarmd.model.networking.port_addresses import Addresses, addresses_of, port_addresses
from swarmd.model.spec import ServiceSpec
from swarmd.model.task import Attachment, HostPort, Task, TaskStatus
from swarmd.wire.codec import encoded
from swarmd.wire.network import attached, prefixed
from swarmd.wire.service import Iteration, task_template
from swarmd.wire.times import rfc3339


class _Version(msgspec.Struct, frozen=True, rename="pascal", gc=False):
    index: int


class _ContainerStatus(msgspec.Struct, frozen=True, gc=False):
    container_id: str = msgspec.field(name="ContainerID")
    pid: int = msgspec.field(name="PID")
    exit_code: int = msgspec.field(name="ExitCode")


class _Port(msgspec.Struct, frozen=True, rename="pascal", gc=False):
    protocol: str
    target_port: int
    published_port: int
    publish_mode: str = "host"
    #: not in Docker's API
    host_ips: Addresses | msgspec.UnsetType = msgspec.field(name="HostIPs", default=msgspec.UNSET)


class _PortStatus(msgspec.Struct, frozen=True, omit_defaults=True, rename="pascal"):
    ports: tuple[_Port, ...] = ()


class _Status(msgspec.Struct, frozen=True, omit_defaults=True, rename="pascal"):
    timestamp: str
    state: str
    port_status: _PortStatus
    message: str = ""
    err: str = ""
    container_status: _ContainerStatus | None = None
    #: not in Docker's API
    warnings: tuple[str, ...] = ()


class _Attachment(msgspec.Struct, frozen=True, rename="pascal", omit_defaults=True):
    network: msgspec.Raw
    #: Empty where the node's engine chooses the address.
    addresses: list[str] = []


class _Task(msgspec.Struct, frozen=True, rename="pascal", omit_defaults=True):
    id: str = msgspec.field(name="ID")
    version: _Version
    created_at: str
    updated_at: str
    labels: dict[str, str]
    spec: msgspec.Raw
    service_id: str = msgspec.field(name="ServiceID")
    status: _Status
    desired_state: str
    #: Always null, which Docker also writes for a task without cluster volumes.
    volumes: msgspec.Raw
    slot: int = 0
    node_id: str = msgspec.field(name="NodeID", default="")
    networks_attachments: list[_Attachment] = []
    generic_resources: msgspec.Raw | None = None
    job_iteration: Iteration | None = None


_NULL = msgspec.Raw(b"null")
_NO_PORTS = _PortStatus()
_NO_CONTAINER = _ContainerStatus("", 0, 0)


class TaskEncoder:
    """Encodes the tasks of one state of the store, and caches the JSON that they share."""

    def __init__(self, networks: Mapping[NetworkID, Network]) -> None:
        self._networks = networks
        self._encoded_networks: dict[NetworkID, msgspec.Raw] = {}
        self._specs: dict[tuple[ServiceID, Version], msgspec.Raw] = {}

    def encode(self, task: Task, spec: ServiceSpec) -> bytes:
        """Encode a task for `inspect`; `spec` is the one that the task was made from."""
        return msgspec.json.encode(
            _Task(
                id=task.id,
                version=_Version(task.meta.version),
                created_at=rfc3339(task.meta.created_at),
                updated_at=rfc3339(task.meta.updated_at),
                labels={},
                spec=self._spec(task, spec),
                service_id=task.service_id,
                slot=task.shown_slot,
                node_id=task.node_id,
                status=_status(task.status, spec),
                desired_state=task.shown_desired_state.value,
                networks_attachments=list(self._attachments(_list_attachments(task, spec))),
                generic_resources=encoded(task.generic_resources)
                if task.generic_resources
                else None,
                job_iteration=None if task.job_iteration is None else Iteration(task.job_iteration),
                volumes=_NULL,
            )
        )

    def _spec(self, task: Task, spec: ServiceSpec) -> msgspec.Raw:
        key = (task.service_id, task.spec_version)
        if key not in self._specs:
            self._specs[key] = msgspec.Raw(msgspec.json.encode(task_template(spec)))
        return self._specs[key]

    def _attachments(self, attachments: Iterable[Attachment]) -> Iterable[_Attachment]:
        for attachment in attachments:
            network = self._networks.get(attachment.network_id)
            if network is None:
                continue  # it was removed after the task ended
            if network.id not in self._encoded_networks:
                self._encoded_networks[network.id] = attached(network)
            addresses = [prefixed(address, network) for address in attachment.addresses]
            yield _Attachment(network=self._encoded_networks[network.id], addresses=addresses)


def _list_attachments(task: Task, spec: ServiceSpec) -> Iterable[Attachment]:
    """Yield the task's networks, including those in which only its node knows its address."""
    attached_ids = {attachment.network_id for attachment in task.held}
    yield from task.held
    for config in spec.task_template.networks:
        if config.node_local and config.target not in attached_ids:
            yield Attachment(network_id=NetworkID(config.target), addresses=())


def _status(status: TaskStatus, spec: ServiceSpec) -> _Status:
    container = status.container
    if container:
        container_status = _ContainerStatus(
            container.container_id, container.pid, container.exit_code
        )
    elif status.state.is_terminal:
        # Docker shows an empty container for a task that has ended without one.
        container_status = _NO_CONTAINER
    else:
        container_status = None
    port_status = _NO_PORTS
    if status.host_ports:
        port_status = _PortStatus(tuple(_ports(status.host_ports, spec)))
    return _Status(
        timestamp=rfc3339(status.timestamp),
        state=status.state.value,
        message=status.message,
        err=status.err,
        warnings=status.warnings,
        container_status=container_status,
        port_status=port_status,
    )


def _ports(ports: Iterable[HostPort], spec: ServiceSpec) -> Iterable[_Port]:
    addresses_by_port = port_addresses(spec, is_ingress=False)
    for port in ports:
        addresses = addresses_of(addresses_by_port, port) or msgspec.UNSET
        yield _Port(port.protocol, port.target_port, port.published_port, host_ips=addresses)
