"""Answers, on a manager, a node's requests about images.

A node may ask for the manager's copy of an image, for another node that has the image (a *source*),
or for the images that are still needed.

Nodes trust a manager's archive. The archive is saved by image id, so it contains no tags. Other
nodes are sources only for an image that the spec pins by digest, or that `StoredSpec.shared_image`
names. `StoredSpec.digest` is not enough, because a worker may have reported it.
"""

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Awaitable, Callable, Collection, Coroutine

import msgspec

from swarmd.agent.actions import Pull
from swarmd.agent.assigned import SpecKey
from swarmd.dispatcher.images import (
    COPIES,
    is_pre_pulling,
    keepers,
    list_mirrored_versions,
    list_moving_versions,
    needed,
    nodes_of,
    rank_images,
    references,
)
from swarmd.dispatcher.local_images import is_copied, may_keep
from swarmd.engine.archive import is_foreign, pinned_digest
from swarmd.errors import NotFoundError, NotPermittedError, PreconditionError
from swarmd.images.copies import Offer
from swarmd.images.on_nodes import NodeImage
from swarmd.model.names import built_parts
from swarmd.model.node import Node, NodeState
from swarmd.model.service import StoredSpec
from swarmd.model.settings import SHARE_IMAGE, shares_image
from swarmd.ports import Engine, Peer, Random
from swarmd.ports.engine import EngineImage
from swarmd.store.view import View
from swarmd.wire.packed import pack, unpack

#: The most nodes that are asked for an image at the same time.
_MAX_CONCURRENT_OFFERS = 16
#: A node adds this name to its request to get a ranked answer. No image has this name.
RANKED = "?ranked"

#: Makes a node pull an image, and returns why it still lacks it, or "". Raises SwarmError if the
#: node does not answer.
PullOn = Callable[[Node, Pull], Awaitable[str]]
#: Returns what the node has under the image's name, after a pull if the policy asks for one.
EnsureOn = Callable[[Node, Pull], Awaitable[NodeImage]]


class Search(msgspec.Struct, frozen=True, kw_only=True):
    """A node's request for a source of a spec's image."""

    version: SpecKey
    #: ids of the nodes whose copies failed
    tried: frozenset[str] = frozenset()


class Source(msgspec.Struct, frozen=True, kw_only=True):
    """A node that offers an image."""

    node_id: str
    hostname: str
    address: str


#: Asks a node to offer an image.  None if it does not, or does not answer.
OfferOn = Callable[[Node, Offer], Coroutine[None, None, Source | None]]
#: Returns the id of this node's copy of a pinned image, or "".
FindCopy = Callable[[str], Awaitable[str]]
#: Returns the ids of the nodes that pull a spec's image ahead of its update. Raises SwarmError.
Planned = Callable[[SpecKey], Awaitable[Collection[str]]]


def answer_needed(view: View, payload: bytes) -> bytes:
    """Take a set of images' short names, and return the references to them that specs use.

    If `RANKED` is among the names, the answer is the images' `ImageNeeds` instead.
    """
    names = unpack(payload, frozenset[str])
    return pack(rank_images(view, names) if RANKED in names else needed(view, names))


async def send_image(
    engine: Engine,
    view: View,
    planned: Planned,
    peer: Peer,
    payload: bytes,
    *,
    find_copy: FindCopy | None = None,
) -> AsyncGenerator[bytes]:
    """Answer a `Pull` with the id of its spec's image, and then the archive in chunks."""
    pull = unpack(payload, Pull)
    stored = await permitted_spec(view, planned, peer.node_id, pull.version)
    candidates = list(references(stored))
    if stored.shared_image and pull.image == stored.shared_image:
        candidates = [stored.shared_image]
        # A copy from another kind of image store has another id.
        if find_copy and (copy_id := await find_copy(stored.shared_image)):
            candidates.append(copy_id)
    elif stored.shared_image and not shares_image(stored.spec.labels):
        raise NotPermittedError("the service shares only the image that it has run")
    for reference in candidates:
        if image := await engine.inspect_image(reference):
            await _check_architecture(engine, image, view.node(peer.node_id))
            yield image.id.encode()
            async with contextlib.aclosing(engine.save_image(image.id)) as chunks:
                async for chunk in chunks:
                    yield chunk
            return
    raise NotFoundError("image", stored.spec.image)


async def _check_architecture(engine: Engine, image: EngineImage, node: Node | None) -> None:
    """Raise PreconditionError if the image is for another architecture than the node's.

    A node with this manager's architecture is accepted, because it may emulate as this manager
    does.
    """
    machine = node.description.platform.architecture if node and node.description else ""
    if is_foreign(image.architecture, machine) and (await engine.info()).architecture != machine:
        raise PreconditionError(f"its image is for {image.architecture}, not {machine}")


async def find_source(
    view: View, planned: Planned, offer_on: OfferOn, random: Random, node_id: str, search: Search
) -> Source | None:
    """Return a random node that offers the image. Nodes with tasks of the service are asked first."""
    stored = await permitted_spec(view, planned, node_id, search.version)
    image = stored.shared_image or stored.spec.image
    if not (pinned_digest(image) or built_parts(image)):
        return None
    offer = Offer(image=image, node_id=node_id)
    skipped = {node_id, *search.tried}
    nodes_with_tasks = {task.node_id for task in view.tasks_of(stored.service_id).values()}
    ready_nodes = (node for node in view.nodes().values() if node.status.state is NodeState.READY)
    nodes = random.shuffled([node for node in ready_nodes if node.id not in skipped])
    nodes.sort(key=lambda node: node.id not in nodes_with_tasks)
    for start in range(0, len(nodes), _MAX_CONCURRENT_OFFERS):
        async with asyncio.TaskGroup() as group:
            batch = nodes[start : start + _MAX_CONCURRENT_OFFERS]
            offers = [group.create_task(offer_on(node, offer)) for node in batch]
        if source := next(filter(None, (task.result() for task in offers)), None):
            return source
    return None


async def permitted_spec(view: View, planned: Planned, node_id: str, key: SpecKey) -> StoredSpec:
    """Return the spec whose image a node asks for. Raises NotPermittedError if it may not have it."""
    service_id, _ = key
    service = view.service(service_id)
    stored = view.stored_spec(*key)
    if service and stored and (is_copied(stored) or shares_image(view.spec(service).labels)):
        if node_id in nodes_of(view, stored):
            return stored
        for operation in view.open_operations().values():
            if operation.node_id == node_id and stored in list_moving_versions(view, operation):
                return stored
        for mirror in view.mirrors().values():
            if stored in list_mirrored_versions(view, mirror, node_id):
                return stored
        is_being_pre_pulled = is_pre_pulling(service) and stored.version == service.spec_version
        if is_being_pre_pulled and node_id in await planned(key):
            return stored
        if _is_keeper(view, stored, node_id):
            return stored
    raise NotPermittedError("the node has no task that shares this image")


def _is_keeper(view: View, stored: StoredSpec, node_id: str) -> bool:
    """Whether the node is one of those that keep a spare copy of the spec's shared image.

    While there are too few copies, twice as many nodes count, so that they can stand in for nodes
    that fail.
    """
    service = view.services()[stored.service_id]
    if not stored.shared_image or view.spec(service).labels.get(SHARE_IMAGE) == "no":
        return False
    count = 2 * COPIES if len(stored.image_nodes or ()) < COPIES else COPIES
    nodes = [node for node in keepers(view) if may_keep(stored, node)]
    return any(node.id == node_id for node in nodes[:count])
