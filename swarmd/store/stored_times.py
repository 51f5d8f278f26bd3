"""Lists every time that the records hold, and corrects those times for a reset of cluster time.

The corrected records would not fit into one log entry, so each manager corrects its own copy when it
applies the reset.  All managers must get the same result, whatever their version.  The tables below
are therefore part of the log's format: only new fields may be added.  Each table maps a struct to
the names of its fields, separated by spaces.
"""

import functools
import heapq
import typing
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

import msgspec
from msgspec.structs import replace

from swarmd.model.cluster import Cluster
from swarmd.model.deployment.stack import Atomic, Expiry, SavedPlan, StackRevision
from swarmd.model.login import Login
from swarmd.model.meta import Meta
from swarmd.model.node import Node, NodeStatus
from swarmd.model.payload import Config, Secret
from swarmd.model.receiver import Incident, Receiver
from swarmd.model.routing.certificate import Certificate
from swarmd.model.service import AnswerCheck, Following, JobStatus, StoredSpec, Trial, UpdateStatus
from swarmd.model.storage.binding import Binding
from swarmd.model.storage.failover import Failover, LostWrites
from swarmd.model.storage.handover import Handover
from swarmd.model.storage.loss import Loss
from swarmd.model.storage.mirror import MirrorCopy
from swarmd.model.storage.operation import Backup, Operation
from swarmd.model.storage.saves import Save, SavedHome, Undo
from swarmd.model.storage.slot_volumes import LeftCopy, SlotVolumes
from swarmd.model.task import Task, TaskStatus
from swarmd.model.time_reset import TimeReset
from swarmd.model.user import Token
from swarmd.ports import Timestamp
from swarmd.store.history import History
from swarmd.store.rows import ROWS
from swarmd.store.tables import Tables
from swarmd.store.view import View

#: The fields that say when something happened, in cluster time.  A reset keeps their order.
_EVENT_FIELDS: Mapping[type, str] = {
    Meta: "created_at updated_at",
    Cluster: "unmarked_at",
    NodeStatus: "since renewed_at",
    Task: "observed_at running_at created_at restarts tried_since",
    StoredSpec: "proven_at",
    AnswerCheck: "failed_at",
    UpdateStatus: "started_at completed_at resumed_at",
    Trial: "began_at",
    Following: "since pending_since",
    JobStatus: "started_at rescheduled_at",
    Secret: "ahead_since",
    Config: "ahead_since",
    StackRevision: "created_at changed_at",
    Atomic: "failed_at",
    Expiry: "counted_at created_at",
    Handover: "since",
    Save: "since",
    SavedHome: "at",
    Undo: "since",
    Operation: "queued_at since owed_since",
    Failover: "served_until cold_start_at pool_failed_at",
    LostWrites: "copied_at down_at fenced_at",
    MirrorCopy: "at",
    SlotVolumes: "since",
    LeftCopy: "left_at",
    Binding: "removed_at",
    Certificate: "issued_at unused_since",
    Login: "updated_at",
    Token: "created_at used_at",
}
#: The fields that are computed from cluster time, as deadlines are.  They keep their distance from
#: the present.
_DEADLINE_FIELDS: Mapping[type, str] = {
    Cluster: "gossip_keys_since",
    Node: "readmitted_until",
    Task: "not_before",
    Loss: "fenced_at",
    Following: "retry_at",
    Atomic: "deadline",
    SavedPlan: "expires_at",
    Certificate: "retry_at",
    Receiver: "muted_until",
    Incident: "since",
    Token: "expires_at",
}
#: The fields that may come from a host's clock.  Only a time in the future is known to be wrong.
_HOST_CLOCK_FIELDS: Mapping[type, str] = {TaskStatus: "timestamp", Backup: "at twin_at"}


def list_event_times(view: View) -> Iterator[Timestamp]:
    """Yield the time of every past event in the records, in no order."""
    if view.cluster:
        yield view.cluster.restored_at
    for row in ROWS:
        for record in row.each(view):
            yield from _find_event_times(record)


def merge_with_history(view: View, times: Iterable[Timestamp]) -> Iterator[Timestamp]:
    """Merge `times` with the times of the history's events, newest first."""
    logs = map(_list_history_times, (view.object_history, view.task_history))
    return heapq.merge(sorted(times, reverse=True), *logs, reverse=True)


def shift_times(tables: Tables, reset: TimeReset) -> None:
    """Correct the times in all records and the history for a reset; no version changes."""
    for row in ROWS:
        for record in list(row.each(tables)):
            if (shifted := _shift(record, reset)) != record:
                row.write(tables, shifted)
    tables.object_history = tables.object_history.shift_times(reset)
    tables.task_history = tables.task_history.shift_times(reset)
    tables.time = reset.new_time


def _list_history_times(log: History) -> Iterator[Timestamp]:
    for chunk in reversed(log.chunks()):
        yield from (event.time for event in chunk.events())
    yield log.complete_since


def _find_event_times(value: object) -> Iterator[Timestamp]:
    """Yield the event times in a value, recursively."""
    if isinstance(value, int):
        yield value
    elif isinstance(value, msgspec.Struct):
        kind: type = type(value)
        for name in (*_EVENT_FIELDS.get(kind, "").split(), *_list_nested_fields(kind)):
            yield from _find_event_times(getattr(value, name))
    elif isinstance(value, tuple | Mapping):
        items = value.values() if isinstance(value, Mapping) else value
        for item in items:
            yield from _find_event_times(item)


def _shift(value: Any, reset: TimeReset) -> Any:
    """Return the value with all its times corrected for the reset, recursively."""
    if value is None:
        return None
    if isinstance(value, int):
        return reset.shift(value)
    if isinstance(value, tuple):
        return tuple(_shift(item, reset) for item in value)
    if not isinstance(value, msgspec.Struct):
        return {key: _shift(item, reset) for key, item in value.items()}
    kind: type = type(value)
    names = [*_list_time_fields(kind), *_list_nested_fields(kind)]
    for name in _HOST_CLOCK_FIELDS.get(kind, "").split():
        is_known_wrong = reset.step <= 0 and getattr(value, name) > reset.new_time
        if not is_known_wrong:
            names.remove(name)
    if isinstance(value, Token) and value.created_at <= reset.right_until:
        names.remove("expires_at")  # it was computed while the clock was still right
    return replace(value, **{name: _shift(getattr(value, name), reset) for name in names})


@functools.cache
def _list_time_fields(kind: type) -> list[str]:
    return " ".join(
        table.get(kind, "") for table in (_EVENT_FIELDS, _DEADLINE_FIELDS, _HOST_CLOCK_FIELDS)
    ).split()


@functools.cache
def _list_nested_fields(kind: Any) -> list[str]:
    """Return the fields of a struct type that contain other structs with times."""
    return [field.name for field in msgspec.structs.fields(kind) if _holds_times(field.type)]


def _holds_times(annotation: Any) -> bool:
    """Return whether a type contains a struct with time fields, at any depth."""
    if isinstance(annotation, typing.TypeAliasType):
        return _holds_times(annotation.__value__)
    if isinstance(annotation, type) and issubclass(annotation, msgspec.Struct):
        return bool(_list_time_fields(annotation) or _list_nested_fields(annotation))
    return any(map(_holds_times, typing.get_args(annotation)))
