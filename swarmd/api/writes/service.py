"""Writes of services, decided against the cluster's state.  Pure.

`model.validation.validate` has already checked what can be told from the spec alone. The leader's
passes later allocate addresses and ports, and end a removed service's tasks.

Each update stores a new version of the service's spec. A version is untried until it was seen to
work, and the last good version is the latest one that did work.

Source: swarmkit manager/controlapi/service.go, moby daemon/cluster/services.go.
"""

from collections.abc import Collection, Mapping, Sequence

import msgspec

from swarmd.api.cluster import Decide
from swarmd.api.proxy.network_views import SERVICE_NETWORKS
from swarmd.api.writes.payload_refs import check_there
from swarmd.api.writes.route_guards import check_guards_take_effect
from swarmd.api.writes.route_options import check_route_options
from swarmd.dispatcher.control.jobs import first_run, updated_job
from swarmd.dispatcher.control.logins import login_for, registry_for, with_other_logins
from swarmd.dispatcher.control.published import (
    describe_blocked_route,
    own_port,
    taken_port,
    taken_route,
)
from swarmd.dispatcher.control.reap import outlived
from swarmd.dispatcher.control.revisions import Chosen, choose, outdated
from swarmd.dispatcher.control.rollback import BY_REQUEST, go_back, obstacle
from swarmd.dispatcher.control.versions import last_good, previous, successor, untried
from swarmd.dispatcher.scheduler.readiness import cycle_problem
from swarmd.errors import (
    InvalidArgumentError,
    NameInUseError,
    NotFoundError,
    PreconditionError,
    UnclassifiedError,
    UnsupportedError,
)
from swarmd.model.ids import RequestID, ServiceID, Version, id_from
from swarmd.model.names import invented_name, registry_of
from swarmd.model.networking.segments import clear_text_problem
from swarmd.model.payload import payload_ids
from swarmd.model.routing.routes import is_in_mesh, routes_of, with_traefik
from swarmd.model.sameness import is_equivalent, is_same_work
from swarmd.model.scheduling.autoscale import policy_of, read_policy
from swarmd.model.service import Service, StoredSpec
from swarmd.model.spec import ContainerSpec, NetworkAttachmentConfig, PortConfig, ServiceSpec
from swarmd.model.storage.homes import check_failover_removal
from swarmd.model.storage.operation import describe_incoming_mount
from swarmd.ports import Timestamp
from swarmd.stacks.manual_settings import list_covered, track_file_settings
from swarmd.store.entry import Change, Delete, Kind, PutService, PutSpec
from swarmd.store.find import check_new, find_network, find_service
from swarmd.store.sequencer import check_version
from swarmd.store.view import View

FIRST_VERSION = Version(1)


def service_id(request_id: RequestID) -> ServiceID:
    """Return the id of the service that a request creates."""
    return ServiceID(id_from("service", request_id))


def create(
    request_id: RequestID,
    spec: ServiceSpec,
    registry_auth: str,
    *,
    file_labels: Mapping[str, str] | None = None,
) -> Decide:
    """Return the write that creates a service.  An empty name is replaced by a generated one.

    `file_labels` are as for `update`.  They are needed if the spec has settings that its files lack.
    """

    def decide(view: View, now: Timestamp) -> Sequence[Change]:
        _check_labels(view, spec)
        named_spec = msgspec.structs.replace(
            spec, name=spec.name or _generate_free_name(view, request_id)
        )
        resolved = _resolve_spec(view, named_spec)
        check_guards_take_effect(None, resolved)
        identity = service_id(request_id)
        _check_ports(view, identity, (), resolved)
        # Decide which revision of each secret and config the service gets.
        chosen = choose(view, resolved, None, 0, now)
        check_there(view, chosen.spec)
        if view.id_by_name("service", named_spec.name) is not None:
            raise NameInUseError("service", named_spec.name)
        check_new(view, Kind.SERVICE, identity)
        stored = untried(identity, FIRST_VERSION, chosen.spec)
        service = Service(
            id=identity,
            name=resolved.name,
            spec_version=FIRST_VERSION,
            registry_auth=registry_auth,
            declined=chosen.declined,
            job=first_run(spec, now),
        )
        if file_labels is not None:
            file_settings = tuple(sorted(list_covered(file_labels)))
            service = msgspec.structs.replace(service, file_settings=file_settings)
        return [PutSpec(record=stored), PutService(record=service)]

    return decide


def update(
    reference: str,
    version: int,
    spec: ServiceSpec,
    registry_auth: str,
    *,
    auth_from: str,
    file_labels: Mapping[str, str] | None = None,
) -> Decide:
    """Return the write that updates a service's spec; the current one becomes the previous spec.

    Without new credentials, the service keeps its own or takes those of its previous spec.
    Credentials for one registry are never sent to another.

    A deployment passes the labels from its Compose files as `file_labels`, so that they can be told
    from labels that were set by hand.
    """

    def decide(view: View, now: Timestamp) -> Sequence[Change]:
        service = find_service(view, reference)
        check_version(view, service.seen_version, version)
        old = view.spec(service)
        if old.name != spec.name:
            raise UnsupportedError("renaming services is not supported")
        if old.mode.kind is not spec.mode.kind:
            raise UnsupportedError("service mode change is not allowed")
        kept_auth, kept_registry = _find_kept_auth(view, service, auth_from)
        resolved = _resolve_spec(view, spec)
        stays_autoscaled = policy_of(old) and policy_of(spec)
        if stays_autoscaled:  # clients send back the autoscaler's number
            resolved = msgspec.structs.replace(resolved, mode=old.mode)
        _check_ports(view, service.id, (*service.ports, *old.ports), resolved)
        if problem := describe_blocked_route(old, resolved):
            raise InvalidArgumentError(problem)
        check_guards_take_effect(old, resolved)
        check_failover_removal(old.labels, spec.labels)
        _check_labels(view, spec)
        if (
            service.job is None
            or not is_same_work(old, resolved)
            or _has_new_files(view, old, resolved)
        ):
            chosen = choose(view, resolved, service, version, now)
        else:  # the job's current run keeps the secrets and configs that it has
            chosen = Chosen(spec=_with_files_of(old, resolved), declined=service.declined)
        check_there(view, chosen.spec)
        stored = successor(view, service, chosen.spec)
        is_scaled = _is_only_scaled(old, chosen.spec)
        # Scaling up does not resume a failed update. The new replicas get the last good version.
        status = service.update_status
        stays_paused = (
            is_scaled and spec.replicas > old.replicas and status and status.state.is_paused
        )
        kept_status = status.kept_pause(now) if status and is_scaled else None
        if status and not kept_status and is_same_work(old, chosen.spec):
            kept_status = status.begun_anew(now)
        updated_service = msgspec.structs.replace(
            service,
            spec_version=stored.version,
            previous_spec_version=service.spec_version,
            update_status=status if stays_paused else kept_status,
            registry_auth=registry_auth or kept_auth,
            registry="" if registry_auth else kept_registry,
            previous_registry=service.registry,
            previous_registry_auth=service.registry_auth,
            declined=chosen.declined,
            client_version=None,
            scaling=service.scaling if stays_autoscaled else None,
            job=updated_job(view, service, chosen.spec, now),
        )
        if file_labels is not None or service.file_settings:
            file_settings = track_file_settings(view, service, spec, file_labels)
            updated_service = msgspec.structs.replace(updated_service, file_settings=file_settings)
        updated_service = with_other_logins(
            view, updated_service, updated_service.registry or registry_of(spec.image)
        )
        scaled = _scale_last_good(view, service, chosen.spec) if is_scaled else ()
        return [
            *scaled,
            PutSpec(record=stored),
            PutService(record=updated_service.resume()),
            *outlived(view, updated_service),  # deletes the versions that are no longer used
        ]

    return decide


def _with_files_of(old: ServiceSpec, new: ServiceSpec) -> ServiceSpec:
    """Return the new spec with the secrets and configs of the old one."""
    former = old.task_template.container_spec or ContainerSpec()
    container = msgspec.structs.replace(
        new.task_template.container_spec or ContainerSpec(),
        secrets=former.secrets,
        configs=former.configs,
    )
    template = msgspec.structs.replace(new.task_template, container_spec=container)
    return msgspec.structs.replace(new, task_template=template)


def _has_new_files(view: View, old: ServiceSpec, new: ServiceSpec) -> bool:
    """Return whether a client names newer revisions of secrets or configs than the service has."""
    newer = {payload.id for payload in outdated(view, old).values()}
    return not newer.isdisjoint(payload_ids(new))


def _is_only_scaled(old: ServiceSpec, new: ServiceSpec) -> bool:
    return old.replicas != new.replicas and old.labels == new.labels and is_equivalent(old, new)


def _scale_last_good(view: View, service: Service, spec: ServiceSpec) -> list[Change]:
    """Scale the last good version too, so that a rollback of the release keeps the new replicas."""
    good = last_good(view, service)
    if good is None or is_equivalent(good.spec, spec):
        return []
    scaled = msgspec.structs.replace(good.spec, mode=spec.mode)
    return [PutSpec(record=msgspec.structs.replace(good, spec=scaled))]


def _check_labels(view: View, spec: ServiceSpec) -> None:
    if not spec.has_settings:
        return
    if (policy := policy_of(spec)) and policy.needs_vip_counts:
        read_policy(_resolve_spec(view, spec))  # a node-local network has no virtual address
    check_route_options(spec.labels)


def _find_kept_auth(view: View, service: Service, auth_from: str) -> tuple[str, str]:
    """Return the credentials for a spec that comes without any, and their registry."""
    if auth_from == "previous-spec":
        previous_version = previous(view, service)
        if previous_version is None:
            raise UnclassifiedError("service does not have a previous spec")
        if service.previous_registry_auth is not None:
            registry = service.previous_registry or registry_of(previous_version.spec.image)
            return login_for(view, service, registry), registry
    return service.registry_auth, registry_for(view, service)


def roll_back(reference: str, version: int) -> Decide:
    """Return the write that swaps a service's current and previous specs."""

    def decide(view: View, now: Timestamp) -> Sequence[Change]:
        service = find_service(view, reference)
        check_version(view, service.seen_version, version)
        if (previous_version := previous(view, service)) is None:
            raise PreconditionError(f"service {service.id} does not have a previous spec")
        return _roll_back_to(view, service, previous_version, now)

    return decide


def return_to_last_good(reference: str, version: int) -> Decide:
    """Return the write that returns a service to its last good version."""

    def decide(view: View, now: Timestamp) -> Sequence[Change]:
        service = find_service(view, reference)
        check_version(view, service.seen_version, version)
        good = last_good(view, service)
        if good is None or good is view.current(service):
            why = (
                "has no version that was seen to work"
                if good is None
                else "has its last good version already"
            )
            raise PreconditionError(
                f"service {service.name} {why}. To see its earlier specs: swarmd history {service.name}"
            )
        return _roll_back_to(view, service, good, now)

    return decide


def _roll_back_to(view: View, service: Service, target: StoredSpec, now: Timestamp) -> list[Change]:
    if reason := obstacle(view, service, target):
        raise PreconditionError(f"service {service.name} cannot be rolled back: {reason}")
    versions, rolled_back = go_back(view, service, target, now, message=BY_REQUEST, is_manual=True)
    return [*versions, PutService(record=rolled_back.resume())]


def remove(reference: str) -> Decide:
    """The write that deletes a service.  The leader then removes its tasks, and its specs last."""

    def decide(view: View, _now: Timestamp) -> Sequence[Change]:
        return [Delete(kind=Kind.SERVICE, id=find_service(view, reference).id)]

    return decide


def _generate_free_name(view: View, request_id: RequestID) -> str:
    attempt = 0
    while view.id_by_name("service", name := invented_name(request_id, attempt)) is not None:
        attempt += 1
    return name


def _check_mounts(view: View, spec: ServiceSpec) -> None:
    """Refuse mounts of the temporary volumes that an unfinished move, restore or import fills."""
    container = spec.task_template.container_spec
    if not (container and container.mounts):
        return
    suffixes = tuple(operation.incoming("") for operation in view.open_operations().values())
    for mount in container.mounts:
        if mount.type == "volume" and mount.source.endswith(suffixes):
            raise InvalidArgumentError(describe_incoming_mount(mount.source))


def _resolve_spec(view: View, spec: ServiceSpec) -> ServiceSpec:
    """Return the spec with network ids in place of names.  Raises if the cluster cannot run it."""
    spec = with_traefik(spec, view.cluster)
    template = spec.task_template
    if problem := cycle_problem(view, spec):
        raise InvalidArgumentError(problem)
    _check_mounts(view, spec)
    if not (template.networks or is_in_mesh(spec)):
        return spec
    networks = tuple(_resolve_network(view, config) for config in template.networks)
    _check_encryption(view, networks)
    is_unreachable = any(config.target == "none" for config in networks)
    if is_unreachable and (len(networks) > 1 or spec.ports or routes_of(spec)):
        raise InvalidArgumentError(
            "nothing reaches a task in the network none: remove the service's other networks, "
            "ports and routes, or choose another network"
        )
    if view.ingress() is None and is_in_mesh(spec):
        raise PreconditionError("service needs ingress network, but no ingress network is present")
    is_on_host = any(config.target == "host" for config in networks)
    if is_on_host and routes_of(spec):
        raise InvalidArgumentError("routes do not reach the network host: choose another network")
    if is_on_host and any(port.is_ingress for port in spec.ports):
        raise InvalidArgumentError(
            "ports cannot be published for network host, whose containers use the ports of their node "
            "as they are: publish none, or choose another network"
        )
    return msgspec.structs.replace(
        spec, task_template=msgspec.structs.replace(template, networks=networks)
    )


def _resolve_network(view: View, config: NetworkAttachmentConfig) -> NetworkAttachmentConfig:
    if config.target in SERVICE_NETWORKS:
        return config
    try:
        network = find_network(view, config.target)
    except NotFoundError as error:
        # Docker's API looks the network up at this point, and returns the error unclassified.
        raise UnclassifiedError(str(error)) from error
    if network.is_ingress:
        name = network.spec.name
        raise InvalidArgumentError(
            f'Service cannot be explicitly attached to the ingress network "{name}"'
        )
    return msgspec.structs.replace(
        config,
        target=network.id,
        node_local=network.spec if network.spec.is_node_local else None,
        is_encrypted=network.spec.is_encrypted,
    )


def _check_encryption(view: View, configs: Sequence[NetworkAttachmentConfig]) -> None:
    networks = [
        find_network(view, config.target)
        for config in configs
        if config.is_encrypted or config.node_local
    ]
    encrypted = [
        network.spec.name for network in networks if network.spec.is_encrypted and network.more_vnis
    ]
    if problem := clear_text_problem(
        encrypted, {network.spec.name: network.spec.driver for network in networks}
    ):
        raise InvalidArgumentError(problem)


def _check_ports(
    view: View, identity: ServiceID, old_ports: Collection[PortConfig], spec: ServiceSpec
) -> None:
    problem = taken_port(view, identity, spec) or own_port(view, old_ports, spec)
    if not problem:
        problem = taken_route(view, identity, spec)
    if problem:
        raise InvalidArgumentError(problem)
