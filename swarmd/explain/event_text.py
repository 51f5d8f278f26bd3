"""Turns history events and reasons into the text and fields that the API shows.  Pure."""

from collections.abc import Iterator, Mapping
from typing import Any

import msgspec

from swarmd.dispatcher.scheduler.quota import quota_text
from swarmd.explain import fields
from swarmd.explain.differences import FieldChange, field_changes
from swarmd.explain.hiding import hide_quoted_values, hide_values
from swarmd.lib.golang import duration_text
from swarmd.model.base import docker_name
from swarmd.model.cluster import Quota
from swarmd.model.history import (
    CertificateSummary,
    ClusterSummary,
    Event,
    NetworkSummary,
    NodeSummary,
    OperationSummary,
    PayloadSummary,
    ServiceSummary,
    Summary,
    TaskSummary,
)
from swarmd.model.payload import payload_references
from swarmd.model.reason import Cause, Reason
from swarmd.model.storage.operation import Phase
from swarmd.model.task import NOT_READY, TaskState
from swarmd.store.view import View
from swarmd.wire.times import rfc3339

#: `{0}` is the reason's subject.
REASONS: Mapping[Cause, str] = {
    Cause.MISSING_REPLICA: "the service had too few tasks",
    Cause.SURPLUS_REPLICA: "the service was scaled down",
    Cause.AUTOSCALED: "{0}",
    Cause.NODE_ELIGIBLE: "the service runs on every eligible node",
    Cause.SERVICE_REMOVED: "the service was removed",
    Cause.STOPPED: "a user stopped the service",
    Cause.STARTED: "a user started the service",
    Cause.TASK_ENDED: "task {0:.12} ended",
    Cause.RESTART_FORBIDDEN: "the restart policy allows no further attempt",
    Cause.NODE_DOWN: "node {0} was down",
    Cause.NODE_DRAINED: "node {0} was drained",
    Cause.NODE_REMOVED: "node {0:.12} was removed",
    Cause.CONSTRAINT_UNMET: "node {0} no longer met the constraints",
    Cause.OVERCOMMITTED: "node {0} no longer had the reserved resources",
    Cause.GRANT_WITHDRAWN: "node {0} no longer allowed its host access",
    Cause.PARTNER_ENDED: "the task of {0} whose namespaces or volumes it used had ended",
    Cause.PREEMPTED: "service {0} had a higher priority and needed the room",
    Cause.REBALANCED: "node {0} had less than its share of tasks",
    Cause.NODE_RETURNED: "node {0} returned with the task that it was to replace",
    Cause.MOVE_FAILED: "the move failed, and the old task still ran",
    Cause.WAIT_OVER: "the wait for the restart delay or the previous task was over",
    Cause.NEVER_ASSIGNED: "it was stopped before it had a node",
    Cause.SPEC_CHANGED: "the service's spec changed",
    Cause.ROLLBACK: "the service was rolled back",
    Cause.UPDATE_FAILED: "too many new tasks failed",
    Cause.UPDATE_STALLED: "the progress deadline passed",
    Cause.PULL_ENDED: "the pre-pull ended",
    Cause.PULL_FAILED: "a node could not pull the new image",
    Cause.UPDATE_DONE: "all tasks were replaced",
    Cause.DEPENDENCY_FAILED: "a service that it needs had failed",
    Cause.NO_ROOM_BESIDE: "its replacement had no room while it ran",
    Cause.CANARY: "the new version runs as a canary first",
    Cause.NO_CANARY: "no earlier version had worked, which a canary could run beside",
    Cause.ONE_WRITER: "a canary would have written to the data beside its task",
    Cause.CANARY_ENDED: "it was a canary, and {0}",
    Cause.VERSION_PROVEN: "its tasks worked",
    Cause.NEW_REVISION: "a secret or config got new data",
    Cause.RUN_DUE: "the job's scheduled time came",
    Cause.WORK_LEFT: "the job needed more completions",
    Cause.WORK_OBSOLETE: "the job's current run did not need it",
    Cause.TIME_LIMIT: "the job's time limit passed",
    Cause.ALLOCATION: "addresses were allocated",
    Cause.NO_ADDRESS: "a network had no free address",
    Cause.BEST_NODE: "that was the best eligible node",
    Cause.PARTNER_NODE: "it shares namespaces or volumes of {0} there",
    Cause.DEPENDENCY_UNMET: "a service that it needs was not ready",
    Cause.SLOT_WAITS: "its data, its home node, its previous task or a lower replica was not ready",
    Cause.HOME_BOUND: "{0} keeps its data there",
    Cause.HOME_FOUND: "the nodes remember where {0} ran last, and the records did not",
    Cause.HOME_DOUBTED: "the swarm was restored, and its data may have moved since the backup",
    Cause.DATA_FOLLOWED: "{0} follows its volumes to the node with their current copy",
    Cause.STAMP_DIFFERS: "its node does not have the copy of a volume that it was to start on",
    Cause.HOME_KEPT: "a replica that it remembers has a newer home",
    Cause.HOME_LOST: "it was down for longer than the swarmd.move-after of {0}",
    Cause.NO_NODE: "every node refused it",
    Cause.QUOTA: "the quota of its stack had no room",
    Cause.OPERATION: "the {0} needed it",
    Cause.UNUSED: "nothing used it any more",
    Cause.TERMINAL: "a user opened a terminal in {0}",
    Cause.EXEC: "a client ran a command in {0}",
    Cause.BACKUP: "a client took a backup on {0}",
    Cause.REVEAL: "a client read the secret {0}",
    Cause.VOLUME: "an operation worked on the data of {0}",
    Cause.REFUSAL: "a request was refused: {0}",
    Cause.TIME_RESET: "a client set the swarm's time {0}",
    Cause.READMISSION: "a client let {0} renew an expired certificate",
    Cause.CERTIFICATE: "{0}",
    Cause.LOGIN: "{0}",
    Cause.IMAGE: "{0}",
    Cause.RECEIVER: "{0}",
    Cause.EXPIRY: "{0}",
}
#: The texts of events that change nothing, with the object's name and its node's.
_ACCESS_TEXTS = {
    Cause.TERMINAL: "terminal opened in {0} on {1}",
    Cause.EXEC: "command run in {0} on {1}",
    Cause.BACKUP: "backup taken",
    Cause.REVEAL: "secret {0} revealed",
    Cause.REFUSAL: "refused: {0}",
    Cause.TIME_RESET: "time set {0}",
    Cause.READMISSION: "readmitted",
    Cause.CERTIFICATE: "{0}",
    Cause.LOGIN: "{0}",
    Cause.IMAGE: "{0}",
    Cause.RECEIVER: "{0}",
    Cause.EXPIRY: "{0}",
}


class ShownReason(msgspec.Struct, frozen=True, rename="pascal"):
    """A reason, for programs and as a clause."""

    cause: Cause
    subject: str
    text: str


class ShownEvent(msgspec.Struct, frozen=True, kw_only=True, rename=docker_name):
    """An event as the API returns it (docs/reference/api.md)."""

    number: int
    time: str
    principal: str
    kind: str
    id: str
    name: str
    service_id: str
    node_id: str
    hostname: str
    #: create | update | remove | terminal | exec | backup | volume | refusal | certificate | login
    action: str
    text: str
    fields: tuple[FieldChange, ...]
    reason: ShownReason | None


def reason_text(reason: Reason, removed_hostname: str = "") -> str:
    """The reason as a clause that can follow "because".  A removal records only the node's id."""
    if reason.cause is Cause.NODE_REMOVED and removed_hostname:
        return f"node {removed_hostname} was removed"
    return REASONS[reason.cause].format(reason.subject)


def shown(
    view: View,
    event: Event,
    hostnames: Mapping[str, str] | None = None,
    *,
    with_values: bool = False,
) -> ShownEvent:
    """Describe an event.  The view supplies the names of networks and new nodes.

    `hostnames` has those of removed nodes, by id.  Free text is hidden unless `with_values` is set.
    """
    hostnames = hostnames or {}
    if not event.subject.hostname and (hostname := hostnames.get(event.subject.node_id)):
        named_subject = msgspec.structs.replace(event.subject, hostname=hostname)
        event = msgspec.structs.replace(event, subject=named_subject)
    subject = event.subject
    before = event.before
    after = event.after
    reason = event.reason
    if subject.name == subject.node_id and (node := view.node(subject.id)) and node.hostname:
        # A node reports its hostname only after it has joined.
        subject = msgspec.structs.replace(subject, name=node.hostname, hostname=node.hostname)
    changes: tuple[FieldChange, ...] = ()
    if after and getattr(before, "spec", None) != getattr(after, "spec", None):
        old_fields = fields_of(view, before) if before else None
        changes = field_changes(subject.kind, old_fields, fields_of(view, after))
    description = event_text(event)
    if not with_values:
        if error := _get_error(after):
            hidden = hide_quoted_values(view, subject.service_id or subject.id, error)
            description = description.replace(error, hidden)
        changes = hide_values(subject.kind, changes)
    if after is None:
        action = "remove"
    elif before:
        action = "update"
    else:
        action = "create"
    if reason and event.is_access:
        action = reason.cause.value
        reason = None
    shown_reason = None
    if reason:
        text = reason_text(reason, hostnames.get(reason.subject, ""))
        shown_reason = ShownReason(reason.cause, reason.subject, text)
    return ShownEvent(
        number=event.number,
        time=rfc3339(event.time),
        principal=event.principal,
        **msgspec.structs.asdict(subject),
        action=action,
        text=description,
        fields=changes,
        reason=shown_reason,
    )


def _get_error(summary: Summary | None) -> str:
    """Return the part of a summary that may quote a program or the engine."""
    match summary:
        case TaskSummary(error=error) | OperationSummary(problem=error):
            return error
        case ServiceSummary(update_message=message):
            return message
        case _:
            return ""


def fields_of(view: View, summary: Summary) -> fields.Fields:
    """What a user sets of an object, as Compose keys."""
    match summary:
        case ServiceSummary(spec=spec):
            # The view may no longer have these revisions, but their ids still tell them apart.
            payloads = payload_references(spec.task_template.container_spec)
            ids = {(f"{payload.kind}s.{payload.name}.id", ""): payload.id for payload in payloads}
            return {**fields.of_spec(view, spec), **ids}
        case NodeSummary():
            return fields.of_node(summary)
        case NetworkSummary():
            return fields.of_network(summary)
        case PayloadSummary():
            return fields.of_payload(summary)
        case ClusterSummary():
            return dict(_flatten_settings("", summary.spec))
        case TaskSummary() | OperationSummary() | CertificateSummary():
            return {}


def _flatten_settings(key: str, value: Any) -> Iterator[tuple[tuple[str, str], str]]:
    """Flatten the cluster's spec, without the options of log drivers and CAs: they may be secret."""
    if isinstance(value, msgspec.Struct):
        value = msgspec.structs.asdict(value)
    if isinstance(value, tuple):
        value = dict(enumerate(value))
    if isinstance(value, Mapping):
        for name, part in value.items():
            if name not in ("options", "ca_cert"):
                yield from _flatten_settings(f"{key}.{name}".removeprefix("."), part)
    elif key.endswith(("_period", "_expiry")) and isinstance(value, int):
        yield (key, ""), duration_text(value)
    elif value is not None:
        yield (key, ""), str(value).lower() if isinstance(value, bool) else str(value)


def event_text(event: Event) -> str:
    """What happened, without the object's name, the changed fields and the reason."""
    if isinstance(event.after, OperationSummary):
        return _describe_operation(event.after, event.subject.hostname)
    if event.reason and event.is_access:
        return _ACCESS_TEXTS[event.reason.cause].format(
            event.reason.subject, event.subject.hostname
        )
    match event.before, event.after:
        case PayloadSummary(revision=revision), None:
            parts = iter([f"revision {revision} removed"])
        case _, None:
            return "removed"
        case (TaskSummary() | None) as task, TaskSummary() as after:
            parts = _describe_task(task, after, event.subject.hostname or event.subject.node_id)
        case None, new:
            return "joined" if isinstance(new, NodeSummary) else "created"
        case ServiceSummary() as service, ServiceSummary() as new_service:
            parts = _describe_service(service, new_service)
        case NodeSummary() as node, NodeSummary() as new_node:
            parts = _describe_node(node, new_node)
        case ClusterSummary() as cluster, ClusterSummary() as new_cluster:
            parts = _describe_cluster(cluster, new_cluster)
        case _:
            return "updated"
    return ", ".join(parts) or "updated"


def _describe_operation(operation: OperationSummary, node: str) -> str:
    if operation.phase is Phase.FAILED:
        return f"{operation.title} failed: {operation.problem}"
    outcome = f"done on {node}" if operation.phase is Phase.DONE else "requested"
    return f"{operation.title} {outcome}" + (
        f" (backup {operation.backup[:8]})" if operation.backup else ""
    )


def _describe_task(before: TaskSummary | None, after: TaskSummary, node: str) -> Iterator[str]:
    error = f": {after.error}" if after.error else ""
    where = f" on {node}" if node else ""
    if before is None:
        yield "created"
    elif before.state.is_terminal:
        yield "not restarted"
    elif before.desired_state is not after.desired_state:
        is_stop = after.desired_state.rank >= TaskState.SHUTDOWN.rank
        yield f"asked to {'stop' if is_stop else 'start'}{where}"
    if before is None or before.state is not after.state:
        if after.state is TaskState.ASSIGNED:
            yield f"assigned to {node}"
        else:
            yield f"{'started' if after.state is TaskState.RUNNING else after.state}{where}{error}"
    elif before.error.startswith(NOT_READY) and not after.error:
        yield f"ready{where}"
    elif before.desired_state is after.desired_state:
        yield f"still {after.state}{where}{error}"


def _describe_service(before: ServiceSummary, after: ServiceSummary) -> Iterator[str]:
    has_new_message = before.update_message != after.update_message
    if after.update and (
        before.update is not after.update or before.spec != after.spec or has_new_message
    ):
        yield after.update_message or after.update
    if before.run != after.run:
        yield f"run {after.run} began"
    old = before.scaling
    new = after.scaling
    if new and (old is None or old.replicas != new.replicas):
        yield f"autoscaled to {new.replicas}"
    if new and new.problem != (old.problem if old else ""):
        yield f"a metric is missing: {new.problem}" if new.problem else "its metrics are back"
    if new and new.bound and new.bound != (old.bound if old else ""):
        yield f"cannot grow: {new.bound}"


def _describe_node(before: NodeSummary, after: NodeSummary) -> Iterator[str]:
    if (before.state, before.message) != (after.state, after.message):
        yield f"{after.state}: {after.message}" if after.message else after.state
    if before.engine_reachable != after.engine_reachable:
        yield "its engine answers again" if after.engine_reachable else "its engine does not answer"
    if before.hostname not in ("", after.hostname):
        yield f"renamed from {before.hostname}"


def _describe_cluster(before: ClusterSummary, after: ClusterSummary) -> Iterator[str]:
    if before.worker_token_hash != after.worker_token_hash:
        yield "worker join token rotated"
    if before.manager_token_hash != after.manager_token_hash:
        yield "manager join token rotated"
    if before.root_hash != after.root_hash:
        yield "root CA rotated"
    if before.lock_number != after.lock_number:
        yield "unlock key changed"
    if before.begun_at != after.begun_at:
        yield "recovered or restored"
    yield from _describe_quotas(before.quotas, after.quotas)
    yield from _describe_accounts(before, after)


def _describe_accounts(before: ClusterSummary, after: ClusterSummary) -> Iterator[str]:
    yield from (f"user {name} removed" for name in before.users if name not in after.users)
    for name, (role, password_mark) in after.users.items():
        old_role, old_password_mark = before.users.get(name, ("", password_mark))
        if role != old_role:
            yield f"user {name} {'given' if old_role else 'created with'} the role {role}"
        if password_mark != old_password_mark:
            yield f"password of user {name} changed"
    yield from (f"token {name} revoked" for name in before.tokens if name not in after.tokens)
    for name, rights in after.tokens.items():
        if rights != before.tokens.get(name):
            yield f"token {name} {'given' if name in before.tokens else 'created with'} {rights}"


def _describe_quotas(before: Mapping[str, Quota], after: Mapping[str, Quota]) -> Iterator[str]:
    yield from (f"quota of stack {stack} removed" for stack in before if stack not in after)
    for stack, quota in after.items():
        if quota != before.get(stack):
            yield f"quota of stack {stack} set to {quota_text(quota)}"
