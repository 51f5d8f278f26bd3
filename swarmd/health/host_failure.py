"""Predicts what the failure of one host would stop, for how long, and what would be lost.  Pure.

A `Forecast` runs the leader's logic on a copy of the swarm's state, in which the host is marked
down.  A *slot* is one replica of a service, such as `db.1`, and its *home* is the node that has its
volumes.  A slot is *stranded* if its only home is down.  It *fails over* if its data is then
restored on another node, from a backup or from a *mirror*, a copy on a second node.  A *lease* is
how long a home may run a slot without hearing from the leader.
"""

from collections import Counter
from collections.abc import Generator, Iterator, Sequence
from enum import StrEnum
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from swarmd.dispatcher.control.homes import LEASE_MARGIN, lease_of
from swarmd.dispatcher.local_images import describe_missing_image
from swarmd.dispatcher.scheduler.stateful import homes, slot_of
from swarmd.explain.forecast import HORIZON, Forecast
from swarmd.model.ids import ServiceID
from swarmd.model.node import Node, NodeState
from swarmd.model.service import Service
from swarmd.model.settings import home_label
from swarmd.model.spec import SECOND, ServiceSpec
from swarmd.model.storage.coverage import describe_unsaved_mounts, list_data_mounts
from swarmd.model.storage.homes import Lease, volumes_of
from swarmd.model.task import Task
from swarmd.ports import Timestamp
from swarmd.store.entry import PutNode
from swarmd.store.homes import homes_of, is_bound
from swarmd.store.losses import Slot, keeps_data, list_stranded_slots
from swarmd.store.view import View
from swarmd.volumes.lookups import has_quorum_without, list_voters
from swarmd.volumes.recovery import Method, Recovery, forecast_recovery


class Outcome(StrEnum):
    """What becomes of the tasks that stop.  docs/reference/api.md explains each."""

    MOVES = "moves"
    STARTS_EMPTY = "starts-empty"
    FAILS_OVER = "fails-over"
    WAITS = "waits"
    PENDING = "pending"
    PER_NODE = "per-node"
    ENDS = "ends"
    NO_QUORUM = "no-quorum"
    #: a slot that has data, and no running task
    IDLE = "idle"


class DataLoss(StrEnum):
    """What is lost, unless the host returns."""

    NONE = "none"
    SINCE_BACKUP = "since-backup"
    ALL = "all"


class Fate(NamedTuple):
    """What happens to a slot whose only home is down."""

    outcome: Outcome
    #: The nanoseconds from the node's being marked down until the slot starts, or None if the slot
    #: waits for a person.
    delay: int | None
    loss: DataLoss
    #: the age of its last backup, in nanoseconds
    backup_age: int | None
    #: True if `backup_age` is the age of a mirror's copy.
    is_mirrored: bool = False


def _forecast_slot(view: View, slot: Slot, now: Timestamp) -> Recovery:
    service_name, slot_number = slot
    service = view.service_named(service_name)
    nodes = homes_of(view, home_label(service_name, slot_number))
    if service is None or not nodes:
        return Recovery(Method.NONE)
    return forecast_recovery(view, service, slot_number, nodes[0], now)


def _find_fate(view: View, slot: Slot, recovery: Recovery, now: Timestamp) -> Fate:
    copy = recovery.copy
    age = max(now - copy.at, 0) if copy else None
    is_mirrored = copy is not None and copy.is_mirror
    loss = DataLoss.SINCE_BACKUP if copy else DataLoss.ALL
    loss = loss if keeps_data(view, slot) else DataLoss.NONE
    if recovery.method is Method.FAILOVER:
        return Fate(Outcome.FAILS_OVER, recovery.delay, loss, age, is_mirrored)
    service = view.service_named(slot[0])
    lease = lease_of(view, service) if service else None
    if lease is None or copy:
        return Fate(Outcome.WAITS, None, loss, age, is_mirrored)
    return Fate(Outcome.STARTS_EMPTY, lease.kill_after + LEASE_MARGIN, loss, age)


def _find_failover_lease(view: View, slot: Slot) -> Lease | None:
    """Return the slot's lease, which exists only while a fail-over is possible."""
    record = view.failovers().get(home_label(*slot))
    return record.lease if record else None


class Effect(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """What happens to some tasks of one service."""

    service: str
    #: The slot, such as "db.1", if the failed host is its home.
    slot: str = ""
    #: How many tasks stop.
    tasks: int = 1
    #: How many tasks of the service run now.
    running: int = 0
    outcome: Outcome
    #: The time from the node's being marked down until the tasks start again, or None if they do
    #: not.
    delay_seconds: int | None = None
    #: why they stay pending
    reason: str = ""
    loss: DataLoss = DataLoss.NONE
    backup_age_seconds: int | None = None
    #: For a service that is not sticky, the mounts whose data is on the failed host.
    paths: tuple[str, ...] = ()
    #: Present only if the newest copy of the data is a mirror, and not a backup.
    is_mirrored: bool | msgspec.UnsetType = msgspec.UNSET
    #: Why the tasks may not come back from that copy. Absent if there is no such risk.
    risk: str | msgspec.UnsetType = msgspec.UNSET


class HostFailure(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """The effects of one host's failure."""

    node_id: str = msgspec.field(name="NodeID")
    hostname: str
    #: Whether the host is down already. Nothing is predicted then.
    is_down: bool = False
    loses_quorum: bool = False
    effects: Sequence[Effect] = ()
    warnings: Sequence[str] = ()


def count_voters(view: View) -> tuple[int, int]:
    """Return how many of the voting managers are up, and how many there are."""
    voters = [node for node in view.nodes().values() if node.is_voter]
    return sum(node.status.state is not NodeState.DOWN for node in voters), len(voters)


def mark_down(node: Node, now: Timestamp) -> PutNode:
    """Return the change with which the leader records a node's failure."""
    return PutNode(
        record=replace(node, status=replace(node.status, state=NodeState.DOWN, since=now))
    )


def predict_failure(
    settled: Forecast, node: Node, now: Timestamp
) -> Generator[None, None, HostFailure]:
    """Predict the effects of the node's failure, in a fork of a forecast that has settled.

    Like the forecast, this yields between steps so that the caller can pause.
    """
    result = HostFailure(node_id=node.id, hostname=node.hostname or node.id)
    if node.status.state is NodeState.DOWN:
        return replace(result, is_down=True)
    failure = _Failure(settled, node, now)
    yield from failure.run()
    effects: Counter[Effect] = Counter()
    for service in failure.list_services():
        effects.update(failure.list_effects(service))
        yield
    counted = [replace(effect, tasks=effect.tasks * count) for effect, count in effects.items()]
    return replace(
        result,
        loses_quorum=failure.loses_quorum,
        effects=counted,
        warnings=list(dict.fromkeys(failure.list_warnings(counted))),
    )


class _Failure:
    """The states before and after one node has failed."""

    def __init__(self, settled: Forecast, node: Node, now: Timestamp) -> None:
        self._before = settled.view()
        self._node = node
        self._failed_at = settled.now
        self._recoveries = {
            slot: _forecast_slot(self._before, slot, now)
            for slot in list_stranded_slots(self._before, node)
        }
        self._fates = {
            slot: _find_fate(self._before, slot, recovery, now)
            for slot, recovery in self._recoveries.items()
        }
        self._forecast = settled.fork()
        self._forecast.change(mark_down(node, self._failed_at))
        self._after = self._forecast.view()
        has_voters = bool(list_voters(self._before))
        self.loses_quorum = has_voters and not has_quorum_without(self._before, node)

    def run(self) -> Iterator[None]:
        """Let the leader react, if there is one."""
        if self.loses_quorum:
            return
        yield from self._forecast.run()
        for delay in sorted({fate.delay or 0 for fate in self._fates.values()}):
            if delay >= HORIZON:
                self._forecast.skip_to(self._failed_at + delay)
                yield from self._forecast.run()
        self._after = self._forecast.view()

    def list_services(self) -> list[Service]:
        """Return the services that may be affected, sorted by name.  In a large swarm they are few."""
        view = self._before
        ids: set[ServiceID] = {task.service_id for task in view.tasks_on(self._node.id).values()}
        ids.update(view.services() if self.loses_quorum else self._forecast.least)
        named = (view.service_named(name) for name, _ in self._fates)
        ids.update(service.id for service in named if service)
        return sorted(filter(None, map(view.service, ids)), key=lambda service: service.name)

    def list_effects(self, service: Service) -> Iterator[Effect]:
        """Yield an effect for each task that stops, and each idle slot with data on the node."""
        tasks = self._before.tasks_of(service.id).values()
        running = sorted(
            (task for task in tasks if task.is_wanted and task.is_running),
            key=lambda task: task.slot,
        )
        tasks_after = self._after.tasks_of(service.id).values()
        wanted = sorted(
            (task for task in tasks_after if task.is_wanted),
            key=lambda task: (task.is_running, task.created_at),
        )
        successors = {task.slot_key: task for task in wanted}
        has_lease = self.loses_quorum and lease_of(self._before, service) is not None
        idle_slots = {slot: fate for slot, fate in self._fates.items() if slot[0] == service.name}
        for task in running:
            successor = successors.get(task.slot_key)
            if task.node_id == self._node.id:
                idle_slots.pop(slot_of(self._before, task), None)
                effect = self._predict_local(service, task, successor)
            elif has_lease or (
                self.loses_quorum
                and _find_failover_lease(self._before, slot_of(self._before, task))
            ):
                effect = Effect(service=service.name, outcome=Outcome.NO_QUORUM)
            elif successor and not successor.is_running:  # another task has preempted this task
                effect = self._read_outcome(service, task, successor)
            else:
                continue
            yield replace(effect, running=len(running))
        for slot, fate in idle_slots.items():
            if fate.loss is not DataLoss.NONE:
                effect = _make_effect(
                    service, slot, fate._replace(outcome=Outcome.IDLE, delay=None)
                )
                yield replace(effect, tasks=0, running=len(running))

    def _predict_local(self, service: Service, task: Task, successor: Task | None) -> Effect:
        spec = self._before.bound_spec(service)
        slot = slot_of(self._before, task)
        effect = self._read_outcome(service, task, successor)
        if not is_bound(self._before, service, task.slot):
            paths = _list_local_paths(spec)
            return replace(effect, paths=paths, loss=DataLoss.ALL if paths else DataLoss.NONE)
        if slot not in self._fates:  # another node has its data too
            return effect
        home_effect = _make_effect(service, slot, self._fates[slot])
        if risk := self._recoveries[slot].risk:
            home_effect = replace(home_effect, risk=risk)
        # Even if the data comes back, the slot may stay down: the restart policy may start no task,
        # or no other node may be able to become the slot's home.
        is_homeless = (
            effect.outcome is Outcome.PENDING and successor and not homes(self._after, successor)
        )
        if is_homeless or effect.outcome in (Outcome.NO_QUORUM, Outcome.ENDS):
            return replace(
                home_effect, outcome=effect.outcome, delay_seconds=None, reason=effect.reason
            )
        return home_effect

    def _read_outcome(self, service: Service, task: Task, successor: Task | None) -> Effect:
        """Return what has become of a task's slot in the forecast."""
        name = service.name
        if self.loses_quorum:
            return Effect(service=name, outcome=Outcome.NO_QUORUM)
        if not task.slot and task.node_id == self._node.id:
            return Effect(service=name, outcome=Outcome.PER_NODE)
        if successor is None or successor.id == task.id:  # it is only spared
            return Effect(service=name, outcome=Outcome.ENDS)
        if not successor.is_running:
            return Effect(service=name, outcome=Outcome.PENDING, reason=successor.status.err)
        if reason := describe_missing_image(self._before, service, self._node.id):
            return Effect(service=name, outcome=Outcome.PENDING, reason=reason)
        delay = max(successor.status.timestamp - self._failed_at, 0)
        return Effect(service=name, outcome=Outcome.MOVES, delay_seconds=delay // SECOND)

    def list_warnings(self, effects: Sequence[Effect]) -> Iterator[str]:
        """Yield a warning for each mount that the backups of these slots leave out."""
        for effect in effects:
            service = self._before.service_named(effect.service)
            if service and effect.loss is DataLoss.SINCE_BACKUP:
                is_owner = effect.slot.rpartition(".")[0] == service.name
                yield from describe_unsaved_mounts(self._before.spec(service), is_owner=is_owner)


def _make_effect(service: Service, slot: Slot, fate: Fate) -> Effect:
    return Effect(
        service=service.name,
        slot=f"{slot[0]}.{slot[1]}",
        outcome=fate.outcome,
        delay_seconds=None if fate.delay is None else fate.delay // SECOND,
        loss=fate.loss,
        backup_age_seconds=None if fate.backup_age is None else fate.backup_age // SECOND,
        is_mirrored=fate.is_mirrored or msgspec.UNSET,
    )


def _list_local_paths(spec: ServiceSpec) -> tuple[str, ...]:
    """Return the paths at which a task writes lasting data to its node's disk."""
    if not (mounts := list_data_mounts(spec)):
        return ()
    data_targets = {
        volume.target for volume in volumes_of(spec) if volume.is_local and volume.keeps_data
    }
    return tuple(
        mount.target for mount in mounts if mount.type == "bind" or mount.target in data_targets
    )
