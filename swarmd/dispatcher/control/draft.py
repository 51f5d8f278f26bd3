"""Collects the changes of one round of the control loop, so that they form one write.

The round's *passes*, the functions that decide changes, run one after the other on a temporary copy
of the store.  So each pass sees the changes of the earlier ones.

The draft tracks which objects the passes touched, and `changes` returns the net change of each.  A
task that is created, given addresses and placed in one round is one record in the log.  That record
keeps the reason of the first decision, from which the others followed.
"""

from collections.abc import Iterable, Iterator

import msgspec

from swarmd.model.ids import PROPOSED, TaskID
from swarmd.model.reason import Cause, Reason
from swarmd.model.task import TaskState, TaskStatus
from swarmd.ports import Timestamp
from swarmd.store.apply import change_one
from swarmd.store.entry import Change, Delete, Kind, PatchTask, PutTask, reason_of
from swarmd.store.rows import ROW_OF_PUT, ROWS
from swarmd.store.tables import Tables
from swarmd.store.view import View


class Draft:
    """The changes of a round so far.  `after` is the store as they would leave it."""

    def __init__(self, state: View, now: Timestamp) -> None:
        self.after: Tables = Tables.of(state)
        self._now = now
        #: the ids of the objects whose whole record goes into the log, by kind
        self._written: dict[Kind, dict[str, None]] = {row.kind: {} for row in ROWS}
        #: the patched desired states of tasks
        self._desired: dict[TaskID, TaskState] = {}
        #: the patched statuses of tasks
        self._status: dict[TaskID, TaskStatus] = {}
        self._deletes: dict[Delete, None] = {}
        self._created: set[TaskID] = set()
        self._reasons: dict[tuple[Kind, str], Reason | None] = {}

    def add(self, changes: Iterable[Change]) -> int:
        """Apply the changes of a pass to the fork, and return their number."""
        count = 0
        for change in changes:
            self._record(change)
            change_one(self.after, PROPOSED, self._now, change)
            count += 1
        return count

    @property
    def deletes(self) -> tuple[Delete, ...]:
        """The deletions so far."""
        return tuple(self._deletes)

    def _record(self, change: Change) -> None:
        match change:
            case PatchTask(id=task_id, desired_state=desired, status=status):
                self._record_reason(Kind.TASK, task_id, change)
                if desired is not None:
                    self._desired[task_id] = desired
                if status is not None:
                    self._status[task_id] = status
            case Delete():
                self._deletes[change] = None
            case _:
                row = ROW_OF_PUT[type(change)]
                object_id = row.id_of(change.record)
                written = self._written[row.kind]
                if object_id not in written:
                    written[object_id] = None
                    if isinstance(change, PutTask) and self.after.task(object_id) is None:
                        self._created.add(TaskID(object_id))
                self._record_reason(row.kind, object_id, change)

    def _record_reason(self, kind: Kind, object_id: str, change: Change) -> None:
        earlier_reason = self._reasons.get((kind, object_id))
        # An allocation only prepares the placement, whose reason is more informative.
        if earlier_reason is None or earlier_reason.cause is Cause.ALLOCATION:
            self._reasons[kind, object_id] = reason_of(change)

    def changes(self) -> list[Change]:
        """Return the net changes of the draft; an object comes before those that refer to it."""
        changes: list[Change] = []
        for row in ROWS:
            for object_id in self._written[row.kind]:
                record = row.find(self.after, object_id)
                if record is not None:
                    reason = self._reasons[row.kind, object_id]
                    changes.append(_with_reason(row.put(record=record), reason))
        changes.extend(self._patches())
        changes.extend(delete for delete in self._deletes if not self._was_never_committed(delete))
        return changes

    def _patches(self) -> Iterator[Change]:
        for task_id in dict.fromkeys((*self._desired, *self._status)):
            if task_id not in self._written[Kind.TASK] and self.after.task(task_id) is not None:
                yield PatchTask(
                    id=task_id,
                    desired_state=self._desired.get(task_id),
                    status=self._status.get(task_id),
                    reason=self._reasons[Kind.TASK, task_id],
                )

    def _was_never_committed(self, delete: Delete) -> bool:
        """Return whether the deletion is of a task that this draft created."""
        return delete.kind is Kind.TASK and TaskID(delete.id) in self._created


def _with_reason(change: Change, reason: Reason | None) -> Change:
    return change if reason_of(change) is reason else msgspec.structs.replace(change, reason=reason)
