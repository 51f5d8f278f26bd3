"""Receives this node's network configuration from the leader, as a stream of changes.

That configuration is called the *plane* (`DataPlane`).  It is sent in *parts*, one for each node,
network, endpoint, service and backend, and the *mirror* is this node's copy of the parts.  The node
keeps its mirror when a stream ends.  To resume, it groups the parts into *shards* and sends the
checksum of each shard, so that the leader sends only the shards that differ.  Every few seconds the
leader sends the expected digest of all parts.  If the local digest differs, a change was missed,
and the node requests the whole plane again.
"""

import asyncio
import contextlib
import logging
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from typing import Protocol

from swarmd.errors import SwarmError
from swarmd.lib.backoff import Backoff
from swarmd.lib.repairs import Repairs
from swarmd.lib.turns import in_turns
from swarmd.model.networking.dataplane import DataPlane
from swarmd.model.networking.dataplane_delta import (
    Part,
    PlaneChange,
    PlaneMirror,
    digest_of,
    place_of,
)
from swarmd.peers import methods
from swarmd.wire.packed import pack, unpack
from swarmd.wire.plane_shards import MOST_SHARDS, PlaneRequest, Shards, with_removals

log = logging.getLogger(__name__)

#: The pause before a stream that has ended is opened again.
AGAIN_S = 0.3
#: A plane with a wrong digest is requested again at once.  If that does not help, the requests back
#: off, beginning with this pause.
ANEW_S = 5.0
#: The longest pause of that back-off.
ANEW_MOST_S = 300.0


class Streams(Protocol):
    """Opens streaming calls to managers."""

    def stream(self, address: str, method: str, payload: bytes) -> AsyncGenerator[bytes]:
        """Open a streaming call, as `ConnectionPool.stream` does."""
        ...


class PlaneStream:
    """Receives the updates of one node's data plane."""

    def __init__(
        self,
        links: Streams,
        on_plane: Callable[[DataPlane], None],
        repairs: Repairs,
        uniform: Callable[[float, float], float],
    ) -> None:
        self._links = links
        self._on_plane = on_plane
        self._repairs = repairs
        #: The leader's address and the session's id.
        self._session: tuple[str, str] | None = None
        self._new_session = asyncio.Event()
        self._mirror = PlaneMirror()
        #: The parts of each shard, by the shard's checksum.  It is None if the shards have not been
        #: computed since the mirror changed.
        self._shards: Mapping[int, Sequence[Part]] | None = None
        #: The earliest time, on the loop's clock, at which the whole plane is requested again.
        self._next_reload_at = 0.0
        #: The growing pause between two requests for the whole plane.
        self._reload_backoff = Backoff(uniform, first_s=ANEW_S, most_s=ANEW_MOST_S)

    def on_session(self, session: tuple[str, str]) -> bool:
        """Switch to the agent's current session, and return whether it is a new one."""
        if session == self._session:
            return False
        self._session = session
        self._new_session.set()
        return True

    async def run(self) -> None:
        """Receive until cancelled.  A new session cancels the old stream, which may hang."""
        self._mirror = PlaneMirror()  # A previous run that failed may have damaged the mirror.
        self._shards = None
        while True:
            self._new_session.clear()
            async with asyncio.TaskGroup() as group:
                following = group.create_task(self._follow(self._session))
                await self._new_session.wait()
                following.cancel()

    async def _follow(self, session: tuple[str, str] | None) -> None:
        while session is not None:
            leader, session_id = session
            try:
                items = self._links.stream(leader, *await self._build_request(session_id))
                async with contextlib.aclosing(items):
                    async for item in items:
                        plane = self._apply(unpack(item, PlaneChange))
                        if self._decide_reload(self._mirror):
                            break
                        if plane is not None:
                            self._on_plane(plane)
            except SwarmError as error:
                log.debug(
                    "lost the leader's network updates, subscribing again",
                    extra={"reason": str(error)},
                )
            await asyncio.sleep(AGAIN_S)  # Pause before subscribing again.

    async def _build_request(self, session_id: str) -> tuple[str, bytes]:
        """Return the method and payload that subscribe.  Reset the mirror unless it is resumed."""
        if not _has_wrong_digest(self._mirror):
            if self._shards is None:
                self._shards = await _compute_shards(self._mirror)
            if 0 < len(self._shards) <= MOST_SHARDS:
                request = PlaneRequest(session_id=session_id, shards=tuple(self._shards))
                return methods.RESUME_PLANE, pack(request)
        self._mirror = PlaneMirror()
        self._shards = None
        return methods.DATA_PLANE, session_id.encode()

    def _apply(self, change: PlaneChange) -> DataPlane | None:
        """Apply a message to the mirror, and return the new plane if there is one to pass on."""
        # Only the first message of the leader's answer to a subscription carries `node_id`.  That
        # message also names the outdated shards, whose parts must be removed.
        if change.node_id:
            shards = self._shards or {}
            self._shards = None
            change = with_removals(change, shards)
        return self._mirror.take(change)

    def _decide_reload(self, mirror: PlaneMirror) -> bool:
        """Return whether to request the whole plane now, because it differs from the leader's.

        If so, also record the repair and advance the back-off.
        """
        now = asyncio.get_running_loop().time()
        if mirror.is_right:
            self._reload_backoff.reset()
        if not _has_wrong_digest(mirror) or now < self._next_reload_at:
            return False
        self._next_reload_at = now + self._reload_backoff.next_s()
        self._repairs.repaired(["this node's view of the swarm's networks"], now)
        return True


def _has_wrong_digest(mirror: PlaneMirror) -> bool:
    """Return whether the leader's last digest differed from the mirror's."""
    # `is_right` is None until the leader has sent a digest.
    return mirror.is_right is False


async def _compute_shards(mirror: PlaneMirror) -> Mapping[int, Sequence[Part]]:
    """Group the mirror's parts into shards, and return each shard's parts by its checksum."""
    shards: Shards[Part] = Shards()
    async for part in in_turns(mirror.parts()):
        network_id = place_of(part)
        shards.add(network_id, digest_of(part), part)
    return dict(shards)
