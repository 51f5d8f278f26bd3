"""A stack's data as it was before its releases.  From `features.SAVES_LEVEL` on."""

from collections.abc import Callable, Mapping
from enum import StrEnum

from msgspec.structs import replace

from swarmd.model.base import NO_LABELS, Labels, Record
from swarmd.model.ids import NO_NODE, NodeID, ServiceID, Version
from swarmd.model.storage.operation import Backup
from swarmd.ports import Timestamp

#: How many saves of a stack are kept, and for how long.
KEPT_SAVES = 5
KEPT_DAYS = 7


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
    #: of data that an undo has set aside on `node_id`: each volume → the old copy with its files.
    #: Empty once one of them is gone; from `features.REDO_LEVEL` on
    old_copies: Labels = NO_LABELS

    @property
    def subject(self) -> str:
        """`db.1`."""
        return f"{self.service}.{self.slot}"


class Save(Record, frozen=True, kw_only=True):
    """The data with which a revision ran last."""

    revision: int
    since: Timestamp
    #: the newest revision when it was complete; 0 if an undo has set the data aside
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
    #: until it is done: the data of revision `former`; from `features.REDO_LEVEL` on
    set_aside: tuple[SavedHome, ...] = ()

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
    #: those that undos have gone back behind, and what they have set aside; oldest first.  Only a
    #: named revision leads to them.  From `features.REDO_LEVEL` on
    undone: tuple[Save, ...] = ()

    @property
    def complete(self) -> list[Save]:
        """All that a rollback can name, by revision."""
        return sorted((*self.saves, *self.undone), key=lambda save: save.revision)

    def map_homes(self, change: Callable[[SavedHome], SavedHome]) -> "StackData":
        """The record with that change to each of its homes."""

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
