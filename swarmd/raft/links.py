"""Connections to the other members: frames in, frames out, and who dials whom.

The caller of `serve` identifies the peer by its certificate; frames are never trusted for that.
Only the newest connection to each peer is kept.  Messages are dropped with their connection,
because numbers and resets start over on the next one (D6).

A peer's permission is checked again before its messages are delivered, because it may have been
demoted or removed since it connected.  The Raft configuration cannot decide that.  A lagging
follower may not know the leader yet, and an uncommitted entry may remove the only member that can
lead.

Received messages wait in the inbox for the member's turn.  While it is full, reading stops and TCP
holds back the rest.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence

from swarmd.errors import NotFoundError, UnavailableError
from swarmd.lib.backoff import Backoff
from swarmd.ports import Connection, Peer, Random, Seconds
from swarmd.raft import messages as m
from swarmd.raft.core import Core
from swarmd.raft.guard import Post
from swarmd.raft.interface import RaftConfig, RaftID
from swarmd.raft.membership import Configuration

log = logging.getLogger(__name__)

#: Opens a connection that the other end hands to its `attach`.  Raises OSError (ConnectionError,
#: TimeoutError among it), UnavailableError, or NotFoundError while no address is known.
Dial = Callable[[RaftID], Awaitable[Connection]]

#: Whether the node at the other end of a connection may be a member, as far as is known now.
Believes = Callable[[Peer], bool]

#: Handles a message for a read without waiting for a turn; returns False if it must wait.
Hear = Callable[[RaftID, m.Read | m.ReadOk], bool]

#: A connection with so many frames that nobody can read is closed.
_MOST_MALFORMED = 16
#: Whether a peer is to be dialled is looked at so often.
_LOOK_S = 0.2
#: So long a voter waits for another one that should dial it.
_AWAITED_S: Seconds = 3.0


class _Link:
    """One connection to one peer."""

    def __init__(self, peer: RaftID, connection: Connection) -> None:
        self.peer, self.connection = peer, connection
        self.malformed = 0


class RaftLinks:
    """The newest connection to each peer, and what came over them."""

    def __init__(
        self, config: RaftConfig, wake: Callable[[], None], believes: Believes, hear: Hear
    ) -> None:
        self._config, self._wake, self._believes, self._hear = config, wake, believes, hear
        self._current: dict[RaftID, _Link] = {}
        #: those that the core was told of
        self._told: dict[RaftID, _Link] = {}
        self._inbox: list[tuple[_Link, m.Message]] = []
        self._inbox_bytes = 0
        self._is_closed = False
        self._has_room = asyncio.Event()
        self._has_room.set()

    async def serve(self, peer: RaftID, connection: Connection) -> None:
        """Read the connection until it ends or a newer one to the same peer replaces it."""
        if self._is_closed:
            connection.close()
            return
        link = _Link(peer, connection)
        old = self._current.get(peer)
        self._current[peer] = link
        if old is not None:
            old.connection.close()
        self._wake()
        try:
            while link.malformed < _MOST_MALFORMED and self._current.get(peer) is link:
                await self._has_room.wait()
                self._arrived(link, await connection.receive())
        except ConnectionError:
            log.debug("Raft connection ended", extra={"peer": peer})
        finally:
            connection.close()
            if self._current.get(peer) is link:
                del self._current[peer]
            self._wake()

    def _arrived(self, link: _Link, frame: bytes) -> None:
        message = m.decode(frame)
        if message is None:
            link.malformed += 1
            log.warning("could not read a Raft message", extra={"peer": link.peer})
            return
        if isinstance(message, m.Read | m.ReadOk) and self._is_heard(link, message):
            return
        self._inbox.append((link, message))
        self._inbox_bytes += len(frame)
        config = self._config
        if len(self._inbox) >= config.inbox_frames or self._inbox_bytes >= config.inbox_bytes:
            self._has_room.clear()
        self._wake()

    def _is_heard(self, link: _Link, message: m.Read | m.ReadOk) -> bool:
        return (
            self._told.get(link.peer) is link
            and self._believes(link.connection.peer)
            and self._hear(link.peer, message)
        )

    def deliver(self, core: Core, now: Seconds) -> None:
        """Tell the core which connections ended and began, then what arrived over the present ones."""
        self._end_disbelieved()
        for peer, link in list(self._told.items()):
            if self._current.get(peer) is not link:
                del self._told[peer]
                core.link_down(now, peer)
        for peer, link in self._current.items():
            if peer not in self._told:
                self._told[peer] = link
                core.link_up(now, peer)
        inbox, self._inbox, self._inbox_bytes = self._inbox, [], 0
        self._has_room.set()
        for link, message in inbox:
            if self._told.get(link.peer) is link:
                core.receive(now, link.peer, message)

    def _end_disbelieved(self) -> None:
        for peer, link in list(self._current.items()):
            if not self._believes(link.connection.peer):
                log.info(
                    "closing the Raft connection of a node that is no longer a manager",
                    extra={"peer": peer},
                )
                link.connection.close()
                del self._current[peer]

    def send(self, posts: Sequence[Post]) -> None:
        """Send messages; drop those whose connection has changed since the core made them."""
        for peer, message in posts:
            link = self._told.get(peer)
            if link is not None and self._current.get(peer) is link:
                link.connection.send(m.encode(message))

    def unsent_bytes(self, peer: RaftID) -> int:
        """The bytes queued for a peer that the operating system has not accepted yet."""
        link = self._current.get(peer)
        return link.connection.pending_bytes() if link else 0

    def is_up(self, peer: RaftID) -> bool:
        """Is there a connection now?"""
        return peer in self._current

    def close(self) -> None:
        """End all connections, and those that come later until `reopen`."""
        self._is_closed = True
        self.hang_up()

    def reopen(self) -> None:
        """Accept connections again after `close`."""
        self._is_closed = False

    def hang_up(self) -> None:
        """Close all current connections; new ones are still accepted."""
        for link in list(self._current.values()):
            link.connection.close()


def to_dial(me: RaftID, configuration: Configuration, *, leads: bool) -> Mapping[RaftID, Seconds]:
    """The peers to dial, each with how long to wait first for it to dial us.

    Of two voters the one with the greater id dials, and the other one if nobody comes.  One of them
    may have another address than the other knows, or a firewall that lets nobody in; or all others
    were replaced while it was away, and it knows none of them.  The leader dials learners, who know
    nobody.
    """
    if me not in configuration.voters:
        return {}
    wanted = {peer: 0.0 if peer < me else _AWAITED_S for peer in configuration.voters if peer != me}
    if leads:
        wanted |= dict.fromkeys(configuration.learners, 0.0)
    return wanted


class Dialler:
    """Keeps a connection to everyone whom `wanted` names."""

    def __init__(
        self,
        links: RaftLinks,
        dial: Dial,
        wanted: Callable[[], Mapping[RaftID, Seconds]],
        config: RaftConfig,
        random: Random,
    ) -> None:
        self._links, self._dial, self._wanted = links, dial, wanted
        self._config, self._random = config, random
        #: the task that takes care of a peer
        self._kept: dict[RaftID, asyncio.Task[None]] = {}

    async def run(self, group: asyncio.TaskGroup) -> None:
        """Dial until cancelled; each peer gets a task in `group`, cancelled with this one."""
        try:
            while True:
                for peer in self._wanted():
                    if peer not in self._kept:
                        self._kept[peer] = group.create_task(self._keep(peer))
                await asyncio.sleep(_LOOK_S)
        finally:
            for task in self._kept.values():
                task.cancel()

    async def _keep(self, peer: RaftID) -> None:
        backoff = Backoff(self._random.uniform, first_s=_LOOK_S, most_s=2.0)
        absent_s = 0.0
        while (awaited_s := self._wanted().get(peer)) is not None:
            is_up = self._links.is_up(peer)
            if is_up or absent_s < awaited_s:
                absent_s = 0.0 if is_up else absent_s + _LOOK_S
                await asyncio.sleep(_LOOK_S)
                continue
            try:
                async with asyncio.timeout(self._config.dial_s):
                    connection = await self._dial(peer)
            except (OSError, UnavailableError, NotFoundError) as error:
                log.debug(
                    "could not reach another manager", extra={"peer": peer, "error": str(error)}
                )
            else:
                backoff.reset()
                await self._links.serve(peer, connection)
            await asyncio.sleep(backoff.next_s())
        del self._kept[peer]
