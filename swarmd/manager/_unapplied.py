"""Reads a manager's state together with the log entries that it has not applied yet."""

import asyncio
import contextlib

from swarmd.model.ids import Version
from swarmd.ports import Clock, Seconds
from swarmd.raft.member import RaftDriver
from swarmd.store.apply import snapshot
from swarmd.store.store import Store
from swarmd.store.view import View

#: How long to wait for writes in flight.  With a leader, that costs less than copying the store.
_CATCH_UP_S: Seconds = 5.0


async def read_latest(store: Store, raft: RaftDriver, clock: Clock) -> View:
    """Return the state with the rest of the log applied.

    Without a leader, those entries are applied to a copy of the store.
    """
    view = store.view()
    unapplied = raft.unapplied()
    if not unapplied:
        return view
    if raft.hears_leader:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_CATCH_UP_S):
                await store.wait_for(Version(max(unapplied)))
            return store.view()
    copy = Store(clock, node_id="")
    copy.install(view.index, await encode_slices(view))
    for index, command in unapplied.items():
        copy.apply(index, command)
        await asyncio.sleep(0)
    return copy.view()


async def encode_slices(view: View) -> tuple[bytes, ...]:
    """Encode the view, yielding to the event loop after each slice."""
    slices = []
    for part in snapshot(view):
        slices.append(part)
        await asyncio.sleep(0)
    return tuple(slices)
