"""Keeps the list of this engine's volumes that have a driver or options, as for NFS.

A spec may only name such a volume, and a node that lacks it would make up an empty local one.  So
each node describes these volumes to the leader.
"""

import asyncio
from collections.abc import Callable

from swarmd.config import AgentConfig
from swarmd.errors import EngineError
from swarmd.lib.bell import Bell
from swarmd.model.node import MAX_REMOTE_VOLUMES
from swarmd.ports import Engine, Seconds

#: A plug-in's volume that another host has made causes no event here.
_INTERVAL_S: Seconds = 60.0
#: The least time between two lists, so that a large deployment causes few.
_PAUSE_S: Seconds = 0.2


class RemoteVolumes:
    """Lists the volumes again after each change."""

    def __init__(self, engine: Engine, config: AgentConfig, on_change: Callable[[], None]) -> None:
        self._engine = engine
        self._config = config
        self._on_change = on_change
        self._wakeup = Bell()
        self.names: tuple[str, ...] = ()

    def look_again(self) -> None:
        """Note that the engine's volumes may have changed."""
        self._wakeup.ring()

    async def run(self) -> None:
        """Keep `names` up to date, until cancelled."""
        while True:
            await self._wakeup.wait(_INTERVAL_S)
            try:
                async with asyncio.timeout(self._config.quick_call_s):
                    names = tuple(await self._engine.list_remote_volumes())[:MAX_REMOTE_VOLUMES]
            except EngineError, TimeoutError:
                continue  # the watch of the engine reports that, and calls `look_again` afterwards
            if names != self.names:
                self.names = names
                self._on_change()
            await asyncio.sleep(_PAUSE_S)
