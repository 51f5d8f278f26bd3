"""The leader's loop that deletes expired plans, removed stacks and retired networks.

A *plan* is a deployment that was saved to be applied later.  `api.writes.cleanup` decides which
records to delete.
"""

import asyncio
import logging

from swarmd.api.writes.cleanup import cleanup, find_next_expiry
from swarmd.errors import UnavailableError
from swarmd.lib.bell import Bell
from swarmd.model.ids import RequestID, Version
from swarmd.ports import Seconds, Timestamp
from swarmd.store.entry import Kind
from swarmd.store.sequencer import Write
from swarmd.store.store import Store

log = logging.getLogger(__name__)

PERIOD_S: Seconds = 5.0

_WRITE = Write(request_id=RequestID(""), principal="stack cleanup", decide=cleanup)


async def clean_up(store: Store) -> None:
    """Run until cancelled.  Sleeps while the cluster has neither stacks nor plans."""
    bell = Bell()
    cleaned_index: Version | None = None
    expiry: Timestamp | None = None
    while True:
        if not (store.glance().stacks() or store.glance().plans()):
            with store.ringing(Kind.STACK, bell.ring), store.ringing(Kind.PLAN, bell.ring):
                await bell.wait()
        await asyncio.sleep(PERIOD_S)
        if store.glance().index == cleaned_index and (expiry is None or store.now() < expiry):
            continue
        try:
            while cleanup(store.glance(), store.now()):
                await store.write(_WRITE)
            cleaned_index = store.glance().index
            expiry = find_next_expiry(store.glance())
        except UnavailableError as error:
            log.info(
                "could not clean up stacks and plans, trying again", extra={"reason": str(error)}
            )
