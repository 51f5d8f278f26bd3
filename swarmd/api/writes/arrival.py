"""Imports the objects of a Docker swarm with their ids unchanged, which is called their arrival.

Only a swarm that `swarmd node add --take-over` has founded accepts these writes, and only until the
client marks the arrival as complete. The nodes are paused until then, so that no task starts in a
swarm which may yet be given up. Each object passes the checks of its ordinary creation. An object
that exists already is skipped, so a request can be repeated. This module does no I/O.
"""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

import msgspec
from msgspec.structs import replace

from swarmd.api.cluster import Decide
from swarmd.api.writes import network as network_writes
from swarmd.api.writes import payload as payload_writes
from swarmd.api.writes import payload_refs
from swarmd.api.writes import service as service_writes
from swarmd.api.writes.transaction import Transaction
from swarmd.dispatcher.control.addresses import subnet_config
from swarmd.dispatcher.control.kept_settings import add_labels, add_named_volumes, put_at_home
from swarmd.dispatcher.control.slot_volumes import record_run
from swarmd.dispatcher.control.slots import new_task
from swarmd.dispatcher.local_images import may_share
from swarmd.errors import (
    InvalidArgumentError,
    NotFoundError,
    NotPermittedError,
    PreconditionError,
    SwarmError,
)
from swarmd.model.ids import ID_LENGTH, NetworkID, NodeID, RequestID, ServiceID, Version
from swarmd.model.names import VXLAN_IDS, is_mutable
from swarmd.model.network import Network, NetworkSpec, wished_vnis
from swarmd.model.node import Availability, Node, NodeSpec, NodeStatus, limit_availability
from swarmd.model.payload import Payload
from swarmd.model.service import JobStatus, Service, StoredSpec
from swarmd.model.settings import check_node_settings
from swarmd.model.spec import Mount, PortConfig, ServiceSpec
from swarmd.model.storage.volumes import KEPT_HOME
from swarmd.model.task import Task, TaskState, TaskStatus
from swarmd.model.user import ROOT
from swarmd.model.validation.validate import check_service, normalised
from swarmd.ports import Timestamp
from swarmd.stacks.docker_socket import with_docker_socket
from swarmd.store.entry import (
    Change,
    Kind,
    PutCluster,
    PutNetwork,
    PutNode,
    PutService,
    PutSpec,
    PutTask,
)
from swarmd.store.rows import ROW_OF
from swarmd.store.view import View
from swarmd.wire import network as network_wire
from swarmd.wire import payload as payload_wire
from swarmd.wire import service as service_wire
from swarmd.wire.arrival import (
    Arrival,
    ArrivingNetwork,
    ArrivingObject,
    ArrivingService,
    ArrivingTask,
)
from swarmd.wire.codec import convert
from swarmd.wire.container import check_templates
from swarmd.wire.payload import Asked

#: Makes the record of a secret or config with this id.  A secret's data is sealed.
BuildPayload = Callable[[Kind, str, Asked], Payload]

_ID = re.compile(f"[0-9a-z]{{{ID_LENGTH}}}")
#: A version above every real one, so that decoding drops no field of a spec as too new.
_NEWEST_API = (2, 0)
_PREVIOUS_VERSION = Version(1)
_CURRENT_VERSION = Version(2)
_ENDED = "ended in Docker's swarm"


def check_id(object_id: str) -> None:
    """Raise InvalidArgumentError unless Docker could have given this id."""
    if not _ID.fullmatch(object_id):
        raise InvalidArgumentError(f"an id has {ID_LENGTH} lowercase letters and digits")


def add_objects(arrival: Arrival, build_payload: BuildPayload) -> Decide:
    """The write that adds the objects of one request.  Raises SwarmError, or msgspec.DecodeError."""

    def decide(view: View, now: Timestamp) -> Sequence[Change]:
        if view.cluster is None or not view.cluster.is_arriving:
            raise PreconditionError(
                "only `swarmd node add --take-over` gives objects their ids, while it forms a swarm"
            )
        write = Transaction(view, now)
        for node in arrival.nodes:
            write.add(_invite_node(write.view, node, now))
        for network in arrival.networks:
            if _is_new(write.view, Kind.NETWORK, network.id):
                write.add([PutNetwork(record=_build_network(write.view, network, now))])
        _add_payloads(write, Kind.SECRET, arrival.secrets, build_payload)
        _add_payloads(write, Kind.CONFIG, arrival.configs, build_payload)
        for service in arrival.services:
            if _is_new(write.view, Kind.SERVICE, service.id):
                _add_service(write, service)
        if arrival.is_complete:
            write.add(list(_complete(write.view)))
        return write.changes

    return decide


def _is_new(view: View, kind: Kind, object_id: str) -> bool:
    check_id(object_id)
    return ROW_OF[kind].find(view, object_id) is None


def _invite_node(view: View, arriving: ArrivingObject, now: Timestamp) -> list[Change]:
    """Create the record that a host takes by joining with its invitation.

    The node that founded the swarm has a record already, which is updated.
    """
    check_id(arriving.id)
    spec = convert(arriving.spec, NodeSpec)
    check_node_settings(spec.labels)
    assert view.cluster is not None
    spec = replace(spec, availability=limit_availability(view.cluster, spec.availability))
    invited = Node(id=NodeID(arriving.id), spec=spec, status=NodeStatus(since=now), role=spec.role)
    # A node's labels say which slots have their data there (homes), and which volumes there are
    # outdated (old copies). With both records empty, they are derived from the labels again.
    node = replace(view.node(arriving.id) or invited, spec=spec, homes={}, old_copies={})
    return [PutNode(record=node)]


def _complete(view: View) -> Iterator[Change]:
    """End the arrival, and activate all paused nodes.

    A node that was paused in Docker's swarm is activated too, or its tasks could not start.
    """
    assert view.cluster is not None
    yield PutCluster(record=replace(view.cluster, is_arriving=False, used_invitations={}))
    for node in view.nodes().values():
        if node.spec.availability is Availability.PAUSE:
            spec = replace(node.spec, availability=Availability.ACTIVE)
            yield PutNode(record=replace(node, spec=spec))


def _add_payloads(
    write: Transaction, kind: Kind, payloads: Sequence[ArrivingObject], build: BuildPayload
) -> None:
    for payload in payloads:
        if _is_new(write.view, kind, payload.id):
            requested = payload_wire.decode_spec(msgspec.json.encode(payload.spec))
            payload_writes.check(kind, requested)
            create = payload_writes.create(kind, build(kind, payload.id, requested))
            write.add(create(write.view, write.now))


def _build_network(view: View, arriving: ArrivingNetwork, now: Timestamp) -> Network:
    """Build a network's record.  What Docker has allocated is not stored as the user's request."""
    spec = network_wire.decode_create(msgspec.json.encode(arriving.spec))
    try:
        network = _create_network(view, arriving.id, spec, now)
    except NotPermittedError:
        if not arriving.has_assigned_subnet:
            raise
        return _create_network(view, arriving.id, replace(spec, ipam_configs=()), now)
    spec = network.spec
    has_ipv6_subnet = any(":" in config.subnet for config in spec.ipam_configs)
    vnis = wished_vnis(spec)
    if spec.is_node_local or len(vnis) != 1 or spec.enable_ipv6 != has_ipv6_subnet:
        return network  # the leader later allocates what the spec asks for
    subnets = tuple(map(subnet_config, spec.ipam_configs))
    options = {key: text for key, text in spec.options.items() if key != VXLAN_IDS}
    requested = () if arriving.has_assigned_subnet else spec.ipam_configs
    spec = replace(spec, options=options, ipam_configs=requested)
    return replace(network, spec=spec, vni=vnis[0], subnets=subnets)


def _create_network(view: View, network_id: str, spec: NetworkSpec, now: Timestamp) -> Network:
    network_writes.check(spec)
    (put,) = network_writes.create(RequestID(network_id), spec)(view, now)
    assert isinstance(put, PutNetwork)
    return replace(put.record, id=NetworkID(network_id))


def _add_service(write: Transaction, arriving: ArrivingService) -> None:
    spec = _read_spec(arriving.spec)
    spec = add_named_volumes(spec, [convert(mount, Mount) for mount in arriving.named_mounts])
    if arriving.becomes_sticky:
        spec = add_labels(put_at_home(spec, ""), {KEPT_HOME: "yes"})
    stored, service = _create_service(write, arriving.id, spec)
    images = {task.node_id: task.image_id for task in arriving.tasks if task.image_id}
    stored = replace(stored, version=_CURRENT_VERSION)
    if is_mutable(spec.image):
        stored = replace(stored, local_images=images)
        # The administrator has read the image's id on the host, so a worker's id is trusted too.
        if may_share(spec):
            stored = replace(stored, shared_image=next(iter(images.values()), ""))
    previous = _build_previous(write, arriving)
    service = replace(
        service,
        spec_version=_CURRENT_VERSION,
        previous_spec_version=previous.version if previous else None,
        ports=tuple(convert(port, PortConfig) for port in arriving.ports),
    )
    if service.job:
        job = JobStatus(iteration=arriving.job_iteration, started_at=write.now)
        service = replace(service, job=job)
    if previous:
        write.add([PutSpec(record=previous)])
    write.add([PutSpec(record=stored), PutService(record=service)])
    for arriving_task in arriving.tasks:
        task = _build_task(write.view, service, arriving_task, write.now)
        run = record_run(write.view, service, task, write.now, is_single=spec.replicas == 1)
        write.add([PutTask(record=task), *run])


def _read_spec(document: Mapping[str, Any]) -> ServiceSpec:
    return normalised(service_wire.decode_spec(msgspec.json.encode(document), _NEWEST_API))


def _create_service(
    write: Transaction, service_id: str, spec: ServiceSpec
) -> tuple[StoredSpec, Service]:
    """Return the records of an ordinary creation with Docker's id, without writing them."""
    check_service(spec)
    payload_refs.check_form(spec)
    check_templates(spec)
    spec = with_docker_socket(write.view, None, spec, ROOT)
    stored, service = service_writes.create(RequestID(service_id), spec, "")(write.view, write.now)
    assert isinstance(stored, PutSpec)
    assert isinstance(service, PutService)
    return (
        replace(stored.record, service_id=ServiceID(service_id)),
        replace(service.record, id=ServiceID(service_id)),
    )


def _build_previous(write: Transaction, arriving: ArrivingService) -> StoredSpec | None:
    """Return the spec for a rollback, or None if there is none or it names a removed object."""
    if arriving.previous_spec is None:
        return None
    try:
        stored, _ = _create_service(write, arriving.id, _read_spec(arriving.previous_spec))
    except SwarmError:
        return None
    return replace(stored, version=_PREVIOUS_VERSION, proven_at=None)


def _check_node(view: View, arriving: ArrivingTask) -> None:
    """Refuse an unknown node, and a live slot on a drained node.

    The drain would evict the slot (the replica), which would then be bound to a node that lacks
    its data.
    """
    node = view.node(arriving.node_id)
    if node is None:
        raise NotFoundError("node", arriving.node_id)
    is_drained = node.spec.availability is Availability.DRAIN
    if is_drained and arriving.slot and not arriving.state.is_terminal:
        raise PreconditionError(
            f"slot {arriving.slot} ran last on {node.hostname}, which is drained, so it would start "
            f"without its data: run `docker node update --availability active {node.id}`"
        )


def _build_task(view: View, service: Service, arriving: ArrivingTask, now: Timestamp) -> Task:
    """Build a new task on its node, or the record that keeps an ended slot from running again."""
    if arriving.node_id:
        _check_node(view, arriving)
    task = new_task(view, service, now, slot=arriving.slot, node_id=arriving.node_id)
    if not arriving.state.is_terminal:
        return task
    task = task.observed(TaskStatus(state=arriving.state, timestamp=now, message=_ENDED), now)
    if task.has_completed:
        return task
    policy = view.spec(service).task_template.restart_policy
    attempts = (policy.max_attempts or 0) if policy else 0
    # The task counts as having used up its restart attempts.
    return replace(task.asked_to(TaskState.SHUTDOWN), restarts=(now - 1,) * attempts)
