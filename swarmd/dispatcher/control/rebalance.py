"""Moves running tasks of a replicated service to nodes that have less than their share.

Evenness is measured in the scheduler's order: the service's tasks in each group of a placement
preference, then its tasks on each node, then all tasks on each node.  A move must improve one
measure without worsening an earlier one.  That lowers a sum of squares, so the moves come to an end.

This pass only starts the new task.  `drain` stops the old one once the new one runs, so a move never
lowers the number of running tasks.

A *slot* is one replica.  A *quiet* slot is in a steady state with a single task.  The service's
roster lists the other slots, such as those that are moving, under `slots` (see the module `slots`).
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice

import msgspec

from swarmd.dispatcher.control.slots import key_of, new_task, roster
from swarmd.dispatcher.control.step import NOTHING, Step, earliest, restart_policy
from swarmd.dispatcher.scheduler.filters import Needs, candidate, first_no, own_counts, pipeline
from swarmd.dispatcher.scheduler.readiness import unmet
from swarmd.dispatcher.scheduler.spread import label
from swarmd.dispatcher.scheduler.topology import domain, groupings, neighbour_names
from swarmd.model.containers.container_options import options_of
from swarmd.model.ids import NodeID
from swarmd.model.node import Node
from swarmd.model.reason import Cause, Reason
from swarmd.model.service import Service
from swarmd.model.settings import (
    BINPACK,
    LEAST_LOAD,
    PREFER,
    REBALANCE,
    STRATEGY,
    is_ordered,
    is_sticky,
    rebalance_moves,
)
from swarmd.model.spec import SECOND, ModeKind, Placement, RestartCondition, ServiceSpec
from swarmd.model.task import Choice, Task
from swarmd.ports import Timestamp
from swarmd.store.entry import PutService, PutTask
from swarmd.store.view import View

#: A node gets tasks automatically once it has been ready for this long.
NODE_DELAY = 30 * SECOND
#: The pause after a failure, and between checks for room that other services have freed.
PAUSE = 300 * SECOND

#: The `Task.choice` of the tasks that this pass creates, by which it recognizes its moves.
_CHOICE = Choice(candidates=1, rank=(0, 0, 0), setting=REBALANCE)

#: A node's value for GROUP_BY and for each placement preference, then its ID.
_Path = tuple[str, ...]


def rebalance(view: View, service: Service, now: Timestamp) -> Step:
    """Start the best move, if the limit on simultaneous moves allows one.

    Committing the move makes the service due again, so the next round can start another.
    """
    max_moves = _max_moves(view, service)
    if not max_moves:
        return NOTHING
    if not obstacle(view, service, now):
        moving_count = len(roster(view, service).slots)
        move = _find_best_move(view, service, now) if moving_count < max_moves else None
        if move is not None:
            moves_left = max_moves - moving_count
            other_deadlines = list(islice(_other_move_deadlines(view, service, now), moves_left))
            if moving_count + len(other_deadlines) >= max_moves:
                return Step(wake_at=min(other_deadlines), is_waiting=True)
            old_task, node = move
            task = new_task(view, service, now, slot=old_task.slot, node_id=node.id)
            task = msgspec.structs.replace(task, choice=_CHOICE)
            reason = Reason(Cause.REBALANCED, node.hostname or node.id)
            return Step(changes=(PutTask(record=task, reason=reason),))
        if moving_count:
            return NOTHING
    if service.is_rebalancing:
        done = msgspec.structs.replace(service, is_rebalancing=False)
        return Step(changes=(PutService(record=done, reason=Reason(Cause.UNUSED)),))
    settled_times = (node.status.since + NODE_DELAY for node in view.nodes().values())
    return Step(wake_at=earliest(now + PAUSE, *(at for at in settled_times if at > now)))


def _max_moves(view: View, service: Service) -> int:
    """Return how many moves may run at once: as the label says, else one if a user has asked."""
    if moves := rebalance_moves(view.spec(service).labels):
        return moves
    return 1 if service.is_rebalancing else 0


def _other_move_deadlines(view: View, service: Service, now: Timestamp) -> Iterator[Timestamp]:
    """Yield when each move of another service stops counting against the budget.

    A move that hangs must not block the other services for ever.
    """
    for other in view.services().values():
        if other.id != service.id and _max_moves(view, other):
            for slot in roster(view, other).slots.values():
                for task in slot.wanted[:-1]:
                    if task.choice == _CHOICE and task.created_at + PAUSE > now:
                        yield task.created_at + PAUSE


def _explain_immovable(spec: ServiceSpec) -> str:
    """Explain why tasks of this spec are never moved, or return "" if they may be."""
    container = spec.task_template.container_spec
    if container:
        for mount in container.mounts:
            if mount.type != "tmpfs" and not (mount.type == "bind" and mount.read_only):
                return f"it may hold data in {mount.target}"
    if is_sticky(spec.labels):
        return "its slots stay on their nodes"
    reasons = {
        "it is not a replicated service": spec.mode.kind is not ModeKind.REPLICATED,
        "it publishes a port in host mode": any(not port.is_ingress for port in spec.ports),
        "it shares another service's namespaces or volumes": options_of(spec).shared,
        "it may hold data on a device": options_of(spec).devices or options_of(spec).privileged,
        "two tasks of an ordered slot must not run at once": is_ordered(spec.labels),
        "it uses bin-packing": spec.labels.get(STRATEGY) == BINPACK,
        "it is placed by load": spec.labels.get(STRATEGY) == LEAST_LOAD,
        "it has weighted preferences for nodes": spec.labels.get(PREFER),
        "it has several GROUP_BY constraints": len(groupings(spec)) > 1,
        "its restart condition is none": restart_policy(spec).condition is RestartCondition.NONE,
    }
    return next((text for text, applies in reasons.items() if applies), "")


def followed_by(view: View) -> dict[str, str]:
    """Map each service that others are placed NEAR or APART from to the reason why it cannot move.

    The keys are lower-case names.
    """
    return {
        name: f"the placement of {other.name} depends on it"
        for other in view.services().values()
        for name in neighbour_names(view.spec(other))
    }


def obstacle(view: View, service: Service, now: Timestamp) -> str:
    """Explain why no move of this service may start now, or return "" if one may."""
    if reason := _explain_immovable(view.spec(service)):
        return reason
    status = service.update_status
    service_roster = roster(view, service)
    if status and (status.state.is_under_way or status.state.is_paused):
        return "its update has not finished"
    if any(
        _failed_early(task) and now - task.observed_at < PAUSE for task in service_roster.history
    ):
        return "one of its new tasks failed in the last five minutes"
    is_quiet_ready = all(task.is_ready for task in service_roster.quiet_tasks())
    if not (is_quiet_ready and all(slot.is_running for slot in service_roster.slots.values())):
        return "some of its tasks are not running"
    return _explain_image_volumes(service_roster.quiet_tasks()) or unmet(view, service, now)


def _explain_image_volumes(tasks: Iterable[Task]) -> str:
    """Explain why volumes of the image forbid a move, or return "" if they do not.

    Only the nodes know whether the image declares a volume, which a move would delete.
    """
    reports = {task.status.container.has_volumes for task in tasks if task.status.container}
    if True in reports:
        return "it may hold data in a VOLUME of its image"
    if None in reports:
        return "it is not known whether its tasks have volumes, until its next update replaces them"
    return ""


def _failed_early(task: Task) -> bool:
    """Return whether the task failed within PAUSE, or got no address or room on a move's target."""
    has_error = task.has_failed or (bool(task.status.err) and not task.status.is_interrupted)
    return has_error and bool(task.node_id) and task.ended_within(PAUSE)


def _find_best_move(view: View, service: Service, now: Timestamp) -> tuple[Task, Node] | None:
    """Return the task to move and its target node, or None if no move improves the spread."""
    tasks_by_node = roster(view, service).quiet
    spread = _Spread(view, service)
    targets = _list_target_nodes(view, service, now)
    if spread.find_best_pair(list(tasks_by_node), targets) is None:
        return None
    if service.name.lower() in followed_by(view):
        return None
    # Only now is it worth reading the other services' tasks on these nodes.
    movable: dict[NodeID, Task] = {}
    for node_id, tasks in tasks_by_node.items():
        others = [task for task in view.tasks_on(node_id).values() if task.is_active]
        spread.totals[node_id] -= sum(_is_moving_away(view, task) for task in others)
        partner_ids = {partner.task_id for task in others for partner in task.partners}
        if unpartnered := [task for task in tasks if task.id not in partner_ids]:
            movable[node_id] = max(unpartnered, key=lambda task: task.slot)
    best = spread.find_best_pair(list(movable), targets)
    if best is None:
        return None
    source_id, target_id = best
    return movable[source_id], view.nodes()[target_id]


def _list_target_nodes(view: View, service: Service, now: Timestamp) -> list[NodeID]:
    spec = view.spec(service)
    task_counts = own_counts(view, service.id)
    filters = pipeline(view, new_task(view, service, now))
    needs = Needs.of(spec)
    return [
        node.id
        for node in view.nodes().values()
        if (service.is_rebalancing or node.status.since + NODE_DELAY <= now)
        and first_no(filters, candidate(view, node, needs, own=task_counts.get(node.id, 0))) is None
    ]


def _is_moving_away(view: View, task: Task) -> bool:
    service = view.service(task.service_id)
    slot = roster(view, service).slots.get(key_of(task)) if service else None
    return slot is not None and task in slot.wanted[1:]


class _Spread:
    """Where a service's tasks will be when the moves in progress have finished."""

    def __init__(self, view: View, service: Service) -> None:
        placement = view.spec(service).task_template.placement or Placement()
        keys = [pref.spread.spread_descriptor for pref in placement.preferences if pref.spread]
        terms = groupings(view.spec(service))
        self._paths: dict[NodeID, _Path] = {}
        for node_id, node in view.nodes().items():
            domains = [domain(term, node) for term in terms]
            labels = [label(key, node) for key in keys]
            self._paths[node_id] = (*domains, *labels, node_id)
        self._depths = range(1, len(terms) + len(keys) + 2)
        service_roster = roster(view, service)
        tasks = (
            *service_roster.quiet_tasks(),
            *(slot.wanted[0] for slot in service_roster.slots.values()),
        )
        paths = (self._paths[task.node_id] for task in tasks if task.node_id in self._paths)
        self._counts = Counter(path[:depth] for path in paths for depth in self._depths)
        #: node → the number of tasks of all services
        self.totals = {node_id: view.usage(node_id).active for node_id in self._paths}

    def find_best_pair(
        self, sources: Sequence[NodeID], targets: Sequence[NodeID]
    ) -> tuple[NodeID, NodeID] | None:
        """Return the source and target with the largest gain, or None if no move has one."""
        emptiest = self._last_of_each_group(sorted(targets, key=self._load, reverse=True))
        fullest = self._last_of_each_group(sorted(sources, key=self._load))
        pairs = ((source, target) for source in fullest for target in emptiest)
        best = max(pairs, key=self._gain, default=None)
        if best is None:
            return None
        # The first measure that the move changes decides whether it is an improvement.
        first_gain = next(filter(None, self._gain(best)), 0)
        return best if first_gain > 0 else None

    def _load(self, node_id: NodeID) -> tuple[int, int, NodeID]:
        return self._counts[self._paths[node_id]], self.totals[node_id], node_id

    def _last_of_each_group(self, node_ids: Sequence[NodeID]) -> list[NodeID]:
        """Return the last listed node of each group.  A group is a path without the node's ID."""
        last_by_group = {self._paths[node_id][:-1]: node_id for node_id in node_ids}
        return list(last_by_group.values())

    def _gain(self, pair: tuple[NodeID, NodeID]) -> list[int]:
        """Return, for each measure, half of what the move takes off its sum of squares."""
        source, target = pair
        gains = []
        for depth in self._depths:
            from_group = self._paths[source][:depth]
            to_group = self._paths[target][:depth]
            difference = self._counts[from_group] - self._counts[to_group]
            gains.append(0 if from_group == to_group else difference - 1)
        return [*gains, self.totals[source] - self.totals[target] - 1]
