"""Finds services that mount Docker's socket, but do not see the swarm on it.  Pure.

Such a service runs and looks healthy, so nothing else would reveal the mistake.
"""

from collections.abc import Iterator, Sequence

from swarmd.health.node_faults import REPORTED, Reported
from swarmd.health.problem import Problem, Topic, called
from swarmd.model.containers.docker_socket import (
    ENGINE,
    LABEL,
    SWARM,
    build_command,
    mounts_docker_socket,
    read_label,
)
from swarmd.model.deployment.project import is_compose
from swarmd.model.faults import FaultKind
from swarmd.model.ids import TaskID
from swarmd.model.node import Node
from swarmd.model.service import Service
from swarmd.stacks.docker_socket import GRANT, describe_unable_nodes, list_limited_deployers
from swarmd.store.view import View

_OPT_OUT = f"If the engine is all that it needs, give it the container label {LABEL}={ENGINE}"


def find_socket_problems(
    view: View, service: Service, reported: Sequence[Reported]
) -> Iterator[Problem]:
    """Yield at most one warning for the service."""
    spec = view.spec(service)
    if not mounts_docker_socket(spec):
        return
    nodes = _list_nodes(view, service)
    if spec.docker_socket == SWARM:
        if reason := describe_unable_nodes(nodes):
            yield _make_problem(
                service, f"{reason}. {_OPT_OUT}", f"swarmd service ps {service.name}"
            )
        elif not spec.runs_to_completion:  # the next run gets the socket anyway
            yield from _find_lost_sockets(view, service, reported)
    elif not (spec.docker_socket or read_label(spec) == ENGINE or is_compose(spec)):
        is_behind_front = all(node.description and node.description.is_front for node in nodes)
        if not is_behind_front:
            yield _describe_engine_socket(view, service)


def _list_nodes(view: View, service: Service) -> list[Node]:
    """Return the nodes on which the service's tasks run, or on which a job has run."""
    tasks = view.tasks_of(service.id).values()
    node_ids = {task.node_id for task in tasks if task.is_active or service.job}
    return list(filter(None, map(view.node, node_ids)))


def _describe_engine_socket(view: View, service: Service) -> Problem:
    """Describe a service that has the engine's socket instead of the swarm's.

    The advice must not give control of the swarm to the image of a caller who lacks the grant.
    """
    cause = "it has the engine's socket, which shows only the containers of its node"
    if list_limited_deployers(view, view.spec(service)):
        cause += (
            f". To see the swarm it needs the container label {LABEL}={SWARM}, and those who deploy "
            f"its stack need the grant {GRANT}. The command accepts the engine's, and restarts its "
            "tasks"
        )
        return _make_problem(service, cause, build_command(service.name, ENGINE))
    cause += f". The command restarts its tasks, and makes those on a manager root on every node. {_OPT_OUT}"
    return _make_problem(service, cause, build_command(service.name, SWARM))


def _find_lost_sockets(
    view: View, service: Service, reported: Sequence[Reported]
) -> Iterator[Problem]:
    tasks = view.tasks_of(service.id)
    for node, fault, since in reported:
        task = tasks.get(TaskID(fault.subject)) if fault.kind == FaultKind.SOCKET else None
        if task and task.is_active and task.node_id == node.id:
            yield Problem(
                key=f"lost-socket/{service.id}",
                topic=Topic.SOCKET,
                title=f"{service.name} does not reach the swarm through Docker's socket",
                cause=f"{called(view, task)} has started before systemd made swarmd's present socket",
                command=f"swarmd service update --force {service.name}",
                since=since,
                grace=REPORTED,
            )
            return


def _make_problem(service: Service, cause: str, command: str) -> Problem:
    """Build a problem that notifies no receiver.

    Nothing has changed, and the engine's socket may be all that the service needs.
    """
    return Problem(
        key=f"socket/{service.id}",
        topic=Topic.SOCKET,
        title=f"{service.name} does not see the swarm on Docker's socket",
        cause=cause,
        command=command,
        grace=None,
    )
