"""What a backup of the swarm holds.  `wire.backup` encrypts it."""

from swarmd.model.base import Record
from swarmd.model.ids import Version
from swarmd.ports import Timestamp


class State(Record, frozen=True, kw_only=True):
    """A manager's state in a backup, including all secrets and the swarm's CA key."""

    #: The version of the swarmd that took the backup.
    release: str
    #: The index of the last log entry that the backup includes.
    index: Version
    #: The cluster time of that entry.
    as_of: Timestamp
    #: True if the manager knew a leader, so at most the very latest writes are missing.
    is_current: bool
    #: The state, as `store.apply.snapshot` returns it.
    slices: tuple[bytes, ...]

    def __repr__(self) -> str:
        return f"State(as_of={self.as_of}, {len(self.slices)} slices)"
