"""The record of a sticky slot that has lost its home, and with it its data."""

from swarmd.model.ids import NodeID
from swarmd.model.storage.homes import SlotRecord
from swarmd.ports import Timestamp


class Loss(SlotRecord, frozen=True, kw_only=True):
    """It lasts until the slot has its data again, or a user accepts it; from `LOSSES_LEVEL` on."""

    #: of the node that had the data
    hostname: str
    #: a logical time (`time_reset`), like `bound_at`
    lost_at: Timestamp
    #: the slot's last home, and when it became that; all earlier homes have old copies
    node_id: NodeID
    bound_at: Timestamp = 0
    #: no task of the slot may start
    awaits_restore: bool = False
    #: the slot has gone on without the data: empty, or on an old copy that a user named
    has_started: bool = False
    #: a user has given the data up; the record ends when the slot has a new home
    is_accepted: bool = False
    #: cluster time at which the short lease of a last home that was down ends; from
    #: `features.LOSS_FENCES_LEVEL` on
    fenced_at: Timestamp = 0

    @property
    def is_first(self) -> bool:
        """Whether its node had the data itself, and was not a home that came after it."""
        return self.bound_at <= self.lost_at
