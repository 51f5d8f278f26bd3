"""Decides which API a task reaches through a mount of Docker's socket.  This module does no I/O.

The task gets either the local engine's socket (`ENGINE`), or swarmd's socket (`SWARM`), which shows
the whole swarm.  The choice is made when a service first gets the mount, and lasts until a label
changes it.  So neither an upgrade nor another user's update gives a task more power than it had.
"""

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from swarmd.dispatcher.scheduler.constraints import matches
from swarmd.model.containers.docker_socket import (
    DOCKER_PATH,
    ENGINE,
    LABEL,
    SWARM,
    SWARMD_PATH,
    build_command,
    mounts_docker_socket,
    normalize_path,
    read_label,
)
from swarmd.model.deployment.project import ONE_OFF_OF_LABEL, is_compose
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.node import Node
from swarmd.model.settings import is_one_off
from swarmd.model.spec import ServiceSpec
from swarmd.model.user import Rights, UserRole
from swarmd.store.view import View

#: The grant that a limited caller needs to give a task swarmd's socket.
GRANT = f"bind={SWARMD_PATH}"
_MAX_NAMED_NODES = 5


def with_docker_socket(
    view: View, old: ServiceSpec | None, new: ServiceSpec, rights: Rights
) -> ServiceSpec:
    """Return the new spec with the choice of socket for its mount. `old` is the spec it replaces."""
    choice = _choose(view, old, new, rights) if mounts_docker_socket(new) else ""
    return new if choice == new.docker_socket else replace(new, docker_socket=choice)


def _choose(view: View, old: ServiceSpec | None, new: ServiceSpec, rights: Rights) -> str:
    label = read_label(new)
    if old is None or not mounts_docker_socket(old):
        default = _choose_default(view, new) if may_mount_swarmd(rights) else ""
    elif is_compose(old) == is_compose(new) and label in ("", read_label(old)):
        return old.docker_socket
    else:
        default = ""
    return label or (ENGINE if is_compose(new) else default)


def _choose_default(view: View, spec: ServiceSpec) -> str:
    """Choose the socket for a new mount that has no label.

    A one-off task of `swarmd run` gets no more access than the service that it is made from.
    """
    if not is_one_off(spec.labels):
        return SWARM
    name = f"{spec.labels.get(NAMESPACE_LABEL)}_{spec.labels.get(ONE_OFF_OF_LABEL)}"
    origin = view.service_named(name)
    return SWARM if origin and view.spec(origin).docker_socket == SWARM else ENGINE


def may_mount_swarmd(rights: Rights) -> bool:
    """Whether the caller's tasks may have swarmd's socket."""
    return rights.is_root or _may_bind(rights, SWARMD_PATH)


def _may_bind(rights: Rights, socket_path: str) -> bool:
    """Whether a grant covers the socket. A read-only mount of a socket accepts every request too."""
    binds = (grant.removeprefix("bind=") for grant in rights.grants if grant.startswith("bind="))
    paths = (path.removesuffix(":ro") for path in binds if ".." not in path)
    return socket_path in map(normalize_path, paths)


def list_limited_deployers(view: View, spec: ServiceSpec) -> list[str]:
    """Return the users and tokens that may deploy the stack with the engine's socket only."""
    if view.cluster is None:
        return []
    stack = spec.labels.get(NAMESPACE_LABEL, "")
    everybody = [
        *((user.name, user.rights) for user in view.cluster.users),
        *((token.name, token.rights) for token in view.cluster.tokens),
    ]
    return [
        name
        for name, rights in everybody
        if rights and rights.role is UserRole.DEPLOY and rights.owns(stack)
        if _may_bind(rights, DOCKER_PATH) and not may_mount_swarmd(rights)
    ]


def describe_unable_nodes(nodes: Iterable[Node]) -> str:
    """Explain why some nodes cannot give a task swarmd's socket, and how to fix that.

    The result is empty if all nodes can.
    """
    unable_nodes = [
        node for node in nodes if node.description and not node.description.holds_socket
    ]
    if not unable_nodes:
        return ""
    return (
        f"systemd does not hold swarmd's socket on {_name_nodes(unable_nodes)}, so a task would lose "
        "it when swarmd restarts: run swarmd there with its unit swarmd.socket"
    )


def _name_nodes(nodes: Iterable[Node]) -> str:
    names = sorted(node.hostname or node.id for node in nodes)
    unnamed_count = len(names) - _MAX_NAMED_NODES
    more = f" and {unnamed_count} more" if unnamed_count > 0 else ""
    return ", ".join(names[:_MAX_NAMED_NODES]) + more


def list_socket_warnings(view: View, old: ServiceSpec | None, new: ServiceSpec) -> Iterator[str]:
    """Warn a client whose service gets another socket than its spec suggests."""
    if not mounts_docker_socket(new):
        return
    is_new_mount = old is None or not mounts_docker_socket(old)
    if new.docker_socket == SWARM:
        nodes = (node for node in view.nodes().values() if matches(new.constraints, node))
        if reason := describe_unable_nodes(nodes):
            yield f"Docker's socket will not show {new.name} the swarm on every node, because {reason}"
        is_newly_granted = old is None or old.docker_socket != SWARM
        if is_newly_granted and (names := ", ".join(list_limited_deployers(view, new))):
            yield (
                f"{new.name} gets swarmd's socket, so {names} can no longer deploy its stack "
                f"without the grant {GRANT}. To keep the engine's: {build_command(new.name, ENGINE)}"
            )
    elif is_new_mount and not (new.docker_socket or read_label(new) or is_compose(new)):
        yield (
            f"{new.name} gets the engine's socket, which does not show the swarm, because you lack "
            f"the grant {GRANT}. Once that has changed: {build_command(new.name, SWARM)}"
        )
    if old and read_label(old) and not read_label(new) and new.docker_socket == read_label(old):
        default = ENGINE if is_compose(new) else SWARM
        if new.docker_socket != default:
            yield (
                f"{new.name} keeps {LABEL}={new.docker_socket}, although that label is gone. To "
                f"change it: {build_command(new.name, default)}"
            )
