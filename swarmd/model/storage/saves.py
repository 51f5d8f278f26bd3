"""A stack's data as it was before its releases.

A *release* is a deployment that changes an image, and so may migrate the data.  A *save* keeps the
data from just before it.  An *undo* is a rollback that also restores that data.
"""

from collections.abc import Callable, Mapping
from enum import StrEnum

from msgspec.structs import replace

from swarmd.model.base import NO_LABELS, Labels, Record
from swarmd.model.ids import NO_NODE, NodeID, ServiceID, Version
from swarmd.model.storage.operation import Backup
from swarmd.ports import Timestamp

#: How many saves of a stack are kept.
KEPT_SAVES = 5
#: For how many days a save is kept.
KEPT_DAYS = 7
#: These words are in the error of a task that is held by a failed save.
NOT_SAVED = "could not be saved"
#: These words are there instead while the save waits for a person.
UNDECIDED = "your decision about a lost volume"


class SavedHome(Record, frozen=True, kw_only=True):
    """Where the data of one home is saved."""

    service: str
    slot: int
    #: see `Operation.sharers`
    sharers: tuple[str, ...] = ()
    #: the saved data has every write from before this time
    at: Timestamp
    #: the `run` of the operation that has saved the data in the pool of `node_id`, or empty
    snapshot: str = ""
    node_id: NodeID = NO_NODE
    #: for a snapshot, the last backup since the previous release, in case that node is lost
    backup: Backup | None = None
    #: for data that an undo has set aside on `node_id`, volume → the old copy with its files; empty
    #: once one of them is gone
    old_copies: Labels = NO_LABELS

    @property
    def subject(self) -> str:
        """The slot's name, such as `db.1`."""
        return f"{self.service}.{self.slot}"


class Save(Record, frozen=True, kw_only=True):
    """The data of a stack as it was when a revision last ran."""

    revision: int
    since: Timestamp
    #: the newest revision when the save was complete; 0 if an undo has set the data aside
    release: int = 0
    homes: tuple[SavedHome, ...] = ()
    #: the first version of each service that may not start until the save is complete
    held: Mapping[ServiceID, Version] = {}
    problem: str = ""


class UndoState(StrEnum):
    """The progress of a rollback with data."""

    RESTORING = "restoring"
    DONE = "done"
    #: the undo has failed, and the stack is as it was before
    ABANDONED = "abandoned"
    #: the undo has failed, and the stack stays stopped until a user rolls it back
    STUCK = "stuck"


class Undo(Record, frozen=True, kw_only=True):
    """A rollback with data."""

    state: UndoState = UndoState.RESTORING
    #: the revision to which the undo returns
    revision: int
    #: the revision that it leaves
    former: int
    since: Timestamp
    #: the id of each restore that is not done → its `run`
    restores: Mapping[str, str]
    #: the names of the services that a user had stopped before
    idle: tuple[str, ...] = ()
    #: whether some home may already have the earlier data
    has_switched: bool = False
    #: the messages that the user gets at the end
    notes: tuple[str, ...] = ()
    problem: str = ""
    #: the data of revision `former`, until the undo is done
    set_aside: tuple[SavedHome, ...] = ()

    @property
    def holds_stack(self) -> bool:
        """Whether the stack's images may not fit its data, so that nothing may start."""
        return self.state in (UndoState.RESTORING, UndoState.STUCK)


class StackData(Record, frozen=True, kw_only=True):
    """A stack's saves, and its last undo."""

    #: the complete saves, oldest first
    saves: tuple[Save, ...] = ()
    pending: Save | None = None
    undo: Undo | None = None
    #: the saves of the revisions that were undone, and the data that the undos have set aside,
    #: oldest first.  A rollback uses these only if it names their revision
    undone: tuple[Save, ...] = ()

    @property
    def complete(self) -> list[Save]:
        """All saves that a rollback can name, sorted by revision."""
        return sorted((*self.saves, *self.undone), key=lambda save: save.revision)

    def map_homes(self, change: Callable[[SavedHome], SavedHome]) -> StackData:
        """Return a copy in which `change` is applied to every saved home."""

        def changed(save: Save) -> Save:
            return replace(save, homes=tuple(map(change, save.homes)))

        undo = self.undo
        return replace(
            self,
            saves=tuple(map(changed, self.saves)),
            undone=tuple(map(changed, self.undone)),
            pending=self.pending and changed(self.pending),
            undo=undo and replace(undo, set_aside=tuple(map(change, undo.set_aside))),
        )


def needs_person(wait_reason: str) -> bool:
    """Return whether a pending task's reason to wait is a save that only a person can get going."""
    return NOT_SAVED in wait_reason or UNDECIDED in wait_reason
