"""The leader's loop that removes expired stacks.

A stack can be deployed with a time to live (TTL), as for a preview.  When the TTL runs out, the
stack is removed together with its volumes and backups.  All progress is in the stack's `Expiry`
record, so the next leader can continue.
"""

import asyncio
import logging
from collections.abc import Sequence
from functools import partial

from swarmd.api.cluster import Decide
from swarmd.api.writes.expired import (
    PRINCIPAL,
    Inventory,
    finish,
    is_busy,
    is_disposable,
    list_disposable_backups,
)
from swarmd.api.writes.ttl import count_down
from swarmd.errors import SwarmError, UnavailableError
from swarmd.model.deployment.stack import Expiry
from swarmd.model.ids import NodeID, RequestID
from swarmd.ports import Seconds, Volume
from swarmd.stacks.expiring import is_suspended
from swarmd.store.sequencer import Write, nothing
from swarmd.store.store import Store
from swarmd.volumes.catalog import Catalog
from swarmd.volumes.report import VolumeReports

log = logging.getLogger(__name__)

_POLL_INTERVAL_S: Seconds = 2.0
#: The clean-up backs off to this interval, because each attempt asks all nodes, and a node may be
#: down for days.
_MAX_RETRY_INTERVAL_S: Seconds = 60.0


class ExpiryLoop:
    """Counts TTLs down, and deletes the data of expired stacks.

    These are two tasks, so that a slow node does not delay the countdown.
    """

    def __init__(
        self, store: Store, volumes: VolumeReports, catalog: Catalog | None = None
    ) -> None:
        self._store = store
        self._volumes = volumes
        self._catalog = catalog

    async def run(self) -> None:
        """Run until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._count())
            group.create_task(self._clean_up())

    async def _count(self) -> None:
        while True:
            await asyncio.sleep(_POLL_INTERVAL_S)
            for stack in list(self._store.glance().expiries()):
                await self._commit(partial(count_down, stack))

    async def _clean_up(self) -> None:
        interval_s = _POLL_INTERVAL_S
        while True:
            await asyncio.sleep(interval_s)
            view = self._store.glance()
            expired = [
                expiry
                for expiry in view.expiries().values()
                if expiry.has_expired
                and not (is_suspended(view, expiry) or is_busy(view, expiry.id))
            ]
            interval_s = (
                min(1.5 * interval_s, _MAX_RETRY_INTERVAL_S) if expired else _POLL_INTERVAL_S
            )
            if expired:
                await self._sweep(expired)

    async def _sweep(self, expired: Sequence[Expiry]) -> None:
        # Collect the mirrors' snapshots before the volumes, because the last snapshot of an ended
        # mirror becomes a volume, and could otherwise be missed by both.
        slots = await self._volumes.collect_snapshot_slots(self._store.view())
        listed, _ = await self._volumes.collect(self._store.view(), with_sizes=False)
        inventory = {node_id: volumes for node_id, volumes in listed.items() if node_id in slots}
        mirrored = {slot for names in slots.values() for slot in names}
        for expiry in expired:
            for node_id, volumes in inventory.items():
                for volume in volumes:
                    if is_disposable(self._store.glance(), expiry, node_id, volume, inventory):
                        await self._delete(expiry, node_id, volume)
            await self._delete_backups(expiry, inventory)
            await self._commit(partial(finish, expiry, inventory, mirrored=mirrored))

    async def _delete(self, expiry: Expiry, node_id: NodeID, volume: Volume) -> None:
        extra = {"stack": expiry.id, "volume": volume.name, "node": node_id}
        try:
            # This empty write fails on a deposed leader, which must not act on its old records.
            await self._write(nothing)
            view = self._store.view()
            if view.expiries().get(expiry.id) == expiry and (node := view.node(node_id)):
                await self._volumes.remove(node, volume.name)
                log.info("deleted a volume of an expired stack", extra=extra)
        except SwarmError as error:
            extra["reason"] = str(error)
            log.info("could not delete a volume of an expired stack, trying again", extra=extra)

    async def _delete_backups(self, expiry: Expiry, inventory: Inventory) -> None:
        """Delete the stack's backups.

        A failure is only logged, so that an unreachable repository does not keep the stack's name
        in use.
        """
        for service in list_disposable_backups(self._store.view(), expiry, inventory):
            try:
                await self._write(nothing)
                view = self._store.view()
                since = list_disposable_backups(view, expiry, inventory).get(service)
                if self._catalog and since:
                    await self._catalog.delete_since(view, service, since)
            except SwarmError as error:
                extra = {"service": service, "reason": str(error)}
                log.warning("the backups of an expired stack stay", extra=extra)

    async def _commit(self, decide: Decide) -> None:
        try:
            if decide(self._store.view(), self._store.now()):
                await self._write(decide)
        except UnavailableError as error:
            log.info("could not commit an expiry, trying again", extra={"reason": str(error)})

    async def _write(self, decide: Decide) -> None:
        await self._store.write(Write(request_id=RequestID(""), principal=PRINCIPAL, decide=decide))
