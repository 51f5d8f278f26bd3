"""Decides what a task gets for a bind mount of Docker's socket.

The task gets either the engine's own socket or swarmd's.  The leader records its decision in a
field of the spec that clients do not see.  So the mount stays as it was written, and no client can
drop the decision or forge it.
"""

import posixpath
from typing import NamedTuple

from swarmd.model.containers.container_options import DOCKER_SOCKET
lazy from swarmd.model.spec import Mount, ServiceSpec

#: The container label by which a user chooses between the two sockets.
LABEL = DOCKER_SOCKET
#: A value of that label and of `ServiceSpec.docker_socket`: the node mounts swarmd's socket
#: instead.
SWARM = "swarm"
#: The other value: the mount is deliberately left as it is.
ENGINE = "engine"
#: The label of a container that has swarmd's socket.  Its value is the inode of the socket's file.
INODE_LABEL = "swarmd.socket-inode"

DOCKER_PATH = "/run/docker.sock"
SWARMD_PATH = "/run/swarmd.sock"


class HeldSocket(NamedTuple):
    """The file of swarmd's socket, if systemd keeps it while swarmd restarts."""

    path: str
    #: identifies the socket.  A mount keeps the file in use, so while any task has this socket, no
    #: later socket can get the same inode
    inode: int


def normalize_path(source: str) -> str:
    """Return the path with /run in place of /var/run, and without doubled slashes.

    Users of Git Bash have to double the first slash.
    """
    return posixpath.normpath(source).replace("//", "/").removeprefix("/var")


def is_docker_socket(mount: Mount) -> bool:
    """Whether the mount binds Docker's socket at its usual path."""
    return mount.type == "bind" and normalize_path(mount.source) == DOCKER_PATH


def mounts_docker_socket(spec: ServiceSpec) -> bool:
    """Whether any of the spec's mounts binds Docker's socket."""
    return any(map(is_docker_socket, spec.mounts))


def read_label(spec: ServiceSpec) -> str:
    """Return SWARM or ENGINE if the spec's label chooses one, and otherwise ""."""
    container = spec.task_template.container_spec
    text = container.labels.get(LABEL, "") if container else ""
    return text if text in (SWARM, ENGINE) else ""


def build_command(service: str, choice: str) -> str:
    """Return the command that makes this choice for a service."""
    return f"swarmd service update --docker-socket {choice} {service}"
