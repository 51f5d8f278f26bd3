"""Invariants of the fleet workload, and its final state.

A batch may hold several entries, so a decision may be justified by the state before it or after it.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence

from swarmd.dispatcher.control.rebalance import obstacle
from swarmd.dispatcher.scheduler.stateful import homes, label_of, old_copies
from swarmd.model import settings
from swarmd.model.labels import TASK_ID_LABEL
from swarmd.model.node import Node, NodeState
from swarmd.model.service import Service
from swarmd.model.spec import SECOND, ServiceSpec
from swarmd.model.task import Task, TaskState
from swarmd.ports import Container
from swarmd.sim.checks.room import fits, may_be_on, value_on
from swarmd.sim.workloads.data import DataChecks
from swarmd.sim.workloads.fleet import (
    CRON,
    DATABASE,
    ELASTIC,
    FILLER,
    MOBILE,
    PICKY,
    QUERY,
    SHARERS,
    URGENT,
    VOLUME,
)
from swarmd.sim.world import Machine, World
from swarmd.store.view import View

_MINUTE = 60 * SECOND
#: If this many different seconds of a minute had a commit, there was a leader to start that
#: minute's run.
_MIN_SECONDS_WITH_LEADER = 5


class FleetChecks:
    """Checks every new state and every start of a container."""

    def __init__(self, world: World) -> None:
        self._world = world
        #: For each minute, the seconds in which a run could have started.
        self._seconds_with_leader: defaultdict[int, set[int]] = defaultdict(set)
        #: For each slot, the node that has its volume.
        self._volume_nodes: dict[int, str] = {}
        self._data = DataChecks(world, DATABASE, VOLUME)
        self._previous_on_act = world.on_act
        world.on_act = self._on_act
        world.on_newer.append(self._on_newer_state)

    def _on_newer_state(self, before: View | None, view: View, _touched: object) -> None:
        if before is None:
            return
        for ended in self._data.follow(before, view):
            self._volume_nodes[ended.slot] = ended.node_id
        checks = {
            CRON: self._check_scheduled_runs,
            ELASTIC: _check_replica_limits,
            MOBILE: _check_moves,
            DATABASE: self._check_homes,
            PICKY: _check_topology,
            **dict.fromkeys(SHARERS, _check_shared_home),
        }
        for name, check in checks.items():
            if service := view.service_named(name):
                for problem in check(before, view, service):
                    self._world.violate(f"{name}: {problem}")
        for service in view.services().values():
            for task in _list_created(before, view, service):
                if task.preempted_by and (service.name, task.preempted_by) != (FILLER, URGENT):
                    self._world.violate(f"{service.name} was preempted by {task.preempted_by}")

    def _check_scheduled_runs(self, before: View, view: View, service: Service) -> Iterator[str]:
        """Check that each due time starts one run. `JobChecks` checks that its work is done once."""
        old = before.service(service.id)
        if not (old and old.job and service.job):
            return
        last = old.job.started_at // _MINUTE
        latest = service.job.started_at // _MINUTE
        if service.job.iteration - old.job.iteration > latest - last:
            yield f"run {service.job.iteration} started without a new due time"
        forbids = view.spec(service).labels[settings.CONCURRENCY] == "forbid"
        if forbids and any(not task.is_terminal for task in view.tasks_of(service.id).values()):
            return
        minute = view.time // _MINUTE
        self._seconds_with_leader[minute].add(view.time // SECOND)
        if latest < minute and len(self._seconds_with_leader[minute]) >= _MIN_SECONDS_WITH_LEADER:
            yield "a due run did not start"

    def _check_homes(self, before: View, view: View, service: Service) -> Iterator[str]:
        """Check that a slot leaves its volume only by an operation, or when its node is given up.

        A node is given up when it is removed or its home is released. If the host has joined again
        and reports that it has the volume, the slot follows it.
        """
        patience = settings.move_after(view.spec(service).labels)
        for slot, node_id in list(self._volume_nodes.items()):
            node = view.node(node_id)
            is_overdue = patience is not None and any(
                record.status.state is NodeState.DOWN
                and record.status.since + patience <= view.time
                for record in filter(None, (node, before.node(node_id)))
            )
            label = settings.home_label(DATABASE, slot)
            is_released = is_overdue or (patience is None and label in view.losses())
            if not node or (is_released and label not in node.spec.labels):
                del self._volume_nodes[slot]
                if again := _find_rejoined_node(before, view, node_id, slot):
                    self._volume_nodes[slot] = again
        for task in _list_wanted(view, service):
            for home in homes(view, task):
                self._volume_nodes.setdefault(task.slot, home.id)
        for task in _list_placed(before, view, service):
            if self._volume_nodes.setdefault(task.slot, task.node_id) != task.node_id:
                yield f"task {task.id} was placed away from the volume of slot {task.slot}"

    def _on_act(self, machine: Machine, what: str, container: Container) -> None:
        """Check that a slot's new container is the only one that mounts the slot's volume."""
        self._previous_on_act(machine, what, container)
        if not container.name.startswith(f"{DATABASE}."):
            return
        self._data.acted(machine, what, container)
        if what != "start":
            return
        engine = machine.engine
        volume = f"{VOLUME}-{container.name.split('.')[1]}"
        running = (
            container.id
            for container in engine.containers.values()
            if container.status == "running"
        )
        users = [container_id for container_id in running if volume in engine.sources[container_id]]
        if users != [container.id]:
            task_id = container.labels[TASK_ID_LABEL]
            self._world.violate(f"{len(users)} containers use {volume} as task {task_id} starts")

    def unsettled(self, view: View) -> str:
        """Return the first problem in the final state, or "" if there is none."""
        for service in view.services().values():
            if problem := next(self._check_final_service(view, service), ""):
                return f"{service.name}: {problem}"
        return self._data.unsettled(view)

    def _check_final_service(self, view: View, service: Service) -> Iterator[str]:
        tasks = _list_wanted(view, service)
        replicas = view.scaled_spec(service).replicas
        ready = [node for node in view.nodes().values() if node.is_ready]
        for task in tasks:
            may_start = any(self._may_run_on(view, service, task, node) for node in ready)
            if not task.is_running and (task.state is not TaskState.PENDING or may_start):
                yield f"task {task.id} is {task.state}: {task.status.err}"
        if service.job is None and len(tasks) != replicas:
            yield f"{len(tasks)} tasks for {replicas} replicas"
        if service.name == ELASTIC and QUERY in (results := self._world.prometheus.results):
            low, high = _read_replica_range(view, service)
            if replicas != min(max(results[QUERY], low), high):
                yield f"{replicas} replicas for a load of {results[QUERY]}"
        if service.name == MOBILE and ready and not obstacle(view, service, view.time):
            counts = Counter(task.node_id for task in tasks)
            if max(counts.values()) - min(counts[node.id] for node in ready) > 1:
                yield f"tasks are not rebalanced: {sorted(counts.values())} on {len(ready)} nodes"

    def _may_run_on(self, view: View, service: Service, task: Task, node: Node) -> bool:
        others = _list_wanted(view, service)
        loss = view.losses().get(label_of(view, service, task.slot))
        if (loss and loss.awaits_restore) or node in old_copies(view, task):
            return False
        if service.name == URGENT:  # It preempts any other service that reserves memory.
            return all(other.node_id != node.id for other in others)
        if service.name == DATABASE:
            is_next = all(other.is_running for other in others if other.slot < task.slot)
            is_home = self._volume_nodes.get(task.slot, node.id) == node.id
            return is_home and (is_next or not settings.is_ordered(view.spec(service).labels))
        if service.name in SHARERS:
            return _list_shared_homes(view) in ([], [node.id])
        return fits(view, node, task) and _allows(view, view.spec_of(task), task, node)


def _find_rejoined_node(before: View, view: View, old_id: str, slot: int) -> str | None:
    """Return the new node of a host that has joined again and reported the slot's volume."""
    old = before.node(old_id)
    label = settings.home_label(DATABASE, slot)
    for node in before.nodes().values():
        report = node.description.homes.get(label) if node.description else None
        is_same_host = old and node.id != old_id and node.hostname == old.hostname
        if is_same_host and report and report.is_home and view.node(node.id):
            return node.id
    return None


def _list_wanted(view: View, service: Service | None) -> list[Task]:
    tasks = view.tasks_of(service.id).values() if service else ()
    return sorted((task for task in tasks if task.is_wanted), key=lambda task: task.created_at)


def _list_created(before: View, view: View, service: Service) -> list[Task]:
    return [task for task in view.tasks_of(service.id).values() if before.task(task.id) is None]


def _list_placed(before: View, view: View, service: Service) -> list[Task]:
    placed = (task for task in view.tasks_of(service.id).values() if task.node_id)
    return [task for task in placed if not ((old := before.task(task.id)) and old.node_id)]


def _read_replica_range(view: View, service: Service) -> tuple[int, int]:
    labels = view.spec(service).labels
    return int(labels[settings.MIN]), int(labels[settings.MAX])


def _check_replica_limits(before: View, view: View, service: Service) -> Iterator[str]:
    """Check that neither the autoscaler's target nor the number of slots crosses a limit."""
    low, high = _read_replica_range(view, service)
    if not low <= (target := view.scaled_spec(service).replicas) <= high:
        yield f"the target {target} is outside {low} to {high}"
    old = before.service(service.id)
    if old and _read_replica_range(before, old) == (low, high):
        old_count, new_count = (
            len({task.slot for task in _list_wanted(state, service)}) for state in (before, view)
        )
        if not min(old_count, low) <= new_count <= max(old_count, high):
            yield f"went from {old_count} to {new_count} slots, outside {low} to {high}"


def _check_moves(before: View, view: View, service: Service) -> Iterator[str]:
    """Check that a move improves the balance, stays within the budget, and keeps the old task."""
    for new in _list_created(before, view, service):
        if not (new.choice and new.choice.setting == settings.REBALANCE and new.is_wanted):
            continue
        others = [task for task in _list_wanted(view, service) if task.id != new.id]
        slots = {task.slot: task for task in others}
        if len(others) - len(slots) >= int(view.spec(service).labels[settings.REBALANCE]):
            yield f"task {new.id} moves beyond the budget"
        if (old := slots.get(new.slot)) is None:
            yield f"the old task stopped before task {new.id} ran"
            continue
        gain = _gain(list(slots.values()), old, new) or max(
            _gain(
                [other for other in state.tasks() if other.is_wanted and other.id != new.id],
                old,
                new,
            )
            for state in (before, view)
        )
        if gain <= 0:
            yield f"task {new.id} moves without a gain"


def _gain(tasks: Sequence[Task], old: Task, new: Task) -> int:
    newest = {
        (other.service_id, other.slot): other
        for other in sorted(tasks, key=lambda other: other.created_at)
    }
    counts = Counter(task.node_id for task in newest.values())
    return counts[old.node_id] - counts[new.node_id] - 1


def _list_shared_homes(view: View) -> list[str]:
    label = settings.home_label(SHARERS[0], 1)
    return [node.id for node in view.nodes().values() if label in node.spec.labels]


def _check_shared_home(before: View, view: View, service: Service) -> Iterator[str]:
    """Check that all tasks of the services that share a volume are placed on their one home."""
    found = _list_shared_homes(view)
    if found[1:]:
        yield f"the shared volume has {len(found)} homes"
    for task in _list_placed(before, view, service):
        if task.node_id not in (*found, *_list_shared_homes(before)):
            yield f"task {task.id} was placed away from the shared volume"


def _check_topology(before: View, view: View, service: Service) -> Iterator[str]:
    for task in _list_placed(before, view, service):
        node = view.nodes()[task.node_id]
        spec = view.spec_of(task)
        is_unchanged = all(
            (old := before.node(other.id)) and (old.spec, old.status) == (other.spec, other.status)
            for other in view.nodes().values()
        )
        # The state before the batch would excuse tasks that were placed together.
        states = [view] if is_unchanged and DATABASE not in spec.constraints[0] else [view, before]
        if not any(_allows(state, spec, task, node) for state in states):
            yield f"task {task.id} was placed on {node.hostname}, against {spec.constraints[0]}"


def _allows(view: View, spec: ServiceSpec, task: Task, node: Node) -> bool:
    """Whether the spec's first constraint allows the node, given where the other tasks are."""
    if not spec.constraints:
        return True
    key, operator, *rest = spec.constraints[0].split()
    tasks = [
        peer for peer in _list_wanted(view, view.service(task.service_id)) if peer.slot != task.slot
    ]
    if operator in ("NEAR", "APART"):
        tasks = _list_wanted(view, view.service_named(rest[0]))
    nodes = (
        view.node(peer.node_id)
        for peer in {peer.slot: peer for peer in tasks}.values()
        if peer.takes_room
    )
    counts = Counter(
        value_on(key, peer_node)
        for peer_node in nodes
        if peer_node and not peer_node.is_invalid and may_be_on(spec, peer_node)
    )
    count = counts[value_on(key, node)]
    match operator:
        case "UNIQUE" | "APART":
            return not count
        case "MAX_PER":
            return count < int(rest[0])
        case "GROUP_BY":
            ready = (
                other
                for other in view.nodes().values()
                if other.is_ready and may_be_on(spec, other)
            )
            return all(count <= counts[value_on(key, other)] for other in ready)
        case "CLUSTER":
            return bool(count) or not counts
        case _:
            return bool(count) or operator != "NEAR"
