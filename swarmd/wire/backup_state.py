"""What a backup of the swarm holds.  `wire.backup` encrypts it."""

from swarmd.model.base import Record
from swarmd.model.ids import Version
from swarmd.ports import Timestamp


class State(Record, frozen=True, kw_only=True):
    """A manager's state in a backup, including all secrets and the swarm's CA key."""

    #: of the swarmd that took it
    release: str
    #: the last entry of the log that it includes, and the cluster time of that
    index: Version
    as_of: Timestamp
    #: the manager knew a leader, so at most the very latest writes are missing
    is_current: bool
    #: as `store.apply.snapshot` gives them
    slices: tuple[bytes, ...]

    def __repr__(self) -> str:
        return f"State(as_of={self.as_of}, {len(self.slices)} slices)"
