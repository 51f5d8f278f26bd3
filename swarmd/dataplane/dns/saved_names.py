"""Saves the resolver's names, so that they still resolve while the daemon restarts.

The saved names are read by the *standby*, a process that answers DNS queries while the daemon is
stopped, and by the next daemon.
"""

import asyncio
import contextlib
import logging

from swarmd.dataplane.dns.server import Known, Resolver
from swarmd.errors import SwarmError
from swarmd.lib.bell import Bell
from swarmd.model.ids import NodeID
from swarmd.ports import Seconds
from swarmd.ports.resolver import StandbyResolver
from swarmd.wire.packed import pack, unpack

log = logging.getLogger(__name__)

_MIN_SAVE_INTERVAL_S: Seconds = 1.0


class SavedNames:
    """Restores the previous daemon's names, if they are readable, and saves each change."""

    def __init__(
        self, resolver: Resolver, standby: StandbyResolver | None, node_id: NodeID
    ) -> None:
        self._resolver = resolver
        self._standby = standby
        self._wakeup = Bell()
        self.note_change = self._wakeup.ring
        saved = standby.take() if standby else b""
        with contextlib.suppress(SwarmError):
            if saved:
                known = unpack(saved, Known)
                if known.plane.node_id == node_id:
                    resolver.resume(known)

    async def run(self) -> None:
        """Save the names after each change, in case of a crash."""
        while True:
            self._save(self._resolver.known)
            await asyncio.sleep(_MIN_SAVE_INTERVAL_S)
            await self._wakeup.wait()

    def forget(self) -> None:
        """Delete the saved names, because the node has left."""
        self._save(None)

    def _save(self, known: Known | None) -> None:
        try:
            if self._standby:
                self._standby.save(pack(known) if known else b"")
        except OSError as error:
            log.warning("could not save the service names", extra={"reason": str(error)})

    async def hand_over(self) -> None:
        """Start the standby, because the daemon stops."""
        if self._standby and (known := self._resolver.known):
            try:
                await self._standby.start(pack(known))
            except OSError as error:
                extra = {"reason": str(error)}
                log.warning("service names do not resolve here until swarmd is back", extra=extra)
