"""Warns of services that depend on their host, but that the swarm may run on any node.

Under Compose there is only one host.  A service that watches it, or that calls a program on it,
starts just as well on another node, where it silently sees the wrong machine.
"""

import posixpath
from collections.abc import Iterator, Mapping, Sequence

from swarmd.compose import api
from swarmd.compose.data_notes import pins
from swarmd.compose.project.data import Group, Swarm
from swarmd.lib.connected import find_connected
from swarmd.model.containers.container_options import DEVICES, IPC, PID
from swarmd.model.containers.task_api import is_engine_socket
from swarmd.model.settings import is_sticky
from swarmd.model.storage.unnamed_volumes import has_replicas, list_partners
from swarmd.model.storage.writers import is_within

#: A mount of any path in these folders shows the state of the host.
_WATCHED_TREES = ("/proc", "/sys", "/var/lib/docker", "/var/lib/containerd", "/var/log")
#: A mount of exactly one of these paths also shows the host's state.  A mount of a path below them,
#: such as /dev/net/tun, works on any node.
_WATCHED_PATHS = ("/", "/dev", "/run", "/var/run")
#: A container mounts this to run its own systemd or Docker.
_CGROUPS = "/sys/fs/cgroup"
_HOST_GATEWAY = "host-gateway"
_HOST_NETWORK = "network_mode: host"
_HOST_PID = "pid: host"
#: Every host has these devices, and they lead to no hardware.
_VIRTUAL_DEVICES = ("/dev/net/tun", "/dev/fuse", "/dev/null", "/dev/random", "/dev/urandom")


def warn_of_host_use(
    services: Mapping[str, api.ServiceSpec], groups: Sequence[Group], swarm: Swarm
) -> Iterator[str]:
    """Yield one warning for all services that use their host but are not tied to a node."""
    if len(swarm.nodes) <= 1:
        return
    links = [(name, other) for name, spec in services.items() for other in list_partners(spec)]
    partners = {name: members for members in find_connected(links) for name in members}
    placed = {name for group in groups if group.node_id for name in group.services}
    deployed = {name: spec for name, spec in swarm.services.items() if name in partners}
    placed |= {name for name, spec in {**deployed, **services}.items() if _is_placed(spec)}
    host_uses = {
        name: use
        for name, spec in sorted(services.items())
        if placed.isdisjoint(partners.get(name, [name])) and (use := _find_host_use(spec))
    }
    if not host_uses:
        return
    described_uses = ", ".join(f"{name} ({use})" for name, use in host_uses.items())
    to_constrain = sorted({member for name in host_uses for member in partners.get(name, [name])})
    text = (
        f"These services use their host, but the swarm picks their node: {described_uses}. "
        "To choose the host, add `node.hostname==NODE` to deploy.placement.constraints of "
        f"{', '.join(to_constrain)}"
    )
    watchers = [
        name
        for name, use in host_uses.items()
        if _may_watch(use) and name not in partners and _can_be_global(services[name], swarm)
    ]
    if watchers:
        text += f". To watch every host instead, give {', '.join(watchers)} `deploy.mode: global`"
    yield text


def _is_placed(spec: api.ServiceSpec) -> bool:
    return any(mode.startswith("Global") for mode in spec["Mode"]) or bool(pins(spec))


def _find_host_use(spec: api.ServiceSpec) -> str:
    """Return the first path, address or key by which a service uses its host, or "" if there is none."""
    container = spec["TaskTemplate"]["ContainerSpec"]
    binds = (mount for mount in container.get("Mounts", ()) if mount["Type"] == "bind")
    paths = [posixpath.normpath(mount["Source"]) for mount in binds]
    if "Replicated" in spec["Mode"] and any(map(is_engine_socket, paths)):
        return ""  # `warn_of_sockets` asks for a node already
    if watched := next(filter(_shows_host, paths), ""):
        return watched
    if any(network.get("Target") == "host" for network in spec["TaskTemplate"].get("Networks", ())):
        return _HOST_NETWORK
    labels = container.get("Labels", {})
    for label, use in ((PID, _HOST_PID), (IPC, "ipc: host")):
        if labels.get(label) == "host":
            return use
    devices = (entry.partition(":")[0].strip() for entry in labels.get(DEVICES, "").split(","))
    if device := next((path for path in devices if path not in _VIRTUAL_DEVICES), ""):
        return f"device {device}"
    addresses = (entry.partition(" ")[0] for entry in container.get("Hosts", ()))
    return _HOST_GATEWAY if _HOST_GATEWAY in addresses else ""


def _may_watch(use: str) -> bool:
    """Return whether this use of the host is typical of a monitoring agent."""
    return use.startswith("/") or use in (_HOST_NETWORK, _HOST_PID)


def _shows_host(path: str) -> bool:
    is_in_tree = any(is_within(path, tree) for tree in _WATCHED_TREES)
    return path in _WATCHED_PATHS or (is_in_tree and not is_within(path, _CGROUPS))


def _can_be_global(spec: api.ServiceSpec, swarm: Swarm) -> bool:
    """Return whether `mode: global` is all that it takes.  A deployed service cannot change its mode."""
    is_single = "Replicated" in spec["Mode"] and not has_replicas(spec)
    return is_single and not is_sticky(spec["Labels"]) and spec["Name"] not in swarm.services
