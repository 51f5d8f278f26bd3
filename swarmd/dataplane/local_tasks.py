"""Pure functions that describe this node's containers to the network loops."""

from collections.abc import Iterable

from swarmd.agent.presence import LocalContainer
from swarmd.model.deployment.project import is_compose, main_address
from swarmd.model.ids import TaskID
from swarmd.model.networking.dataplane import LocalTask, PlanePort
from swarmd.model.routing.routes import routes_of


def attached_tasks(containers: Iterable[LocalContainer]) -> list[LocalTask]:
    """Return the tasks that are running and have addresses in cluster networks.

    Other tasks need no rules, and tasks on the host network share the host's namespace.
    """
    return [
        _local_task(container)
        for container in containers
        if container.pid and container.task.attachments
    ]


def with_host_ports(containers: Iterable[LocalContainer]) -> set[TaskID]:
    """Return the tasks in cluster networks, running or not, whose ports the engine publishes."""
    attached = (container for container in containers if container.task.attachments)
    return {
        container.task.id
        for container in attached
        if not all(port.is_ingress for port in container.spec.ports)
    }


def with_own_servers(containers: Iterable[LocalContainer]) -> frozenset[TaskID]:
    """Return the tasks for which the user has specified name servers."""
    specs = (
        (container.task.id, container.spec.task_template.container_spec) for container in containers
    )
    return frozenset(
        task_id
        for task_id, spec in specs
        if spec and spec.dns_config and spec.dns_config.nameservers
    )


def _local_task(container: LocalContainer) -> LocalTask:
    task = container.task
    return LocalTask(
        task_id=task.id,
        service_id=task.service_id,
        container_id=container.container_id,
        pid=container.pid,
        addresses={a.network_id: a.addresses for a in task.attachments},
        host_ports=tuple(
            (port.protocol or "tcp", port.target_port)
            for port in container.spec.ports
            if not port.is_ingress
        ),
        main_address=main_address(task, container.spec) if is_compose(container.spec) else "",
        mesh_ports=tuple(
            PlanePort(
                protocol=port.protocol or "tcp",
                published_port=port.published_port,
                target_port=port.target_port,
            )
            for port in container.spec.ports
            if port.is_ingress
        ),
        routed_ports=tuple(route.port for route in routes_of(container.spec)),
    )
