"""Exports a manager's state for a backup, including log entries that it has not applied yet.

A restarted manager applies nothing after its snapshot until a leader tells it what is committed.
Without a majority that never happens, and its store lacks up to thousands of acknowledged writes.
So the backup replays the rest of the log on a copy, and holds what a recovery would keep.
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING

import swarmd
from swarmd.errors import NoLeaderError
from swarmd.model.ids import Version
from swarmd.ports import Clock, Seconds
from swarmd.store.apply import snapshot
from swarmd.store.store import Store
from swarmd.store.view import View
from swarmd.wire.backup_state import State

if TYPE_CHECKING:
    from swarmd.manager.manager import Manager

#: With a leader, waiting for writes in flight costs less than a copy of the store.
_CATCH_UP_S: Seconds = 5.0


async def export(manager: Manager, clock: Clock) -> State:
    """The manager's state.  Raises NoLeaderError if it has none, StateError if it is unreadable."""
    view = await _latest(manager, clock)
    if view.cluster is None:
        raise NoLeaderError
    slices = await _slices(view)
    return State(
        release=swarmd.__version__,
        index=view.index,
        as_of=view.time,
        is_current=manager.hears_leader(),
        slices=slices,
    )


async def _latest(manager: Manager, clock: Clock) -> View:
    view, unapplied = manager.store.view(), manager.raft.unapplied()
    if not unapplied:
        return view
    if manager.hears_leader():
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_CATCH_UP_S):
                await manager.store.wait_for(Version(max(unapplied)))
            return manager.store.view()
    copy = Store(clock, node_id="")
    copy.install(view.index, await _slices(view))
    for index, command in unapplied.items():
        copy.apply(index, command)
        await asyncio.sleep(0)
    return copy.view()


async def _slices(view: View) -> tuple[bytes, ...]:
    """Encode the view, yielding to the event loop after each slice."""
    slices = []
    for one in snapshot(view):
        slices.append(one)
        await asyncio.sleep(0)
    return tuple(slices)
