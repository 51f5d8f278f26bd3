"""Tracks this node's assignments, which arrive as complete sets and as differences.

The *assignments* are the tasks that the leader wants on this node, with their specs.  A message
with a lower Raft term than the highest one seen comes from a deposed leader, and is ignored.  The
highest term is saved on disk, so this also holds after a restart.

There is one exception.  A deposed leader steps down within seconds.  So if only a leader of a lower
term is heard for minutes, it is the real leader: the managers have lost the later terms, because
their disks were rolled back, for example to a snapshot.  The lower term is then accepted.

A difference applies only on top of the previous message of the same term; otherwise the agent
requests a complete set.  Tasks share their specs, and a spec is kept while one of its tasks is
assigned.
"""

import logging
from enum import Enum

import msgspec

from swarmd.model.assignment import Assignments
from swarmd.model.ids import ServiceID, TaskID, Version
from swarmd.model.service import StoredSpec
from swarmd.model.spec import SECOND
from swarmd.model.task import Task
from swarmd.ports import Timestamp

log = logging.getLogger(__name__)

SpecKey = tuple[ServiceID, Version]

#: The agent accepts a leader of a lower term after this time without any other leader.
SET_BACK: Timestamp = 120 * SECOND
#: After a longer gap between stale messages, the wait for `SET_BACK` starts again.  This node may
#: have been cut off or down, and so have missed a leader of a higher term.
_MAX_MESSAGE_GAP: Timestamp = 30 * SECOND


class Taken(Enum):
    """Whether an assignment message was applied, and if not, why."""

    APPLIED = "applied"
    #: from a deposed leader: ignore it
    STALE = "stale"
    #: an earlier message is missing: request a complete set
    GAP = "gap"


class Difference(msgspec.Struct, frozen=True, kw_only=True):
    """Which tasks a message touched."""

    taken: Taken
    #: tasks that are new, changed, or repeated in a complete set
    tasks: tuple[TaskID, ...] = ()
    removed: tuple[TaskID, ...] = ()


class AssignedSet:
    """This node's assigned tasks, and its position in the leader's stream of messages."""

    def __init__(self) -> None:
        #: the highest term seen, or 0
        self.term = 0
        #: the sequence number of the last message applied in `term`; 0 until this process applies
        #: one
        self._sequence = 0
        #: whether a complete set was applied, in this process or before a restart
        self.is_complete = False
        self.tasks: dict[TaskID, Task] = {}
        #: exactly the specs that `tasks` refer to
        self.specs: dict[SpecKey, StoredSpec] = {}
        #: start and end of the period in which all messages had a lower term
        self._stale_period: tuple[Timestamp, Timestamp] | None = None

    def apply(self, message: Assignments, now: Timestamp) -> Difference:
        """Apply a message, or return why it was rejected.  A rejected message changes nothing."""
        if message.term < self.term and not self._detect_term_rollback(now):
            return Difference(taken=Taken.STALE)
        is_next = message.term == self.term and message.sequence == self._sequence + 1
        can_apply_difference = self._sequence != 0 and is_next
        if not message.is_complete and not can_apply_difference:
            return Difference(taken=Taken.GAP)
        new_specs = {(spec.service_id, spec.version): spec for spec in message.specs}
        specs = self.specs | new_specs
        if any((task.service_id, task.spec_version) not in specs for task in message.tasks):
            return Difference(taken=Taken.GAP)
        tasks = {} if message.is_complete else dict(self.tasks)
        for removed_id in message.removed:
            tasks.pop(removed_id, None)
        tasks.update(
            (task.id, _keep_higher_desired_state(self.tasks.get(task.id), task))
            for task in message.tasks
        )
        removed = tuple(task_id for task_id in self.tasks if task_id not in tasks)
        if message.term < self.term:
            log.warning(
                "the managers' state is older than before, perhaps from a restored disk: "
                "accepting it",
                extra={"term": message.term, "former_term": self.term},
            )
        self.term = message.term
        self._sequence = message.sequence
        self._stale_period = None
        self.is_complete = self.is_complete or message.is_complete
        self._store(tasks, specs)
        return Difference(
            taken=Taken.APPLIED, tasks=tuple(task.id for task in message.tasks), removed=removed
        )

    def _detect_term_rollback(self, now: Timestamp) -> bool:
        """Record a stale message, and return whether only stale ones came for `SET_BACK`."""
        first_stale_at, last_stale_at = self._stale_period or (now, now)
        if now - last_stale_at > _MAX_MESSAGE_GAP:
            first_stale_at = now
        self._stale_period = (first_stale_at, now)
        return now - first_stale_at >= SET_BACK

    def restore(self, term: int, tasks: tuple[Task, ...], specs: tuple[StoredSpec, ...]) -> None:
        """Load the set that the previous process saved.  The next message must be a full set."""
        self.term = term
        self.is_complete = True
        stored = {(spec.service_id, spec.version): spec for spec in specs}
        self._store({task.id: task for task in tasks}, stored)

    def spec_of(self, task: Task) -> StoredSpec:
        """Return the spec of an assigned task."""
        return self.specs[task.service_id, task.spec_version]

    def _store(self, tasks: dict[TaskID, Task], specs: dict[SpecKey, StoredSpec]) -> None:
        """Store the tasks, and only the specs that they use."""
        used_keys = dict.fromkeys((task.service_id, task.spec_version) for task in tasks.values())
        self.tasks = tasks
        self.specs = {key: specs[key] for key in used_keys}


def _keep_higher_desired_state(previous: Task | None, task: Task) -> Task:
    """Return `task`, but with the previous desired state if that is higher.

    A task's desired state only ever rises, so a lower one comes from a stale message.
    """
    if previous is not None and task.desired_state.rank < previous.desired_state.rank:
        return msgspec.structs.replace(task, desired_state=previous.desired_state)
    return task


def version_of(task: Task) -> SpecKey:
    """Return the key of the spec that the task was made from."""
    return task.service_id, task.spec_version
