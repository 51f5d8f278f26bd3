"""Checks that the final state, after healing, has all that was acknowledged and nothing else."""

from collections.abc import Sequence

from swarmd.dispatcher.control.reap import list_needed_versions
from swarmd.model.ids import ServiceID
from swarmd.model.labels import TASK_ID_LABEL
from swarmd.model.names import BUILT
from swarmd.model.node import Availability, Node, NodeState, Role
from swarmd.model.service import Service
from swarmd.model.settings import PUBLISH_ON
from swarmd.model.spec import ContainerSpec
from swarmd.model.task import Task, TaskState
from swarmd.sim.checks.reaching import unreached
from swarmd.sim.checks.room import fits, host_ports, may_be_on, reserved
from swarmd.sim.workloads.jobs import unfinished
from swarmd.sim.workloads.payloads import differs, names_newest
from swarmd.sim.workloads.releases import unreleased
from swarmd.sim.workloads.wishes import NodeWish, ServiceWish, Wishes
from swarmd.sim.world import Machine
from swarmd.store.view import View


def unwell(view: View, wishes: Wishes, machines: Sequence[Machine]) -> str:
    """Describe the first problem in the final state, or return "" if there is none.

    Each `_check` function in this module reports in the same way.
    """
    for machine in machines:
        if problem := _check_node(view, machine, wishes.nodes.get(machine.node_id)):
            return problem
    nodes = [node for machine in machines if (node := view.node(machine.node_id))]
    for name, wish in wishes.services.items():
        if wish is not None and (problem := _check_service(view, name, wish, nodes)):
            return problem
    for name, is_there in wishes.networks.items():
        if is_there is not None and (view.id_by_name("network", name) is not None) != is_there:
            return f"network {name} was {'created but is missing' if is_there else 'removed but exists'}"
    for machine in machines:
        if problem := _check_containers(view, machine):
            return problem
    return (
        differs(view, wishes)
        or unfinished(view, wishes)
        or unreleased(view, wishes)
        or unreached(view, machines)
        or _check_image_copies(view, machines)
    )


def _check_image_copies(view: View, machines: Sequence[Machine]) -> str:
    """Check that each built image that a service runs, or may return to, is on three nodes."""
    images = {view.spec_of(task).image for task in view.tasks() if task.is_wanted}
    for service in view.services().values():
        versions = list_needed_versions(view, service)
        specs = view.specs_of(service.id).values()
        images.update(stored.spec.image for stored in specs if stored.version in versions)
    for image in sorted(images):
        copies = sum(image in machine.engine.images for machine in machines)
        if image.startswith(BUILT) and copies < min(3, len(machines)):
            return f"only {copies} nodes have {image}"
    return ""


# ---- nodes


def _check_node(view: View, machine: Machine, wish: NodeWish | None) -> str:
    """Check that the node is ready, has the role that it was given, and knows that role."""
    node = view.node(machine.node_id)
    if node is None or machine.daemon is None:
        return f"{machine.name} is not in the swarm"
    if node.status.state is not NodeState.READY or not node.status.engine_reachable:
        return f"{machine.name} is not ready: {node.status}"
    is_manager = node.spec.role is Role.MANAGER
    is_member = node.is_voter
    standing = machine.daemon.standing()
    if node.role is not node.spec.role or {is_member, standing.is_manager} != {is_manager}:
        return (
            f"{machine.name} should be a {node.spec.role}: {node.role}, {node.member}, {standing}"
        )
    if wish is None:
        return ""
    spec = node.spec
    if (spec.role, spec.availability) != (wish.role, wish.availability) or (
        spec.labels.get("zone", "") != wish.zone
    ):
        return f"{machine.name} is not as it was acknowledged: {spec}, not {wish}"
    return ""


# ---- services


def _check_service(view: View, name: str, wish: ServiceWish, nodes: Sequence[Node]) -> str:
    """Check that the service matches its last acknowledged request, and runs where there is room."""
    service_id = view.id_by_name("service", name)
    if wish.is_removed or service_id is None:
        if wish.is_removed == (service_id is None):
            return ""
        return f"{name} was {'removed but exists' if wish.is_removed else 'created but is missing'}"
    service = view.services()[ServiceID(service_id)]
    problem = _check_spec(view, service, wish) or _check_tasks(view, service, wish, nodes)
    return f"{name}: {problem}" if problem else ""


def _check_tasks(view: View, service: Service, wish: ServiceWish, nodes: Sequence[Node]) -> str:
    tasks = [task for task in view.tasks_of(service.id).values() if task.is_wanted]
    misplaced = [problem for task in tasks if (problem := _check_placement(view, task))]
    if misplaced:
        return misplaced[0]
    if wish.replicas is None:
        return _check_global_service(view, service, tasks, nodes)
    running = sum(task.is_ready for task in tasks)
    blocked = sum(_has_no_room(view, task) for task in tasks)
    if running + blocked != wish.replicas:
        return f"{running} of {wish.replicas} tasks run, {blocked} have no room"
    return ""


def _check_spec(view: View, service: Service, wish: ServiceWish) -> str:
    spec = view.spec(service)
    template = spec.task_template
    network = view.id_by_name("network", wish.network) if wish.network else None
    actual = {
        "environment": template.container_spec.env if template.container_spec else (),
        "constraints": template.placement.constraints if template.placement else (),
        "reservations": (reserved(spec).memory_bytes, reserved(spec).nano_cpus),
        "networks": tuple(network.target for network in template.networks),
        "host ports": tuple(host_ports(spec)),
        "published ports": tuple(port.published_port for port in service.ports if port.is_ingress),
        "addresses of ports": spec.labels.get(PUBLISH_ON, ""),
        "replicas": spec.slots,
        "files": names_newest(view, template.container_spec or ContainerSpec()),
    }
    expected = {
        "environment": (f"MARK={wish.mark}",),
        "constraints": (wish.constraint,) if wish.constraint else (),
        "reservations": (wish.memory_bytes, wish.nano_cpus),
        "networks": (network,) if network else (),
        "host ports": (wish.host_port,) if wish.host_port else (),
        "published ports": (wish.published_port,) if wish.published_port else (),
        "addresses of ports": wish.publish_on,
        "replicas": wish.replicas,
        "files": wish.files,
    }
    return "; ".join(
        f"{what} {actual[what]}, not {expected[what]}"
        for what in expected
        if actual[what] != expected[what]
    )


def _check_placement(view: View, task: Task) -> str:
    """Check that a wanted task may be on its node. A paused node keeps the tasks that it has.

    The task's own spec counts as well as the current one, because an update may lack the room to
    continue.
    """
    node = view.node(task.node_id)
    if node is None or node.spec.availability is Availability.PAUSE:
        return ""
    if node.spec.availability is Availability.DRAIN:
        return f"task {task.id} is wanted on {node.hostname}, which drains"
    specs = view.spec_of(task), view.spec(view.services()[task.service_id])
    if not any(may_be_on(spec, node) for spec in specs):
        return f"task {task.id} is wanted on {node.hostname}, against the constraints"
    return ""


def _check_global_service(
    view: View, service: Service, tasks: Sequence[Task], nodes: Sequence[Node]
) -> str:
    """Check that each active, matching node has one task, and that no node has more than one."""
    for node in nodes:
        own = [task for task in tasks if task.node_id == node.id]
        healthy_count = sum(task.is_ready or _has_no_room(view, task) for task in own)
        is_active = node.spec.availability is Availability.ACTIVE
        if (
            is_active
            and may_be_on(view.spec(service), node)
            and (healthy_count, len(own)) != (1, 1)
        ):
            return f"{node.hostname} has {[task.status for task in own]}"
        if len(own) > 1:
            return f"{node.hostname} has {len(own)} tasks"
    return ""


def _has_no_room(view: View, task: Task) -> bool:
    """Whether the task is pending, and fits on no node at the moment."""
    if task.state is not TaskState.PENDING:
        return False
    node = view.node(task.node_id)
    nodes = [node] if node is not None else view.nodes().values()
    return not any(fits(view, node, task) for node in nodes)


# ---- containers


def _check_containers(view: View, machine: Machine) -> str:
    """Check that containers and files belong to known tasks, and that only wanted tasks run."""
    for container in machine.engine.containers.values():
        task = view.task(container.labels.get(TASK_ID_LABEL, ""))
        is_running = container.status == "running"
        if task is None or task.node_id != machine.node_id or (is_running and not task.is_wanted):
            return f"{machine.name} has a stray container {container.name}"
    for task_id in machine.host.memory.folders:
        if view.task(task_id) is None:
            return f"{machine.name} has files of task {task_id}, which is gone"
    return ""
