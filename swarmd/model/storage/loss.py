"""The record of a sticky slot that has lost its home, and with it its data.

A sticky slot stays on its *home*, the node that has its data.  It loses that home if the node is
removed from the swarm, or ceases to be the home while no other node has the data.  The slot then
waits for a restore, or goes on without the data.  It may get another home that way and lose that
too.  There is still only one record: `hostname` and `lost_at` describe the first loss, and `node_id`
and `bound_at` the home that was lost last.  `store.losses` writes the records.
"""

from swarmd.model.ids import NodeID
from swarmd.model.storage.homes import SlotRecord
from swarmd.ports import Timestamp


class Loss(SlotRecord, frozen=True, kw_only=True):
    """The loss of a slot's data.

    It lasts until the slot has its data again, or a user accepts the loss.
    """

    #: the hostname of the node that had the data
    hostname: str
    #: When the data was lost.  This and `bound_at` are logical times, which keep their order even
    #: if the cluster's clock is set back (see `time_reset`).
    lost_at: Timestamp
    #: the slot's last home; all earlier homes have old copies
    node_id: NodeID
    #: when that node became the home
    bound_at: Timestamp = 0
    #: whether the slot waits for a restore, so that none of its tasks may start
    awaits_restore: bool = False
    #: whether the slot has continued without the data: empty, or on an old copy that a user named
    has_started: bool = False
    #: whether a user has given up the data; the record then ends when the slot has a new home
    is_accepted: bool = False
    #: A home that is down may only be cut off, and may run the slot's task until its lease ends.
    #: This is the cluster time of that end, and a restore on another node waits for it, so that two
    #: tasks never write at once.  It is 0 unless the last home was down and had a short lease.
    fenced_at: Timestamp = 0

    @property
    def is_first(self) -> bool:
        """Whether `node_id` is the first home that was lost, and so the node with the lost data.

        Otherwise it became the slot's home only after the loss, and was then lost too.
        """
        return self.bound_at <= self.lost_at
