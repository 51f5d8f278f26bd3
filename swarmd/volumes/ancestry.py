"""Tells a swarm's own backups from those of other swarms in the same repository.  Pure.

A swarm that is recovered, or rebuilt from a backup, keeps its id and begins a new *epoch*.  If the
original swarm keeps running, or is recovered a second time, two swarms have the same id: they are
*twins*.  So each restic snapshot has a *mark*, a tag `writer=SWARM_ID.EPOCH`.  A backup from a
former epoch counts as this swarm's own if it was written before this swarm left that epoch, even if
the restored state has no record of that backup.
"""

from collections.abc import Mapping, Sequence
from enum import StrEnum
from itertools import pairwise

from swarmd.model.base import Record
from swarmd.model.cluster import Cluster, from_logical_time
from swarmd.model.storage.operation import Backup
from swarmd.ports import Timestamp
from swarmd.ports.volumes import Snapshot

_MARK_TAG = "writer="
#: Every version of swarmd gives this tag to the main snapshot of a backup, and to no other.
MODE_TAG = "mode="


class Writer(StrEnum):
    """Who has written a backup, as one swarm sees it."""

    #: This swarm wrote the backup in its current epoch.
    SELF = "self"
    #: This swarm wrote it before a recovery or restore.
    ANCESTOR = "ancestor"
    #: The backup has no mark, and this swarm may have written it.
    UNKNOWN = "unknown"
    #: Another swarm with the same id wrote it.
    TWIN = "twin"
    #: A swarm with another id wrote it.
    OTHER = "other"

    @property
    def is_another_swarm(self) -> bool:
        """Whether the backup is known not to be of this swarm's history."""
        return self in (Writer.TWIN, Writer.OTHER)


class Ancestry(Record, frozen=True, kw_only=True):
    """The epochs that have led to a swarm as it is now."""

    #: the swarm's id and its current epoch, joined by a dot
    mark: str
    #: when the swarm was founded, or last recovered or restored
    since: Timestamp = 0
    #: when this swarm left each former epoch, by that epoch's mark
    ancestors: Mapping[str, Timestamp] = {}
    #: since when the swarm has marked all its backups, or 0 if that is not known
    marked_since: Timestamp = 0

    @property
    def tag(self) -> str:
        """The tag of the snapshots that the swarm writes now."""
        return _MARK_TAG + self.mark

    def identify(self, mark: str, at: Timestamp) -> Writer:
        """Return who has written a backup with this mark at this time."""
        if not mark:
            return Writer.TWIN if 0 < self.marked_since < at else Writer.UNKNOWN
        if mark == self.mark:
            return Writer.SELF
        if mark in self.ancestors and at <= self.ancestors[mark]:
            return Writer.ANCESTOR
        has_same_id = mark.partition(".")[0] == self.mark.partition(".")[0]
        return Writer.TWIN if has_same_id else Writer.OTHER


def find_ancestry(cluster: Cluster) -> Ancestry:
    """Return the ancestry of the swarm with this record."""
    epochs = (*cluster.former_epochs, cluster.begun_at)
    return Ancestry(
        mark=f"{cluster.id}.{cluster.begun_at}",
        since=cluster.restored_at if cluster.begun_at else cluster.meta.created_at,
        marked_since=max(cluster.restored_at, cluster.unmarked_at) if cluster.former_epochs else 0,
        ancestors={
            f"{cluster.id}.{epoch}": from_logical_time(cluster, successor)
            for epoch, successor in pairwise(epochs)
        },
    )


def read_mark(snapshot: Snapshot) -> str:
    """Return the snapshot's mark, or "" if it has none."""
    marks = (tag.removeprefix(_MARK_TAG) for tag in snapshot.tags if tag.startswith(_MARK_TAG))
    return next(marks, "")


def list_foreign_snapshots(ancestry: Ancestry, snapshots: Sequence[Snapshot]) -> list[Snapshot]:
    """List the snapshots that other swarms have written.

    A missing mark counts only on a backup.  It says nothing of an image, a folder, the files beside
    a dump, or a snapshot that was made by hand.
    """
    return [
        snapshot
        for snapshot in snapshots
        if any(tag.startswith((_MARK_TAG, MODE_TAG)) for tag in snapshot.tags)
        and ancestry.identify(read_mark(snapshot), snapshot.at).is_another_swarm
    ]


def list_deletable_snapshots(
    ancestry: Ancestry | None, snapshots: Sequence[Snapshot]
) -> Sequence[Snapshot]:
    """List the snapshots of a repository that this swarm may delete.

    If another swarm has written there, that swarm may also need the snapshots from before the two
    parted.  Then only those with this swarm's current mark may be deleted.
    """
    if ancestry is None or not list_foreign_snapshots(ancestry, snapshots):
        return snapshots
    return [snapshot for snapshot in snapshots if read_mark(snapshot) == ancestry.mark]


def find_foreign_ids(ancestry: Ancestry, backups: Sequence[Backup]) -> set[str]:
    """Return the ids of other swarms' backups, which are restored only if a user names them.

    A new swarm may take over from a swarm with another id.  So the backups which that swarm wrote
    before this swarm's first backup do not count as foreign.  `backups` are oldest first.
    """
    foreign = set()
    has_seen_own_backup = False
    for backup in backups:
        writer = ancestry.identify(backup.mark, backup.at)
        has_seen_own_backup = has_seen_own_backup or writer in (Writer.SELF, Writer.ANCESTOR)
        if writer is Writer.TWIN or (writer is Writer.OTHER and has_seen_own_backup):
            foreign.add(backup.id)
    return foreign


def list_rival_states(ancestry: Ancestry, states: Sequence[Backup]) -> list[Backup]:
    """List the last saved state of each other swarm among `states`, which are oldest first."""
    latest = {
        state.mark: state
        for state in states
        if ancestry.identify(state.mark, state.at).is_another_swarm
    }
    return sorted(latest.values(), key=lambda state: state.at)
