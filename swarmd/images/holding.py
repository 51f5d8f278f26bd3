"""Keeps `docker image prune` from removing the images that this node needs for a fail-over.

A prune spares an image that a container uses, so each held image gets a container, its *holder*. An
image is held for an *owner*: the mirror of a volume, or the leader. The leader's request is a
*lease*, which expires unless the leader repeats it.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence

from swarmd.agent.actions import Pull
from swarmd.errors import EngineError, SwarmError
from swarmd.lib.bell import Bell
from swarmd.ports import Engine, Peer, Seconds
from swarmd.wire.packed import pack, unpack

log = logging.getLogger(__name__)

#: How often the holders are checked, because the engine may drop the event of a removal.
_CHECK_INTERVAL_S: Seconds = 30.0
#: How long the leader's request to hold images lasts. It has to expire, because a new leader does
#: not know which nodes its predecessor has asked.
LEASE_S: Seconds = 300.0
#: The owner of a held image is a mirror's id, or one of these two texts, which cannot be mistaken
#: for ids.
_LEADER = "the leader"
_FORMER_PROCESS = "a former process"


class HeldImages:
    """One node's held images.

    `locate` returns the reference under which the engine has an image, or "".  `reach_leader` raises
    SwarmError without a leader.
    """

    def __init__(
        self,
        engine: Engine,
        locate: Callable[[Pull], Awaitable[str]],
        reach_leader: Callable[[], Awaitable[object]],
    ) -> None:
        self._engine = engine
        self._locate = locate
        self._reach_leader = reach_leader
        #: The references of the held images, by their owner.
        self._references: dict[str, frozenset[str]] = {}
        self._expires_at: dict[str, Seconds] = {}
        #: Whether `_adopt` has looked for the holders that the previous swarmd process left.
        self._has_adopted = False
        self._may_have_holders = False
        self._last_error = ""
        #: the references whose holders could not be created at the last attempt
        self._unheld = frozenset[str]()
        #: Wakes `run` to create and remove holders.
        self._bell = Bell()
        self._lock = asyncio.Lock()

    async def hold(self, owner: str, pulls: Sequence[Pull]) -> list[bool]:
        """Replace the images that are held for `owner`, and return whether the engine has each.

        Raises EngineError.
        """
        references = [await self._locate(pull) for pull in pulls]
        present = frozenset(filter(None, references))
        if present != self._references.get(owner, frozenset()):
            self._references[owner] = present
            self._bell.ring()
        return list(map(bool, references))

    def release(self, owner: str) -> None:
        """Release the owner's images."""
        if self._references.pop(owner, None):
            self._bell.ring()

    def describe_failure(self, owner: str) -> str:
        """Explain why a prune could remove one of the owner's images, or return "" if none can."""
        if self._unheld.isdisjoint(self._references.get(owner, ())):
            return ""
        return f"an image could not be protected from prunes ({self._last_error})"

    async def hold_for_leader(self, pulls: Sequence[Pull]) -> list[bool]:
        """Hold images as `hold` does, but only until the leader's lease ends."""
        self._expires_at[_LEADER] = asyncio.get_running_loop().time() + LEASE_S
        return await self.hold(_LEADER, pulls)

    async def answer(self, _peer: Peer, payload: bytes) -> bytes:
        """Answer a list of `Pull` with the result of `hold_for_leader`."""
        return pack(await self.hold_for_leader(unpack(payload, list[Pull])))

    def on_containers_changed(self) -> None:
        """Check the holders at once.

        `docker system prune` removes containers, including the holders, and right afterwards
        removes unused images.
        """
        if self._may_have_holders:
            self._bell.ring()

    async def run(self) -> None:
        """Create and remove holders as the owners ask, until cancelled."""
        while True:
            await self.restore_holders()
            await self._expire()
            is_idle = self._has_adopted and not self._may_have_holders
            await self._bell.wait(None if is_idle else _CHECK_INTERVAL_S)

    async def restore_holders(self) -> None:
        """Create and remove holders now.  A failure is logged, and `run` tries again."""
        try:
            async with self._lock:
                await self._adopt()
                references = frozenset[str]().union(*self._references.values())
                if references or self._may_have_holders:
                    self._may_have_holders = True
                    await self._hold(references)
                    self._may_have_holders = bool(references)
        except EngineError as error:
            if not error.is_unreachable and error.message != self._last_error:
                extra = {"reason": error.message}
                log.warning("could not protect an image from prunes", extra=extra)
            self._last_error = error.message
        else:
            self._last_error = ""

    async def _hold(self, references: frozenset[str]) -> None:
        try:
            await self._engine.hold_images(references)
        except EngineError:
            self._unheld = references.difference(await self._engine.list_held_images())
            raise
        self._unheld = frozenset()

    async def _adopt(self) -> None:
        """After a restart, keep the existing holders until their owners have had time to ask again."""
        if self._has_adopted:
            return
        if references := await self._engine.list_held_images():
            self._references[_FORMER_PROCESS] = frozenset(references)
            self._expires_at[_FORMER_PROCESS] = asyncio.get_running_loop().time() + LEASE_S
        self._has_adopted = True

    async def _expire(self) -> None:
        """Release expired leases, but only while there is a leader that could have renewed them."""
        for owner in list(self._expires_at):
            # The lease is checked twice, because it may be renewed while the leader is being asked.
            if self._is_expired(owner) and await self._has_leader() and self._is_expired(owner):
                self.release(owner)

    def _is_expired(self, owner: str) -> bool:
        is_due = self._expires_at[owner] <= asyncio.get_running_loop().time()
        return is_due and bool(self._references.get(owner))

    async def _has_leader(self) -> bool:
        try:
            await self._reach_leader()
        except SwarmError:
            return False
        return True
