"""Decides whether two specs ask for the same container.

A file, a command line and an API client write the same lists in different orders.  Where the order
has no effect, the lists are sorted before specs are compared.  So deploying an unchanged stack file
after `service update` replaces no task.
"""

from collections.abc import Callable, Iterable
from typing import TypeVar

import msgspec

from swarmd.lib.memo import Memo
from swarmd.model.payload import payload_ids, with_ids
from swarmd.model.routing.routes import is_in_mesh
from swarmd.model.spec import (
    ContainerSpec,
    EndpointSpec,
    FileTarget,
    Placement,
    ServiceSpec,
    TaskSpec,
)

T = TypeVar("T")


def is_equivalent(old: ServiceSpec, new: ServiceSpec) -> bool:
    """Whether both specs make the same tasks: they may differ in replicas, labels and policies."""
    if is_in_mesh(old) != is_in_mesh(new) or old.docker_socket != new.docker_socket:
        return False
    if (old.task_template, old.endpoint_spec) == (new.task_template, new.endpoint_spec):
        return True
    old = in_one_order(old)
    new = in_one_order(new)
    return (old.task_template, old.endpoint_spec) == (new.task_template, new.endpoint_spec)


def is_same_container(old: ServiceSpec, new: ServiceSpec) -> bool:
    """Whether both specs are equivalent, apart from where their tasks may run."""
    return is_equivalent(old, new) or is_equivalent(_run_anywhere(old), _run_anywhere(new))


def _run_anywhere(spec: ServiceSpec) -> ServiceSpec:
    template = msgspec.structs.replace(spec.task_template, placement=None)
    return msgspec.structs.replace(spec, task_template=template)


def is_same_work(old: ServiceSpec, new: ServiceSpec) -> bool:
    """Whether the task templates are equal, ignoring revisions of secrets and configs."""
    if old.docker_socket != new.docker_socket:
        return False
    if old.task_template == new.task_template:
        return True
    return _without_revisions(old).task_template == _without_revisions(new).task_template


def _without_revisions(spec: ServiceSpec) -> ServiceSpec:
    """Return the sorted spec without the ids of its secrets and configs.  Their names stay."""
    blank_ids = dict.fromkeys(payload_ids(spec), "")
    return in_one_order(with_ids(spec, blank_ids))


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


def _sorted_tuple(items: Iterable[T], key: Callable[[T], str]) -> tuple[T, ...]:
    return tuple(sorted(items, key=key))
