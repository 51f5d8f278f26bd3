"""Reasons: why the leader made a change.

The leader's control loop attaches a reason to each change, and the history stores it.  A reason has
only a code and a subject.  `explain.event_text` turns them into a sentence when they are shown.
"""

from enum import StrEnum

import msgspec


class Cause(StrEnum):
    """The kinds of reasons.  The values are stored, so a new one needs a new feature level."""

    # The number of tasks
    MISSING_REPLICA = "missing-replica"
    SURPLUS_REPLICA = "surplus-replica"
    AUTOSCALED = "autoscaled"
    NODE_ELIGIBLE = "node-eligible"
    SERVICE_REMOVED = "service-removed"
    STOPPED = "stopped"
    STARTED = "started"
    # Restarts and moves
    TASK_ENDED = "task-ended"
    RESTART_FORBIDDEN = "restart-forbidden"
    NODE_DOWN = "node-down"
    NODE_RETURNED = "node-returned"
    NODE_DRAINED = "node-drained"
    NODE_REMOVED = "node-removed"
    CONSTRAINT_UNMET = "constraint-unmet"
    OVERCOMMITTED = "overcommitted"
    GRANT_WITHDRAWN = "grant-withdrawn"
    PARTNER_ENDED = "partner-ended"
    PREEMPTED = "preempted"
    REBALANCED = "rebalanced"
    MOVE_FAILED = "move-failed"
    WAIT_OVER = "wait-over"
    NEVER_ASSIGNED = "never-assigned"
    # Updates
    SPEC_CHANGED = "spec-changed"
    ROLLBACK = "rollback"
    UPDATE_FAILED = "update-failed"
    UPDATE_STALLED = "update-stalled"
    PULL_ENDED = "pull-ended"
    PULL_FAILED = "pull-failed"
    UPDATE_DONE = "update-done"
    DEPENDENCY_FAILED = "dependency-failed"
    NO_ROOM_BESIDE = "no-room-beside"
    CANARY = "canary"
    NO_CANARY = "no-canary"
    ONE_WRITER = "one-writer"
    CANARY_ENDED = "canary-ended"
    VERSION_PROVEN = "version-proven"
    NEW_REVISION = "new-revision"
    # Jobs
    RUN_DUE = "run-due"
    WORK_LEFT = "work-left"
    WORK_OBSOLETE = "work-obsolete"
    TIME_LIMIT = "time-limit"
    # Allocation and placement
    ALLOCATION = "allocation"
    NO_ADDRESS = "no-address"
    BEST_NODE = "best-node"
    PARTNER_NODE = "partner-node"
    DEPENDENCY_UNMET = "dependency-unmet"
    SLOT_WAITS = "slot-waits"
    HOME_BOUND = "home-bound"
    HOME_LOST = "home-lost"
    HOME_FOUND = "home-found"
    HOME_DOUBTED = "home-doubted"
    HOME_KEPT = "home-kept"
    DATA_FOLLOWED = "data-followed"
    STAMP_DIFFERS = "stamp-differs"
    NO_NODE = "no-node"
    QUOTA = "quota"
    OPERATION = "operation"
    # Deletion of records
    UNUSED = "unused"
    # Accesses and other events, which are recorded although they change no object
    TERMINAL = "terminal"
    EXEC = "exec"
    BACKUP = "backup"
    REVEAL = "reveal"
    VOLUME = "volume"
    REFUSAL = "refusal"
    CERTIFICATE = "certificate"
    LOGIN = "login"
    IMAGE = "image"
    RECEIVER = "receiver"
    TIME_RESET = "time-reset"
    EXPIRY = "expiry"
    READMISSION = "readmission"

    @property
    def is_access(self) -> bool:
        """Whether the event is only recorded, such as an access, and changes no object."""
        accesses = (
            Cause.TERMINAL,
            Cause.EXEC,
            Cause.BACKUP,
            Cause.REVEAL,
            Cause.VOLUME,
            Cause.REFUSAL,
        )
        announcements = (
            Cause.CERTIFICATE,
            Cause.LOGIN,
            Cause.IMAGE,
            Cause.RECEIVER,
            Cause.TIME_RESET,
            Cause.EXPIRY,
            Cause.READMISSION,
        )
        return self in accesses or self in announcements


class Reason(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Why one change was made."""

    cause: Cause
    #: what caused the change: the hostname of a node, the id of a task, or a measurement; may be
    #: empty
    subject: str = ""
