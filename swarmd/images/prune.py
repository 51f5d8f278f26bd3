"""Frees the engine's disk: first of images, as `ImageNeeds` decides, and then of old task logs.

Only images that swarmd has brought may be removed: images that clients have built, and images in
this node's list of pulled images. If that list is lost, its images stay. An image is *spared* while
a spec needs it, or while it is new and its spec may be yet to come.

The list also has *kept names*: extra names that `Engine.keep_image` gives to local images, so that
a rollback still finds them. A kept name is removed as soon as no spec needs its image.
"""

import asyncio
import contextlib
import itertools
import logging
from collections.abc import Awaitable, Callable, Collection, Container, Mapping
from typing import NamedTuple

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
#: A node with enough free disk space asks the leader only once in this many periods.
_REVIEW_PERIODS = 10
#: How long a caller that needs room waits for the leader's answer.
_MAX_WAIT_S: Seconds = 30.0
#: This is one of the agent's files, which are deleted when the node leaves the swarm.
_FILE = "agent/images"


class _PulledImage(msgspec.Struct, frozen=True, kw_only=True):
    """An image that a pull added to the engine."""

    reference: str
    #: The image's tags after the pull. Any other tag was added by somebody else.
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


class _Candidate(NamedTuple):
    """An image that the pruner may remove if no spec needs it."""

    reference: str
    #: The disk usage in percent above which it may be removed.
    prune_at: int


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
        self._spared_until: dict[str, Seconds] = {}
        #: The lowest threshold in the leader's last answer.
        self._lowest_threshold = DEFAULT_PRUNE_AT
        #: Wakes `run` before its period has passed.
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
        self._spared_until[key] = asyncio.get_running_loop().time() + GRACE_S

    async def record(self, image: EngineImage, pull: Pull, *, is_expected: bool = False) -> None:
        """Add a pulled image to the list.

        If `is_expected`, the image is spared for a while, because its spec may not be committed
        yet.
        """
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
        for round_number in itertools.count():
            was_woken = await self._bell.wait(PERIOD_S)
            if not (self._pulled or self._spared_until or self._may_have_built):
                continue
            try:
                # Asking the leader also updates the thresholds, and ends the grace of new images
                # that a spec now names. Only those effects are needed here.
                if round_number % _REVIEW_PERIODS == 0:
                    await self._forget_removed()
                    await self._list_disposable(0)
                elif was_woken or self._spared_until:
                    await self._list_disposable(0)
                await self.prune()
            except (SwarmError, OSError) as error:
                log.warning("could not prune images, trying again", extra={"reason": str(error)})

    async def prune(self) -> None:
        """Remove images, the least useful first, until the disk is below their thresholds."""
        image_dir = (await self._engine.info()).image_dir
        while True:
            space = await self._meters.disk(image_dir)
            percent = 100 * space.used_bytes / (space.total_bytes or 1)
            lowest_threshold = min(
                [self._lowest_threshold, *(entry.threshold for entry in self._pulled.values())]
            )
            if percent <= lowest_threshold or not await self._remove_one(percent):
                return

    async def _prune_briefly(self) -> None:
        """Prune for at most `_MAX_WAIT_S`, and ignore failures."""
        with contextlib.suppress(SwarmError, OSError):  # `run` logs such errors
            async with asyncio.timeout(_MAX_WAIT_S):
                await self.prune()

    async def free_for_pull(self) -> bool:
        """Remove the least useful image or log, to make room for a pull.

        Return False if nothing can be removed, or if the leader does not answer.
        """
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
        if is_pull and not is_exhausted(space):
            return False
        return await self._logs.drop_oldest(space)

    async def list_unrecorded(self) -> list[EngineImage]:
        """Return old images of the services that the pruner may not remove, the largest first.

        These came from a service's repository, and no spec needs them, but they are missing from
        the list of pulled images. Raises SwarmError.
        """
        unrecorded_ids = [
            listed_id
            for listed_id in await self._engine.list_images()
            if listed_id not in self._pulled
        ]
        inspected = [await self._engine.inspect_image(image_id) for image_id in unrecorded_ids]
        images = {
            image.id: image
            for image in inspected
            if image and image.repo_digests and not any(map(built_parts, image.tags))
        }
        candidates = {
            key: _Candidate(image.repo_digests[0], DEFAULT_PRUNE_AT)
            for key, image in images.items()
        }
        if not candidates:
            return []
        needs = await self._fetch_needs(candidates)
        unneeded_ids = candidates.keys() - await self._find_spared(needs.spared, candidates)
        needed_repositories = set(map(_get_repository, needs.spared))
        former_images = [
            images[key]
            for key in unneeded_ids
            if needs.is_pruned(candidates[key].reference)
            and _get_repository(candidates[key].reference) in needed_repositories
        ]
        return sorted(former_images, key=lambda image: (-image.size_bytes, image.id))

    async def _remove_one(self, percent: float, loading_prefix: str = "") -> bool:
        """Remove the least useful image, and return whether there was one.

        The leader is asked before each removal, because a rollback may have begun.
        """
        async with self._removal_lock:
            for key in await self._list_disposable(percent):
                entry = self._pulled.get(key)
                if key in self._spared_until or not await self._may_remove(
                    key, entry, loading_prefix
                ):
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
            container = local.container
            has_ended = local.state.is_terminal and not local.is_wanted
            if container and has_ended and key in (container.image, container.image_id):
                await self._logs.before_removal(container.id)
                await self._engine.remove_container(container.id, keeps_volumes=True)
        return await self._engine.remove_image(key)

    async def _may_remove(self, key: str, entry: _PulledImage | None, loading_prefix: str) -> bool:
        """Whether the image may be removed as far as this node is concerned.

        A built image has no `entry`, and stays while a running load may rely on its layers. A
        pulled image stays if somebody has given it another tag.
        """
        if entry is None:
            return bool(
                self._built and built_parts(key) and not self._built.is_loading(key, loading_prefix)
            )
        image = await self._engine.inspect_image(key)
        is_kept_name = not entry.prune_at
        return image is None or is_kept_name or set(image.tags) <= set(entry.tags)

    async def _list_disposable(self, percent: float) -> list[str]:
        """Ask the leader which images may be removed at this disk usage, the least useful first."""
        now = asyncio.get_running_loop().time()
        self._spared_until = {
            key: until for key, until in self._spared_until.items() if until > now
        }
        candidates = {
            key: _Candidate(entry.reference, entry.prune_at) for key, entry in self._pulled.items()
        }
        names = await self._built.names() if self._built else ()
        self._may_have_built = bool(names)
        candidates |= {name: _Candidate(name, DEFAULT_PRUNE_AT) for name in names}
        if not candidates:
            return []
        needs = await self._fetch_needs(candidates)
        self._lowest_threshold = min([DEFAULT_PRUNE_AT, *needs.thresholds.values()])
        # An image is expiring if a stack with a TTL needs it, and lasting if another spec does.
        lasting = await self._find_spared(set(needs.spared).difference(needs.expiring), candidates)
        expiring = await self._find_spared(needs.expiring, candidates) if needs.expiring else set()
        await self._mark_disposable(expiring, lasting)
        candidates |= {
            key: _Candidate(pulled.reference, pulled.threshold)
            for key, pulled in self._pulled.items()
            if key in candidates
        }
        for key in lasting | expiring:
            self._spared_until.pop(key, None)
            candidates.pop(key, None)
        return needs.list_disposable(candidates, percent)

    async def _fetch_needs(self, candidates: Mapping[str, _Candidate]) -> ImageNeeds:
        """Ask the leader which of these images are needed."""
        names = {short_name(candidate.reference) for candidate in candidates.values()}
        answer = await self._ask(pack(sorted({RANKED, *names})))
        return unpack(answer, ImageNeeds)

    async def _mark_disposable(self, expiring: Container[str], lasting: Container[str]) -> None:
        """Update `is_disposable` in the list of pulled images.

        A new image is marked if a stack with a TTL needs it. The mark is removed as soon as another
        spec needs the image.
        """
        changed = {}
        for key, entry in self._pulled.items():
            is_new = key in self._spared_until and key in expiring
            is_disposable = (entry.is_disposable or is_new) and key not in lasting
            if is_disposable != entry.is_disposable:
                changed[key] = msgspec.structs.replace(entry, is_disposable=is_disposable)
        if changed:
            self._pulled |= changed
            await self._save()

    async def _find_spared(
        self, references: Collection[str], candidates: Mapping[str, _Candidate]
    ) -> set[str]:
        """Return the keys of the images that these references name on this node."""
        spared = set(filter(built_parts, references))
        for reference in sorted(set(references) - spared):
            if image := await self._engine.inspect_image(reference):
                spared.add(image.id)
            else:  # a copy from another node has no name in the engine
                spared.update(
                    key
                    for key, candidate in candidates.items()
                    if _is_same_image(reference, candidate.reference)
                )
        # A name from `Engine.keep_image` is spared together with the image that it names.
        kept_names = [name for name, candidate in candidates.items() if not candidate.prune_at]
        for name in kept_names:
            if (image := await self._engine.inspect_image(name)) and image.id in spared:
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
    """Return the reference without its tag and digest. A registry's port stays."""
    folder, slash, name = familiar_image(reference).partition("@")[0].rpartition("/")
    return folder + slash + name.partition(":")[0]


def _is_same_image(first: str, other: str) -> bool:
    return (pinned_digest(first) or first) == (pinned_digest(other) or other)
