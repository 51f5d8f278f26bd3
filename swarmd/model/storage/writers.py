"""Decides which containers outside the swarm must not write to a task's data, and how to stop them.

A *source* is the name of a volume, or an absolute path on the node.  The command line imports this
module.
"""

import posixpath
import shlex
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from swarmd.lib.advice import Advice, NextStep, chain_steps, join_commands
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.settings import is_sticky
lazy from swarmd.model.spec import ServiceSpec
lazy from swarmd.ports.engine import Writer

#: With the value `yes`, a container outside the swarm may write to the data of tasks.
SIDECAR_LABEL = "swarmd.sidecar"
COMPOSE_PROJECT_LABEL = "com.docker.compose.project"
COMPOSE_SERVICE_LABEL = "com.docker.compose.service"
#: The message of a task that its node does not start because of a foreign writer.
WAITING_FOR_WRITER = "waiting for another container to stop"

#: The purpose and the cost of each verb of `docker` that stops a container for good.
_STOP_WORDS = {
    "update": ("keep {} from starting again", ""),
    "stop": ("stop {}", ""),
    "kill": ("end {} at once", "an orderly stop would write its stale state"),
}

#: Folders that belong to each host's system, and hold no service's data anywhere below them.
_SYSTEM_TREES = (
    "/dev",
    "/proc",
    "/sys",
    "/lib/modules",
    "/var/lib/docker",
    "/run/dbus",
    "/run/udev",
    "/var/run/dbus",
    "/usr/share/zoneinfo",
    "/etc/ssl/certs",
)
#: Single paths of the host's system.  A path below one of these may hold data.
_SYSTEM_PATHS = (
    "/",
    "/run",
    "/var/run",
    "/var/log",
    "/etc/localtime",
    "/etc/timezone",
    "/etc/machine-id",
    "/etc/hosts",
    "/etc/resolv.conf",
    "/etc/passwd",
    "/etc/group",
    "/etc/os-release",
)
#: Containers share these for their sockets.
_SOCKET_TREES = ("/run", "/var/run", "/tmp/.X11-unix")  # noqa: S108


class Conflict(NamedTuple):
    """A running container outside the swarm that can write to a task's data."""

    foreign: "Writer"  # noqa: UP037 - a NamedTuple would load the lazy import, and msgspec with it
    #: the shared source, as the task mounts it
    source: str


def is_within(path: str, folder: str) -> bool:
    """Whether a normalised path is the folder, or lies below it."""
    return f"{path}/".startswith(f"{folder.rstrip('/')}/")


def is_system_path(path: str) -> bool:
    """Whether a normalised path is a socket or a part of the host's system."""
    is_system = path in _SYSTEM_PATHS or any(is_within(path, tree) for tree in _SYSTEM_TREES)
    return is_system or path.endswith(".sock")


def holds_data(source: str) -> bool:
    """Whether a volume or a normalised path may hold data, and is not for sockets or the system."""
    is_for_sockets = any(is_within(source, tree) for tree in _SOCKET_TREES)
    return not (source.startswith("/") and (is_for_sockets or is_system_path(source)))


def find_shared_source(own: Iterable[str], others: Collection[str]) -> str:
    """Return the first of `own` that has files in common with one of `others`, or ""."""
    for source in filter(holds_data, own):
        for other in filter(holds_data, others):
            if is_within(source, other) or is_within(other, source):
                return source
    return ""


def excludes(labels: Mapping[str, str], project: str) -> bool:
    """Whether a service with these labels must not share data with a container of that project.

    A service that is not sticky may share data, as in Swarm.  The exception is its own stack, run
    by Docker Compose.
    """
    return is_sticky(labels) or (bool(project) and labels.get(NAMESPACE_LABEL) == project)


def needs_guard(spec: ServiceSpec) -> bool:
    """Whether the spec's tasks can have a conflict at all."""
    return excludes(spec.labels, spec.labels.get(NAMESPACE_LABEL, "")) and any(
        mount.source and not mount.read_only and holds_data(mount.source) for mount in spec.mounts
    )


def find_conflicts(
    own: Writer, labels: Mapping[str, str], writers: Sequence[Writer]
) -> Iterator[Conflict]:
    """Yield the conflicts of a task's container with the `writers` of its node.

    `labels` are those of the task's service.
    """
    for writer in (writer for writer in writers if writer.is_running and not writer.task_id):
        # A project's file may be deployed as a stack of another name.
        is_same_service = own.name.startswith(
            f"{labels.get(NAMESPACE_LABEL, '')}_{writer.service}."
        )
        is_excluded = is_same_service or excludes(labels, writer.project)
        if is_excluded and (source := find_shared_source(own.sources, writer.sources)):
            yield Conflict(writer, source)


def describe_source(source: str) -> str:
    """Name a source in a message: `volume data`, or `/srv/data`."""
    return source if source.startswith("/") else f"volume {source}"


def advise_stopping_writer(foreign: Writer, writers: Sequence[Writer], host: str = "") -> NextStep:
    """Return the step that stops a container for good, and removes nothing.

    The commands use the id, because another host may have a container of the same name.  If a task
    runs on the same data, the container is killed.  A database that shuts down in order would write
    its stale state over the task's.
    """
    tasks = (writer for writer in writers if writer.task_id and writer.is_running)
    is_beside_task = any(find_shared_source(task.sources, foreign.sources) for task in tasks)
    verb = "kill" if is_beside_task else "stop"
    return advise_stopping_container(
        foreign.name, foreign.id[:12], host, verb if foreign.is_running else ""
    )


def advise_stopping_container(name: str, reference: str, host: str, verb: str = "stop") -> NextStep:
    """Return the step that ends a container's restarts, and then the container, if there is a `verb`."""
    commands: list[Sequence[str]] = [("docker", "update", "--restart=no", reference)]
    if verb:
        commands.append(("docker", verb, reference))
    return _word_stop_commands(name, commands, host)


def build_stop_command(foreign: Writer, writers: Sequence[Writer]) -> str:
    """Return the commands of `advise_stopping_writer` as one line."""
    return join_commands(advise_stopping_writer(foreign, writers))


def parse_stop_command(line: str, name: str, host: str) -> NextStep:
    """Return the step for a result of `build_stop_command`, which the API sends as a line."""
    return _word_stop_commands(name, map(shlex.split, line.split(" && ")), host)


def _word_stop_commands(name: str, commands: Iterable[Sequence[str]], host: str) -> NextStep:
    steps = []
    for args in commands:
        purpose, cost = _STOP_WORDS.get(args[1], _STOP_WORDS["stop"])
        steps.append(NextStep(purpose.format(name), tuple(args), cost, host=host))
    return chain_steps(*steps)


def describe_wait(
    container_id: str, labels: Mapping[str, str], writers: Sequence[Writer], hostname: str
) -> str:
    """Return why a task's container must not start yet, with the remedy, or "" if it may."""
    for own in (writer for writer in writers if writer.id == container_id):
        for foreign, source in find_conflicts(own, labels, writers):
            cause = (
                f"waiting for container {foreign.name}, which writes to {describe_source(source)}"
            )
            return str(Advice(cause, [advise_stopping_writer(foreign, writers, hostname)]))
    return ""


def advise_removing_containers(containers: Sequence[str], host: str) -> NextStep:
    """Return the step that removes these containers, so that their volumes can be removed.

    The step itself removes no volume.
    """
    names = " and ".join(containers)
    removal = NextStep(
        f"remove {names}",
        ("docker", "rm", *containers),
        "files outside of volumes are deleted",
        loses_data=True,
        host=host,
    )
    stop = NextStep(
        f"stop {names}, if that is no longer needed", ("docker", "stop", *containers), host=host
    )
    return chain_steps(stop, removal)


def advise_on_holders(containers: Sequence[str], host: str) -> Advice:
    """Explain why a volume cannot be removed, and what to do."""
    cause = f"it is attached to {' and '.join(containers)}, outside the swarm"
    way = chain_steps(advise_removing_containers(containers, host), NextStep("try again"))
    return Advice(cause, [way])


def advise_stopping_compose(project: str, host: str) -> NextStep:
    """Return the step that stops a project.  It avoids `down`, which orphans anonymous volumes."""
    args = ("docker", "compose", "-p", project, "stop")
    return NextStep(f"stop {project} under Docker Compose", args, host=host)


def advise_freeing_network(network: str, project: str, host: str) -> NextStep:
    """Return the step that frees the name of a Compose network."""
    removal = NextStep("remove its network", ("docker", "network", "rm", network), host=host)
    return chain_steps(advise_stopping_compose(project, host), removal)


def describe_taken_network(network: str, labels: Mapping[str, str]) -> str:
    """Return Docker's error for a network name in use, with a remedy if Compose made it."""
    text = f"network with name {network} already exists"
    if project := labels.get(COMPOSE_PROJECT_LABEL):
        cause = f"{text}: Docker Compose made it on this manager, and its project has to give way"
        return str(Advice(cause, [advise_freeing_network(network, project, "")]))
    return text


def normalise_source(source: str) -> str:
    """Return the one spelling of a folder's path, or a volume's name as it is."""
    return posixpath.normpath(source) if source.startswith("/") else source
