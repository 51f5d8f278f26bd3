"""Invariants, checked after every applied batch and every action of an engine."""

from collections.abc import Iterator, Sequence

from swarmd.model.labels import TASK_ID_LABEL
from swarmd.model.node import Node, NodeState
from swarmd.model.storage.data_labels import read_homes, read_old_copies
from swarmd.model.task import Task, TaskState
from swarmd.ports import Container
from swarmd.sim.checks.agreement import Agreement
from swarmd.sim.checks.room import may_be_on, ports_taken, room
from swarmd.sim.workloads.client import Client
from swarmd.sim.workloads.jobs import JobChecks
from swarmd.sim.workloads.payloads import PayloadChecks
from swarmd.sim.workloads.releases import ReleaseChecks
from swarmd.sim.world import Machine, World
from swarmd.store.apply import Touched
from swarmd.store.entry import Kind
from swarmd.store.rows import ROW_OF
from swarmd.store.view import View

#: A node without a fault for this long must not be marked down.
QUIET_S = 25.0


class Checkers:
    """The invariants of one world."""

    def __init__(self, world: World, client: Client) -> None:
        self._world = world
        self._client = client
        self._agreement = Agreement(
            client.acknowledged, world.trace, world.violate, self._on_applied
        )
        #: The rank of each task's state, and its node, when the task was last seen.
        self._tasks: dict[str, tuple[int, str]] = {}
        #: The newest state that any manager has.
        self.newest: View | None = None
        self._payloads = PayloadChecks(world)
        self._jobs = JobChecks(world)
        ReleaseChecks(world)
        world.on_act = self.acted

    def look(self) -> None:
        """Start watching new managers, and check the current leaders."""
        live = self._world.live()
        self._agreement.look(
            [(machine.name, manager) for machine in live if (manager := machine.manager)]
        )

    # ---- a manager applied a batch

    def _on_applied(self, _name: str, view: View, touched: Sequence[Touched] | None) -> None:
        if self.newest is None or view.index > self.newest.index:
            before = self.newest
            self.newest = view
            self._check_new_state(before, view, touched)
        # A new manager replays old entries, in which a node may have been down with good cause.
        if view.index == self.newest.index and any(
            change.kind is Kind.NODE for change in touched or ()
        ):
            for node in _find_affected(view, touched)[1].values():
                self._check_down_node(node)

    def _check_new_state(
        self, before: View | None, view: View, touched: Sequence[Touched] | None
    ) -> None:
        """Check a state that no manager had reached before."""
        self._payloads.learn(view)
        tasks, nodes = _find_affected(view, touched)
        for task in tasks:
            self._check_task_progress(task)
            self._check_placement(before, view, task)
        for node in nodes.values():
            self._check_reservations(view, node)
            self._check_data_labels(node)
        if before is not None:
            self._check_same_images(before, view, touched)
        if any(not change.is_status for change in touched or ()):
            self._check_addresses(view)
        if problem := self._world.servers.wrong(view, touched):
            self._world.violate(problem)
        for listener in self._world.on_newer:
            listener(before, view, touched)

    def _check_same_images(
        self, before: View, view: View, touched: Sequence[Touched] | None
    ) -> None:
        """Check that the digest of a spec version never changes once it is set."""
        for change in touched or ():
            if change.kind is Kind.SPEC and not change.is_deleted:
                old, new = (ROW_OF[change.kind].find(state, change.id) for state in (before, view))
                if old and new and old.digest not in ("", new.digest):
                    self._world.violate(f"spec {change.id} got another image")

    def _check_task_progress(self, task: Task) -> None:
        """Check that a task's state never goes back, and that its node never changes."""
        rank, node = self._tasks.get(task.id, (-1, ""))
        if task.state.rank < rank:
            self._world.violate(f"the state of task {task.id} went back to {task.state}")
        if node and task.node_id != node:
            self._world.violate(f"task {task.id} moved from {node} to {task.node_id or 'nowhere'}")
        self._tasks[task.id] = (task.state.rank, task.node_id)

    def _check_placement(self, before: View | None, view: View, task: Task) -> None:
        """Check that a newly placed task may be on its node, by the state before or after."""
        old = before.task(task.id) if before is not None else None
        assigned = TaskState.ASSIGNED.rank
        if task.state is not TaskState.ASSIGNED or (old is not None and old.state.rank >= assigned):
            return
        known = [state.node(task.node_id) for state in (before, view) if state is not None]
        spec = view.spec_of(task)
        if not any(node and node.is_ready and may_be_on(spec, node) for node in known):
            where = (
                f"{node.hostname}, {node.spec.availability}" if (node := known[-1]) else "nothing"
            )
            self._world.violate(f"task {task.id} was placed on {where}, where it may not be")

    def _check_down_node(self, node: Node) -> None:
        """Check that a node without a recent fault is not marked as down."""
        if node.status.state is not NodeState.DOWN:
            return
        machine = next(
            (candidate for candidate in self._world.machines if candidate.node_id == node.id), None
        )
        if machine is None:
            return
        quiet = self._world.loop.now - machine.undisturbed_since
        if machine.engine.is_up and quiet > QUIET_S:
            self._world.violate(f"{machine.name} was marked down although it had no fault")

    def _check_data_labels(self, node: Node) -> None:
        """Check that a node's labels match its homes and old copies."""
        shown = read_homes(node.spec.labels), read_old_copies(node.spec.labels)
        if shown != (node.homes, node.old_copies):
            self._world.violate(f"the labels of {node.id} differ from its homes and old copies")

    def _check_reservations(self, view: View, node: Node) -> None:
        """Check that reservations and host ports stay within what the node has."""
        if node.description is None or not node.description.resources.memory_bytes:
            return  # its engine never answered
        free = room(view, node)
        if min(free.memory_bytes, free.nano_cpus) < 0:
            self._world.violate(f"tasks of node {node.id} reserve more than it has: {free}")
        ports = ports_taken(view, node)
        if len(ports) > len(set(ports)):
            self._world.violate(f"tasks of node {node.id} bind one port twice: {ports}")

    def _check_addresses(self, view: View) -> None:
        """Check that each address has only one owner: a task, a service or a node."""
        held: dict[tuple[str, str], str] = {}
        for network_id, address, owner in _list_address_owners(view):
            other = held.setdefault((network_id, address), owner)
            if other != owner:
                self._world.violate(f"{address} is held by {other} and by {owner}")

    # ---- an engine did something

    def acted(self, machine: Machine, what: str, container: Container) -> None:
        """Check an engine's action: no wanted container is removed, and none is started twice."""
        task_id = container.labels.get(TASK_ID_LABEL, "")
        if what == "start" and machine.engine.starts[task_id] > 1:
            self._world.violate(f"{machine.name} started the container of task {task_id} again")
        if what == "hook twice":
            self._world.violate(f"{machine.name} ran a hook of task {task_id} again")
        if what == "start without files":
            self._world.violate(f"{machine.name} starts task {task_id} without its secrets")
        if what == "start" and self.newest is not None:
            self._payloads.started(machine, container, self.newest)
            self._jobs.started(machine, container, self.newest)
        task = self.newest.task(task_id) if self.newest else None
        # A desired state only rises, so a task that is wanted now was wanted in every earlier
        # assignment.
        is_wanted = task is not None and task.is_wanted and task.holds_resources
        is_running = container.status == "running"
        if what == "remove" and is_wanted and is_running and not machine.is_leaving:
            self._world.violate(f"{machine.name} removed the running container of task {task_id}")


def _find_affected(
    view: View, touched: Sequence[Touched] | None
) -> tuple[list[Task], dict[str, Node]]:
    """Return the tasks that a batch wrote and the nodes it concerns, or all if `touched` is None."""
    if touched is None:
        return list(view.tasks()), {node.id: node for node in view.nodes().values()}
    tasks = [task for change in touched if (task := view.task(change.id)) is not None]
    ids = [change.id for change in touched if change.kind is Kind.NODE] + [
        task.node_id for task in tasks
    ]
    return tasks, {node.id: node for node_id in ids if (node := view.node(node_id)) is not None}


def _list_address_owners(view: View) -> Iterator[tuple[str, str, str]]:
    """Yield the network, address and owner of every address that is held."""
    for task in view.tasks():
        if task.holds_resources:
            for attachment in task.held:
                for address in attachment.addresses:
                    yield attachment.network_id, address, f"task {task.id}"
    for service in view.services().values():
        for vip in service.virtual_ips:
            yield vip.network_id, vip.address, f"service {service.id}"
    for node in view.nodes().values():
        for held in node.addresses:
            yield held.network_id, held.address, f"node {node.id}"
