"""The record of a sticky slot that fails over to a copy when its host dies.

A *sticky slot* is a replica that stays on the node with its data, its *home*.  The copy is a
backup, or a *mirror* that a second node refreshes at an interval.

The slot must never run on two nodes at once.  So its home holds a *lease*: the time for which the
slot may keep running there without contact to the leader.  When the lease ends, a *fence* in the
home's kernel cuts the tasks off, even if swarmd itself has stopped.
"""

from msgspec.structs import replace

from swarmd.model.base import Record
from swarmd.model.ids import NO_NODE, NodeID
from swarmd.model.node import Node
from swarmd.model.storage.homes import Lease, SlotRecord
from swarmd.ports import Timestamp


class LostWrites(Record, frozen=True, kw_only=True):
    """The writes that a fail-over has left behind, or a restore while the home was down."""

    #: the former home, which still has the writes in `volumes`
    node_id: NodeID
    volumes: tuple[str, ...]
    #: the time of the copy that the slot continued from; 0 if that was not the slot's latest backup
    copied_at: Timestamp
    down_at: Timestamp
    #: until when a node that was only cut off may have accepted writes; 0 if it had no fence
    fenced_at: Timestamp
    #: whether a user has asked for the restore
    is_manual: bool = False
    #: whether a user has let the slot start empty, so that `volumes` have all its earlier data; from
    #: `features.LEVEL_0_7` on
    has_started_empty: bool = False


class Failover(SlotRecord, frozen=True, kw_only=True):
    """The state of one slot's fail-over."""

    #: the slot's home; it stays the same while the home is down
    node_id: NodeID = NO_NODE
    #: the lease that the home is given while a fail-over is possible; it also stays while the home
    #: is down
    lease: Lease | None = None
    #: the lease that the home had confirmed before, extended to the longest one since.  It is kept
    #: because the home may die before it confirms a new one
    former_lease: Lease | None = None
    #: whether the lease was made for a fail-over to the mirror
    is_for_mirror: bool = False
    #: oldest first; they stay until a user accepts their loss, or removes their node
    lost_writes: tuple[LostWrites, ...] = ()
    #: for a home that the leader has not heard from, the time by which it was certainly fenced
    #: or off, so that it accepted no later write
    served_until: Timestamp = 0
    #: when the managers came back from a full stop, if the home has not been heard from since
    cold_start_at: Timestamp = 0
    #: since when the home's *pool*, the file system with its mirrored volumes, has accepted no
    #: write
    pool_failed_at: Timestamp = 0

    @property
    def is_revoked(self) -> bool:
        """Whether the home is told to cut the slot's tasks off at once."""
        return self.lease is not None and self.lease.is_revoked

    def without_home(self) -> Failover:
        """Return the record for a slot that has left its home, or no longer fails over."""
        return replace(
            self, node_id=NO_NODE, lease=None, served_until=0, cold_start_at=0, pool_failed_at=0
        )

    def find_enforced_lease(self, node: Node) -> Lease | None:
        """Return the longest lease that the node may enforce.

        The result is None unless the node is the home, and has confirmed a fence.
        """
        if node.id != self.node_id or self.lease is None or node.description is None:
            return None
        for lease in (self.lease, self.former_lease):
            if lease is not None and lease.fence_id in node.description.fence_ids:
                return lease
        return None
