"""Updates the records of saves when a node deletes or renames their copies.  Pure.

A *save* is a copy of a stack's data from before a deployment, which a rollback can restore (an
*undo*).  For each node with data, a `SavedHome` names the btrfs snapshot or the *old copies*
(volumes that were set aside) that hold the saved data.
"""

from collections.abc import Collection, Iterator, Sequence

from msgspec.structs import replace

from swarmd.dispatcher.control.draft import Draft
from swarmd.model.storage.operation import Phase
from swarmd.model.storage.saves import SavedHome, StackData
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, PutStackRevision
from swarmd.store.saves import find_data, has_old_copies, put_data
from swarmd.store.view import View
from swarmd.volumes.local import name_kept_copy
from swarmd.volumes.lookups import name_of
from swarmd.volumes.messages import LostSaves


def forget_copies(data: StackData, node_id: str, names: Collection[str]) -> StackData:
    """Return the record without the node's snapshots and old copies that have these names."""

    def forget(home: SavedHome) -> SavedHome:
        is_lost = any(name in names for name in (home.snapshot, *home.old_copies.values()))
        if is_lost and home.node_id == node_id:
            return replace(home, snapshot="", old_copies={})
        return home

    return data.map_homes(forget)


def accept_removals(view: View, node_id: str, names: Collection[str]) -> list[Change]:
    """Return the changes that remove these snapshots or volumes of a node from all saves.

    Afterwards, no undo relies on them.
    """
    names = frozenset(names) - {""}  # a set, because the list may be very long
    if not names:
        return []
    changes: list[Change] = []
    for stack in view.stacks():
        data = find_data(view, stack)
        if (remaining := forget_copies(data, node_id, names)) != data:
            changes += put_data(view, stack, remaining)
    return changes


def accept_lost_saves(
    view: View, node_id: str, report: LostSaves, now: Timestamp
) -> Sequence[Change]:
    """Return the changes that forget the snapshots, and say so in the history of their stacks."""
    warnings = list(_add_warnings(view, node_id, report))
    draft = Draft(view, now)
    draft.add(warnings)
    return [*warnings, *accept_removals(draft.after, node_id, report.snapshots)]


def _add_warnings(view: View, node_id: str, report: LostSaves) -> Iterator[Change]:
    node = view.node(node_id)
    if node is None:
        return
    event = "was full, and has deleted" if report.is_for_room else "no longer has"
    snapshots = frozenset(report.snapshots) - {""}
    for stack, revisions in view.stacks().items():
        homes = {save.revision: save.homes for save in find_data(view, stack).complete}
        for revision in revisions.values():
            new_warnings = [
                f"the pool of {name_of(node)} {event} the saved data of {home.subject}"
                for home in homes.get(revision.number, ())
                if home.node_id == node_id and home.snapshot in snapshots
            ]
            if new_warnings:
                warnings = (*revision.warnings, *new_warnings)
                yield PutStackRevision(record=replace(revision, warnings=warnings))


def follow_old_copies(view: View, home: SavedHome) -> SavedHome:
    """Return the home with the names that its old copies have now.

    A volume that an undo has left under its own name is renamed when the slot returns to that node.
    So this function must be called for each step of a switch.
    """
    if not home.old_copies:
        return home
    renamed = {
        volume.name: name_kept_copy(volume.name, operation.queued_at)
        for operation in view.open_operations().values()
        if operation.phase is Phase.SWITCHING and operation.node_id == home.node_id
        for volume in operation.volumes
    }
    old_copies = {name: renamed.get(old, old) for name, old in home.old_copies.items()}
    home = replace(home, old_copies=old_copies)
    return home if has_old_copies(view, home) else replace(home, old_copies={})
