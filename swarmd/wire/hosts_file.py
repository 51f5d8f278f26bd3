"""Builds the /etc/hosts of a task that is in several networks.

The engine lists a container's host name once for each network, in a random order.  That includes the
ingress network, which to the engine is a bridge like any other, but in which no other task reaches
the container.  The engine's `ExtraHosts` cannot correct that, because the default host name is the
container's id, which is unknown when they are given.  So such a container mounts a file of swarmd's,
which is written when the container is created, and again just before its start.  The container may
write to it, so it is on the engine's disk, like the engine's own.

Source of the fixed lines: moby libnetwork/etchosts/etchosts.go.
"""

import posixpath
from collections.abc import Iterator, Mapping, Sequence

from swarmd.model.containers.container_options import options_of
from swarmd.model.deployment.project import is_compose
from swarmd.model.spec import ContainerSpec, ServiceSpec
from swarmd.model.task import Task
from swarmd.wire.container_body import CreateBody

#: In `ExtraHosts`, this stands for the addresses at which a container reaches its host.
HOST_GATEWAY = "host-gateway"
#: The file's first line, and its only one until the container's id is known.
LOCALHOST_LINE = "127.0.0.1\tlocalhost\n"

_TARGET = "/etc/hosts"
_FOLDER = "swarmd-hosts"
_IPV6_LINES = (
    ("::1", "localhost ip6-localhost ip6-loopback"),
    ("fe00::", "ip6-localnet"),
    ("ff00::", "ip6-mcastprefix"),
    ("ff02::1", "ip6-allnodes"),
    ("ff02::2", "ip6-allrouters"),
)
_DISABLE_IPV6 = ("net.ipv6.conf.all.disable_ipv6", "net.ipv6.conf.lo.disable_ipv6")


def locate_hosts_folder(engine_root: str) -> str:
    """Return the path of the folder that has the files, each under its task's id."""
    return f"{engine_root}/{_FOLDER}"


def is_hosts_file(source: str) -> bool:
    """Return whether the source of a mount is such a file."""
    return posixpath.dirname(source).endswith(f"/{_FOLDER}")


def needs_hosts_file(task: Task, spec: ServiceSpec, body: CreateBody, network_count: int) -> bool:
    """Return whether the container that `body` creates would get a misleading /etc/hosts."""
    targets = (posixpath.normpath(str(mount.get("Target"))) for mount in body.host_config.mounts)
    # The tasks of `swarmd up` know their host name early, so `container_names` lists it first.
    is_listed = is_compose(spec) and bool(body.hostname)
    if is_listed or _TARGET in targets or not _list_own_addresses(task, spec):
        return False
    # With another container's volumes, it would also get that container's file.
    return network_count > 1 or bool(options_of(spec).volumes_from)


def mount_hosts_file(source: str, *, is_read_only: bool) -> Mapping[str, object]:
    """Return the mount of the file with this path."""
    return {"Type": "bind", "Source": source, "Target": _TARGET, "ReadOnly": is_read_only}


def uses_host_gateway(spec: ServiceSpec) -> bool:
    """Return whether one of the user's entries needs the addresses of `HOST_GATEWAY`."""
    container = spec.task_template.container_spec or ContainerSpec()
    return any(HOST_GATEWAY in entry.split() for entry in container.hosts)


def format_hosts_file(
    task: Task,
    spec: ServiceSpec,
    full_name: str,
    extra_hosts: Sequence[str],
    host_gateways: Sequence[str],
) -> str:
    """Return the text that the engine would write if it knew only the service's own networks.

    `full_name` is the host name with its domain, and `extra_hosts` are `NAME:ADDRESS`.
    """
    container = spec.task_template.container_spec or ContainerSpec()
    lines: list[tuple[str, str]] = []
    if not any(container.sysctls.get(name) == "1" for name in _DISABLE_IPV6):
        lines += _IPV6_LINES
    lines += _resolve_extra_hosts(extra_hosts, host_gateways)
    short_name, dot, _ = full_name.partition(".")
    names = f"{full_name} {short_name}" if dot else full_name
    lines += ((address, names) for address in _list_own_addresses(task, spec))
    return LOCALHOST_LINE + "".join(f"{address}\t{name}\n" for address, name in lines)


def _resolve_extra_hosts(
    extra_hosts: Sequence[str], host_gateways: Sequence[str]
) -> Iterator[tuple[str, str]]:
    for entry in extra_hosts:
        name, _, address = entry.partition(":")
        if address == HOST_GATEWAY:
            yield from ((gateway, name) for gateway in host_gateways)
        else:
            yield address, name


def _list_own_addresses(task: Task, spec: ServiceSpec) -> list[str]:
    """Return the addresses that the swarm has given the task in the networks that its spec names.

    They are in the order of the spec, but those in overlays come first.
    """
    return [
        address
        for attachments in (task.attachments, task.local_attachments)
        for config in spec.task_template.networks
        for attachment in attachments
        if attachment.network_id == config.target
        for address in attachment.addresses
    ]
