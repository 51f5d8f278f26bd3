"""The record of the node on which a slot without a home has its volumes.

Replicas that have a volume on each node have no home, but return to their nodes if they can.  The
record is named after the slot, and outlives its service as the volumes do.
"""

from swarmd.model.base import Record
from swarmd.model.ids import NO_NODE, NodeID
from swarmd.model.storage.homes import SlotRecord
from swarmd.ports import Timestamp


class LeftCopy(Record, frozen=True, kw_only=True):
    """Data that stayed on a node when its slot, which had no home yet, started elsewhere."""

    node_id: NodeID
    hostname: str
    #: the names of the volumes
    names: tuple[str, ...]
    left_at: Timestamp


class SlotVolumes(SlotRecord, frozen=True, kw_only=True):
    """The node on which a slot has run last."""

    #: empty once the slot has a home
    node_id: NodeID = NO_NODE
    hostname: str = ""
    #: the volumes that only this slot has used there.  It waits for the node, until all managers
    #: are upgraded and it gets a home
    names: tuple[str, ...] = ()
    #: when the slot came to that node
    since: Timestamp = 0
    #: the copies about which no user has decided yet, oldest first
    left: tuple[LeftCopy, ...] = ()
    #: whether all of the slot's volumes have a driver or options; only a leader of 0.6 sets it
    is_remote: bool = False
