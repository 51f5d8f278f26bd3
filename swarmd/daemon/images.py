"""Gets images for this node: from the registry, or from a manager if the service shares them."""

import asyncio
import contextlib
import logging
from collections.abc import Callable

from swarmd.agent.actions import Pull, Pulled
from swarmd.agent.local import is_mutable
from swarmd.daemon import methods
from swarmd.daemon.identity import Identity
from swarmd.daemon.image_pruning import Pruner
from swarmd.daemon.links import Links
from swarmd.errors import EngineError, NotPermittedError, SwarmError, UnavailableError
from swarmd.model.node import Node
from swarmd.net.caller import RpcConnection
from swarmd.ports import Engine, Peer, Seconds
from swarmd.wire.packed import pack, unpack

log = logging.getLogger(__name__)

#: Time for a follower to learn of a task that the leader has just assigned.
_LAG_S: Seconds = 1.0


class Images:
    """One node's pulls and copies.  `managers` connects only to managers, `peers` to any node."""

    def __init__(
        self,
        engine: Engine,
        identity: Callable[[], Identity],
        managers: Links,
        peers: Links,
        pruner: Pruner,
    ) -> None:
        self._engine, self._identity, self._pruner = engine, identity, pruner
        self._managers, self._peers = managers, peers

    async def fetch(self, pull: Pull, answered: Callable[[], None]) -> Pulled:
        """Pull or copy an image.  Raises EngineError with the registry's message."""
        before = await self._engine.list_images() if pull.prune_at else ()
        try:
            digest = await self._engine.pull_image(pull.image, pull.registry_auth, answered)
            pulled = Pulled(digest=digest)
        except EngineError as error:
            if not pull.is_shared or await self._engine.inspect_image(pull.image):
                raise
            pulled = Pulled(image_id=await self._copy(pull, error))
        if pull.prune_at:
            image = await self._engine.inspect_image(pulled.image_id or pull.image)
            if image and image.id not in before:
                await self._pruner.record(image, pull)
        return pulled

    async def _copy(self, pull: Pull, refusal: EngineError) -> str:
        problems = []
        for manager in self._identity().managers:
            try:
                with contextlib.suppress(NotPermittedError):
                    return await self._copy_from(manager.address, pull)
                await asyncio.sleep(_LAG_S)
                return await self._copy_from(manager.address, pull)
            except SwarmError as error:
                problems.append(f"not copied from {manager.address}: {error}")
        raise EngineError(refusal.status, "; ".join([refusal.message, *problems]))

    async def _copy_from(self, address: str, pull: Pull) -> str:
        request = Pull(image=pull.image, version=pull.version)
        # A connection of its own, so that heartbeats do not wait behind the archive.
        async with (
            RpcConnection(await self._managers.dial(address, methods.RPC)) as link,
            contextlib.aclosing(link.stream(methods.COPY_IMAGE, pack(request))) as items,
        ):
            image_id = (await anext(items)).decode()
            if await self._engine.inspect_image(image_id):
                return image_id
            await self._engine.load_image(items)
        if await self._engine.inspect_image(image_id) is None:
            raise UnavailableError("the copy has another id: use one image store on all engines")
        log.info("copied an image from a manager", extra={"image": pull.image, "from": address})
        return image_id

    async def pull_on(self, node: Node, pull: Pull) -> str:
        """See `pre_pull.PullOn`."""
        own = self._identity()
        if node.id == own.node_id:
            return await self._pre_pull(pull)
        link = await self._peers.to_node(node, own.advertise_address)
        return unpack(await link.call(methods.PRE_PULL, pack(pull), timeout_s=None), str)

    async def answer(self, _peer: Peer, payload: bytes) -> bytes:
        """Answer a manager's `pull_on`."""
        return pack(await self._pre_pull(unpack(payload, Pull)))

    async def _pre_pull(self, pull: Pull) -> str:
        is_here = await self._engine.inspect_image(pull.image) is not None
        try:
            if is_mutable(pull.image) or not is_here:
                await self.fetch(pull, lambda: None)
        except EngineError as error:
            return "" if is_here else error.message  # a task would use the local image too
        return ""
