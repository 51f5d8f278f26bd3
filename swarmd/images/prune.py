"""Frees the engine's disk: first of images, as `ImageNeeds` decides, and then of kept logs.

Only images that swarmd has brought are candidates: built images, and those in this node's list of
pulled images. If that list is lost, its images stay.

The list also has the extra names under which the node keeps local images for rollbacks. Such a name
is removed as soon as no spec needs its image.
"""

import asyncio
import contextlib
import itertools
import logging
from collections.abc import Awaitable, Callable, Collection, Container, Mapping

import msgspec

from swarmd.agent.actions import Pull
from swarmd.dispatcher.images import ImageNeeds, short_name
from swarmd.engine.archive import pinned_digest
from swarmd.errors import SwarmError, WireError
from swarmd.images.built import GRACE_S, BuiltImages
from swarmd.images.room import is_exhausted
from swarmd.images.sources import RANKED
from swarmd.kept_logs.keeper import Keeper
from swarmd.lib.bell import Bell
from swarmd.model.names import built_parts, familiar_image
from swarmd.model.settings import DEFAULT_PRUNE_AT, NEVER_PRUNE
from swarmd.ports import Disk, Engine, Meters, Seconds
from swarmd.ports.engine import EngineImage
from swarmd.wire.packed import pack, unpack

log = logging.getLogger(__name__)

PERIOD_S: Seconds = 60.0
#: The delay between a build's arrival and the next prune, so that the engine first starts its task.
_ARRIVAL_DELAY_S: Seconds = 3.0
#: A node with enough room asks the leader only once in this many periods.
_REVIEW_PERIODS = 10
#: How long a caller that needs room waits for the leader's answer.
_MAX_WAIT_S: Seconds = 30.0
#: This is one of the agent's files, which are deleted when the node leaves the swarm.
_FILE = "agent/images"


class _PulledImage(msgspec.Struct, frozen=True, kw_only=True):
    """An image that a pull added to the engine."""

    reference: str
    #: Its tags after the pull. Any other tag was added by somebody else.
    tags: tuple[str, ...]
    #: The disk usage in percent above which it may be removed. It is 0 for a name from
    #: `Engine.keep_image`.
    prune_at: int
    #: Whether only stacks with a TTL have used it.
    is_disposable: bool = False

    @property
    def threshold(self) -> int:
        """The disk usage in percent above which the image is removed, once no spec needs it."""
        return 0 if self.is_disposable else self.prune_at


class Pruner:
    """Keeps the list of pulled images, and prunes.  `ask_leader` calls `sources.answer_needed`."""

    def __init__(
        self,
        engine: Engine,
        disk: Disk,
        meters: Meters,
        ask_leader: Callable[[bytes], Awaitable[bytes]],
    ) -> None:
        self._engine = engine
        self._disk = disk
        self._meters = meters
        self._ask = ask_leader
        #: The list of pulled images, oldest first, by image id or kept name.
        self._pulled: dict[str, _PulledImage] = {}
        self._built: BuiltImages | None = None
        self._logs: Keeper | None = None
        self._may_have_built = True
        #: Until when each new image is spared while it waits for its spec, by image id or built
        #: name.
        self._expected: dict[str, Seconds] = {}
        #: The lowest threshold in the leader's last answer.
        self._lowest_threshold = DEFAULT_PRUNE_AT
        self._bell = Bell()
        self._removal_lock = asyncio.Lock()

    def manage(self, built: BuiltImages) -> None:
        """Prune these images too, and make room for those that arrive."""
        self._built = built
        built.on_arrival = self._on_arrival
        built.make_room = self._make_room

    def manage_logs(self, logs: Keeper) -> None:
        """Let the pruner drop these logs when no image is left to remove."""
        self._logs = logs
        logs.free_images = self._prune_briefly

    def _on_arrival(self, name: str) -> None:
        """Spare a new built image, and ask the leader about it soon.

        Waiting for a whole period could miss a spec that names the build and is then replaced.
        """
        self._expect(name)
        asyncio.get_running_loop().call_later(_ARRIVAL_DELAY_S, self._bell.ring)

    def _expect(self, key: str) -> None:
        """Spare an image for a while, or until a spec has named it."""
        self._expected[key] = asyncio.get_running_loop().time() + GRACE_S

    async def record(self, image: EngineImage, pull: Pull, *, is_expected: bool = False) -> None:
        """Note that a pull added this image.  If `is_expected`, its spec may be yet to come."""
        if is_expected:
            self._expect(image.id)
        prune_at = pull.prune_at or DEFAULT_PRUNE_AT
        self._pulled[image.id] = _PulledImage(
            reference=pull.image, tags=image.tags, prune_at=prune_at
        )
        await self._save()
        self._bell.ring()

    async def keep(self, reference: str) -> None:
        """Keep the image that has this tag now, as long as a spec needs it."""
        if (name := await self._engine.keep_image(reference)) and name not in self._pulled:
            self._pulled[name] = _PulledImage(reference=name, tags=(), prune_at=0)
            await self._save()
            self._bell.ring()

    async def run(self) -> None:
        """Prune after each new image and once a period, until cancelled."""
        try:
            if data := await self._disk.run(lambda: self._disk.read(_FILE)):
                self._pulled = unpack(data, dict[str, _PulledImage]) | self._pulled
        except WireError as error:
            log.warning("ignoring the damaged list of pulled images", extra={"reason": str(error)})
        for count in itertools.count():
            is_rung = await self._bell.wait(PERIOD_S)
            if not (self._pulled or self._expected or self._may_have_built):
                continue
            try:
                if count % _REVIEW_PERIODS == 0:
                    await self._forget_removed()
                    await self._list_disposable(0)  # a threshold may have changed
                elif is_rung or self._expected:
                    await self._list_disposable(0)  # a spec may have named an expected image
                await self.prune()
            except (SwarmError, OSError) as error:
                log.warning("could not prune images, trying again", extra={"reason": str(error)})

    async def prune(self) -> None:
        """Remove images, the least useful first, until the disk is below their thresholds."""
        root = (await self._engine.info()).image_dir
        while True:
            space = await self._meters.disk(root)
            percent = 100 * space.used_bytes / (space.total_bytes or 1)
            lowest = min(
                [self._lowest_threshold, *(entry.threshold for entry in self._pulled.values())]
            )
            if percent <= lowest or not await self._remove_one(percent):
                return

    async def _prune_briefly(self) -> None:
        with contextlib.suppress(SwarmError, OSError):  # `run` reports it
            async with asyncio.timeout(_MAX_WAIT_S):
                await self.prune()

    async def free_for_pull(self) -> bool:
        """Remove the least useful image or log. Return False if none can go, or the leader is away."""
        with contextlib.suppress(SwarmError, OSError):
            async with asyncio.timeout(_MAX_WAIT_S):
                return await self._remove_one(NEVER_PRUNE) or await self._drop_logs(is_pull=True)
        return False

    async def _make_room(self, prefix: str) -> bool:
        return await self._remove_one(NEVER_PRUNE, prefix) or await self._drop_logs()

    async def _drop_logs(self, *, is_pull: bool = False) -> bool:
        """Drop the oldest logs, but only for an image that would otherwise be refused.

        Unlike images, logs cannot be fetched again.
        """
        if not (self._logs and self._built):
            return False
        space = await self._built.measure_disk()
        return (is_exhausted(space) or not is_pull) and await self._logs.drop_oldest(space)

    async def list_unrecorded(self) -> list[EngineImage]:
        """Return the services' former registry images that are not in the list, the largest first.

        Raises SwarmError.
        """
        listed = [
            listed_id
            for listed_id in await self._engine.list_images()
            if listed_id not in self._pulled
        ]
        found = [await self._engine.inspect_image(image_id) for image_id in listed]
        images = {
            image.id: image
            for image in found
            if image and image.repo_digests and not any(map(built_parts, image.tags))
        }
        held = {key: (image.repo_digests[0], DEFAULT_PRUNE_AT) for key, image in images.items()}
        if not held:
            return []
        needs = await self._fetch_needs(held)
        keys = held.keys() - await self._find_spared(needs.spared, held)
        repositories = set(map(_get_repository, needs.spared))
        former = [
            images[key]
            for key in keys
            if needs.is_pruned(held[key][0]) and _get_repository(held[key][0]) in repositories
        ]
        return sorted(former, key=lambda image: (-image.size_bytes, image.id))

    async def _remove_one(self, percent: float, loading: str = "") -> bool:
        """Remove the least useful image, and return whether there was one.

        The leader is asked before each removal, because a rollback may have begun.
        """
        async with self._removal_lock:
            for key in await self._list_disposable(percent):
                entry = self._pulled.get(key)
                if key in self._expected or not await self._is_free(key, entry, loading):
                    continue
                is_gone = await self._engine.inspect_image(key) is None
                if not (is_gone or await self._remove(key, percent)):
                    continue
                if not is_gone:
                    name = entry.reference if entry else key
                    log.info("removed an unneeded image", extra={"image": name})
                if self._pulled.pop(key, None):
                    await self._save()
                return True
        return False

    async def _remove(self, key: str, percent: float) -> bool:
        """Remove an image.  On a filling disk, the containers of ended tasks go with it."""
        if await self._engine.remove_image(key):
            return True
        if self._logs is None or percent <= DEFAULT_PRUNE_AT:
            return False
        for local in list(self._logs.tasks()):
            found = local.container
            is_over = local.state.is_terminal and not local.is_wanted
            if found and is_over and key in (found.image, found.image_id):
                await self._logs.before_removal(found.id)
                await self._engine.remove_container(found.id, keeps_volumes=True)
        return await self._engine.remove_image(key)

    async def _is_free(self, key: str, entry: _PulledImage | None, loading: str) -> bool:
        """Whether no load relies on the image, and nobody has given it another tag."""
        if entry is None:
            return bool(
                self._built and built_parts(key) and not self._built.is_loading(key, loading)
            )
        image = await self._engine.inspect_image(key)
        return image is None or not entry.prune_at or set(image.tags) <= set(entry.tags)

    async def _list_disposable(self, percent: float) -> list[str]:
        """Ask the leader which images may be removed at this disk usage, the least useful first."""
        now = asyncio.get_running_loop().time()
        self._expected = {key: until for key, until in self._expected.items() if until > now}
        held = {key: (entry.reference, entry.prune_at) for key, entry in self._pulled.items()}
        names = await self._built.names() if self._built else ()
        self._may_have_built = bool(names)
        held |= {name: (name, DEFAULT_PRUNE_AT) for name in names}
        if not held:
            return []
        needs = await self._fetch_needs(held)
        self._lowest_threshold = min([DEFAULT_PRUNE_AT, *needs.thresholds.values()])
        lasting = await self._find_spared(set(needs.spared).difference(needs.expiring), held)
        expiring = await self._find_spared(needs.expiring, held) if needs.expiring else set()
        await self._mark_disposable(expiring, lasting)
        held |= {
            key: (pulled.reference, pulled.threshold)
            for key, pulled in self._pulled.items()
            if key in held
        }
        for key in lasting | expiring:
            self._expected.pop(key, None)
            held.pop(key, None)
        return needs.list_disposable(held, percent)

    async def _fetch_needs(self, held: Mapping[str, tuple[str, int]]) -> ImageNeeds:
        """Ask the leader which of these images are needed. A leader before 0.5 does not rank them."""
        asked = sorted({RANKED, *(short_name(reference) for reference, _ in held.values())})
        answer = await self._ask(pack(asked))
        if isinstance(unpack(answer, object), list):
            return ImageNeeds(spared=unpack(answer, list[str]))
        return unpack(answer, ImageNeeds)

    async def _mark_disposable(self, expiring: Container[str], lasting: Container[str]) -> None:
        """Mark the images that came for a stack with a TTL, and unmark those that others now use."""
        changed = {}
        for key, entry in self._pulled.items():
            is_new = key in self._expected and key in expiring
            is_disposable = (entry.is_disposable or is_new) and key not in lasting
            if is_disposable != entry.is_disposable:
                changed[key] = msgspec.structs.replace(entry, is_disposable=is_disposable)
        if changed:
            self._pulled |= changed
            await self._save()

    async def _find_spared(
        self, references: Collection[str], held: Mapping[str, tuple[str, int]]
    ) -> set[str]:
        """The keys of the images that these references name on this node."""
        spared = set(filter(built_parts, references))
        for reference in sorted(set(references) - spared):
            if found := await self._engine.inspect_image(reference):
                spared.add(found.id)
            else:  # a copy from another node has no name in the engine
                spared.update(key for key, (own, _) in held.items() if _is_same(reference, own))
        for name in [name for name, (_, prune_at) in held.items() if not prune_at]:
            if (kept := await self._engine.inspect_image(name)) and kept.id in spared:
                spared.add(name)
        return spared

    async def _forget_removed(self) -> None:
        """Drop the entries of images that somebody else has removed."""
        recorded = {key for key, entry in self._pulled.items() if entry.prune_at}
        if recorded and (removed := recorded.difference(await self._engine.list_images())):
            self._pulled = {key: entry for key, entry in self._pulled.items() if key not in removed}
            await self._save()

    async def _save(self) -> None:
        data = pack(self._pulled)
        try:
            await self._disk.run(lambda: self._disk.write(_FILE, data))
        except OSError as error:  # a full disk must not stop the pruning
            log.warning("could not write the list of pulled images", extra={"reason": str(error)})


def _get_repository(reference: str) -> str:
    folder, slash, name = familiar_image(reference).partition("@")[0].rpartition("/")
    return folder + slash + name.partition(":")[0]


def _is_same(first: str, other: str) -> bool:
    return (pinned_digest(first) or first) == (pinned_digest(other) or other)
