"""Copies images that are named by a digest or id between any two nodes.

The receiver does not trust the sender, and verifies the archive against that digest. A node sends
an image only after a manager has named the receiver in an `Offer`. A copy has no name in the
engine, so each node keeps a list of its copies by digest.
"""

import asyncio
import contextlib
import logging
from collections.abc import AsyncGenerator, AsyncIterator, Iterable, Sequence

import msgspec

from swarmd.engine.archive import ArchiveVerifier, Rewriter, is_foreign, pinned_digest
from swarmd.engine.built import count_known, without_known
from swarmd.errors import (
    EngineError,
    NotFoundError,
    NotPermittedError,
    SwarmError,
    UnavailableError,
    WireError,
)
from swarmd.images.arrivals import Arrivals
from swarmd.model.names import built_parts
from swarmd.ports import Engine, Peer, Seconds
from swarmd.ports.bundle import Ports
from swarmd.wire.packed import pack, unpack

log = logging.getLogger(__name__)

#: A receiver must connect within this time after a manager has made the offer.
OFFER_S: Seconds = 60.0
#: The most unused offers of one image that a receiver can collect.
_MAX_UNUSED_OFFERS = 16
#: A sender gets this long to export the image.
EXPORT_S: Seconds = 300.0
#: The deadline of a copy moves by one second for every this many bytes that arrive.
_MIN_BYTES_PER_S = 256 << 10
#: This is one of the agent's files, which are deleted when the node leaves the swarm.
_FILE = "agent/image-copies"


class Offer(msgspec.Struct, frozen=True, kw_only=True):
    """A manager's request to let one node copy one image, once."""

    image: str
    node_id: str


class Wanted(msgspec.Struct, frozen=True, kw_only=True):
    """A node's request for the layers of a built image that it lacks."""

    image: str
    #: The chain ids of the layers that the node has; see `engine.built.chains`. This is a tuple,
    #: because each process would send a set in another order.
    chains: tuple[str, ...]
    #: Always set: a node of 0.6 otherwise decompresses what it sends.
    can_decompress: bool = False


class _LocalImage(msgspec.Struct, frozen=True, kw_only=True):
    """An image in this node's engine."""

    image_id: str
    #: the documents that lead from the pinned digest to the image's config
    manifests: tuple[bytes, ...]


class _UnusedOffer(msgspec.Struct, frozen=True):
    """An offer whose copy has not started."""

    offer: Offer
    image: _LocalImage
    expires_at: Seconds


class Copies:
    """Sends, receives and lists one node's copies."""

    def __init__(self, ports: Ports) -> None:
        self._ports = ports
        self._engine = ports.engine
        self._disk = ports.disk
        #: The unused offers, oldest first. Two services with the same image may each have an offer
        #: for the same node.
        self._offers: list[_UnusedOffer] = []
        self._write_lock = asyncio.Lock()
        self.arrivals = Arrivals()

    async def offer(self, offer: Offer) -> bool:
        """Allow a node to copy an image. Return False if the image is absent or not verifiable."""
        local_image = await self._find_verifiable(offer.image)
        if local_image is None:
            return False
        self._expire()
        self._offers.append(
            _UnusedOffer(offer, local_image, self._ports.clock.monotonic() + OFFER_S)
        )
        duplicates = [entry for entry in self._offers if entry.offer == offer]
        if len(duplicates) > _MAX_UNUSED_OFFERS:
            self._offers.remove(duplicates[0])
        return True

    async def _find_verifiable(self, reference: str) -> _LocalImage | None:
        image = await self._engine.inspect_image(reference)
        if built_parts(reference):
            return _LocalImage(image_id=reference, manifests=()) if image else None
        digest = pinned_digest(reference)
        local_image = await self._find_copy(digest)
        if image:
            manifests = await self._engine.image_manifests(digest)
            local_image = _LocalImage(image_id=image.id, manifests=tuple(manifests))
        if local_image is None:
            return None
        # The receiver needs the manifests to get from the digest to the image, unless the digest is
        # the image's id.
        is_verifiable = local_image.manifests or local_image.image_id == digest
        return local_image if is_verifiable else None

    def _expire(self) -> None:
        now = self._ports.clock.monotonic()
        self._offers = [entry for entry in self._offers if entry.expires_at > now]

    def _consume_offer(self, offer: Offer) -> _LocalImage:
        self._expire()
        for index, entry in enumerate(self._offers):
            if entry.offer == offer:
                return self._offers.pop(index).image
        raise NotPermittedError("no manager has allowed this copy")

    async def answer_offer(self, _peer: Peer, payload: bytes) -> bytes:
        """Answer an `Offer` with the result of `offer`."""
        return pack(await self.offer(unpack(payload, Offer)))

    async def send(self, peer: Peer, payload: bytes) -> AsyncGenerator[bytes]:
        """Answer an image reference with its manifests, and then its archive in chunks."""
        local_image = self._consume_offer(Offer(image=unpack(payload, str), node_id=peer.node_id))
        yield pack(local_image.manifests)
        async with contextlib.aclosing(self._engine.save_image(local_image.image_id)) as chunks:
            async for chunk in chunks:
                yield chunk

    async def send_layers(self, peer: Peer, payload: bytes) -> AsyncGenerator[bytes]:
        """Answer `Wanted` with the archive in chunks, without the layers that the receiver has."""
        request = unpack(payload, Wanted)
        local_image = self._consume_offer(Offer(image=request.image, node_id=peer.node_id))
        if (image := await self._engine.inspect_image(local_image.image_id)) is None:
            raise NotFoundError("image", request.image)
        known_chains = frozenset(request.chains)
        if cached_chunks := self.arrivals.chunks(
            request.image, count_known(image.layers, known_chains)
        ):
            async with contextlib.aclosing(_iterate(cached_chunks)) as chunks:
                async for chunk in chunks:
                    yield chunk
            return
        rewriter = without_known(image.layers, known_chains)
        async with contextlib.aclosing(self._engine.save_image(image.id)) as chunks:
            async for chunk in chunks:
                if part := rewriter.feed(chunk):
                    yield part
        yield rewriter.finish()

    async def receive(self, image: str, items: AsyncIterator[bytes]) -> str:
        """Verify and load what `send` yields; returns the image id.  Raises SwarmError."""
        info = await self._engine.info()
        space = await self._ports.meters.disk(info.image_dir)
        # The engine stores the archive before it unpacks the layers.
        room = (space.total_bytes - space.used_bytes) // 2
        async with contextlib.aclosing(in_time(items)) as timed:
            manifests = unpack(await anext(timed, b""), list[bytes])
            verifier = ArchiveVerifier(pinned_digest(image), manifests, info.architecture, room)
            image_id = await load_verified(self._engine, verifier, timed)
        await self.record(image, image_id, verifier.manifests())
        return image_id

    async def find(self, image: str) -> str:
        """Return the id of this node's copy of a pinned image, or "" if it has none."""
        copy = await self._find_copy(pinned_digest(image))
        if copy is None:
            return ""
        # A record without manifests does not show that the copy is for this node's architecture.
        is_wrong = not copy.manifests and await self.platform_problem(image, copy.image_id)
        return "" if is_wrong else copy.image_id

    async def platform_problem(self, image: str, image_id: str) -> str:
        """Explain why a manager's copy cannot stand for a pinned image, or return "" if it can.

        An image index has the same digest on all architectures, but an image id belongs to only
        one.
        """
        local_image = await self._engine.inspect_image(image_id) if "@" in image else None
        if local_image is None or not local_image.architecture:
            return ""
        machine = (await self._engine.info()).architecture
        is_wrong = is_foreign(local_image.architecture, machine)
        return f"its image is for {local_image.architecture}, not {machine}" if is_wrong else ""

    async def record(self, image: str, image_id: str, manifests: Sequence[bytes] = ()) -> None:
        """Add a copy of a pinned image to the list, and drop the entries of removed images."""
        async with self._write_lock:
            present_ids = await self._engine.list_images()
            copies = {
                key: record
                for key, record in (await self._read_list()).items()
                if record.image_id in present_ids
            }
            copies[pinned_digest(image)] = _LocalImage(
                image_id=image_id, manifests=tuple(manifests)
            )
            try:
                await self._disk.run(lambda: self._disk.write(_FILE, pack(copies)))
            except OSError as error:
                log.warning(
                    "could not write the list of image copies", extra={"reason": str(error)}
                )

    async def _find_copy(self, digest: str) -> _LocalImage | None:
        copy = (await self._read_list()).get(digest)
        return copy if copy and await self._engine.inspect_image(copy.image_id) else None

    async def _read_list(self) -> dict[str, _LocalImage]:
        try:
            data = await self._disk.run(lambda: self._disk.read(_FILE))
            return unpack(data, dict[str, _LocalImage]) if data else {}
        except (WireError, OSError) as error:
            log.warning("could not read the list of image copies", extra={"reason": str(error)})
            return {}


async def _iterate(chunks: Iterable[bytes]) -> AsyncGenerator[bytes]:
    for chunk in chunks:
        yield chunk


async def load_verified(engine: Engine, verifier: Rewriter, chunks: AsyncIterator[bytes]) -> str:
    """Pass an archive through the verifier to `Engine.load_image`. Raises SwarmError."""
    failures: list[SwarmError] = []

    async def rewritten() -> AsyncIterator[bytes]:
        try:
            async for chunk in chunks:
                yield verifier.feed(chunk)
            yield verifier.finish()
        except SwarmError as error:
            # If it were raised here, the HTTP client would report it as an error of the engine.
            failures.append(error)

    try:
        image_id = await engine.load_image(rewritten())
    except EngineError as error:
        failures.append(error)
    if failures:
        raise failures[0]
    return image_id


async def in_time(items: AsyncIterator[bytes]) -> AsyncGenerator[bytes]:
    """Pass the items through, and raise UnavailableError if the sender is too slow.

    The sender must keep up an average rate, and may never pause for longer than `EXPORT_S`.
    """
    deadline = asyncio.get_running_loop().time() + EXPORT_S
    while True:
        try:
            async with asyncio.timeout_at(deadline), asyncio.timeout(EXPORT_S):
                item = await anext(items, None)
        except TimeoutError:
            raise UnavailableError("the node sends the image too slowly") from None
        if item is None:
            return
        deadline += len(item) / _MIN_BYTES_PER_S
        yield item
