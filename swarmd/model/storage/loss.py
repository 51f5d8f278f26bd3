"""The record of a sticky slot that has lost its home, and with it its data."""

from swarmd.lib.advice import NextStep
from swarmd.model.ids import NodeID
from swarmd.model.storage.homes import SlotRecord
from swarmd.ports import Timestamp


class Loss(SlotRecord, frozen=True, kw_only=True):
    """The loss of a slot's data; from `LOSSES_LEVEL` on.

    It lasts until the slot has its data again, or a user accepts the loss.
    """

    #: the hostname of the node that had the data
    hostname: str
    #: when the data was lost; this and `bound_at` are logical times (`time_reset`)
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
    #: cluster time at which the short lease of a last home that was down ends; from
    #: `features.LOSS_FENCES_LEVEL` on
    fenced_at: Timestamp = 0

    @property
    def is_first(self) -> bool:
        """Whether `node_id` had the data itself, and did not become the home after the loss."""
        return self.bound_at <= self.lost_at


def advise_restoring_lost(purpose: str, at: str = "") -> NextStep:
    """Return the step that restores the lost slots as of `at`, which is a value of `--at`."""
    flags = ("--at", at) if at else ()
    args = ("swarmd", "volume", "restore", "--lost", *flags)
    return NextStep(purpose, args, "it loses the writes after the backups", loses_data=True)
