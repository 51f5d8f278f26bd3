"""The record of a sticky slot that fails over to a copy when its host dies."""

from msgspec.structs import replace

from swarmd.model.base import Record
from swarmd.model.ids import NO_NODE, NodeID
from swarmd.model.node import Node
from swarmd.model.storage.homes import Lease, SlotRecord
from swarmd.ports import Timestamp


class LostWrites(Record, frozen=True, kw_only=True):
    """The writes that one fail-over, or a restore beside a home that was down, has left behind."""

    #: the former home, which has them in these volumes
    node_id: NodeID
    volumes: tuple[str, ...]
    #: the time of the copy; 0 for an earlier backup than the slot's last one
    copied_at: Timestamp
    down_at: Timestamp
    #: a node that was only cut off may have taken writes until then; 0 if it had no fence
    fenced_at: Timestamp
    #: a user has asked for the restore
    is_manual: bool = False


class Failover(SlotRecord, frozen=True, kw_only=True):
    """The state of one slot's fail-over; from `features.FAILOVER_LEVEL` on."""

    #: the home, and the lease that it is told while a fail-over is possible; both stay while it is down
    node_id: NodeID = NO_NODE
    lease: Lease | None = None
    #: the one that the home had confirmed before, as long as the longest since: it may die in between
    former_lease: Lease | None = None
    #: the lease was made for a fail-over to the mirror
    is_for_mirror: bool = False
    #: oldest first; they stay until a user accepts their loss, or removes their node
    lost_writes: tuple[LostWrites, ...] = ()
    #: of a home that the leader has not heard: its session has allowed no write after this time.
    #: This and the rest are from `RENEWALS_LEVEL` on
    served_until: Timestamp = 0
    #: when the managers came back from a full stop, if the home has not been heard since
    cold_start_at: Timestamp = 0
    #: since when the home's pool has taken no write
    pool_failed_at: Timestamp = 0

    @property
    def is_revoked(self) -> bool:
        """Whether the home is told to cut the slot's tasks off at once."""
        return self.lease is not None and self.lease.is_revoked

    def without_home(self) -> "Failover":
        """The record of a slot that has left its home, or no longer fails over."""
        heard = replace(self, served_until=0, cold_start_at=0)
        return replace(heard, node_id=NO_NODE, lease=None, pool_failed_at=0)

    def find_enforced_lease(self, node: Node) -> Lease | None:
        """The longest that the node may enforce, if it is the home and has confirmed a fence."""
        if node.id != self.node_id or self.lease is None or node.description is None:
            return None
        leases = filter(None, (self.lease, self.former_lease))
        return next(
            (lease for lease in leases if lease.fence_id in node.description.fence_ids), None
        )
