"""Chooses the host name and the entries in /etc/hosts of a task that imitates Docker Compose.

That applies to each task whose service has the label `swarmd.compose`.  A *slot* is one replica of
a service, whose tasks succeed each other.
"""

import hashlib
import re

from swarmd.model.containers.container_options import options_of
from swarmd.model.deployment.project import (
    DOMAIN_NAME,
    container_name,
    is_compose,
    main_address,
    short_name,
)
from swarmd.model.settings import is_autoscaled, port_map, value
from swarmd.model.spec import ServiceSpec
from swarmd.model.task import Task, task_name

#: The same length as the engine's default hostname, which is the beginning of the container's id.
_HOSTNAME_DIGITS = 12
_HOSTS_NAME = re.compile(r"[\w.-]+", re.ASCII)


def default_hostname(task: Task, spec: ServiceSpec) -> str:
    """Return a host name that all tasks of a slot share, or "" if they share none.

    Some programs store their data by host name, so the formula must never change.  We avoid
    Compose's `container_name` as the host name, because the engine would then resolve that name by
    itself, to an address in the ingress network.
    """
    if spec.docker_socket or not _needs_hostname(spec):
        return ""
    slot = task.id if spec.mode.kind.is_job else task.slot_key
    return hashlib.sha256(f"{spec.name}.{slot}".encode()).hexdigest()[:_HOSTNAME_DIGITS]


def choose_hostname(task: Task, spec: ServiceSpec, max_length: int) -> str:
    """Return the host name for a container whose spec has none, or "" to let the engine choose.

    A tool with a mount of Docker's socket looks up its own container by its host name.  So that has
    to be the container's name or its id.  The name is used if it fits, because only the name is
    known early enough to get an entry from `add_own_names`.
    """
    if not (spec.docker_socket and _needs_hostname(spec)):
        return default_hostname(task, spec)
    name = task_name(task, spec.name)
    return name if len(name) <= max_length else ""


def get_domain_name(spec: ServiceSpec) -> str:
    """Return the container's domain name.

    The result is empty for a container that joins another service's network namespace, because it
    gets the name of that service's container.
    """
    if options_of(spec).network_of:
        return ""
    return value(spec.labels, DOMAIN_NAME) or ""


def _needs_hostname(spec: ServiceSpec) -> bool:
    is_on_host = any(network.target == "host" for network in spec.task_template.networks)
    return is_compose(spec) and not (is_on_host or options_of(spec).network_of)


def add_own_names(
    extra_hosts: tuple[str, ...], task: Task, spec: ServiceSpec, hostname: str
) -> tuple[str, ...]:
    """Add the names that a server may listen on to `extra_hosts`, unless the user defined them.

    The engine lists the host name after these, once for each network and in any order.
    """
    if not (is_compose(spec) and (address := main_address(task, spec))):
        return extra_hosts
    names = [hostname, container_name(spec, task.slot)]
    # The service's name may lead straight to this task only if the virtual address adds nothing:
    # there is no other replica to balance over, and no port to translate.
    is_only_replica = spec.slots == 1
    if is_only_replica and not (port_map(spec.labels) or is_autoscaled(spec.labels)):
        names.append(short_name(spec))
    user_names = {entry.partition(":")[0] for entry in extra_hosts}
    added_names = [
        name
        for name in dict.fromkeys(names)
        if _HOSTS_NAME.fullmatch(name) and name not in user_names
    ]
    domain = get_domain_name(spec)
    if domain and hostname in added_names and f"{hostname}.{domain}" not in user_names:
        # `hostname -f` prints the first name of the first line that has the host name.
        added_names[added_names.index(hostname)] = f"{hostname}.{domain} {hostname}"
    return (*extra_hosts, *(f"{name}:{address}" for name in added_names))
