"""A manager's answers about images: copies for nodes, and which images are still needed.

Only managers serve images, because a node cannot check an archive against a registry's digest.
An archive is saved by image id, so it contains no tags.
"""

import contextlib
from collections.abc import AsyncGenerator

from swarmd.agent.actions import Pull
from swarmd.agent.assigned import SpecKey
from swarmd.daemon.pre_pull import planned_nodes
from swarmd.dispatcher.images import is_pre_pulling, needed, nodes_of, references
from swarmd.errors import NotFoundError, NotPermittedError
from swarmd.model.service import StoredSpec
from swarmd.model.settings import shares_image
from swarmd.ports import Engine, Peer, Timestamp
from swarmd.store.view import View
from swarmd.wire.packed import pack, unpack


def answer_needed(view: View, payload: bytes) -> bytes:
    """Short names of images → the references that specs use."""
    return pack(needed(view, unpack(payload, frozenset[str])))


async def send_image(
    engine: Engine, view: View, now: Timestamp, peer: Peer, payload: bytes
) -> AsyncGenerator[bytes, None]:
    """A `Pull` → the id of its spec's image, then the archive in chunks."""
    stored = await permitted_spec(view, now, peer.node_id, unpack(payload, Pull).version)
    for reference in references(stored):
        if image := await engine.inspect_image(reference):
            yield image.id.encode()
            async with contextlib.aclosing(engine.save_image(image.id)) as chunks:
                async for chunk in chunks:
                    yield chunk
            return
    raise NotFoundError("image", stored.spec.image)


async def permitted_spec(view: View, now: Timestamp, node_id: str, key: SpecKey) -> StoredSpec:
    """The spec whose image a node asks for.  Raises NotPermittedError unless it is to run it."""
    service, stored = view.service(key[0]), view.stored_spec(*key)
    if service and stored and shares_image(view.spec(service).labels):
        if node_id in nodes_of(view, stored):
            return stored
        is_next = is_pre_pulling(service) and stored.version == service.spec_version
        if is_next and node_id in await planned_nodes(view, service, now):
            return stored
    raise NotPermittedError("the node has no task that shares this image")
