"""Caches the other nodes' standalone containers on a manager, so that a lookup needs no call.

From its first lookup on, a manager long-polls every node.  It sends the digest of the list that it
has, and the node answers when its list differs.  The lists are only in memory.
"""

import asyncio
import contextlib
import hashlib
import logging
from collections.abc import Callable, Mapping
from itertools import islice
from typing import Annotated

import msgspec

from swarmd.api.proxy.container_lookup import Inventory
from swarmd.errors import SwarmError
from swarmd.model.ids import NodeID
from swarmd.model.labels import TASK_ID_LABEL
from swarmd.model.node import NodeState
from swarmd.peers import methods
from swarmd.peers.identity import Identity
from swarmd.peers.pool import ConnectionPool
from swarmd.ports import Engine, Peer, Seconds
from swarmd.store.view import View
from swarmd.wire.packed import pack, unpack

log = logging.getLogger(__name__)

MAX_CONTAINERS = 2000
_MAX_NAME_LENGTH = 255
#: How long after the first lookup a lookup still waits for nodes to answer.
WARM_UP_S: Seconds = 1.0
#: The longest that a node delays its answer.
HOLD_S: Seconds = 300.0
#: The minimum pause between two polls of a node, however often its containers change.
PAUSE_S: Seconds = 0.2
_MAX_RETRY_S: Seconds = 30.0
#: How often the polls are adjusted to the current nodes.
_NODE_CHECK_INTERVAL_S: Seconds = 1.0
_MAX_CONCURRENT_DIALS = 32

_Name = Annotated[str, msgspec.Meta(max_length=_MAX_NAME_LENGTH)]
_ID = Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{64}\Z")]


class _Listing(msgspec.Struct, frozen=True):
    ids: Annotated[dict[_Name, _ID], msgspec.Meta(max_length=MAX_CONTAINERS)]


def _digest(listing: bytes) -> bytes:
    return hashlib.sha256(listing).digest()


class InventorySource:
    """Answers the managers' polls of this node."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._changed = asyncio.Event()

    def on_change(self) -> None:
        """Wake the waiting polls, because the engine's containers may have changed."""
        self._changed.set()
        self._changed = asyncio.Event()

    async def answer(self, _peer: Peer, known: bytes) -> bytes:
        """Return the list of containers as soon as its digest may differ from `known`.

        Raises EngineError.
        """
        changed = self._changed
        listing = await self._list()
        if _digest(listing) != known:
            return listing
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(HOLD_S):
                await changed.wait()
        return await self._list()

    async def _list(self) -> bytes:
        ids_by_name = await self._engine.list_names(TASK_ID_LABEL)
        fitting = (
            (name, container_id)
            for name, container_id in ids_by_name.items()
            if len(name) <= _MAX_NAME_LENGTH
        )
        return pack(_Listing(dict(islice(fitting, MAX_CONTAINERS))))


class InventoryCache:
    """A manager's copy of each node's list of containers.

    The list of an unreachable node is kept, so that its names do not resolve to another node.
    """

    def __init__(
        self,
        identity: Callable[[], Identity],
        view: Callable[[], View | None],
        peers: ConnectionPool,
    ) -> None:
        self._identity = identity
        #: returns the swarm's state, or None while this node is not a manager
        self._view = view
        self._peers = peers
        self._lists: dict[NodeID, Mapping[str, str]] = {}
        #: set by the first lookup, which starts the polls
        self._has_had_lookup = asyncio.Event()
        #: set once every node has been tried, or the first lookups have waited long enough
        self._warm = asyncio.Event()
        self._untried: set[NodeID] = set()
        self._dialling = asyncio.Semaphore(_MAX_CONCURRENT_DIALS)

    async def current(self, view: View) -> Inventory:
        """Return what the nodes have reported.  Only the first lookups wait."""
        self._has_had_lookup.set()
        if not self._warm.is_set():
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(WARM_UP_S):
                    await self._warm.wait()
            self._warm.set()
        return Inventory(dict(self._lists), self._list_working_nodes(view) - self._lists.keys())

    async def run(self) -> None:
        """Poll the nodes from the first lookup until this node is demoted, and then start over."""
        while True:
            await self._has_had_lookup.wait()
            async with asyncio.TaskGroup() as group:
                polls: dict[NodeID, asyncio.Task[None]] = {}
                while (view := self._view()) is not None:
                    self._follow_nodes(view, group, polls)
                    await asyncio.sleep(_NODE_CHECK_INTERVAL_S)
                for poll in polls.values():
                    poll.cancel()
            self._lists.clear()
            self._has_had_lookup.clear()
            self._warm.clear()

    def _follow_nodes(
        self, view: View, group: asyncio.TaskGroup, polls: dict[NodeID, asyncio.Task[None]]
    ) -> None:
        """Start a poll for each new working node, and drop the polls and lists of former nodes."""
        working = self._list_working_nodes(view)
        for node_id in polls.keys() - working:
            polls.pop(node_id).cancel()
        for node_id in self._lists.keys() - view.nodes().keys():
            del self._lists[node_id]
        self._untried = working - polls.keys()
        for node_id in sorted(self._untried):
            polls[node_id] = group.create_task(self._poll(node_id))
        if not working:
            self._warm.set()

    def _list_working_nodes(self, view: View) -> set[NodeID]:
        """Return the other nodes that are ready, and whose engine is reachable."""
        return {
            node.id
            for node in view.nodes().values()
            if node.status.state is NodeState.READY and node.status.engine_reachable
        } - {self._identity().node_id}

    async def _poll(self, node_id: NodeID) -> None:
        digest = b""
        pause_s = PAUSE_S
        while True:
            try:
                digest = await self._ask(node_id, digest)
                pause_s = PAUSE_S
            except (SwarmError, TimeoutError) as error:
                log.debug("no list of containers", extra={"node": node_id, "reason": str(error)})
                digest = b""
                pause_s = min(2 * pause_s, _MAX_RETRY_S)
            self._untried.discard(node_id)
            if not self._untried:
                self._warm.set()
            await asyncio.sleep(pause_s)

    async def _ask(self, node_id: NodeID, known_digest: bytes) -> bytes:
        """Store the node's next list, and return its digest."""
        view = self._view()
        node = None if view is None else view.node(node_id)
        if node is None:
            return b""
        # Only nodes without a known list wait for the semaphore, so that unreachable nodes do not
        # hold up those that have just answered.
        async with contextlib.nullcontext() if known_digest else self._dialling:
            link = await self._peers.to_node(node, self._identity().advertise_address)
        async with asyncio.timeout(2 * HOLD_S):
            listing = await link.call(methods.INVENTORY, known_digest, timeout_s=None)
        self._lists[node_id] = unpack(listing, _Listing).ids
        return _digest(listing)
