"""The record of a sticky slot whose volumes a second node copies at an interval.

A *sticky slot* is a replica that stays on the node with its data, its *home*.  In each *round*, the
home takes a snapshot of the volumes, and the second node, the *target*, receives it.  Both nodes
keep these snapshots in their *pool*, a btrfs file system.
"""

from msgspec.structs import replace

from swarmd.model.base import NO_LABELS, Labels, Record
from swarmd.model.ids import NO_NODE, NodeID
from swarmd.model.spec import SECOND
from swarmd.model.storage.homes import SlotRecord
from swarmd.ports import Timestamp

#: How much longer than its interval a round may take.
_LATE_AFTER = 60 * SECOND
#: The suffix of a `Mirror.image_problem` as long as no attempt to fetch the image has failed.
NOT_ARRIVED = "not arrived yet"


class MirrorCopy(Record, frozen=True, kw_only=True):
    """A complete snapshot on another node's disk.  That node may have a later one by now."""

    node_id: NodeID
    #: the copy has every write from before this time
    at: Timestamp
    volumes: tuple[str, ...]
    #: see `pool.VOLUME_ID`; a former target may delete its older copy of these
    volume_ids: tuple[str, ...] = ()
    #: those of `volumes` that did not exist yet
    absent: tuple[str, ...] = ()
    #: the name of its `pool.Snapshot`
    snapshot: str = ""
    #: the value of `Mirror.image_problem` for this node, once it is no longer the target
    image_problem: str = ""


class Mirror(SlotRecord, frozen=True, kw_only=True):
    """The state of one slot's mirror."""

    #: an id that changes when the slot gets another home or other data; earlier copies then no
    #: longer count
    run: str
    #: the slot's home; no round is made unless both this and `target` are set
    source: NodeID = NO_NODE
    #: the node that copies from the home
    target: NodeID = NO_NODE
    source_address: str = ""
    #: in nanoseconds
    interval: int = 0
    volumes: tuple[str, ...] = ()
    #: see `Operation.sharers`
    sharers: tuple[str, ...] = ()
    #: the latest copy, which is on the previous target until the current one has a copy
    copy: MirrorCopy | None = None
    #: the last few nodes that had the latest copy before another node got a newer one
    former_targets: tuple[NodeID, ...] = ()
    #: why the last round failed
    problem: str = ""
    #: whether the last round failed because the home could not take a snapshot
    is_refused: bool = False
    #: whether the snapshot failed because the volumes are not together in the home's pool
    needs_move: bool = False
    #: why the target lacks an image of the slot's tasks, or is not known to have them yet
    image_problem: str = ""
    #: whether the home lacks writes that `copy` has
    has_conflict: bool = False
    #: for each of `former_targets`, the last snapshot that it is known to have got
    former_snapshots: Labels = NO_LABELS

    @property
    def node_ids(self) -> tuple[NodeID, ...]:
        """The nodes that keep snapshots of the slot."""
        copy_node_id = self.copy.node_id if self.copy else NO_NODE
        return self.source, self.target, copy_node_id

    @property
    def awaits_images(self) -> bool:
        """Whether the target is still on its first attempt to fetch an image."""
        return self.image_problem.endswith(NOT_ARRIVED)

    def without_snapshot(self) -> Mirror:
        """Return the record without the name of its copy, which each round changes."""
        return replace(self, copy=self.copy and replace(self.copy, snapshot=""))

    def is_late(self, now: Timestamp) -> bool:
        """Whether there is no copy, or one that is older than a slow round can explain."""
        return self.copy is None or now - self.copy.at > 2 * self.interval + _LATE_AFTER
