"""Records the history while entries are applied.

Every manager derives the events from the entries, so the history adds no entry to the Raft log.  A
change is an event if it changes the summary of its object.  No decision depends on the history.

There are two logs of limited size, one for tasks and one for all other objects.  The frequent
events that schedules and the autoscaler cause go into the log of tasks, so that they do not push
users' changes out of the other log.
"""

import hashlib
from collections.abc import Callable
from typing import Any

import msgspec

from swarmd.lib.golang import duration_text
from swarmd.migrations.history import files_routine_with_tasks, has_history, limits_crowding
from swarmd.model.cluster import Cluster
from swarmd.model.history import (
    CertificateSummary,
    ClusterSummary,
    Event,
    NetworkSummary,
    NodeSummary,
    OperationSummary,
    PayloadSummary,
    ServiceSummary,
    Subject,
    Summary,
    TaskSummary,
)
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.node import Node
from swarmd.model.reason import Cause, Reason
from swarmd.model.service import Service
from swarmd.model.spec import ServiceSpec, TaskSpec
from swarmd.model.storage.operation import Action, Operation, Phase
from swarmd.model.task import Task, TaskState
from swarmd.store.entry import (
    Change,
    Delete,
    Entry,
    Kind,
    PatchTask,
    PutCertificate,
    PutOperation,
    reason_of,
)
from swarmd.store.rows import ROW_OF, ROW_OF_PUT
from swarmd.store.tables import Tables
from swarmd.store.view import View

#: A task's error is truncated to this length.
ERROR_CHARS = 500
#: A worker chooses its own name.  Without this limit, a few of its events would evict all others.
_MAX_HOSTNAME_CHARS = 253

_ROUTINE_CAUSES = (Cause.RUN_DUE, Cause.AUTOSCALED)
_SCHEDULED_ACTIONS = (Action.BACKUP, Action.TRIAL, Action.PRUNE)
_STARTING_STATES = frozenset(
    (TaskState.ACCEPTED, TaskState.PREPARING, TaskState.READY, TaskState.STARTING)
)


def start_recording(tables: Tables, entry: Entry) -> bool:
    """Return whether the entry is to be recorded.  The first such entry starts the history."""
    if not has_history(entry.feature_level) or tables.cluster is None:
        return False
    if not tables.object_history.complete_since:
        if not has_history(tables.cluster.feature_level):
            return False
        replace = msgspec.structs.replace
        tables.object_history = replace(tables.object_history, complete_since=entry.time)
        tables.task_history = replace(tables.task_history, complete_since=entry.time)
    # Old specs may hold passwords, so they must expire in a swarm that nobody changes, too.
    tables.object_history = tables.object_history.expired(tables.time)
    tables.task_history = tables.task_history.expired(tables.time)
    return True


def replaced_record(view: View, change: Change) -> Any:
    """Return the record that a change replaces, or None if it is new or its kind has no history."""
    if isinstance(change, PatchTask):
        return view.task(change.id)
    if isinstance(change, Delete):
        return ROW_OF[change.kind].find(view, change.id) if change.kind in SUMMARIES else None
    row = ROW_OF_PUT[type(change)]
    return row.find(view, row.id_of(change.record)) if row.kind in SUMMARIES else None


def record_event(tables: Tables, entry: Entry, change: Change, kind: Kind, old: Any) -> None:
    """Append the event, if any, of a change that was just applied to the record `old`."""
    summarize = SUMMARIES.get(kind)
    if summarize is None:
        _record_on_owner(tables, entry, change, kind)
        return
    reason = reason_of(change)
    is_task = kind is Kind.TASK
    if reason and reason.cause.is_access:
        _record_access(tables, entry, kind, old, reason)
        return
    has_ended = is_task and old is not None and old.is_terminal
    if has_ended and not (reason and reason.cause is Cause.RESTART_FORBIDDEN):
        return  # only bookkeeping follows the end of a task
    if isinstance(change, PatchTask):
        new = tables.task(change.id)
    else:
        new = getattr(change, "record", None)  # a deletion has no record
    before = None if old is None else summarize(tables, old)
    after = None if new is None else summarize(tables, new)
    if before == after:
        return
    number = _next_event_number(tables)
    subject = subject_of(tables, kind, new or old)
    event = Event(number, tables.time, entry.principal, subject, before, after, reason)
    is_routine = reason is not None and reason.cause in _ROUTINE_CAUSES
    if is_task:
        tables.task_history = tables.task_history.appended(event)
    elif is_routine and files_routine_with_tasks(entry.feature_level):
        brief = msgspec.structs.replace(event, before=_abridge(before), after=_abridge(after))
        tables.task_history = tables.task_history.appended(brief)
    elif tables.object_history.is_over_quota(event):
        return
    elif limits_crowding(entry.feature_level) and tables.object_history.is_crowded_by(event):
        tables.task_history = tables.task_history.appended(event)
    else:
        tables.object_history = tables.object_history.appended(event)


def _abridge(summary: Summary | None) -> Summary | None:
    """Keep only a service's run, its scaling, and its stack, which decides who may see the event."""
    if not isinstance(summary, ServiceSummary):
        return summary
    spec = summary.spec
    labels = {key: value for key, value in spec.labels.items() if key == NAMESPACE_LABEL}
    template = TaskSpec(force_update=0)
    bare = ServiceSpec(name=spec.name, labels=labels, task_template=template, mode=spec.mode)
    return ServiceSummary(bare, run=summary.run, scaling=summary.scaling)


def record_time_reset(tables: Tables, entry: Entry, step: int) -> None:
    """Append the event of a reset of cluster time."""
    direction = "back" if step < 0 else "forward"
    rounded_step = abs(round(step, -9))  # rounds the nanoseconds to whole seconds
    change = f"{direction} by {duration_text(rounded_step)}"
    _record_access(tables, entry, Kind.CLUSTER, tables.cluster, Reason(Cause.TIME_RESET, change))


def _record_on_owner(tables: Tables, entry: Entry, change: Change, kind: Kind) -> None:
    """Record a change of a kind without a history as an event of its service or the swarm."""
    if isinstance(change, PutOperation):
        _record_operation(tables, entry, change.record)
    elif isinstance(change, PutCertificate):
        _record_certificate(tables, entry, change)
    elif kind in (Kind.LOGIN, Kind.RECEIVER, Kind.EXPIRY) and (reason := reason_of(change)):
        _record_access(tables, entry, Kind.CLUSTER, tables.cluster, reason)


def _record_access(
    tables: Tables, entry: Entry, kind: Kind, record: Any, given_reason: Reason
) -> None:
    """Append an event that leaves its object unchanged, such as an access to it.

    Access to a task is filed under its service, because restarts soon evict the events of tasks.
    """
    subject = subject_of(tables, kind, record)
    summary = SUMMARIES[kind](tables, record)
    number = _next_event_number(tables)
    reason = Reason(given_reason.cause, given_reason.subject or subject.name)
    if kind is Kind.TASK:
        service_name, _, _slot = subject.name.rpartition(".")
        node_id = subject.node_id
        subject = Subject(
            Kind.SERVICE, record.service_id, service_name, "", node_id, subject.hostname
        )
    event = Event(number, tables.time, entry.principal, subject, summary, summary, reason)
    tables.object_history = tables.object_history.appended(event)


def _record_operation(tables: Tables, entry: Entry, operation: Operation) -> None:
    """Record an operation's request or end as an event of its service, or of the swarm."""
    is_new_request = operation.is_requested and operation.queued_at == entry.time
    if not (operation.has_ended or is_new_request):
        return
    if operation.phase is Phase.DONE and not operation.node_id:
        return  # no node has done it: a renamed service inherits the record of its last backup
    assert tables.cluster is not None
    node = tables.node(operation.node_id)
    service = tables.service_named(operation.service)
    node_id = operation.node_id
    hostname = node.hostname[:_MAX_HOSTNAME_CHARS] if node else ""
    if operation.service:
        service_id = service.id if service else ""
        subject = Subject(Kind.SERVICE, service_id, operation.service, "", node_id, hostname)
    else:
        cluster = tables.cluster
        subject = Subject(Kind.CLUSTER, cluster.id, cluster.spec.name, "", node_id, hostname)
    shows_backup = operation.action is not Action.BACKUP or operation.phase is Phase.DONE
    backup = operation.backup.id if operation.backup and shows_backup else ""
    summary = OperationSummary(operation.title, operation.phase, operation.problem, backup)
    number = _next_event_number(tables)
    reason = Reason(Cause.VOLUME, operation.subject)
    event = Event(number, tables.time, entry.principal, subject, summary, summary, reason)
    is_scheduled = operation.action in _SCHEDULED_ACTIONS and not operation.is_requested
    is_routine = is_scheduled and operation.phase is Phase.DONE
    if is_routine and files_routine_with_tasks(entry.feature_level):
        tables.task_history = tables.task_history.appended(event)
    else:
        tables.object_history = tables.object_history.appended(event)


def _record_certificate(tables: Tables, entry: Entry, change: PutCertificate) -> None:
    """Record a certificate's change as an event of its service, if it has a reason."""
    if change.reason and (service := tables.service(change.service_id)):
        subject = subject_of(tables, Kind.SERVICE, service)
        summary = CertificateSummary(change.record.host)
        number = _next_event_number(tables)
        event = Event(
            number, tables.time, entry.principal, subject, summary, summary, change.reason
        )
        tables.object_history = tables.object_history.appended(event)


def _next_event_number(tables: Tables) -> int:
    return tables.object_history.count + tables.task_history.count + 1


def subject_of(view: View, kind: Kind, record: Any) -> Subject:
    """Return the ids and names by which the events of a record are found."""
    if isinstance(record, Service):
        return Subject(kind, record.id, record.name)
    if isinstance(record, Task):
        stored = view.stored_spec(record.service_id, record.spec_version)
        node = view.node(record.node_id)
        name = record.short_name(stored.spec.name if stored else record.service_id)
        hostname = node.hostname[:_MAX_HOSTNAME_CHARS] if node else ""
        return Subject(kind, record.id, name, record.service_id, record.node_id, hostname)
    if isinstance(record, Node):
        hostname = record.hostname[:_MAX_HOSTNAME_CHARS]
        return Subject(kind, record.id, hostname or record.id, "", record.id, hostname)
    return Subject(kind, record.id, record.spec.name)


def _summarize_task(_view: View, task: Task) -> Summary:
    status = task.status
    state = TaskState.ASSIGNED if status.state in _STARTING_STATES else status.state
    return TaskSummary(state, task.desired_state, status.err[:ERROR_CHARS])


def _summarize_service(view: View, service: Service) -> Summary | None:
    stored = view.stored_spec(service.id, service.spec_version)
    if stored is None:
        return None
    status = service.update_status
    run = service.job.iteration if service.job else None
    if status is None:
        return ServiceSummary(stored.spec, run=run, scaling=service.scaling)
    return ServiceSummary(stored.spec, status.shown_state, status.message, run, service.scaling)


def _summarize_node(_view: View, node: Node) -> Summary:
    status = node.status
    hostname = node.hostname[:_MAX_HOSTNAME_CHARS]
    return NodeSummary(node.spec, hostname, status.state, status.message, status.engine_reachable)


def _summarize_cluster(_view: View, cluster: Cluster) -> Summary:
    worker = _short_hash(cluster.join_secrets.worker)
    manager = _short_hash(cluster.join_secrets.manager)
    root = _short_hash(cluster.signing_root[0])
    users = {
        user.name: (str(user.rights), _short_hash(user.password_hash)) for user in cluster.users
    }
    tokens = {}
    for token in cluster.tokens:
        if token.rights:
            tokens[token.name] = f"the role {token.rights}"
        else:
            tokens[token.name] = f"the rights of user {token.user}"
    return ClusterSummary(
        cluster.spec,
        worker,
        manager,
        root,
        cluster.lock.number,
        cluster.begun_at,
        users,
        dict(cluster.quotas),
        tokens,
    )


def _short_hash(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:8]


#: The kinds that have a history, and how to summarize one of their records.
SUMMARIES: dict[Kind, Callable[[View, Any], Summary | None]] = {
    Kind.CLUSTER: _summarize_cluster,
    Kind.NODE: _summarize_node,
    Kind.NETWORK: lambda _, network: NetworkSummary(network.spec),
    Kind.SECRET: lambda _, secret: PayloadSummary(secret.spec, secret.revision),
    Kind.CONFIG: lambda _, config: PayloadSummary(config.spec, config.revision),
    Kind.SERVICE: _summarize_service,
    Kind.TASK: _summarize_task,
}
