"""Keeps each image that no registry has on several nodes, which are called its keepers.

Such an image was either *built* by a client and uploaded, or is *shared*: a local image of a node
that other nodes may copy. A manager asks the nodes which images they have, and makes them copy the
missing images. The leader does this in a loop, and a manager also does it when a client asks.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from functools import partial

import msgspec

from swarmd.agent.assigned import SpecKey
from swarmd.agent.pulls import make_copy_request, make_pre_pull
from swarmd.dispatcher.images import COPIES, is_fetching, keepers, list_spared_builds
from swarmd.dispatcher.local_images import may_keep
from swarmd.errors import PreconditionError, SwarmError
from swarmd.images.built import BuiltImages
from swarmd.images.copies import Offer
from swarmd.images.sources import OfferOn, PullOn, Source
from swarmd.images.survey import HoldOn, ImageSurvey
from swarmd.lib.memo import Memo
from swarmd.model.ids import NodeID
from swarmd.model.node import Node
from swarmd.model.service import StoredSpec
from swarmd.peers import methods
from swarmd.peers.fan_out import for_ready_nodes
from swarmd.peers.identity import Identity
from swarmd.peers.pool import ConnectionPool
from swarmd.ports import Peer, Seconds
from swarmd.store.store import Store
from swarmd.store.view import View
from swarmd.wire.packed import pack, unpack

log = logging.getLogger(__name__)

PERIOD_S: Seconds = 30.0
#: How long one node may take to list its images.
_LIST_TIMEOUT_S: Seconds = 10.0
#: How long all nodes together may take to list their images.
_ALL_LISTS_TIMEOUT_S: Seconds = 60.0
#: How long one copy may take.
_COPY_TIMEOUT_S: Seconds = 3600.0
#: The longest that the first copies of an image wait while tasks are still fetching that image.
#: They wait so as not to slow those tasks down.
_MAX_DELAY_S: Seconds = 300.0
_PROBLEM_CHARS = 200

#: A function that takes the nodes with an image, and a receiver. It returns why the receiver still
#: lacks the image, or "".
_Copy = Callable[[Sequence[Node], Node], Awaitable[str]]


class _KeepRequest(msgspec.Struct, frozen=True, kw_only=True):
    """A manager's request to copy an image."""

    image: str
    source: Source


class Kept(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """The nodes that have an image, and the reasons why it has too few copies."""

    #: The host names of the nodes that have the image.
    nodes: list[str]
    #: Why the image has fewer copies than it should. It is empty if there are enough.
    problems: list[str]


class Keeping:
    """Makes a manager's calls about kept images, and answers those calls on each node.

    `calls` is a pair of functions: the first protects images on a node from prunes, and the second
    makes a node pull an image. Without them, only built images are copied, and none is protected.
    """

    def __init__(
        self,
        built: BuiltImages,
        identity: Callable[[], Identity],
        peers: ConnectionPool,
        offer_on: OfferOn,
        calls: tuple[HoldOn, PullOn] | None = None,
    ) -> None:
        self._calls = calls
        self._built = built
        self._identity = identity
        self._peers = peers
        self._offer_on = offer_on

    async def run(self, store: Store) -> None:
        """As the leader, copy the images that must not be lost to further nodes, until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._keep_builds(store))
            if self._calls:
                group.create_task(self._keep_shared_images(store, *self._calls))

    async def _keep_shared_images(self, store: Store, hold_on: HoldOn, pull_on: PullOn) -> None:
        """Copy shared images to the keepers that lack them.

        The survey, which asks the nodes for their images, runs in its own task, so that a slow copy
        does not delay it.
        """
        survey = ImageSurvey(store, hold_on)
        logged_problems: dict[SpecKey, list[str]] = {}
        async with asyncio.TaskGroup() as group:
            group.create_task(survey.run())
            while True:
                sightings = await survey.wait()
                view = store.view()
                problems = {}
                for key, answers in sightings.items():
                    stored = view.stored_spec(*key)
                    if stored and stored.shared_image:
                        copy = partial(_copy_shared_image, pull_on, stored)
                        nodes = [
                            node
                            for node in keepers(view)
                            if answers.get(node.id) or may_keep(stored, node)
                        ]
                        problems[key] = (await self._spread(nodes, answers, copy)).problems
                        if problems[key] and problems[key] != logged_problems.get(key):
                            extra = {"image": stored.spec.image, "reason": "; ".join(problems[key])}
                            log.warning("an image has too few copies", extra=extra)
                logged_problems = problems
                if any(problems.values()):
                    await asyncio.sleep(PERIOD_S)

    async def _keep_builds(self, store: Store) -> None:
        logged_problems: dict[str, list[str]] = {}
        list_builds = Memo(list_spared_builds)  # the store's view is the same until it changes
        delay_s = 0.0
        while True:
            await asyncio.sleep(PERIOD_S)
            view = store.view()
            images = list_builds(view)
            new_images = set(images).difference(logged_problems)
            if new_images and delay_s < _MAX_DELAY_S and is_fetching(view, new_images):
                # Leave out the new images for now. An image is not new if it has a key in
                # `logged_problems`.
                images = [image for image in images if image in logged_problems]
                delay_s += PERIOD_S
            else:
                delay_s = 0.0
            copies_by_image = await self.spread(view, images)
            for image, copies in copies_by_image.items():
                if copies.problems and copies.problems != logged_problems.get(image):
                    extra = {"image": image, "reason": "; ".join(copies.problems)}
                    log.warning("a built image has too few copies", extra=extra)
            logged_problems = {image: copies.problems for image, copies in copies_by_image.items()}

    async def spread(self, view: View, images: Sequence[str]) -> dict[str, Kept]:
        """Bring each image to the nodes that keep it."""
        if not images:
            return {}
        nodes = keepers(view)
        images_by_node = await self._find_images_by_node(view, images)
        copies_by_image = {}
        for image in images:
            answers = {NodeID(node_id): image in names for node_id, names in images_by_node.items()}
            copies_by_image[image] = await self._spread(
                nodes, answers, partial(self._copy_build, image)
            )
        return copies_by_image

    async def holders(self, view: View, image: str) -> list[str]:
        """The host names of nodes that have the image."""
        images_by_node = await self._find_images_by_node(view, [image])
        return sorted(
            node.hostname for node in keepers(view) if image in images_by_node.get(node.id, ())
        )

    async def copy_here(self, view: View, image: str) -> None:
        """Copy the image to this manager, even if it is not a keeper.  Raises SwarmError."""
        if await self._built.has(image):
            return
        this_node = view.node(self._identity().node_id)
        problem = "no node that answers has it"
        if this_node is None:
            raise PreconditionError("this node was removed from the swarm")
        images_by_node = await self._find_images_by_node(view, [image])
        for sender in (node for node in keepers(view) if image in images_by_node.get(node.id, ())):
            if not (problem := await self._copy(image, sender, this_node)):
                return
        raise PreconditionError(problem)

    async def _find_images_by_node(
        self, view: View, images: Sequence[str]
    ) -> dict[str, frozenset[str]]:
        """Return the built images of each node, by its id.

        The other nodes are asked only if one of the keepers lacks an image.
        """
        nodes = keepers(view)
        only_image = images[0] if len(images) == 1 else ""
        images_by_node = await self._list_on_nodes(view, nodes[:COPIES], only_image)
        if not all(
            images_by_node.get(node.id, frozenset()).issuperset(images) for node in nodes[:COPIES]
        ):
            images_by_node |= await self._list_on_nodes(view, nodes[COPIES:], only_image)
        return images_by_node

    async def _spread(
        self, nodes: Sequence[Node], answers: Mapping[NodeID, bool], copy: _Copy
    ) -> Kept:
        """Bring one image to its keepers.  `answers` says whether each node has it."""
        nodes_with_image = [node for node in nodes if answers.get(node.id)]
        if not nodes_with_image:
            return Kept(nodes=[], problems=["no node that answers has it"])
        # The manager that took the upload has its archive, and need not export the image.
        nodes_with_image.sort(key=lambda node: node.id != self._identity().node_id)
        problems: list[str] = []
        nodes = [node for node in nodes if not node.is_witness]

        async def bring(node: Node) -> None:
            problem = "it does not answer"
            if node.id in answers:
                problem = await copy(nodes_with_image[:COPIES], node)
            if problem:
                problems.append(f"{node.hostname}: {problem}"[:_PROBLEM_CHARS])
            else:
                nodes_with_image.append(node)

        async with asyncio.TaskGroup() as group:
            for node in nodes[:COPIES]:
                if node not in nodes_with_image:
                    group.create_task(bring(node))
        for node in nodes[COPIES : 2 * COPIES]:  # These nodes stand in for keepers that failed.
            if len(nodes_with_image) < COPIES and node not in nodes_with_image:
                await bring(node)
        names = sorted(node.hostname for node in nodes_with_image)
        return Kept(
            nodes=names, problems=sorted(problems) if len(nodes_with_image) < COPIES else []
        )

    async def _list_on_nodes(
        self, view: View, nodes: Collection[Node], only_image: str
    ) -> dict[str, frozenset[str]]:
        """The built images of each of the nodes that answers, by its id."""
        identity = self._identity()
        node_ids = {node.id for node in nodes}
        images_by_node: dict[str, frozenset[str]] = {}

        async def ask(node: Node) -> None:
            if node.id not in node_ids:
                return
            if node.id == identity.node_id:
                images_by_node[node.id] = frozenset(await self._list_here(only_image))
            else:
                link = await self._peers.to_node(node, identity.advertise_address)
                answer = await link.call(methods.LIST_BUILT, only_image.encode(), timeout_s=None)
                images_by_node[node.id] = unpack(answer, frozenset[str])

        await for_ready_nodes(view, ask, each_s=_LIST_TIMEOUT_S, all_s=_ALL_LISTS_TIMEOUT_S)
        return images_by_node

    async def _copy_build(self, image: str, senders: Sequence[Node], receiver: Node) -> str:
        problem = ""
        for sender in senders:
            if not (problem := await self._copy(image, sender, receiver)):
                break
        return problem

    async def _copy(self, image: str, sender: Node, receiver: Node) -> str:
        """Copy a built image between two nodes. Return why the receiver still lacks it, or ""."""
        identity = self._identity()
        source = await self._offer_on(sender, Offer(image=image, node_id=receiver.id))
        if source is None:
            return f"{sender.hostname} does not offer the image"
        try:
            if receiver.id == identity.node_id:
                await self._built.copy(image, source)
            else:
                link = await self._peers.to_node(receiver, identity.advertise_address)
                request = pack(_KeepRequest(image=image, source=source))
                await link.call(methods.KEEP_BUILT, request, timeout_s=_COPY_TIMEOUT_S)
        except SwarmError as error:
            return f"not copied from {sender.hostname}: {error}"
        return ""

    async def answer_list(self, _peer: Peer, payload: bytes) -> bytes:
        """Answer with this node's built images: all, or only the one that the payload names."""
        return pack(await self._list_here(payload.decode(errors="replace")))

    async def _list_here(self, only_image: str) -> Sequence[str]:
        if not only_image:
            return await self._built.names()
        return [only_image] if await self._built.has(only_image) else []

    async def answer_keep(self, _peer: Peer, payload: bytes) -> bytes:
        """Copy an image for a manager's `spread`."""
        keep = unpack(payload, _KeepRequest)
        await self._built.copy(keep.image, keep.source)
        return b""


async def _copy_shared_image(
    pull_on: PullOn, stored: StoredSpec, _senders: Sequence[Node], receiver: Node
) -> str:
    """Make the receiver fetch a shared image. It finds a source as it would for a task."""
    pull = make_copy_request(make_pre_pull(stored, stored.spec.image, ""))
    try:
        async with asyncio.timeout(_COPY_TIMEOUT_S):
            return await pull_on(receiver, pull)
    except (SwarmError, TimeoutError) as error:
        return str(error) or "the copy took too long"
