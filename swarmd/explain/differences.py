"""Compares the state before changes, after them, and after convergence.  Pure.

`forecast` computes the converged state.  Objects are compared by name, as users know them.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from operator import attrgetter
from typing import Any

import msgspec

from swarmd.dispatcher.control.slots import Cleanliness, SlotKey, key_of
from swarmd.dispatcher.control.versions import canary_share
from swarmd.dispatcher.scheduler.quota import stack_of, summary
from swarmd.explain import fields
from swarmd.explain.fields import Fields
from swarmd.explain.service import explain
from swarmd.lib.layered import changed_keys
from swarmd.model.ids import ServiceID
from swarmd.model.node import Node
from swarmd.model.payload import Payload
from swarmd.model.service import Service
from swarmd.model.settings import is_sticky
from swarmd.model.storage.homes import volumes_of
from swarmd.model.storage.operation import Action, Phase
from swarmd.model.task import Task, TaskState
from swarmd.store.usage import reservations
from swarmd.store.view import View


class FieldChange(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """A changed key of a spec.  A value is None where the key is absent.

    For an item of a list, the value is the item's own text.  Values may be credentials: see `hiding`.
    """

    field: str
    before: str | None = None
    after: str | None = None


class TaskChange(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """A slot whose task changes."""

    #: The task's short name, such as `web.3`, or the service's name for a global service.
    task: str
    #: The hostname of the task's node before the change, or None if no task runs.
    before: str | None = None
    #: The hostname of the task's node after the change, or None if no task runs.
    after: str | None = None


class Capacity(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """The resources of a node that would remain unreserved."""

    hostname: str
    nano_cpus: int = msgspec.field(name="NanoCPUs")
    memory_bytes: int


class Difference(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """A changed object, or a service whose tasks change."""

    #: service | network | secret | config | node
    kind: str
    name: str
    #: create | update | remove; empty if only its tasks change
    action: str = ""
    fields: tuple[FieldChange, ...] = ()
    tasks: tuple[TaskChange, ...] = ()
    #: The number of tasks that find no node.
    waiting: int = 0
    #: Why those tasks wait.
    reason: str = ""
    #: The commands that would help them.  Empty unless the service itself changes.
    remedy: str = ""
    #: The number of tasks that keep running unchanged, because the update waits for others.
    outdated: int = 0
    #: Whether there is a moment when none of its tasks runs, although some run before and after.
    has_gap: bool = False
    #: Whether the service writes to a volume, in which case start-first is no remedy for a gap.
    has_data: bool = False
    is_sticky: bool = False
    #: volumes of single nodes that a task leaves behind as it moves
    left_volumes: tuple[str, ...] = ()
    #: The free resources of the nodes where its tasks start, fullest first.  Empty if the service
    #: reserves nothing.
    capacity: tuple[Capacity, ...] = ()
    #: what its stack would have booked of its quota; empty without one
    quota: str = ""
    #: the percentage of connections for its canary; None without one
    canary_share: int | None = None
    #: Whether the service ran and stays in the swarm, but none of its tasks would run.  Jobs never
    #: count.
    goes_down: bool = False


def beyond(found: Sequence[Difference], usual: Sequence[Difference]) -> list[Difference]:
    """Return `found` without the task moves in `usual`, which would happen anyway."""
    usual_tasks = {difference.name: difference.tasks for difference in usual}
    remaining = []
    for difference in found:
        tasks = tuple(
            task for task in difference.tasks if task not in usual_tasks.get(difference.name, ())
        )
        if difference.action or tasks == difference.tasks:
            remaining.append(difference)
        elif tasks:
            remaining.append(msgspec.structs.replace(difference, tasks=tasks))
    return remaining


class _Kind(msgspec.Struct, frozen=True, kw_only=True):
    """How objects of a kind are compared."""

    name: str
    #: Returns the current objects by key.  Users see records with the same key as one object.
    records: Callable[[View], Mapping[Any, Any]]
    title: Callable[[Any], str]
    fields: Callable[[Any], Fields]


def _by_name(payloads: Mapping[Any, Payload], view: View) -> Mapping[str, Payload]:
    return {payload.spec.name: view.newest(payload) for payload in payloads.values()}


def _node_fields(node: Node) -> Fields:
    membership = "left" if node.status.has_left else "member"
    return {**fields.of_node(node), ("membership", ""): membership}


#: The kinds other than services, in the order in which services need them.
_KINDS = (
    _Kind(
        name="network",
        records=lambda view: view.networks(),
        title=lambda network: str(network.spec.name),
        fields=fields.of_network,
    ),
    _Kind(
        name="secret",
        records=lambda view: _by_name(view.secrets(), view),
        title=lambda secret: str(secret.spec.name),
        fields=fields.of_payload,
    ),
    _Kind(
        name="config",
        records=lambda view: _by_name(view.configs(), view),
        title=lambda config: str(config.spec.name),
        fields=fields.of_payload,
    ),
    _Kind(
        name="node",
        records=lambda view: view.nodes(),
        title=lambda node: str(node.hostname or node.id),
        fields=_node_fields,
    ),
)


def differences(
    before: View, asked: View, after: View, least: Mapping[ServiceID, int]
) -> Iterator[Difference | None]:
    """Yield each object's difference, or None if unchanged; services' dependencies come first.

    `asked` is the state right after the request, `after` the converged state.  `least` has the
    lowest number of running tasks of each affected service.
    """
    for kind in _KINDS:
        old_records = kind.records(before)
        new_records = kind.records(asked)
        for key in {**old_records, **new_records}:
            old = old_records.get(key)
            new = new_records.get(key)
            if old is not new:
                yield _compare_object(kind, old, new)
    changed_ids = {
        *changed_keys(before.services(), asked.services()),
        *changed_keys(before.services_with_tasks(), after.services_with_tasks()),
    }
    records = (view.service(key) for view in (before, asked) for key in changed_ids)
    ids_by_name = {record.name: record.id for record in records if record}
    for name, service_id in sorted(ids_by_name.items()):
        service = _ServiceComparison(before, asked, after, service_id)
        yield service.difference(name, least.get(service_id, 1))


def _compare_object(kind: _Kind, old: Any, new: Any) -> Difference | None:
    changes = field_changes(
        kind.name, kind.fields(old) if old else None, kind.fields(new) if new else None
    )
    if old and new and not changes:
        return None
    return Difference(
        kind=kind.name,
        name=kind.title(new or old),
        action=_action(old, new),
        fields=changes,
    )


def _action(old: object, new: object) -> str:
    if old and new:
        return "update"
    return "create" if new else "remove"


def field_changes(kind: str, was: Fields | None, is_: Fields | None) -> tuple[FieldChange, ...]:
    """Return the changed keys in order.  For a new object, leave out those with default values."""
    if is_ is None:
        return ()
    if was is None:
        defaults = fields.DEFAULTS.get(kind, {})
        is_ = {key: text for key, text in is_.items() if defaults.get(key) != text}
        was = {}
    return tuple(
        FieldChange(field=key[0], before=fields.get_text(was, key), after=fields.get_text(is_, key))
        for key in sorted({**was, **is_}, key=_sort_key)
        if was.get(key) != is_.get(key)
    )


def _sort_key(key: tuple[str, str]) -> tuple[bool, bool, tuple[str, str]]:
    """Order keys as people write them: the image first, and `deploy.*` last."""
    return key[0] != "image", key[0].startswith("deploy."), key


class _ServiceComparison:
    """Compares one service across the three states."""

    def __init__(self, before: View, asked: View, after: View, service_id: ServiceID) -> None:
        self._before = before
        self._requested = asked
        self._after = after
        self._id = service_id
        self._old_tasks = _wanted_tasks_by_slot(before, service_id)
        self._new_tasks = {
            **_newly_completed(before, after, service_id),
            **_wanted_tasks_by_slot(after, service_id),
        }

    def difference(self, name: str, least: int) -> Difference | None:
        """Return the difference, or None if the service and all its tasks stay as they are."""
        old = self._before.service(self._id)
        new = self._requested.service(self._id)
        changes = self._compare_specs(old, new) or _new_run(old, new)
        is_changed = not (old and new) or bool(changes)
        tasks = self._compare_tasks(name)
        if not is_changed and not tasks:
            return None
        converged = self._after.service(self._id)
        new_spec = self._after.spec(converged) if converged else None
        any_spec = new_spec or (old and self._before.spec(old))
        all_after = self._after.tasks_of(self._id).values()
        waiting = [task for task in all_after if task.is_wanted and _is_pending(task)]
        was_running = any(task.is_running for task in self._old_tasks.values())
        will_run = any(task.is_running for task in self._new_tasks.values())
        return Difference(
            kind="service",
            name=name,
            action=_action(old, new) if is_changed else "",
            fields=changes,
            tasks=tasks,
            waiting=len(waiting),
            reason=waiting[0].status.err if waiting else "",
            # If the tasks wait only as a side effect, the remedy would often undo the requested
            # change.
            remedy=explain(self._after, converged).remedy
            if waiting and converged and is_changed
            else "",
            outdated=self._count_outdated(converged) if converged and changes else 0,
            has_gap=was_running and will_run and not least,
            has_data=new_spec is not None
            and any(volume.keeps_data for volume in volumes_of(new_spec)),
            is_sticky=converged is not None and is_sticky(self._after.bound_spec(converged).labels),
            left_volumes=self._list_left_volumes(tasks),
            capacity=self._capacity(converged, tasks) if converged else (),
            quota=summary(self._after, stack_of(any_spec)) if any_spec else "",
            canary_share=canary_share(self._after, converged) if converged else None,
            goes_down=was_running
            and not will_run
            and new_spec is not None
            and not new_spec.runs_to_completion,
        )

    def _capacity(self, service: Service, tasks: Sequence[TaskChange]) -> tuple[Capacity, ...]:
        reserved = reservations(self._after.spec(service))
        if not (reserved.nano_cpus or reserved.memory_bytes):
            return ()
        target_hostnames = {task.after for task in tasks}
        capacities = []
        for node_id in {task.node_id for task in self._new_tasks.values()}:
            node = self._after.node(node_id)
            used = self._after.usage(node_id)
            if (
                node is not None
                and node.description is not None
                and node.hostname in target_hostnames
            ):
                total = node.description.resources
                cpus = total.nano_cpus - used.nano_cpus
                memory = total.memory_bytes - used.memory_bytes
                capacities.append(
                    Capacity(hostname=node.hostname, nano_cpus=cpus, memory_bytes=memory)
                )
        sort_field = "memory_bytes" if reserved.memory_bytes else "nano_cpus"
        return tuple(sorted(capacities, key=attrgetter(sort_field, "hostname")))

    def _list_left_volumes(self, tasks: Sequence[TaskChange]) -> tuple[str, ...]:
        service = self._before.service(self._id)
        if service is None or not any(
            task.before and task.after and task.before != task.after for task in tasks
        ):
            return ()
        moves = self._after.operations().values()
        if any(
            move.action is Action.MOVE
            and move.phase is Phase.DONE
            and service.name in (move.service, *move.sharers)
            and move != self._before.operations().get(move.id)
            for move in moves
        ):
            return ()
        mounted = volumes_of(self._before.spec(service))
        return tuple(volume.name for volume in mounted if volume.name and volume.is_local)

    def _count_outdated(self, service: Service) -> int:
        cleanliness = Cleanliness(self._after, service)
        return sum(
            not cleanliness.is_clean(task) for task in self._new_tasks.values() if task.is_running
        )

    def _compare_specs(self, old: Service | None, new: Service | None) -> tuple[FieldChange, ...]:
        if new is None or (old is not None and old.spec_version == new.spec_version):
            return ()
        was = fields.of_spec(self._before, self._before.spec(old)) if old else None
        return field_changes(
            "service", was, fields.of_spec(self._requested, self._requested.spec(new))
        )

    def _compare_tasks(self, name: str) -> tuple[TaskChange, ...]:
        old_tasks = self._old_tasks
        new_tasks = self._new_tasks
        numbers = [key for key in {**old_tasks, **new_tasks} if isinstance(key, int)]
        nodes = [key for key in {**old_tasks, **new_tasks} if not isinstance(key, int)]
        keys: list[SlotKey] = [*sorted(numbers), *sorted(nodes, key=self._hostname)]
        changes = (
            TaskChange(
                task=(new_tasks.get(key) or old_tasks[key]).short_name(name)
                if isinstance(key, int)
                else name,
                before=_find_hostname(self._before, old_tasks.get(key)),
                after=_find_hostname(self._after, new_tasks.get(key)),
            )
            for key in keys
            # A task that was pending may have got a node.
            if _get_placement(old_tasks.get(key)) != _get_placement(new_tasks.get(key))
        )
        return tuple(change for change in changes if change.before or change.after)

    def _hostname(self, node_id: str) -> str:
        node = self._after.node(node_id) or self._before.node(node_id)
        return node.hostname if node else ""


def _new_run(old: Service | None, new: Service | None) -> tuple[FieldChange, ...]:
    """The change of a job that is asked to run with the spec that it has."""
    if not (old and old.job and new and new.job) or old.job.iteration == new.job.iteration:
        return ()
    return (FieldChange(field="run", before=str(old.job.iteration), after=str(new.job.iteration)),)


def _wanted_tasks_by_slot(view: View, service_id: ServiceID) -> Mapping[SlotKey, Task]:
    """Return each slot's wanted task: the running one, or else the newest.

    A second task may be waiting to replace the running one.
    """
    tasks = [task for task in view.tasks_of(service_id).values() if task.is_wanted]
    tasks.sort(key=lambda task: (task.is_running, task.created_at))
    return {key_of(task): task for task in tasks}


def _newly_completed(before: View, after: View, service_id: ServiceID) -> Mapping[SlotKey, Task]:
    ended = {task.id for task in before.tasks_of(service_id).values() if task.is_terminal}
    tasks = after.tasks_of(service_id).values()
    return {
        key_of(task): task
        for task in tasks
        if task.state is TaskState.COMPLETE and task.id not in ended
    }


def _is_pending(task: Task) -> bool:
    return task.status.state is TaskState.PENDING


def _get_placement(task: Task | None) -> tuple[str, str] | None:
    """Return the task's id and node, or None while it is pending.

    A global service's task has its node even while it is pending.
    """
    return (task.id, task.node_id) if task and not _is_pending(task) else None


def _find_hostname(view: View, task: Task | None) -> str | None:
    node = view.node(task.node_id) if task and not _is_pending(task) else None
    return (node.hostname or node.id) if node else None
