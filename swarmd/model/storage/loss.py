"""The record of a sticky slot that has lost its home, and with it its data."""

from swarmd.model.base import Record
from swarmd.model.ids import NodeID
from swarmd.model.settings import home_label
from swarmd.ports import Timestamp


class Loss(Record, frozen=True, kw_only=True):
    """It lasts until the slot has its data again, or a user accepts it; from `LOSSES_LEVEL` on."""

    #: its name, like a home's: the record outlives the service
    service: str
    slot: int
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

    @property
    def id(self) -> str:
        """Its key in the store: the slot's home label."""
        return home_label(self.service, self.slot)

    @property
    def subject(self) -> str:
        """`db.1`."""
        return f"{self.service}.{self.slot}"
