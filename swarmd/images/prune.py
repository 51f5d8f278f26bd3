"""Removes images that swarmd pulled and no spec needs, when the engine's disk fills.

Only images in this node's own list are candidates.  If the list is lost, they stay.
The list also has the names by which the node keeps local images for rollbacks.  Those go as soon as
no spec needs their image.
"""

import logging
from collections.abc import Awaitable, Callable

import msgspec

from swarmd.agent.actions import Pull
from swarmd.dispatcher.images import short_name
from swarmd.engine.archive import pinned_digest
from swarmd.errors import SwarmError, WireError
from swarmd.lib.bell import Bell
from swarmd.ports import Disk, Engine, Meters, Seconds
from swarmd.ports.engine import EngineImage
from swarmd.wire.packed import pack, unpack

log = logging.getLogger(__name__)

PERIOD_S: Seconds = 60.0
#: Among the agent's files, which are deleted when the node leaves.
_FILE = "agent/images"


class _Entry(msgspec.Struct, frozen=True, kw_only=True):
    """An image that a pull added to the engine."""

    reference: str
    #: its tags after the pull; any other was added by somebody else
    tags: tuple[str, ...]
    #: percent of the disk; 0 for a name from `Engine.keep_image`
    prune_at: int


class Pruner:
    """Keeps the list of pulled images.  `ask_leader` calls `sources.answer_needed`."""

    def __init__(
        self,
        engine: Engine,
        disk: Disk,
        meters: Meters,
        ask_leader: Callable[[bytes], Awaitable[bytes]],
    ) -> None:
        self._engine, self._disk, self._meters, self._ask = engine, disk, meters, ask_leader
        #: by image id or kept name, oldest first
        self._pulled: dict[str, _Entry] = {}
        self._bell = Bell()

    async def record(self, image: EngineImage, pull: Pull) -> None:
        """Note that a pull added this image."""
        entry = _Entry(reference=pull.image, tags=image.tags, prune_at=pull.prune_at)
        self._pulled[image.id] = entry
        await self._save()
        self._bell.ring()

    async def keep(self, reference: str) -> None:
        """Keep the image that has this tag now, as long as a spec needs it."""
        if (name := await self._engine.keep_image(reference)) and name not in self._pulled:
            self._pulled[name] = _Entry(reference=name, tags=(), prune_at=0)
            await self._save()
            self._bell.ring()

    async def run(self) -> None:
        """Prune after each pull and once a period, until cancelled."""
        try:
            if data := await self._disk.run(lambda: self._disk.read(_FILE)):
                self._pulled = unpack(data, dict[str, _Entry]) | self._pulled
        except WireError as error:
            log.warning("ignoring the damaged list of pulled images", extra={"reason": str(error)})
        while True:
            await self._bell.wait(PERIOD_S if self._pulled else None)
            try:
                await self.prune()
            except (SwarmError, OSError) as error:
                log.warning("could not prune images, trying again", extra={"reason": str(error)})

    async def prune(self) -> None:
        """Remove unneeded images, oldest first, until the disk is below their thresholds."""
        root = (await self._engine.info()).image_dir
        for image_id, entry in list(self._pulled.items()):
            space = await self._meters.disk(root)
            if space.used_bytes * 100 <= space.total_bytes * entry.prune_at:
                continue
            if image := await self._engine.inspect_image(image_id):
                is_kept = await self._is_needed(image, entry)
                if is_kept or not await self._engine.remove_image(image_id):
                    continue
                log.info("removed an unneeded image", extra={"image": entry.reference})
            del self._pulled[image_id]
            await self._save()

    async def _is_needed(self, image: EngineImage, entry: _Entry) -> bool:
        if entry.prune_at and not set(image.tags) <= set(entry.tags):
            return True
        for reference in unpack(await self._ask(pack([short_name(entry.reference)])), list[str]):
            found = await self._engine.inspect_image(reference)
            # A copy from another node has no name in the engine.
            if (found.id == image.id) if found else _is_same(reference, entry.reference):
                return True
        return False

    async def _save(self) -> None:
        data = pack(self._pulled)
        try:
            await self._disk.run(lambda: self._disk.write(_FILE, data))
        except OSError as error:  # a full disk must not stop the pruning
            log.warning("could not write the list of pulled images", extra={"reason": str(error)})


def _is_same(one: str, other: str) -> bool:
    return (pinned_digest(one) or one) == (pinned_digest(other) or other)
