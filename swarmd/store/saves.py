"""Looks up what is saved of a stack's data, and decides which copy an undo takes.

A *save* copies a stack's data before a deployment changes it.  An *undo* is `swarmd stack rollback
--with-data`, which brings such a copy back.  The saves are listed in a `StackData` record inside the
stack's revisions.  Only the newest revision that has such a record counts.
"""

from enum import StrEnum
from typing import NamedTuple

from msgspec.structs import replace

from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.node import Availability, Node, NodeState, PoolState
from swarmd.model.service import StoredSpec
from swarmd.model.settings import BACKUP_TO, home_label, mirror_interval, value
from swarmd.model.spec import ServiceSpec
from swarmd.model.storage.saves import Save, SavedHome, StackData
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, PutStackRevision
from swarmd.store.homes import homes_of
from swarmd.store.view import View

NO_DATA = StackData()


def find_data(view: View, stack: str) -> StackData:
    """Return the record of the stack's saved data, or `NO_DATA`."""
    revisions = list(view.stacks().get(stack, {}).values())
    return next((revision.data for revision in reversed(revisions) if revision.data), NO_DATA)


def put_data(view: View, stack: str, data: StackData) -> list[Change]:
    """Return the change that stores this record in the newest revision, unless it is there."""
    *_, newest = view.stacks()[stack].values()
    return [] if newest.data == data else [PutStackRevision(record=replace(newest, data=data))]


def find_awaited_save(view: View, stored: StoredSpec) -> Save | None:
    """Return the save that must end before any task of this version may start, or None."""
    save = find_data(view, stored.spec.labels.get(NAMESPACE_LABEL, "")).pending
    first_held_version = save.held.get(stored.service_id) if save else None
    if first_held_version is None or stored.version < first_held_version:
        return None
    # A version that has proven to work need not wait if the leader has rolled back to it, although
    # the rollback may have given it a new, higher number.
    service = view.service(stored.service_id)
    is_restored = service and service.was_rolled_back and service.spec_version == stored.version
    return None if is_restored and stored.proven_at else save


def is_saving(view: View, spec: ServiceSpec) -> bool:
    """Return whether the service's stack is being saved, which may keep any of its tasks waiting."""
    save = find_data(view, spec.labels.get(NAMESPACE_LABEL, "")).pending
    return save is not None and not save.problem


def list_snapshots(view: View, node_id: str) -> tuple[str, ...]:
    """Return the saves that the node is to keep in its pool, oldest first."""
    records = (find_data(view, stack) for stack in view.stacks())
    saves = (save for data in records for save in (*data.complete, data.pending) if save)
    homes = (home for save in saves for home in save.homes if home.node_id == node_id)
    by_age = sorted(homes, key=lambda home: home.at)
    return tuple(home.snapshot for home in by_age if home.snapshot)


class CopyKind(StrEnum):
    """What an undo restores a home from, as users call it."""

    SNAPSHOT = "snapshot"
    OLD_COPY = "old copy"
    BACKUP = "backup"


class CopyChoice(NamedTuple):
    """The copy that an undo would take now."""

    #: the kind of the copy; None if no copy is available
    kind: CopyKind | None
    #: the copy has every write from before this time
    at: Timestamp = 0
    #: why the undo can take no copy, or takes a backup instead of the node's copy
    problem: str = ""


def choose_copy(view: View, home: SavedHome, refusal: str = "") -> CopyChoice:
    """Decide from which copy a home is restored.

    The undo, the question that confirms it, and all advice follow this decision.

    `refusal` says why the restored services cannot run on the node that has the copy.
    """
    problem = ""
    if home.node_id:
        problem = _find_copy_obstacle(view, home) or refusal
        if not problem:
            return CopyChoice(CopyKind.SNAPSHOT if home.snapshot else CopyKind.OLD_COPY, home.at)
    location = value(view.cluster.spec.labels, BACKUP_TO) if view.cluster else None
    if home.backup is None or home.backup.location != location:
        return CopyChoice(None, problem=problem or "it is in a former repository")
    # A backup is restored at the present home, or on another node if that is down.
    for node in homes_of(view, home_label(home.service, home.slot)):
        obstacle = _describe_absence(node) or _find_pool_obstacle(view, home, node)
        if obstacle and node.status.state is not NodeState.DOWN:
            return CopyChoice(None, problem=obstacle)
    return CopyChoice(CopyKind.BACKUP, home.backup.at, problem)


def _find_copy_obstacle(view: View, home: SavedHome) -> str:
    """Explain why the home cannot be restored from the copy on its node, or return "" if it can."""
    node = view.node(home.node_id)
    if node is None or node.status.has_left:
        return "its host has left the swarm"
    if not (home.snapshot or has_old_copies(view, home)):
        return f"its copy on {node.hostname or node.id} is gone"
    return _describe_absence(node) or _find_node_obstacle(view, home, node)


def _find_node_obstacle(view: View, home: SavedHome, node: Node) -> str:
    """Explain why a node that is up and has the copy cannot restore it, or return "" if it can."""
    name = node.hostname or node.id
    if home.snapshot and node.pool in (PoolState.NONE, PoolState.UNUSABLE):
        return _describe_failed_pool(node)
    is_home = home_label(home.service, home.slot) in node.homes
    if not is_home and node.spec.availability is not Availability.ACTIVE:
        return f"{name} takes no tasks: run `swarmd node update --availability active {name}`"
    return _find_pool_obstacle(view, home, node)


def has_old_copies(view: View, home: SavedHome) -> bool:
    """Return whether what an undo has set aside is still there, and is not in use again.

    If the undo has moved the home to another node, the volumes here have kept their own names, and
    so could be in use again.  They are unused as long as the node marks them as old copies.
    """
    node = view.node(home.node_id)
    if node is None or not home.old_copies:
        return False
    not_renamed = (name for name, old_copy in home.old_copies.items() if name == old_copy)
    return all(name in node.old_copies for name in not_renamed)


def _describe_absence(node: Node) -> str:
    name = node.hostname or node.id
    if node.status.state is not NodeState.READY:
        return f"{name} is {node.status.state}: bring it back"
    return "" if node.status.engine_reachable else f"{name} cannot reach its engine: start that"


def _find_pool_obstacle(view: View, home: SavedHome, node: Node) -> str:
    """Explain why the node's pool cannot take a mirrored home's new volumes, or return ""."""
    service = view.service_named(home.service)
    if service is None or mirror_interval(view.spec(service).labels) is None:
        return ""
    if node.pool is PoolState.FULL:
        return f"the pool of {node.hostname or node.id} is full: `swarmd status` says what to do"
    return _describe_failed_pool(node) if node.pool is PoolState.UNUSABLE else ""


def _describe_failed_pool(node: Node) -> str:
    return f"{node.hostname or node.id} cannot use its pool: `swarmd status` says what to do"


def list_restorable(view: View, stack: str) -> list[int]:
    """Return the revisions whose data an undo could bring back now, oldest first."""
    return [
        save.revision
        for save in find_data(view, stack).complete
        if all(choose_copy(view, home).kind for home in save.homes)
    ]


def advise_undo(view: View, stack: str, revision: int = 0) -> str:
    """Return a sentence that advises an undo, or "" if the revision's data cannot be restored.

    The sentence is meant to be appended to a message.  The default revision is that of the last
    save.
    """
    saves = find_data(view, stack).saves
    if saves and not revision:
        revision = saves[-1].revision
    if revision not in list_restorable(view, stack):
        return ""
    return (
        f". If the former version cannot use that data, `swarmd stack rollback --with-data {stack} "
        f"{revision}` brings back the data of revision {revision}, and loses the later writes"
    )
