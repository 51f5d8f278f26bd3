"""Receives this node's data plane from the leader, one session's stream at a time.

Every few seconds the leader sends the expected digest.  If the local digest differs, a change was
missed, and the node requests the whole plane again.
"""

import asyncio
import contextlib
import logging
from collections.abc import AsyncGenerator, Callable
from typing import Protocol

from swarmd.errors import SwarmError
from swarmd.lib.backoff import Backoff
from swarmd.lib.repairs import Repairs
from swarmd.model.dataplane import DataPlane
from swarmd.model.dataplane_delta import PlaneChange, PlaneMirror
from swarmd.peers import methods
from swarmd.wire.packed import unpack

log = logging.getLogger(__name__)

#: Pause before a stream that ended is opened again.
AGAIN_S = 0.3
#: A wrong plane is requested again at once; if that does not help, with back-off in this range.
ANEW_S, ANEW_MOST_S = 5.0, 300.0


class Streams(Protocol):
    """Opens streaming calls to managers."""

    def stream(self, address: str, method: str, payload: bytes) -> AsyncGenerator[bytes, None]:
        """As `ConnectionPool.stream`."""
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
        self._links, self._on_plane, self._repairs = links, on_plane, repairs
        #: (leader's address, session id)
        self._session: tuple[str, str] | None = None
        self._new_session = asyncio.Event()
        #: on the loop's clock: before that nothing is asked for anew again
        self._anew_at = 0.0
        self._anew = Backoff(uniform, first_s=ANEW_S, most_s=ANEW_MOST_S)

    def on_session(self, session: tuple[str, str]) -> bool:
        """Switch to the agent's current session, and return whether it is a new one."""
        if session == self._session:
            return False
        self._session = session
        self._new_session.set()
        return True

    async def run(self) -> None:
        """Receive until cancelled.  A new session cancels the old stream, which may hang."""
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
                items = self._links.stream(leader, methods.DATA_PLANE, session_id.encode())
                mirror = PlaneMirror()
                async with contextlib.aclosing(items):
                    async for item in items:
                        plane = mirror.take(unpack(item, PlaneChange))
                        if self._is_to_begin_anew(mirror):
                            break
                        if plane is not None:
                            self._on_plane(plane)
            except SwarmError as error:
                log.debug(
                    "lost the leader's network updates, subscribing again",
                    extra={"reason": str(error)},
                )
            await asyncio.sleep(AGAIN_S)

    def _is_to_begin_anew(self, mirror: PlaneMirror) -> bool:
        """The plane is not the one that the managers have."""
        now = asyncio.get_running_loop().time()
        if mirror.is_right:
            self._anew.reset()
        if mirror.is_right is not False or now < self._anew_at:
            return False
        self._anew_at = now + self._anew.next_s()
        self._repairs.repaired(["this node's view of the swarm's networks"], now)
        return True
