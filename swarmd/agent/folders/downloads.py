"""Downloads missing versions of a project's folder from the swarm's backups.

A *folder* is a directory of a Compose project that services mount.  Its *store* is the volume that
keeps the versions which `swarmd up` has uploaded.
"""

import asyncio
from collections.abc import Awaitable, Callable

from swarmd.errors import SwarmError
from swarmd.lib.tasks import convert_bugs

#: Takes the name of a folder's volume and a version's id, and adds that version to the folder's
#: store, if the backups have it.  Raises SwarmError.
RestoreFolder = Callable[[str, str], Awaitable[None]]


class Downloads:
    """Runs downloads in the background, because one may outlast the timeout of a task's start."""

    def __init__(self, restore: RestoreFolder, group: asyncio.TaskGroup) -> None:
        self._restore = restore
        self._group = group
        self._running: dict[tuple[str, str], asyncio.Task[str]] = {}

    async def fetch(self, volume: str, version: str) -> str:
        """Start the download or join a running one.  Returns why it failed, or "" on success."""
        key = volume, version
        if key not in self._running:
            self._running[key] = self._group.create_task(self._download(volume, version))
        return await asyncio.shield(self._running[key])

    async def _download(self, volume: str, version: str) -> str:
        try:
            await convert_bugs(self._restore(volume, version), SwarmError, SwarmError)
        except SwarmError as error:
            return str(error)
        finally:
            del self._running[volume, version]
        return ""
