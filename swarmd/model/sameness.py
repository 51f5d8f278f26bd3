"""When two specs ask for the same container.

A file, a command line and an API client write the same lists in different orders.  Where the order
means nothing, a spec is compared in one order; so an unchanged stack file that is deployed after
`service update` replaces no task.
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


def is_same_work(old: ServiceSpec, new: ServiceSpec) -> bool:
    """Whether the task templates are equal, ignoring revisions of secrets and configs."""
    if old.docker_socket != new.docker_socket:
        return False
    if old.task_template == new.task_template:
        return True
    return _without_revisions(old).task_template == _without_revisions(new).task_template


def _without_revisions(spec: ServiceSpec) -> ServiceSpec:
    return in_one_order(with_ids(spec, dict.fromkeys(payload_ids(spec), "")))


@Memo
def in_one_order(spec: ServiceSpec) -> ServiceSpec:
    """The spec with all lists sorted whose order does not affect the container.

    Memoised, because each round of an update compares its specs several times.
    """
    endpoint = spec.endpoint_spec
    return msgspec.structs.replace(
        spec,
        task_template=_template(spec.task_template),
        endpoint_spec=None if endpoint is None else _endpoint(endpoint),
    )


def _template(template: TaskSpec) -> TaskSpec:
    container = template.container_spec
    placement = template.placement
    networks = (
        msgspec.structs.replace(network, aliases=tuple(sorted(network.aliases)))
        for network in template.networks
    )
    return msgspec.structs.replace(
        template,
        container_spec=None if container is None else _container(container),
        placement=None if placement is None else _placement(placement),
        networks=_sorted(networks, lambda network: network.target),
    )


def _container(container: ContainerSpec) -> ContainerSpec:
    return msgspec.structs.replace(
        container,
        # The last value of a variable counts.  Sorting is stable: two of one keep their order.
        env=_sorted(container.env, lambda variable: variable.partition("=")[0]),
        mounts=_sorted(container.mounts, lambda mount: mount.target),
        groups=tuple(sorted(container.groups)),
        # One of them may appear as several files.
        secrets=_sorted(
            container.secrets,
            lambda secret: f"{secret.secret_name} {secret.secret_id} {_path(secret.file)}",
        ),
        configs=_sorted(
            container.configs,
            lambda config: f"{config.config_name} {config.config_id} {_path(config.file)}",
        ),
        capability_add=tuple(sorted(container.capability_add)),
        capability_drop=tuple(sorted(container.capability_drop)),
        ulimits=_sorted(container.ulimits, lambda ulimit: ulimit.name),
    )


def _path(file: FileTarget | None) -> str:
    return file.name if file else ""


def _placement(placement: Placement) -> Placement:
    """Preferences are asked in their order: they stay in it."""
    return msgspec.structs.replace(placement, constraints=tuple(sorted(placement.constraints)))


def _endpoint(endpoint: EndpointSpec) -> EndpointSpec:
    return msgspec.structs.replace(
        endpoint,
        ports=_sorted(
            endpoint.ports,
            lambda port: f"{port.target_port}/{port.protocol}/{port.published_port}",
        ),
    )


def _sorted(items: Iterable[T], key: Callable[[T], str]) -> tuple[T, ...]:
    return tuple(sorted(items, key=key))
