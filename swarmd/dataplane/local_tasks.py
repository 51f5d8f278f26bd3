"""What the network loops need to know of this node's containers.  Pure."""

from collections.abc import Iterable

from swarmd.agent.presence import LocalContainer
from swarmd.model.deployment.project import is_compose, main_address
from swarmd.model.ids import TaskID
from swarmd.model.networking.dataplane import LocalTask, PlanePort
from swarmd.model.routing.routes import routes_of


def attached_tasks(containers: Iterable[LocalContainer]) -> list[LocalTask]:
    """The tasks that are running and have addresses in cluster networks.

    Other tasks need no rules, and tasks on the host network share the host's namespace.
    """
    return [_local_task(c) for c in containers if c.pid and c.task.attachments]


def with_host_ports(containers: Iterable[LocalContainer]) -> set[TaskID]:
    """The tasks in cluster networks whose ports the engine publishes, running or not."""
    attached = (c for c in containers if c.task.attachments)
    return {c.task.id for c in attached if not all(port.is_ingress for port in c.spec.ports)}


def with_own_servers(containers: Iterable[LocalContainer]) -> frozenset[TaskID]:
    """The tasks for which the user has named the name servers."""
    specs = ((c.task.id, c.spec.task_template.container_spec) for c in containers)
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
