"""Decides whether two specs ask for the same container.

A file, a command line and an API client write the same thing in different ways: they order lists
differently, and they spell out defaults or leave them out.  Neither counts as a difference.  So
deploying an unchanged stack file after `service update` replaces no task.

Nor does a setting count that the leader applies to running tasks from the service's current spec:
the restart policy, the endpoint mode and most changes of the ports in the routing mesh.
"""

from collections.abc import Callable, Iterable

import msgspec

from swarmd.defaults import STOP_GRACE
from swarmd.lib.memo import Memo
from swarmd.model.networking.port_addresses import host_bindings
from swarmd.model.payload import payload_ids, with_ids
from swarmd.model.routing.routes import is_in_mesh
from swarmd.model.spec import (
    AppArmor,
    ContainerSpec,
    CredentialSpec,
    DNSConfig,
    EndpointSpec,
    FileTarget,
    Healthcheck,
    Limits,
    Mount,
    Placement,
    Privileges,
    Reservations,
    ResourceRequirements,
    Seccomp,
    SELinuxContext,
    ServiceSpec,
    TaskSpec,
    TmpfsOptions,
    VolumeOptions,
)


def is_equivalent(old: ServiceSpec, new: ServiceSpec) -> bool:
    """Whether every task of `old` can serve for `new`: its container and placement are the same."""
    if not is_same_container(old, new):
        return False
    is_equal = old.task_template.placement == new.task_template.placement
    return is_equal or _fill_in(old).placement == _fill_in(new).placement


def is_same_container(old: ServiceSpec, new: ServiceSpec) -> bool:
    """Whether a task of `old` can serve for `new`, provided that it may stay on its node."""
    if _is_run_differently(old, new) or not _has_same_ports(old, new):
        return False
    if old.task_template == new.task_template:
        return True
    return _run_anywhere(_fill_in(old)) == _run_anywhere(_fill_in(new))


def _run_anywhere(template: TaskSpec) -> TaskSpec:
    return msgspec.structs.replace(template, placement=None)


def is_same_work(old: ServiceSpec, new: ServiceSpec) -> bool:
    """Whether the specs are equivalent, apart from ports and revisions of secrets and configs."""
    if _is_run_differently(old, new):
        return False
    if old.task_template == new.task_template:
        return True
    return _fill_in(_without_revisions(old)) == _fill_in(_without_revisions(new))


def _is_run_differently(old: ServiceSpec, new: ServiceSpec) -> bool:
    """Whether the containers differ in what `_fill_in` does not show.

    A restart policy can turn a server into work that ends, whose node runs it without the image's
    health check.
    """
    has_other_policy = old.task_template.restart_policy != new.task_template.restart_policy
    has_other_kind = has_other_policy and old.runs_to_completion != new.runs_to_completion
    return has_other_kind or old.docker_socket != new.docker_socket


def _has_same_ports(old: ServiceSpec, new: ServiceSpec) -> bool:
    """Whether a container that was made for the ports of `old` serves those of `new`."""
    if is_in_mesh(old) != is_in_mesh(new) or host_bindings(old) != host_bindings(new):
        return False
    if old.endpoint_spec == new.endpoint_spec:
        return True
    return (
        _list_host_ports(old) == _list_host_ports(new)
        and _list_datagram_protocols(old) == _list_datagram_protocols(new)
        and not _has_moved_port(old, new)
    )


def _list_host_ports(spec: ServiceSpec) -> list[tuple[str, int, int]]:
    """Return the ports that the engine binds."""
    return sorted(
        (port.protocol or "tcp", port.published_port, port.target_port)
        for port in spec.ports
        if not port.is_ingress
    )


def _list_datagram_protocols(spec: ServiceSpec) -> set[str]:
    """Return the mesh's protocols that decide where the container's default route leads."""
    return {port.protocol for port in spec.ports if port.is_ingress} - {"", "tcp"}


def _has_moved_port(old: ServiceSpec, new: ServiceSpec) -> bool:
    """Whether a port of the mesh leads to a target that `old` did not have.

    A node keeps such a port at the former target for the life of a task, so that the old tasks serve
    during an update (`ingress.virtual_ips.rules`).
    """
    numbered = (port for port in old.ports if port.is_ingress and port.published_port)
    published = {(port.protocol, port.published_port) for port in numbered}
    targets = {(port.protocol, port.target_port) for port in old.ports}
    return any(
        (port.protocol, port.published_port) in published
        and (port.protocol, port.target_port) not in targets
        for port in new.ports
    )


@Memo
def _fill_in(spec: ServiceSpec) -> TaskSpec:
    """Return the template in one order, with its defaults, and without its restart policy."""
    template = in_one_order(spec).task_template
    resources = template.resources or ResourceRequirements()
    return msgspec.structs.replace(
        template,
        container_spec=_fill_in_container(template.container_spec or ContainerSpec()),
        resources=msgspec.structs.replace(
            resources,
            limits=resources.limits or Limits(),
            reservations=resources.reservations or Reservations(),
        ),
        placement=template.placement or Placement(),
        restart_policy=None,
    )


def _fill_in_container(container: ContainerSpec) -> ContainerSpec:
    grace = container.stop_grace_period
    return msgspec.structs.replace(
        container,
        stop_grace_period=STOP_GRACE if grace is None else grace,
        dns_config=container.dns_config or DNSConfig(),
        healthcheck=container.healthcheck or Healthcheck(),
        privileges=_fill_in_privileges(container.privileges or Privileges()),
        mounts=tuple(map(_fill_in_mount, container.mounts)),
    )


def _fill_in_privileges(privileges: Privileges) -> Privileges:
    seccomp = privileges.seccomp or Seccomp()
    apparmor = privileges.apparmor or AppArmor()
    return msgspec.structs.replace(
        privileges,
        credential_spec=privileges.credential_spec or CredentialSpec(),
        selinux_context=privileges.selinux_context or SELinuxContext(),
        seccomp=msgspec.structs.replace(seccomp, mode=seccomp.mode or "default"),
        apparmor=msgspec.structs.replace(apparmor, mode=apparmor.mode or "default"),
    )


def _fill_in_mount(mount: Mount) -> Mount:
    return msgspec.structs.replace(
        mount,
        volume_options=mount.volume_options or VolumeOptions(),
        tmpfs_options=mount.tmpfs_options or TmpfsOptions(),
    )


def _without_revisions(spec: ServiceSpec) -> ServiceSpec:
    """Return the spec without the ids of its secrets and configs.  Their names stay."""
    blank_ids = dict.fromkeys(payload_ids(spec), "")
    return with_ids(spec, blank_ids)


@Memo
def in_one_order(spec: ServiceSpec) -> ServiceSpec:
    """Return the spec with every list sorted whose order does not affect the container.

    Memoised, because each round of an update compares its specs several times.
    """
    endpoint = spec.endpoint_spec
    return msgspec.structs.replace(
        spec,
        task_template=_sort_template(spec.task_template),
        endpoint_spec=None if endpoint is None else _sort_endpoint(endpoint),
    )


def _sort_template(template: TaskSpec) -> TaskSpec:
    container = template.container_spec
    placement = template.placement
    networks = (
        msgspec.structs.replace(network, aliases=tuple(sorted(network.aliases)))
        for network in template.networks
    )
    return msgspec.structs.replace(
        template,
        container_spec=None if container is None else _sort_container(container),
        placement=None if placement is None else _sort_placement(placement),
        networks=_sorted_tuple(networks, lambda network: network.target),
    )


def _sort_container(container: ContainerSpec) -> ContainerSpec:
    return msgspec.structs.replace(
        container,
        # The last value of a variable wins.  The sort is stable, so repeated ones keep their order.
        env=_sorted_tuple(container.env, lambda variable: variable.partition("=")[0]),
        mounts=_sorted_tuple(container.mounts, lambda mount: mount.target),
        groups=tuple(sorted(container.groups)),
        # A secret or config may be mounted as several files, so the path is part of the key.
        secrets=_sorted_tuple(
            container.secrets,
            lambda secret: f"{secret.secret_name} {secret.secret_id} {_file_path(secret.file)}",
        ),
        configs=_sorted_tuple(
            container.configs,
            lambda config: f"{config.config_name} {config.config_id} {_file_path(config.file)}",
        ),
        capability_add=tuple(sorted(container.capability_add)),
        capability_drop=tuple(sorted(container.capability_drop)),
        ulimits=_sorted_tuple(container.ulimits, lambda ulimit: ulimit.name),
    )


def _file_path(file: FileTarget | None) -> str:
    return file.name if file else ""


def _sort_placement(placement: Placement) -> Placement:
    """Sort the constraints, but not the preferences, whose order matters."""
    return msgspec.structs.replace(placement, constraints=tuple(sorted(placement.constraints)))


def _sort_endpoint(endpoint: EndpointSpec) -> EndpointSpec:
    return msgspec.structs.replace(
        endpoint,
        ports=_sorted_tuple(
            endpoint.ports,
            lambda port: f"{port.target_port}/{port.protocol}/{port.published_port}",
        ),
    )


def _sorted_tuple[T](items: Iterable[T], key: Callable[[T], str]) -> tuple[T, ...]:
    return tuple(sorted(items, key=key))
