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
#: A minute in which this many different seconds had a commit had a leader to start its run.
_LED_SECONDS = 5


class FleetChecks:
    """Checks every new state and every start of a container."""

    def __init__(self, world: World) -> None:
        self._world = world
        #: minute → its seconds in which a run could have started
        self._led: defaultdict[int, set[int]] = defaultdict(set)
        #: slot → the node that has its volume
        self._volumes: dict[int, str] = {}
        self._data = DataChecks(world, DATABASE, VOLUME)
        self._also_acted = world.on_act
        world.on_act = self._acted
        world.on_newer.append(self._newer)

    def _newer(self, before: View | None, view: View, _touched: object) -> None:
        if before is None:
            return
        for ended in self._data.follow(before, view):
            self._volumes[ended.slot] = ended.node_id
        checks = {
            CRON: self._runs,
            ELASTIC: _limits,
            MOBILE: _moves,
            DATABASE: self._homes,
            PICKY: _topology,
            **dict.fromkeys(SHARERS, _together),
        }
        for name, check in checks.items():
            if service := view.service_named(name):
                for problem in check(before, view, service):
                    self._world.violate(f"{name}: {problem}")
        for service in view.services().values():
            for task in _created(before, view, service):
                if task.preempted_by and (service.name, task.preempted_by) != (FILLER, URGENT):
                    self._world.violate(f"{service.name} was preempted by {task.preempted_by}")

    def _runs(self, before: View, view: View, service: Service) -> Iterator[str]:
        """One run for each due time.  `JobChecks` checks that a run's work is done once."""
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
        self._led[minute].add(view.time // SECOND)
        if latest < minute and len(self._led[minute]) >= _LED_SECONDS:
            yield "a due run did not start"

    def _homes(self, before: View, view: View, service: Service) -> Iterator[str]:
        """A slot leaves its volume only by an operation, or if its node was removed or released.

        If the host has joined again and says that it has the volume, the slot follows it.
        """
        patience = settings.move_after(view.spec(service).labels)
        for slot, node_id in list(self._volumes.items()):
            node = view.node(node_id)
            is_overdue = patience is not None and any(
                record.status.state is NodeState.DOWN
                and record.status.since + patience <= view.time
                for record in filter(None, (node, before.node(node_id)))
            )
            label = settings.home_label(DATABASE, slot)
            is_released = is_overdue or (patience is None and label in view.losses())
            if not node or (is_released and label not in node.spec.labels):
                del self._volumes[slot]
                if again := _joined_again(before, view, node_id, slot):
                    self._volumes[slot] = again
        for task in _wanted(view, service):
            for home in homes(view, task):
                self._volumes.setdefault(task.slot, home.id)
        for task in _placed(before, view, service):
            if self._volumes.setdefault(task.slot, task.node_id) != task.node_id:
                yield f"task {task.id} was placed away from the volume of slot {task.slot}"

    def _acted(self, machine: Machine, what: str, container: Container) -> None:
        """A slot's container mounts the slot's volume, and is the only one that does."""
        self._also_acted(machine, what, container)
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
        """The first problem in the final state; empty if there is none."""
        for service in view.services().values():
            if problem := next(self._unsettled(view, service), ""):
                return f"{service.name}: {problem}"
        return self._data.unsettled(view)

    def _unsettled(self, view: View, service: Service) -> Iterator[str]:
        tasks = _wanted(view, service)
        replicas = view.scaled_spec(service).replicas
        ready = [node for node in view.nodes().values() if node.is_ready]
        for task in tasks:
            may_start = any(self._may_go(view, service, task, node) for node in ready)
            if not task.is_running and (task.state is not TaskState.PENDING or may_start):
                yield f"task {task.id} is {task.state}: {task.status.err}"
        if service.job is None and len(tasks) != replicas:
            yield f"{len(tasks)} tasks for {replicas} replicas"
        if service.name == ELASTIC and QUERY in (results := self._world.prometheus.results):
            low, high = _range(view, service)
            if replicas != min(max(results[QUERY], low), high):
                yield f"{replicas} replicas for a load of {results[QUERY]}"
        if service.name == MOBILE and ready and not obstacle(view, service, view.time):
            counts = Counter(task.node_id for task in tasks)
            if max(counts.values()) - min(counts[node.id] for node in ready) > 1:
                yield f"tasks are not rebalanced: {sorted(counts.values())} on {len(ready)} nodes"

    def _may_go(self, view: View, service: Service, task: Task, node: Node) -> bool:
        others = _wanted(view, service)
        loss = view.losses().get(label_of(view, service, task.slot))
        if (loss and loss.awaits_restore) or node in old_copies(view, task):
            return False
        if service.name == URGENT:  # it preempts whatever else reserves memory
            return all(other.node_id != node.id for other in others)
        if service.name == DATABASE:
            is_next = all(other.is_running for other in others if other.slot < task.slot)
            is_home = self._volumes.get(task.slot, node.id) == node.id
            return is_home and (is_next or not settings.is_ordered(view.spec(service).labels))
        if service.name in SHARERS:
            return _shared_homes(view) in ([], [node.id])
        return fits(view, node, task) and _allows(view, view.spec_of(task), task, node)


def _joined_again(before: View, view: View, old_id: str, slot: int) -> str | None:
    """The node that the old node's host is now, if it has reported the slot's volume."""
    old = before.node(old_id)
    label = settings.home_label(DATABASE, slot)
    for node in before.nodes().values():
        told = node.description.homes.get(label) if node.description else None
        is_same_host = old and node.id != old_id and node.hostname == old.hostname
        if is_same_host and told and told.is_home and view.node(node.id):
            return node.id
    return None


def _wanted(view: View, service: Service | None) -> list[Task]:
    tasks = view.tasks_of(service.id).values() if service else ()
    return sorted((task for task in tasks if task.is_wanted), key=lambda task: task.created_at)


def _created(before: View, view: View, service: Service) -> list[Task]:
    return [task for task in view.tasks_of(service.id).values() if before.task(task.id) is None]


def _placed(before: View, view: View, service: Service) -> list[Task]:
    placed = (task for task in view.tasks_of(service.id).values() if task.node_id)
    return [task for task in placed if not ((old := before.task(task.id)) and old.node_id)]


def _range(view: View, service: Service) -> tuple[int, int]:
    labels = view.spec(service).labels
    return int(labels[settings.MIN]), int(labels[settings.MAX])


def _limits(before: View, view: View, service: Service) -> Iterator[str]:
    """Neither the target nor the number of slots crosses a limit."""
    low, high = _range(view, service)
    if not low <= (target := view.scaled_spec(service).replicas) <= high:
        yield f"the target {target} is outside {low} to {high}"
    old = before.service(service.id)
    if old and _range(before, old) == (low, high):
        had, has = (
            len({task.slot for task in _wanted(state, service)}) for state in (before, view)
        )
        if not min(had, low) <= has <= max(had, high):
            yield f"went from {had} to {has} slots, outside {low} to {high}"


def _moves(before: View, view: View, service: Service) -> Iterator[str]:
    """A move has a gain, stays within the budget, and leaves the old task running."""
    for new in _created(before, view, service):
        if not (new.choice and new.choice.setting == settings.REBALANCE and new.is_wanted):
            continue
        others = [task for task in _wanted(view, service) if task.id != new.id]
        slots = {task.slot: task for task in others}
        if len(others) - len(slots) >= int(view.spec(service).labels[settings.REBALANCE]):
            yield f"task {new.id} moves beyond the budget"
        if (old := slots.get(new.slot)) is None:
            yield f"the old task stopped before task {new.id} ran"
            continue
        gain = _gain(list(slots.values()), old, new) or max(
            _gain([t for t in state.tasks() if t.is_wanted and t.id != new.id], old, new)
            for state in (before, view)
        )
        if gain <= 0:
            yield f"task {new.id} moves without a gain"


def _gain(tasks: Sequence[Task], old: Task, new: Task) -> int:
    newest = {(t.service_id, t.slot): t for t in sorted(tasks, key=lambda t: t.created_at)}
    counts = Counter(task.node_id for task in newest.values())
    return counts[old.node_id] - counts[new.node_id] - 1


def _shared_homes(view: View) -> list[str]:
    label = settings.home_label(SHARERS[0], 1)
    return [node.id for node in view.nodes().values() if label in node.spec.labels]


def _together(before: View, view: View, service: Service) -> Iterator[str]:
    """Each task of the services that share a volume is placed on their one home."""
    found = _shared_homes(view)
    if found[1:]:
        yield f"the shared volume has {len(found)} homes"
    for task in _placed(before, view, service):
        if task.node_id not in (*found, *_shared_homes(before)):
            yield f"task {task.id} was placed away from the shared volume"


def _topology(before: View, view: View, service: Service) -> Iterator[str]:
    for task in _placed(before, view, service):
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
    tasks = [t for t in _wanted(view, view.service(task.service_id)) if t.slot != task.slot]
    if operator in ("NEAR", "APART"):
        tasks = _wanted(view, view.service_named(rest[0]))
    nodes = (view.node(t.node_id) for t in {t.slot: t for t in tasks}.values() if t.takes_room)
    counts = Counter(
        value_on(key, n) for n in nodes if n and not n.is_invalid and may_be_on(spec, n)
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
