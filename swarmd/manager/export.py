"""Exports a manager's state for a backup, including log entries that it has not applied yet.

A restarted manager applies nothing after its snapshot until a leader tells it what is committed.
Without a majority that never happens, and its store may lack thousands of acknowledged writes.  So
the export replays the rest of the log on a copy of the store.  It then has the same state that a
recovery from this manager would have.
"""

import swarmd
from swarmd.errors import NoLeaderError
from swarmd.ports import Clock
from swarmd.wire.backup_state import State
lazy from swarmd.manager import _unapplied
lazy from swarmd.manager.manager import Manager


async def export(manager: Manager, clock: Clock) -> State:
    """Return the manager's state.

    Raises NoLeaderError if the manager has no state yet, and StateError if its state is unreadable.
    """
    view = await _unapplied.read_latest(manager.store, manager.raft, clock)
    if view.cluster is None:
        raise NoLeaderError
    slices = await _unapplied.encode_slices(view)
    return State(
        release=swarmd.__version__,
        index=view.index,
        as_of=view.time,
        is_current=manager.hears_leader(),
        slices=slices,
    )
