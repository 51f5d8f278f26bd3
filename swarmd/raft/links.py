"""Connections to the other members: sends and receives frames, and decides who dials whom.

The caller of `serve` identifies the peer by its certificate; frames are never trusted for that.
Only the newest connection to each peer is kept.  When a connection ends, its queued messages are
dropped, because `guard` tracks the sequence numbers and rejections of appends per connection
(defect D6 in `tests/unit/raft`).

A peer's permission is checked again before its messages are delivered, because it may have been
demoted or removed since it connected.  The `believes` callback decides whether a peer is permitted.
The Raft configuration cannot decide that, because it would refuse peers that this member needs.  A
lagging follower's configuration may not name the leader yet, and an uncommitted entry may remove
the only member that can lead.

Received messages wait in the inbox for the next *turn*, which is one iteration of the member's
loop.  While the inbox is full, reading stops and TCP holds back the rest.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence

from swarmd.errors import NotFoundError, UnavailableError
from swarmd.lib.backoff import Backoff
from swarmd.ports import Connection, Random, Seconds
from swarmd.raft import messages as m
from swarmd.raft.core import Core
from swarmd.raft.guard import Post
from swarmd.raft.interface import Believes, RaftConfig, RaftID
from swarmd.raft.membership import Configuration

log = logging.getLogger(__name__)

#: Opens a connection that the other end hands to its `attach`.  Raises OSError (ConnectionError,
#: TimeoutError among it), UnavailableError, or NotFoundError while no address is known.
Dial = Callable[[RaftID], Awaitable[Connection]]


#: Handles a message for a read without waiting for a turn; returns False if it must wait.
Hear = Callable[[RaftID, m.Read | m.ReadOk], bool]

#: A connection is closed after this many malformed frames.
_MAX_MALFORMED_FRAMES = 16
#: How often the dialler checks which peers need a connection.
_DIAL_CHECK_INTERVAL_S = 0.2
#: How long a voter waits to be dialled before it dials the peer itself.
_FALLBACK_DIAL_DELAY_S: Seconds = 3.0
#: The longest pause between two attempts to dial a peer.
_MAX_DIAL_BACKOFF_S: Seconds = 2.0


class _Link:
    """One connection to one peer."""

    def __init__(self, peer: RaftID, connection: Connection) -> None:
        self.peer = peer
        self.connection = connection
        self.malformed = 0


class RaftLinks:
    """Holds the newest connection to each peer, and the inbox of received messages."""

    def __init__(
        self, config: RaftConfig, wake: Callable[[], None], believes: Believes, hear: Hear
    ) -> None:
        self._config = config
        self._wake = wake
        self._is_authorized = believes
        self._handle_read = hear
        self._connected_links: dict[RaftID, _Link] = {}
        #: the links that were reported to the core
        self._known_to_core: dict[RaftID, _Link] = {}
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
        old = self._connected_links.get(peer)
        self._connected_links[peer] = link
        if old is not None:
            old.connection.close()
        self._wake()
        try:
            while (
                link.malformed < _MAX_MALFORMED_FRAMES and self._connected_links.get(peer) is link
            ):
                await self._has_room.wait()
                self._on_frame(link, await connection.receive())
        except ConnectionError:
            log.debug("Raft connection ended", extra={"peer": peer})
        finally:
            connection.close()
            if self._connected_links.get(peer) is link:
                del self._connected_links[peer]
            self._wake()

    def _on_frame(self, link: _Link, frame: bytes) -> None:
        """Decode a frame and queue it for the next turn; handle reads at once if possible."""
        message = m.decode(frame)
        if message is None:
            link.malformed += 1
            log.warning("could not read a Raft message", extra={"peer": link.peer})
            return
        if isinstance(message, m.Read | m.ReadOk) and self._try_handle_read(link, message):
            return
        self._inbox.append((link, message))
        self._inbox_bytes += len(frame)
        config = self._config
        if len(self._inbox) >= config.inbox_frames or self._inbox_bytes >= config.inbox_bytes:
            self._has_room.clear()
        self._wake()

    def _try_handle_read(self, link: _Link, message: m.Read | m.ReadOk) -> bool:
        """Handle a read message outside a turn; return False if it must be queued."""
        return (
            self._known_to_core.get(link.peer) is link
            and self._is_authorized(link.connection.peer)
            and self._handle_read(link.peer, message)
        )

    @property
    def has_peers(self) -> bool:
        """Whether any other member is connected."""
        return bool(self._connected_links)

    def deliver(self, core: Core, now: Seconds) -> None:
        """Report closed and new connections to the core, then deliver the queued messages."""
        if not (self._connected_links or self._known_to_core or self._inbox):
            return
        self._close_unauthorized()
        for peer, link in list(self._known_to_core.items()):
            if self._connected_links.get(peer) is not link:
                del self._known_to_core[peer]
                core.link_down(now, peer)
        for peer, link in self._connected_links.items():
            if peer not in self._known_to_core:
                self._known_to_core[peer] = link
                core.link_up(now, peer)
        inbox = self._inbox
        self._inbox = []
        self._inbox_bytes = 0
        self._has_room.set()
        for link, message in inbox:
            if self._known_to_core.get(link.peer) is link:
                core.receive(now, link.peer, message)

    def _close_unauthorized(self) -> None:
        """Close the connections of peers that are no longer managers."""
        for peer, link in list(self._connected_links.items()):
            if not self._is_authorized(link.connection.peer):
                log.info(
                    "closing the Raft connection of a node that is no longer a manager",
                    extra={"peer": peer},
                )
                link.connection.close()
                del self._connected_links[peer]

    def send(self, posts: Sequence[Post]) -> None:
        """Send messages; drop those whose connection has changed since the core made them."""
        for peer, message in posts:
            link = self._known_to_core.get(peer)
            if link is not None and self._connected_links.get(peer) is link:
                link.connection.send(m.encode(message))

    def unsent_bytes(self, peer: RaftID) -> int:
        """Return the bytes queued for a peer that the operating system has not accepted yet."""
        link = self._connected_links.get(peer)
        return link.connection.pending_bytes() if link else 0

    def is_up(self, peer: RaftID) -> bool:
        """Return whether the peer is connected."""
        return peer in self._connected_links

    def close(self) -> None:
        """Close all connections, and refuse new ones until `reopen`."""
        self._is_closed = True
        self.hang_up()

    def reopen(self) -> None:
        """Accept connections again after `close`."""
        self._is_closed = False

    def hang_up(self) -> None:
        """Close all current connections; new ones are still accepted."""
        for link in list(self._connected_links.values()):
            link.connection.close()


def to_dial(me: RaftID, configuration: Configuration, *, leads: bool) -> Mapping[RaftID, Seconds]:
    """Return the peers to dial, each with the time to wait for that peer to dial us first.

    Of two voters, the one with the greater id dials first, and the other after a delay.  The
    fallback is needed if a voter's address has changed, if its firewall blocks incoming
    connections, or if all its peers were replaced while it was offline.  The leader dials learners,
    which know no peers.
    """
    if me not in configuration.voters:
        return {}
    delays = {
        peer: 0.0 if peer < me else _FALLBACK_DIAL_DELAY_S
        for peer in configuration.voters
        if peer != me
    }
    if leads:
        delays |= dict.fromkeys(configuration.learners, 0.0)
    return delays


class Dialler:
    """Maintains a connection to each peer that `wanted` returns."""

    def __init__(
        self,
        links: RaftLinks,
        dial: Dial,
        wanted: Callable[[], Mapping[RaftID, Seconds]],
        config: RaftConfig,
        random: Random,
    ) -> None:
        self._links = links
        self._dial = dial
        self._peers_to_dial = wanted
        self._config = config
        self._random = random
        #: the task that maintains each peer's connection
        self._tasks: dict[RaftID, asyncio.Task[None]] = {}

    async def run(self, group: asyncio.TaskGroup) -> None:
        """Dial until cancelled; each peer gets a task in `group`, cancelled with this one."""
        try:
            while True:
                for peer in self._peers_to_dial():
                    if peer not in self._tasks:
                        self._tasks[peer] = group.create_task(self._keep_connected(peer))
                await asyncio.sleep(_DIAL_CHECK_INTERVAL_S)
        finally:
            for task in self._tasks.values():
                task.cancel()

    async def _keep_connected(self, peer: RaftID) -> None:
        """Dial the peer, with backoff, whenever it is disconnected, until it is not wanted."""
        backoff = Backoff(
            self._random.uniform, first_s=_DIAL_CHECK_INTERVAL_S, most_s=_MAX_DIAL_BACKOFF_S
        )
        disconnected_s = 0.0
        while (delay_s := self._peers_to_dial().get(peer)) is not None:
            is_up = self._links.is_up(peer)
            if is_up or disconnected_s < delay_s:
                disconnected_s = 0.0 if is_up else disconnected_s + _DIAL_CHECK_INTERVAL_S
                await asyncio.sleep(_DIAL_CHECK_INTERVAL_S)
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
        del self._tasks[peer]
