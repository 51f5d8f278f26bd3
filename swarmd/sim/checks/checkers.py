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
        self._agreement = Agreement(client.acknowledged, world.trace, world.violate, self._applied)
        #: task → (state's rank, node)
        self._tasks: dict[str, tuple[int, str]] = {}
        #: the newest state that anybody has
        self.newest: View | None = None
        self._payloads = PayloadChecks(world)
        self._jobs = JobChecks(world)
        ReleaseChecks(world)
        world.on_act = self.acted

    def look(self) -> None:
        """Start watching new managers, and check the current leaders."""
        live = self._world.live()
        self._agreement.look([(m.name, manager) for m in live if (manager := m.manager)])

    # ---- a manager applied a batch

    def _applied(self, _name: str, view: View, touched: Sequence[Touched] | None) -> None:
        if self.newest is None or view.index > self.newest.index:
            before = self.newest
            self.newest = view
            self._newer(before, view, touched)
        # A new manager replays old entries, in which a node may have been down with good cause.
        if view.index == self.newest.index and any(
            change.kind is Kind.NODE for change in touched or ()
        ):
            for node in _reach(view, touched)[1].values():
                self._down(node)

    def _newer(self, before: View | None, view: View, touched: Sequence[Touched] | None) -> None:
        """A state that nobody had yet."""
        self._payloads.learn(view)
        tasks, nodes = _reach(view, touched)
        for task in tasks:
            self._moved(task)
            self._placed(before, view, task)
        for node in nodes.values():
            self._fits(view, node)
            self._shows_its_data(node)
        if before is not None:
            self._same_images(before, view, touched)
        if any(not change.is_status for change in touched or ()):
            self._addresses(view)
        if problem := self._world.servers.wrong(view, touched):
            self._world.violate(problem)
        for told in self._world.on_newer:
            told(before, view, touched)

    def _same_images(self, before: View, view: View, touched: Sequence[Touched] | None) -> None:
        """What a version of a spec runs is decided once."""
        for change in touched or ():
            if change.kind is Kind.SPEC and not change.is_deleted:
                old, new = (ROW_OF[change.kind].find(state, change.id) for state in (before, view))
                if old and new and old.digest not in ("", new.digest):
                    self._world.violate(f"spec {change.id} got another image")

    def _moved(self, task: Task) -> None:
        """A task's state never goes back, and its node never changes."""
        rank, node = self._tasks.get(task.id, (-1, ""))
        if task.state.rank < rank:
            self._world.violate(f"the state of task {task.id} went back to {task.state}")
        if node and task.node_id != node:
            self._world.violate(f"task {task.id} moved from {node} to {task.node_id or 'nowhere'}")
        self._tasks[task.id] = (task.state.rank, task.node_id)

    def _placed(self, before: View | None, view: View, task: Task) -> None:
        """A task that was just placed may be where it is, by the state before or the one after."""
        was = before.task(task.id) if before is not None else None
        assigned = TaskState.ASSIGNED.rank
        if task.state is not TaskState.ASSIGNED or (was is not None and was.state.rank >= assigned):
            return
        known = [state.node(task.node_id) for state in (before, view) if state is not None]
        spec = view.spec_of(task)
        if not any(node and node.is_ready and may_be_on(spec, node) for node in known):
            where = (
                f"{node.hostname}, {node.spec.availability}" if (node := known[-1]) else "nothing"
            )
            self._world.violate(f"task {task.id} was placed on {where}, where it may not be")

    def _down(self, node: Node) -> None:
        """Who was not disturbed is not held to be dead."""
        if node.status.state is not NodeState.DOWN:
            return
        machine = next((m for m in self._world.machines if m.node_id == node.id), None)
        if machine is None:
            return
        quiet = self._world.loop.now - machine.undisturbed_since
        if machine.engine.is_up and quiet > QUIET_S:
            self._world.violate(f"{machine.name} was marked down although it had no fault")

    def _shows_its_data(self, node: Node) -> None:
        """An older manager would have only the labels."""
        shown = read_homes(node.spec.labels), read_old_copies(node.spec.labels)
        if shown != (node.homes, node.old_copies):
            self._world.violate(f"the labels of {node.id} differ from its homes and old copies")

    def _fits(self, view: View, node: Node) -> None:
        """Reservations stay within what the node has."""
        if node.description is None or not node.description.resources.memory_bytes:
            return  # its engine never answered
        free = room(view, node)
        if min(free.memory_bytes, free.nano_cpus) < 0:
            self._world.violate(f"tasks of node {node.id} reserve more than it has: {free}")
        ports = ports_taken(view, node)
        if len(ports) > len(set(ports)):
            self._world.violate(f"tasks of node {node.id} bind one port twice: {ports}")

    def _addresses(self, view: View) -> None:
        """An address has one owner: a task, a service or a node."""
        held: dict[tuple[str, str], str] = {}
        for network_id, address, owner in _owners(view):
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
        # A desired state only rises: whoever is wanted now was wanted in every set before.
        is_wanted = task is not None and task.is_wanted and task.holds_resources
        is_running = container.status == "running"
        if what == "remove" and is_wanted and is_running and not machine.is_leaving:
            self._world.violate(f"{machine.name} removed the running container of task {task_id}")


def _reach(view: View, touched: Sequence[Touched] | None) -> tuple[list[Task], dict[str, Node]]:
    """The tasks that a batch wrote and the nodes that it concerns; None = all of them."""
    if touched is None:
        return list(view.tasks()), {node.id: node for node in view.nodes().values()}
    tasks = [task for change in touched if (task := view.task(change.id)) is not None]
    ids = [change.id for change in touched if change.kind is Kind.NODE] + [
        task.node_id for task in tasks
    ]
    return tasks, {node.id: node for node_id in ids if (node := view.node(node_id)) is not None}


def _owners(view: View) -> Iterator[tuple[str, str, str]]:
    """(network, address, owner) of every address that is held."""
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
