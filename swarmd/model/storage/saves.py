"""A stack's data as it was before its releases.  From `features.SAVES_LEVEL` on."""

from collections.abc import Mapping
from enum import StrEnum

from swarmd.model.base import Record
from swarmd.model.ids import NO_NODE, NodeID, ServiceID, Version
from swarmd.model.storage.operation import Backup
from swarmd.ports import Timestamp

#: How many saves of a stack are kept, and for how long.
KEPT_SAVES, KEPT_DAYS = 5, 7


class SavedHome(Record, frozen=True, kw_only=True):
    """Where the data of one home is saved."""

    service: str
    slot: int
    #: see `Operation.sharers`
    sharers: tuple[str, ...] = ()
    #: it has every write from before this time
    at: Timestamp
    #: the `run` of the operation that has saved it in the pool of `node_id`; else empty
    snapshot: str = ""
    node_id: NodeID = NO_NODE
    #: beside a snapshot: the last one since the release before, in case that node is lost
    backup: Backup | None = None


class Save(Record, frozen=True, kw_only=True):
    """The data with which a revision ran last."""

    revision: int
    since: Timestamp
    #: the newest revision when it was complete
    release: int = 0
    homes: tuple[SavedHome, ...] = ()
    #: until it is complete: the first version of each service that may not start
    held: Mapping[ServiceID, Version] = {}
    problem: str = ""


class UndoState(StrEnum):
    """How far a rollback with data is."""

    RESTORING = "restoring"
    DONE = "done"
    #: it has failed, and the stack is as it was before
    ABANDONED = "abandoned"
    #: it has failed, and the stack stays stopped until a user rolls it back
    STUCK = "stuck"


class Undo(Record, frozen=True, kw_only=True):
    """A rollback with data."""

    state: UndoState = UndoState.RESTORING
    #: the revisions to and from which it goes
    revision: int
    former: int
    since: Timestamp
    #: the id of each restore that is not done → its `run`
    restores: Mapping[str, str]
    #: the names of the services that a user had stopped before
    idle: tuple[str, ...] = ()
    #: some home may have the earlier data
    has_switched: bool = False
    #: what its user is told in the end
    notes: tuple[str, ...] = ()
    problem: str = ""

    @property
    def holds_stack(self) -> bool:
        """Whether the stack's images may not fit its data, so that nothing may start."""
        return self.state in (UndoState.RESTORING, UndoState.STUCK)


class StackData(Record, frozen=True, kw_only=True):
    """A stack's saves, and its last undo."""

    #: complete ones, oldest first
    saves: tuple[Save, ...] = ()
    pending: Save | None = None
    undo: Undo | None = None
