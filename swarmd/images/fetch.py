"""Gets images for this node: from the registry, or from other nodes.

An image is *shared* if nodes may copy it from each other, and *pinned* if it is named by a digest
or an id, against which a copy can be verified.  A *built* image was built by a client and uploaded
to the swarm, so no registry has it.
"""

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from http import HTTPStatus
from weakref import WeakValueDictionary

import msgspec

from swarmd.agent.actions import Pull, Pulled
from swarmd.agent.assigned import SpecKey
from swarmd.agent.pulls import make_copy_request
from swarmd.dispatcher.swarm_logins import fallback_in, header
from swarmd.engine.archive import pinned_digest
from swarmd.errors import (
    EngineError,
    ErrorCode,
    NotFoundError,
    NotPermittedError,
    PreconditionError,
    SwarmError,
)
from swarmd.images.built import BuiltImages
from swarmd.images.copies import Copies, Offer
from swarmd.images.holding import HeldImages
from swarmd.images.keeping import Keeping
from swarmd.images.on_nodes import NodeImage, list_digests
from swarmd.images.prune import Pruner
from swarmd.images.room import ArchiveTooLargeError, NoRoomError, PullGuard
from swarmd.images.sources import Search, Source
from swarmd.model.deployment.rollout import PullPolicy
from swarmd.model.login import Login
from swarmd.model.names import BUILT, is_mutable, is_refused_login
from swarmd.model.node import Node
from swarmd.net.caller import RpcConnection
from swarmd.net.serve import Handler
from swarmd.peers import methods
from swarmd.peers.identity import Identity
from swarmd.peers.pool import ConnectionPool, address_of
from swarmd.ports import Peer, Seconds
from swarmd.ports.bundle import Ports
from swarmd.wire.packed import pack, unpack

log = logging.getLogger(__name__)

#: Time for a follower to learn of a task that the leader has just assigned.
_FOLLOWER_LAG_S: Seconds = 1.0
#: How long a node may take to say whether it has an image.
_OFFER_TIMEOUT_S: Seconds = 5.0
#: How long a manager may take to ask all nodes.
_SEARCH_TIMEOUT_S: Seconds = 60.0
_PULL_TIMEOUT_S: Seconds = 1800.0
_PROBLEM_CHARS = 200
_UNPINNED = (
    "no manager sent the image, and a worker's copy of a tag cannot be verified: "
    "name the image by digest or id, or load it on a manager"
)
_NO_SOURCE = "no node sent a verifiable copy: pull the image on one, or load it on a manager"
_ID_NOT_FOUND = (
    "it is known only by its id, and no node sent it: start a node that has it, or load it on any"
)
_POLICY_IS_NEVER = (
    "the pull policy is never: load the image on the node, or deploy with another policy"
)
_NOT_KEPT = "no node sent this built image: start a node that has it, or deploy with --build"


def _describe_failure(what: str, error: SwarmError) -> str:
    """Return the error of a call to a manager, prefixed with `what`.

    The prefix is omitted if the manager is unreachable.  All calls to it then give the same text,
    which the caller shows only once.
    """
    reason = str(error)[:_PROBLEM_CHARS]
    return reason if error.code is ErrorCode.UNREACHABLE else f"{what}: {reason}"


class Images:
    """One node's pulls and copies.  `managers` connects only to managers, `peers` to any node."""

    def __init__(
        self,
        ports: Ports,
        identity: Callable[[], Identity],
        managers: ConnectionPool,
        peers: ConnectionPool,
        ask_leader: Callable[[str, bytes], Awaitable[bytes]],
    ) -> None:
        self._engine = ports.engine
        self._crypto = ports.crypto
        self._identity = identity
        self._managers = managers
        self._peers = peers
        self.copies = Copies(ports)
        self._ask_leader = ask_leader
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        ask_needed = partial(ask_leader, methods.NEEDED_IMAGES)
        self.built = BuiltImages(ports, peers, ask_needed, self.copies.arrivals)
        self._pruner = Pruner(ports.engine, ports.disk, ports.meters, ask_needed)
        self._pruner.manage(self.built)
        self._pull_guard = PullGuard(self.built.measure_disk, self._pruner.free_for_pull)
        self.manage_logs = self._pruner.manage_logs
        self.list_unrecorded = self._pruner.list_unrecorded
        self.keeping = Keeping(
            self.built, identity, peers, self.offer_on, (self._hold_on, self.pull_on)
        )
        self.held = HeldImages(ports.engine, self._locate, partial(ask_needed, pack([])))
        #: For each service id and tag, the spec version for which a manager sent a copy, and the id
        #: of that copy.
        self._copied_tags: dict[tuple[str, str], tuple[SpecKey, str]] = {}
        #: A function that returns whether the backups contain a built image, or raises SwarmError.
        #: It is None on a worker.
        self.is_backed_up: Callable[[str], Awaitable[bool]] | None = None
        #: The handlers for the calls of other nodes.
        self.handlers: dict[str, Handler] = {
            methods.PRE_PULL: self.answer,
            methods.ENSURE_IMAGE: self._answer_ensure,
            methods.OFFER_IMAGE: self.copies.answer_offer,
            methods.SEND_IMAGE: self.copies.send,
            methods.SEND_LAYERS: self.copies.send_layers,
            methods.LIST_BUILT: self.keeping.answer_list,
            methods.KEEP_BUILT: self.keeping.answer_keep,
            methods.HOLD_IMAGES: self.held.answer,
        }

    async def prune(self) -> None:
        """Remove unneeded images, and protect those that a fail-over needs, until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._pruner.run())
            group.create_task(self.built.run())
            group.create_task(self.held.run())

    async def fetch(self, pull: Pull, answered: Callable[[], None]) -> Pulled:
        """Pull or copy an image.  Raises EngineError with the registry's message."""
        if pull.shared_image and not await self._engine.inspect_image(pull.image):
            if image_id := await self._locate(make_copy_request(pull)):
                return Pulled(image_id=image_id)
            try:
                return await self._fetch(make_copy_request(pull), answered)
            except EngineError as error:
                if pull.image == pull.shared_image:
                    raise
                extra = {"image": pull.image, "reason": error.message}
                log.info("could not copy the image of a tag, asking its registry", extra=extra)
        return await self._fetch(pull, answered)

    async def _locate(self, pull: Pull) -> str:
        """Return the reference under which the engine has a task's image, or "" if it lacks it."""
        if await self._engine.inspect_image(pull.image):
            return pull.image
        if pull.shared_image:
            return await self._locate(make_copy_request(pull))
        if pull.is_shared and pull.is_pinned:
            return await self.copies.find(pull.image)
        service_id, _ = pull.version
        version, image_id = self._copied_tags.get((service_id, pull.image), (None, ""))
        if version == pull.version and await self._engine.inspect_image(image_id):
            return image_id
        return ""

    async def _fetch(self, pull: Pull, answered: Callable[[], None]) -> Pulled:
        if pull.image.startswith(BUILT):
            problems: list[str] = []
            # A stack's images are copied one at a time, so that a layer which they share is sent
            # only once.
            stack_prefix = pull.image.rpartition("/")[0]
            async with self._locks.setdefault(stack_prefix, asyncio.Lock()):
                image_id = await self._copy_from_any_node(pull, problems)
            if not (image_id or await self._restore_from_backups(pull, problems)):
                raise EngineError(404, "; ".join([_NOT_KEPT, *dict.fromkeys(problems)]))
            return Pulled()
        # Reuse an earlier copy only if the spec itself pins the image. A digest that a worker
        # reported could name the copy of another service's image.
        if pull.is_shared and pull.is_pinned and (image_id := await self.copies.find(pull.image)):
            return Pulled(image_id=image_id)
        if is_mutable(pull.image):  # The task runs the present image if the pull fails.
            await self._pruner.keep(pull.image)
        ids_before = await self._engine.list_images()
        get_image = partial(self._pull_or_copy, pull, answered)
        try:
            pulled = await self._pull_guard.run(get_image)
        except NoRoomError:
            if is_mutable(pull.image) or not await self._engine.inspect_image(pull.image):
                raise
            # The engine already has the image, so it takes no more room.
            pulled = await get_image()
        image = await self._engine.inspect_image(pulled.image_id or pull.image)
        if image and image.id not in ids_before:
            await self._pruner.record(image, pull, is_expected=True)
        return pulled

    async def _pull_or_copy(self, pull: Pull, answered: Callable[[], None]) -> Pulled:
        is_bare_id = pull.image == pinned_digest(pull.image)
        if pull.is_shared and is_bare_id:
            return Pulled(image_id=await self._copy(pull, EngineError(404, _ID_NOT_FOUND)))
        try:
            digest = await self._pull_if_allowed(pull, answered)
        except EngineError as error:
            if not pull.is_shared or await self._engine.inspect_image(pull.image):
                raise
            advice = _NO_SOURCE if pull.is_pinned else _UNPINNED
            refusal = EngineError(error.status, f"{error.message}; {advice}")
            return Pulled(image_id=await self._copy(pull, refusal))
        if digest and is_mutable(pull.image):
            await self._name_by_digest(pull, digest)
        return Pulled(digest=digest)

    async def _pull_if_allowed(self, pull: Pull, answered: Callable[[], None]) -> str:
        if pull.policy is PullPolicy.NEVER:
            raise EngineError(404, _POLICY_IS_NEVER)
        return await self._pull(pull.image, pull.registry_auth, answered)

    async def _pull(self, image: str, auth: str, answered: Callable[[], None]) -> str:
        """Pull an image. If the registry refuses all logins, try without one.

        Docker Hub refuses a revoked login even for a public image, and `swarmd up` does not renew
        the stored login of such an image.
        """
        try:
            return await self._pull_with_logins(image, auth, answered)
        except EngineError as error:
            if auth and is_refused_login(error.message, image):
                with contextlib.suppress(EngineError):  # the first error tells more
                    return await self._engine.pull_image(image, "", answered)
            raise

    async def _pull_with_logins(self, image: str, auth: str, answered: Callable[[], None]) -> str:
        """Pull an image. If the registry refuses the swarm's login, try the service's own."""
        try:
            return await self._engine.pull_image(image, auth, answered)
        except EngineError as error:
            if not (is_refused_login(error.message, image) and (service_auth := fallback_in(auth))):
                raise
            extra = {"image": image, "reason": error.message}
            log.warning("the swarm's login is refused, trying the service's own", extra=extra)
        return await self._engine.pull_image(image, service_auth, answered)

    async def _name_by_digest(self, pull: Pull, digest: str) -> None:
        """Pull the image again by its digest, so that the engine still finds it after the tag moves.

        The containerd image store records only the name that was pulled. That store can be
        recognised by an image's id being its digest.
        """
        image = f"{pull.image}@{digest}"
        try:
            local_image = await self._engine.inspect_image(image)
            if local_image is not None and local_image.id == digest:
                await self._pull(image, pull.registry_auth, lambda: None)
        except EngineError as error:
            extra = {"image": image, "reason": error.message}
            log.warning("a rollback to this image will need its registry", extra=extra)

    async def _copy(self, pull: Pull, refusal: EngineError) -> str:
        """Copy the image from another node, and return its id.

        If no node sends it, `refusal` is raised, with the reasons why the copies failed.
        """
        problems: list[str] = []
        image_id = await self._copy_from_managers(pull, problems)
        if pull.is_pinned and image_id:
            await self.copies.record(pull.image, image_id)
        elif pull.is_pinned:
            image_id = await self._copy_from_any_node(pull, problems)
        elif image_id:
            service_id, _ = pull.version
            self._copied_tags[service_id, pull.image] = pull.version, image_id
        if image_id:
            return image_id
        raise EngineError(refusal.status, "; ".join([refusal.message, *dict.fromkeys(problems)]))

    async def _copy_from_managers(self, pull: Pull, problems: list[str]) -> str:
        for manager in self._identity().managers:
            try:
                with contextlib.suppress(NotPermittedError):
                    return await self._copy_from(manager.address, pull)
                # The manager refused. It may be a follower that has not seen the task yet.
                await asyncio.sleep(_FOLLOWER_LAG_S)
                return await self._copy_from(manager.address, pull)
            except NotFoundError:
                continue
            except SwarmError as error:
                problems.append(_describe_failure(f"not copied from {manager.address}", error))
        return ""

    async def _copy_from_any_node(self, pull: Pull, problems: list[str]) -> str:
        tried: frozenset[str] = frozenset()
        while source := await self._search(Search(version=pull.version, tried=tried), problems):
            tried |= {source.node_id}
            extra = {"image": pull.image, "from": source.hostname}
            try:
                image_id = await self._receive(source, pull.image)
            except ArchiveTooLargeError as error:  # no other source would help
                raise NoRoomError(HTTPStatus.INSUFFICIENT_STORAGE, str(error)) from error
            except SwarmError as error:
                reason = str(error)[:_PROBLEM_CHARS]
                log.warning("could not copy an image", extra=extra | {"reason": reason})
                problems.append(f"not copied from {source.hostname}: {reason}")
            else:
                log.info("copied and verified an image", extra=extra)
                return image_id
        return ""

    async def _restore_from_backups(self, pull: Pull, problems: list[str]) -> bool:
        """Have a manager load a built image from the swarm's backups, and copy it from there."""
        request = pack(Pull(image=pull.image, version=pull.version))
        for manager in self._identity().managers:
            try:
                answer = await self._managers.call(
                    manager.address, methods.RESTORE_IMAGE, request, timeout_s=None
                )
            except SwarmError as error:
                what = f"{manager.address} did not restore it from the backups"
                problems.append(_describe_failure(what, error))
            else:
                return unpack(answer, bool) and bool(
                    await self._engine.inspect_image(pull.image)
                    or await self._copy_from_any_node(pull, problems)
                )
        return False

    async def _search(self, search: Search, problems: list[str]) -> Source | None:
        for manager in self._identity().managers:
            try:
                answer = await self._managers.call(
                    manager.address, methods.FIND_IMAGE, pack(search), timeout_s=_SEARCH_TIMEOUT_S
                )
            except SwarmError as error:
                what = f"{manager.address} did not search other nodes"
                problems.append(_describe_failure(what, error))
            else:
                return unpack(answer, Source) if answer else None
        return None

    async def _receive(self, source: Source, image: str) -> str:
        if image.startswith(BUILT):
            await self.built.copy(image, source)
            return image
        connection = await self._peers.dial(source.address, methods.RPC, node_id=source.node_id)
        async with (
            RpcConnection(connection) as link,
            contextlib.aclosing(link.stream(methods.SEND_IMAGE, pack(image))) as items,
        ):
            return await self.copies.receive(image, items)

    async def _copy_from(self, address: str, pull: Pull) -> str:
        request = Pull(image=pull.image, version=pull.version)
        # Use a separate connection, so that heartbeats do not wait behind the archive.
        async with (
            RpcConnection(await self._managers.dial(address, methods.RPC)) as link,
            contextlib.aclosing(link.stream(methods.COPY_IMAGE, pack(request))) as items,
        ):
            image_id = (await anext(items)).decode()
            if not await self._engine.inspect_image(image_id):
                # Another kind of image store gives the image another id.
                image_id = await self._engine.load_image(items)
                extra = {"image": pull.image, "from": address}
                log.info("copied an image from a manager", extra=extra)
        if pull.is_pinned and (problem := await self.copies.platform_problem(pull.image, image_id)):
            raise PreconditionError(problem)
        return image_id

    async def offer_on(self, node: Node, offer: Offer) -> Source | None:
        """Ask a node to offer an image. See `sources.OfferOn`."""
        identity = self._identity()
        try:
            if node.id == identity.node_id:
                has_image = await self.copies.offer(offer)
            else:
                link = await self._peers.to_node(node, identity.advertise_address)
                answer = await link.call(
                    methods.OFFER_IMAGE, pack(offer), timeout_s=_OFFER_TIMEOUT_S
                )
                has_image = unpack(answer, bool)
        except SwarmError as error:
            extra = {"node": node.id, "reason": str(error)[:_PROBLEM_CHARS]}
            log.info("skipping a node as a source of an image", extra=extra)
            return None
        address = address_of(node, identity.advertise_address)
        return (
            Source(node_id=node.id, hostname=node.hostname, address=address) if has_image else None
        )

    async def list_pre_pulling(self, key: SpecKey) -> list[str]:
        """Ask the leader which nodes pull a spec's image ahead of its update.

        Only a manager may ask. This method serves as `sources.Planned`.
        """
        answer = await self._ask_leader(methods.PRE_PULL_NODES, pack(Search(version=key)))
        return unpack(answer, list[str])

    async def pull_on(self, node: Node, pull: Pull) -> str:
        """Make a node pull an image. See `sources.PullOn`."""
        identity = self._identity()
        if node.id == identity.node_id:
            return await self.pre_pull(pull)
        link = await self._peers.to_node(node, identity.advertise_address)
        return unpack(await link.call(methods.PRE_PULL, pack(pull), timeout_s=None), str)

    async def _hold_on(self, node: Node, pulls: Sequence[Pull]) -> list[bool]:
        """Make a node protect these images from prunes, and return whether it has each of them.

        This method serves as `survey.HoldOn`.
        """
        identity = self._identity()
        if node.id == identity.node_id:
            return await self.held.hold_for_leader(pulls)
        link = await self._peers.to_node(node, identity.advertise_address)
        return unpack(await link.call(methods.HOLD_IMAGES, pack(pulls), timeout_s=None), list[bool])

    async def answer(self, _peer: Peer, payload: bytes) -> bytes:
        """Answer a manager's `pull_on`."""
        return pack(await self.pre_pull(unpack(payload, Pull)))

    async def pre_pull(self, pull: Pull) -> str:
        """Fetch an image before a task needs it.  Returns why this node lacks it, or ""."""
        is_here = await self._engine.inspect_image(pull.image) is not None
        try:
            if not is_here or (is_mutable(pull.image) and pull.policy is PullPolicy.ALWAYS):
                await self.fetch(pull, lambda: None)
        except EngineError as error:
            return "" if is_here else error.message  # a task would use the local image too
        return ""

    async def ensure_on(self, node: Node, pull: Pull) -> NodeImage:
        """Make a node pull an image if the policy asks for that, and describe the node's image."""
        timeout_s = _OFFER_TIMEOUT_S if pull.policy is PullPolicy.NEVER else _PULL_TIMEOUT_S
        try:
            async with asyncio.timeout(timeout_s):
                node_image = await self._ask_to_ensure(node, pull)
        except (SwarmError, TimeoutError) as error:
            node_image = NodeImage(error=str(error) or "no answer in time", is_silent=True)
        return msgspec.structs.replace(node_image, hostname=node.hostname or node.id)

    async def _ask_to_ensure(self, node: Node, pull: Pull) -> NodeImage:
        identity = self._identity()
        if node.id == identity.node_id:
            return await self._ensure(pull)
        link = await self._peers.to_node(node, identity.advertise_address)
        return unpack(await link.call(methods.ENSURE_IMAGE, pack(pull), timeout_s=None), NodeImage)

    async def _answer_ensure(self, _peer: Peer, payload: bytes) -> bytes:
        return pack(await self._ensure(unpack(payload, Pull)))

    async def _ensure(self, pull: Pull) -> NodeImage:
        image = await self._engine.inspect_image(pull.image)
        if pull.policy is PullPolicy.ALWAYS or (
            image is None and pull.policy is PullPolicy.MISSING
        ):
            try:
                await self.fetch(pull, lambda: None)
            except EngineError as error:
                return NodeImage(error=error.message)
            image = await self._engine.inspect_image(pull.image)
        if image is None:
            return NodeImage()
        return NodeImage(
            image_id=image.id, digests=list_digests(image, pull.image), volumes=image.volumes
        )

    def make_auth(self, login: Login | None, own: str) -> str:
        """Return the credentials for a pull: the swarm's login, with the caller's own as a fallback."""
        return header(self._crypto, login, own)
