"""The location of the read-only API socket in a task, and warnings for full API mounts."""

from swarmd.model.containers.docker_socket import DOCKER_PATH, SWARMD_PATH, normalize_path

#: The socket's folder in the container.  The folder is mounted, not the file, because a new daemon
#: creates a new socket file.
FOLDER = "/run/swarmd"
SOCKET = "docker.sock"
HOST_VARIABLE = "DOCKER_HOST"
HOST = f"unix://{FOLDER}/{SOCKET}"

_REMEDY = (
    "For a proxy or a monitor, replace the mount with the container label swarmd.api=discover "
    f"(--api discover), and point the program at {HOST}"
)


def is_engine_socket(source: str) -> bool:
    """Whether a mount's source is the socket of an engine, wherever its host keeps that."""
    return source.endswith(f"/{SOCKET}")


def socket_warning(source: str) -> str:
    """Return the warning for a bind mount of Docker's or swarmd's socket, or "" for others."""
    path = normalize_path(source)
    if path == DOCKER_PATH:
        return (
            f"{source} makes the task root on its node, even if it is mounted read-only. Where it "
            f"shows the swarm, a task on a manager is root on every node. {_REMEDY}"
        )
    if path == SWARMD_PATH:
        return (
            f"{source} makes a task on a manager root on every node, even if it is mounted "
            f"read-only. {_REMEDY}"
        )
    return ""
