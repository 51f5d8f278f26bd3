"""Loads the missing layers of one node's built images, and removes unneeded images.

A *built* image is one that a client has built and uploaded, so no registry has it. The image names
in the engine are the only list of these images. The *prefix* of a name is the part that all images
of one stack have in common.

An upload may leave out only layers that images of the same stack have, so a client cannot obtain
another stack's layer by naming it.
"""

import asyncio
import contextlib
import logging
import sys
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Sequence
from weakref import WeakValueDictionary

from swarmd.dispatcher.images import short_name
from swarmd.engine.archive import layer_sizes
from swarmd.engine.built import BuiltVerifier, chains
from swarmd.errors import (
    EngineError,
    InvalidArgumentError,
    NotFoundError,
    PreconditionError,
    SwarmError,
)
from swarmd.images._compression import decompress
from swarmd.images.arrivals import MOST_BYTES, Arrivals
from swarmd.images.copies import Wanted, in_time, load_verified
from swarmd.images.room import ArchiveTooLargeError, count_room
from swarmd.images.sources import Source
from swarmd.lib.bell import Bell
from swarmd.lib.golang import size_text
from swarmd.model.names import BUILT, Built, built_parts
from swarmd.net.caller import RpcConnection
from swarmd.peers import methods
from swarmd.peers.pool import ConnectionPool
from swarmd.ports import DiskSpace, Seconds
from swarmd.ports.bundle import Ports
from swarmd.wire.packed import pack, unpack

log = logging.getLogger(__name__)

PERIOD_S: Seconds = 300.0
#: The delay between an image's arrival and the next prune, so that the engine first starts its
#: task.
_PRUNE_DELAY_S: Seconds = 3.0
#: How long an unneeded image stays. An image arrives before its spec, and a saved plan may wait for
#: an hour.
GRACE_S: Seconds = 7200.0
#: A manager's cache of large uploads may take 1/8 of its host's free memory.
_UPLOAD_CACHE_DIVISOR = 8
#: That cache never grows beyond this size.
_MAX_UPLOADS_BYTES = 512 << 20


class BuiltImages:
    """One node's built images.  `ask_leader` calls `sources.answer_needed`."""

    def __init__(
        self,
        ports: Ports,
        peers: ConnectionPool,
        ask_leader: Callable[[bytes], Awaitable[bytes]],
        arrivals: Arrivals,
    ) -> None:
        self._ports = ports
        self._engine = ports.engine
        self._peers = peers
        self._ask_leader = ask_leader
        self._arrivals = arrivals
        #: The cached layers of each image, by its name. A name always stands for the same content.
        self._layers: dict[str, dict[str, int]] = {}
        self._unneeded_since: dict[str, Seconds] = {}
        #: The name prefix of each image that is being loaded.
        self._loading: list[str] = []
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        #: Wakes `run` after a load.
        self._bell = Bell()
        #: The engine's image directory. It is cached, because asking takes as long as loading a
        #: small layer.
        self._image_dir = ""
        #: Called with each image that arrives. The pruner sets it.
        self.on_arrival: Callable[[str], None] | None = None
        #: Frees space for a load with this prefix, and returns whether it could. The pruner sets
        #: it.
        self.make_room: Callable[[str], Awaitable[bool]] | None = None

    def is_loading(self, image: str, besides: str = "") -> bool:
        """Whether a running load may rely on the image's layers.

        A caller that is itself loading an image passes that image's prefix as `besides`, so that
        its own load does not count.
        """
        prefix = _parse_name(image).prefix
        own_loads = 1 if prefix == besides else 0
        return self._loading.count(prefix) > own_loads

    def on_engine(self) -> None:
        """Forget the image directory, which may have changed while the engine was away."""
        self._image_dir = ""

    async def names(self, prefix: str = BUILT) -> Sequence[str]:
        """The built images in the engine."""
        return list(filter(built_parts, await self._engine.image_names(prefix)))

    async def has(self, image: str) -> bool:
        """Whether a built image is in the engine.  Unlike `names`, it is quick among many images."""
        return bool(built_parts(image) and await self._engine.inspect_image(image))

    async def known(self, prefix: str) -> dict[str, int]:
        """Return the layers of one stack's images, in the form that `BuiltVerifier` takes."""
        layers: dict[str, int] = {}
        for name in await self.names(prefix):
            if not self._layers.get(name):
                self._layers[name] = await self._inspect_layers(name)
            layers |= self._layers[name]
        return layers

    async def _inspect_layers(self, name: str) -> dict[str, int]:
        image = await self._engine.inspect_image(name)
        if image is None:
            return {}
        if image.id == _parse_name(name).digest:  # the classic image store, not containerd's
            return dict.fromkeys(chains(image.layers), 0)
        manifests = await self._engine.image_manifests(image.id)
        sizes = layer_sizes(next(iter(manifests), b""))
        pairs = zip(chains(image.layers), image.layers, strict=True)
        return {chain: sizes[layer] for chain, layer in pairs if layer in sizes}

    async def take(self, image: str, chunks: AsyncIterator[bytes]) -> None:
        """Load a client's archive, compressed or not, unless the image is here.  Raises SwarmError.

        A stack's uploads are loaded one at a time, because each may use half of the free disk
        space.
        """
        prefix = _parse_name(image).prefix
        async with self._locks.setdefault(prefix, asyncio.Lock()):
            self._unneeded_since.pop(image, None)
            if self.on_arrival:
                self.on_arrival(image)
            if await self._engine.inspect_image(image) is None:
                await self._load(image, await self.known(prefix), chunks, is_upload=True)

    async def copy(self, image: str, source: Source) -> None:
        """Get the image from a node that offers it, unless it is here.  Raises SwarmError."""
        async with self._locks.setdefault(image, asyncio.Lock()):
            if await self._engine.inspect_image(image):
                return
            known = await self.known(_parse_name(image).prefix)
            wanted = pack(Wanted(image=image, chains=tuple(known), can_decompress=True))
            connection = await self._peers.dial(source.address, methods.RPC, node_id=source.node_id)
            async with (
                RpcConnection(connection) as link,
                contextlib.aclosing(link.stream(methods.SEND_LAYERS, wanted)) as items,
                contextlib.aclosing(in_time(items)) as chunks,
            ):
                await self._load(image, known, chunks)

    async def export(self, image: str) -> AsyncGenerator[bytes]:
        """Yield the whole image as an archive for `take` or `docker load`. Raises SwarmError.

        The archive is verified, since an engine may leave a layer out without an error.
        """
        if (local_image := await self._engine.inspect_image(image)) is None:
            raise NotFoundError("image", image)
        # The classic image store first writes the whole archive to disk.
        is_classic = local_image.id == _parse_name(image).digest
        if is_classic and (lacking := local_image.size_bytes - await self._measure_room()) > 0:
            raise PreconditionError(f"to export it, free {size_text(lacking)} on the leader's disk")
        verifier = BuiltVerifier(image, _parse_name(image).digest, {}, sys.maxsize)
        async with contextlib.aclosing(self._engine.save_image(local_image.id)) as chunks:
            async for chunk in chunks:
                yield verifier.feed(chunk)
        yield verifier.finish()

    async def _load(
        self,
        image: str,
        known: dict[str, int],
        chunks: AsyncIterator[bytes],
        *,
        is_upload: bool = False,
    ) -> None:
        parts = _parse_name(image)
        archive = bytearray()
        size = 0
        most_bytes = MOST_BYTES

        async def recorded() -> AsyncIterator[bytes]:
            """Pass the chunks through, and collect them for the cache while they fit into it."""
            nonlocal size, most_bytes
            async for chunk in chunks:
                outgrows_small_cache = size <= MOST_BYTES < size + len(chunk)
                if is_upload and outgrows_small_cache:
                    most_bytes = await self._measure_memory()
                size += len(chunk)
                if size <= most_bytes:
                    archive.extend(chunk)
                else:
                    archive.clear()
                yield chunk

        self._loading.append(parts.prefix)
        try:
            # The engine stores the archive before it unpacks the layers.
            limit = await self._measure_room() // 2
            verifier = BuiltVerifier(image, parts.digest, known, limit)
            async with (
                contextlib.aclosing(decompress(recorded())) as content,
                contextlib.aclosing(
                    self._make_room_while_reading(content, verifier, parts.prefix, known, limit)
                ) as fitted,
            ):
                await load_verified(self._engine, verifier, fitted)
        except EngineError:
            # The containerd store names an image before it unpacks it.
            with contextlib.suppress(EngineError):
                await self._engine.remove_image(image)
            raise
        finally:
            self._loading.remove(parts.prefix)
            self._bell.ring()
        if self.on_arrival:
            self.on_arrival(image)
        if archive:
            self._arrivals.add(image, verifier.known_count, archive, most_bytes)
        log.info("loaded a built image", extra={"image": image, "bytes": verifier.bytes_fed})

    async def _make_room_while_reading(
        self,
        chunks: AsyncIterator[bytes],
        verifier: BuiltVerifier,
        prefix: str,
        known: dict[str, int],
        limit: int,
    ) -> AsyncGenerator[bytes]:
        """Pass an archive through, and remove old images whenever it outgrows its limit."""
        async for chunk in chunks:
            while verifier.bytes_fed + len(chunk) > limit:
                room_before = await self._measure_room()
                if not (self.make_room and await self.make_room(prefix)):
                    raise ArchiveTooLargeError(
                        "the archive is too large for the free space on this node's disk: at most "
                        f"{size_text(max(limit, 0))} fit, and the node has no old image to remove. "
                        "See `docker system df` there"
                    )
                freed_bytes = max(await self._measure_room() - room_before, 0)
                limit += freed_bytes // 2
                verifier.allow(limit)
                # Making room may have removed layers that the verifier counts on.
                for chain in known.keys() - await self.known(prefix):
                    del known[chain]  # the verifier shares the mapping
            yield chunk

    async def _measure_memory(self) -> int:
        """Return how many bytes of large uploads to cache for the nodes that will ask for them."""
        try:
            free = (await self._engine.info()).memory_bytes - self._ports.meters.host().memory_bytes
        except OSError as error:
            log.warning("could not measure the free memory", extra={"reason": str(error)})
            return 0
        return min(free // _UPLOAD_CACHE_DIVISOR, _MAX_UPLOADS_BYTES)

    async def _measure_room(self) -> int:
        """The bytes of the engine's disk that images may still take."""
        return count_room(await self.measure_disk())

    async def measure_disk(self) -> DiskSpace:
        """Measure the disk on which the engine stores images. Raises EngineError or OSError."""
        self._image_dir = self._image_dir or (await self._engine.info()).image_dir
        return await self._ports.meters.disk(self._image_dir)

    async def run(self) -> None:
        """Prune once a period while there are built images, until cancelled."""
        has_images = True
        while True:
            if await self._bell.wait(PERIOD_S if has_images else None):
                await asyncio.sleep(_PRUNE_DELAY_S)
            else:
                self._arrivals.clear()  # no image has arrived for a period
            try:
                has_images = await self._prune()
            except SwarmError as error:
                has_images = True
                log.warning("could not prune built images", extra={"reason": str(error)})

    async def _prune(self) -> bool:
        """Remove images that have been unneeded for `GRACE_S`. Return whether the node had any."""
        names = await self.names()
        now = self._ports.clock.monotonic()
        request = pack(sorted(set(map(short_name, names))))
        needed = unpack(await self._ask_leader(request), frozenset[str]) if names else frozenset()
        self._layers = {name: self._layers[name] for name in names if name in self._layers}
        self._unneeded_since = {
            name: self._unneeded_since.get(name, now) for name in names if name not in needed
        }
        for name in list(self._unneeded_since):
            is_due = now - self._unneeded_since.get(name, now) >= GRACE_S
            if is_due and not self.is_loading(name) and await self._engine.remove_image(name):
                log.info("removed an unneeded image", extra={"image": name})
        return bool(names)


def _parse_name(image: str) -> Built:
    if (parts := built_parts(image)) is None:
        raise InvalidArgumentError(f"{image:.200} is not the name of a built image")
    return parts
