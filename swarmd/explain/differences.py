"""Compares the state before changes, after them, and after convergence.  Pure.

`forecast` makes the last of the three.  Objects are compared by their names, as people know them.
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
from swarmd.model.ids import ServiceID
from swarmd.model.node import Node
from swarmd.model.payload import Payload
from swarmd.model.service import Service
from swarmd.model.settings import is_sticky
from swarmd.model.storage.homes import volumes_of
from swarmd.model.task import Task, TaskState
from swarmd.store.usage import reservations
from swarmd.store.view import View


class FieldChange(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """One key of a spec; None where it is not there.  An item of a list is its own text."""

    field: str
    before: str | None = None
    after: str | None = None


class TaskChange(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """A slot whose task changes."""

    #: `web.3`; of a global service the service's name
    task: str
    #: hostnames; None where no task runs
    before: str | None = None
    after: str | None = None


class Capacity(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """The resources of a node that would remain unreserved."""

    hostname: str
    nano_cpus: int = msgspec.field(name="NanoCPUs")
    memory_bytes: int


class Difference(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """One object that is changed, or a service whose tasks are."""

    #: service | network | secret | config | node
    kind: str
    name: str
    #: create | update | remove; empty if only its tasks change
    action: str = ""
    fields: tuple[FieldChange, ...] = ()
    tasks: tuple[TaskChange, ...] = ()
    #: tasks for which there is no node, why, and, if the service itself changes, the commands that help
    waiting: int = 0
    reason: str = ""
    remedy: str = ""
    #: tasks that run on as they are, because the update waits for others
    outdated: int = 0
    #: for a moment none of its tasks runs, though some did and some will
    has_gap: bool = False
    #: it writes to a volume, so start-first is no remedy for a gap
    has_data: bool = False
    is_sticky: bool = False
    #: volumes of single nodes that a task leaves behind as it moves
    left_volumes: tuple[str, ...] = ()
    #: of the nodes where its tasks start, fullest first; empty if it reserves nothing
    capacity: tuple[Capacity, ...] = ()
    #: what its stack would have booked of its quota; empty without one
    quota: str = ""
    #: the percentage of connections for its canary; None without one
    canary_share: int | None = None
    #: it is a server that ran and stays in the swarm, but none of its tasks would run
    goes_down: bool = False


def beyond(found: Sequence[Difference], usual: Sequence[Difference]) -> list[Difference]:
    """`found` without the task moves in `usual`, which would happen anyway, as in an update."""
    known = {difference.name: difference.tasks for difference in usual}
    left = []
    for difference in found:
        tasks = tuple(
            task for task in difference.tasks if task not in known.get(difference.name, ())
        )
        if difference.action or tasks == difference.tasks:
            left.append(difference)
        elif tasks:
            left.append(msgspec.structs.replace(difference, tasks=tasks))
    return left


class _Kind(msgspec.Struct, frozen=True, kw_only=True):
    """How objects of a kind are compared."""

    name: str
    #: key → current object; users see records with the same key as one object
    records: Callable[[View], Mapping[Any, Any]]
    title: Callable[[Any], str]
    fields: Callable[[Any], Fields]


def _by_name(payloads: Mapping[Any, Payload], view: View) -> Mapping[str, Payload]:
    return {payload.spec.name: view.newest(payload) for payload in payloads.values()}


def _node_fields(node: Node) -> Fields:
    membership = "left" if node.status.has_left else "member"
    return {**fields.of_node(node), ("membership", ""): membership}


#: In the order in which services need them.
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
        former = kind.records(before)
        other = kind.records(asked)
        for key in {**former, **other}:
            old = former.get(key)
            new = other.get(key)
            if old is not new:
                yield _of_object(kind, old, new)
    names = {found.name: found.id for view in (before, asked) for found in view.services().values()}
    for name in sorted(names):
        identity = names[name]
        is_same = before.service(identity) is asked.service(identity)
        if is_same and before.tasks_of(identity) is after.tasks_of(identity):
            yield None
        else:
            service = _Service(before, asked, after, identity)
            yield service.difference(name, least.get(identity, 1))


def _of_object(kind: _Kind, old: Any, new: Any) -> Difference | None:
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
    """Keys in order; of an object that is made, what is not so by default."""
    if is_ is None:
        return ()
    if was is None:
        defaults = fields.DEFAULTS.get(kind, {})
        is_ = {key: text for key, text in is_.items() if defaults.get(key) != text}
        was = {}
    return tuple(
        FieldChange(field=key[0], before=fields.shown(was, key), after=fields.shown(is_, key))
        for key in sorted({**was, **is_}, key=_order)
        if was.get(key) != is_.get(key)
    )


def _order(key: tuple[str, str]) -> tuple[bool, bool, tuple[str, str]]:
    """As people write them: what runs first, how it is deployed last."""
    return key[0] != "image", key[0].startswith("deploy."), key


class _Service:
    """One service in the three states; lives for one call."""

    def __init__(self, before: View, asked: View, after: View, identity: ServiceID) -> None:
        self._before = before
        self._asked = asked
        self._after = after
        self._id = identity
        self._was = _wanted(before, identity)
        self._is = {**_newly_completed(before, after, identity), **_wanted(after, identity)}

    def difference(self, name: str, least: int) -> Difference | None:
        """None if it stays as it is, with all its tasks."""
        old = self._before.service(self._id)
        new = self._asked.service(self._id)
        changes = self._changes(old, new) or _new_run(old, new)
        is_changed = not (old and new) or bool(changes)
        tasks = self._tasks(name)
        if not is_changed and not tasks:
            return None
        found = self._after.service(self._id)
        spec = self._after.spec(found) if found else None
        named = spec or (old and self._before.spec(old))
        all_after = self._after.tasks_of(self._id).values()
        waiting = [task for task in all_after if task.is_wanted and _waits(task)]
        has_run = any(task.is_running for task in self._was.values())
        runs = any(task.is_running for task in self._is.values())
        return Difference(
            kind="service",
            name=name,
            action=_action(old, new) if is_changed else "",
            fields=changes,
            tasks=tasks,
            waiting=len(waiting),
            reason=waiting[0].status.err if waiting else "",
            # Of a mere consequence it would often undo what is asked for.
            remedy=explain(self._after, found).remedy if waiting and found and is_changed else "",
            outdated=self._outdated(found) if found and changes else 0,
            has_gap=has_run and runs and not least,
            has_data=spec is not None and any(volume.keeps_data for volume in volumes_of(spec)),
            is_sticky=spec is not None and is_sticky(spec.labels),
            left_volumes=self._left_volumes(tasks),
            capacity=self._capacity(found, tasks) if found else (),
            quota=summary(self._after, stack_of(named)) if named else "",
            canary_share=canary_share(self._after, found) if found else None,
            goes_down=has_run and not runs and spec is not None and not spec.runs_to_completion,
        )

    def _capacity(self, service: Service, tasks: Sequence[TaskChange]) -> tuple[Capacity, ...]:
        reserved = reservations(self._after.spec(service))
        if not (reserved.nano_cpus or reserved.memory_bytes):
            return ()
        chosen = {task.after for task in tasks}
        found = []
        for node_id in {task.node_id for task in self._is.values()}:
            node = self._after.node(node_id)
            used = self._after.usage(node_id)
            if node is not None and node.description is not None and node.hostname in chosen:
                has = node.description.resources
                cpus = has.nano_cpus - used.nano_cpus
                memory = has.memory_bytes - used.memory_bytes
                found.append(Capacity(hostname=node.hostname, nano_cpus=cpus, memory_bytes=memory))
        scarce = "memory_bytes" if reserved.memory_bytes else "nano_cpus"
        return tuple(sorted(found, key=attrgetter(scarce, "hostname")))

    def _left_volumes(self, tasks: Sequence[TaskChange]) -> tuple[str, ...]:
        service = self._before.service(self._id)
        if service is None or not any(t.before and t.after and t.before != t.after for t in tasks):
            return ()
        mounted = volumes_of(self._before.spec(service))
        return tuple(volume.name for volume in mounted if volume.name and volume.is_local)

    def _outdated(self, service: Service) -> int:
        clean = Cleanliness(self._after, service)
        return sum(not clean.is_clean(task) for task in self._is.values() if task.is_running)

    def _changes(self, old: Service | None, new: Service | None) -> tuple[FieldChange, ...]:
        if new is None or (old is not None and old.spec_version == new.spec_version):
            return ()
        was = fields.of_spec(self._before, self._before.spec(old)) if old else None
        return field_changes("service", was, fields.of_spec(self._asked, self._asked.spec(new)))

    def _tasks(self, name: str) -> tuple[TaskChange, ...]:
        was = self._was
        is_ = self._is
        numbers = [key for key in {**was, **is_} if isinstance(key, int)]
        nodes = [key for key in {**was, **is_} if not isinstance(key, int)]
        keys: list[SlotKey] = [*sorted(numbers), *sorted(nodes, key=self._hostname)]
        changes = (
            TaskChange(
                task=(is_.get(key) or was[key]).short_name(name) if isinstance(key, int) else name,
                before=_place(self._before, was.get(key)),
                after=_place(self._after, is_.get(key)),
            )
            for key in keys
            # One that waited may have got a node.
            if _identity(was.get(key)) != _identity(is_.get(key))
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


def _wanted(view: View, identity: ServiceID) -> Mapping[SlotKey, Task]:
    """Of each slot the wanted task that runs, or else the newest: another may wait to follow it."""
    tasks = [task for task in view.tasks_of(identity).values() if task.is_wanted]
    tasks.sort(key=lambda task: (task.is_running, task.created_at))
    return {key_of(task): task for task in tasks}


def _newly_completed(before: View, after: View, identity: ServiceID) -> Mapping[SlotKey, Task]:
    ended = {task.id for task in before.tasks_of(identity).values() if task.is_terminal}
    tasks = after.tasks_of(identity).values()
    return {key_of(t): t for t in tasks if t.state is TaskState.COMPLETE and t.id not in ended}


def _waits(task: Task) -> bool:
    return task.status.state is TaskState.PENDING


def _identity(task: Task | None) -> tuple[str, str] | None:
    """None while it waits, although a global service's task has its node by then."""
    return (task.id, task.node_id) if task and not _waits(task) else None


def _place(view: View, task: Task | None) -> str | None:
    node = view.node(task.node_id) if task and not _waits(task) else None
    return node.hostname or node.id if node else None
