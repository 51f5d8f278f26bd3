"""Listens on the node's port and manages incoming connections."""

import asyncio
import logging
from collections.abc import Awaitable, Callable

from swarmd.errors import SwarmError
from swarmd.ports import Address, Connection, Credentials, Listener, Peer, Seconds
from swarmd.ports.bundle import Ports

log = logging.getLogger(__name__)

#: The interval at which open connections are checked for expired certificates and removed nodes.
JUDGE_S = 1.0
#: The number of connections checked per interval.  Each call is also authorized by itself.
JUDGED_TOGETHER = 5_000
#: The time limit of a connection without a certificate.  A join takes at most half of it.
STRANGER_S: Seconds = 30.0


class PeerListener:
    """Accepts connections, and closes those whose peer is no longer authorized."""

    def __init__(
        self,
        ports: Ports,
        credentials: Callable[[], Credentials],
        serve: Callable[[Connection], Awaitable[None]],
        is_over: Callable[[Peer], bool],
    ) -> None:
        self._ports = ports
        self._credentials = credentials
        self._serve = serve
        #: Returns whether a peer has lost its authorization.  See `Trust.is_over`.
        self._is_over = is_over
        self._listener: Listener | None = None
        #: When each open connection was accepted, on the monotonic clock.
        self._connections: dict[Connection, Seconds] = {}

    async def listen(self, address: Address) -> None:
        """Move to this address.  Raises OSError, and then keeps listening at the previous one."""
        listener = await self._ports.network.listen(address, self._credentials, self._accept)
        if self._listener is not None:
            self._listener.close()
        self._listener = listener

    def close(self) -> None:
        """Stop listening, and close all connections."""
        if self._listener is not None:
            self._listener.close()
        self.hang_up()

    def hang_up(self) -> None:
        """Close all connections."""
        for connection in list(self._connections):
            connection.close()

    async def _accept(self, connection: Connection) -> None:
        self._connections[connection] = self._ports.clock.monotonic()
        try:
            await self._serve(connection)
        except (ConnectionError, SwarmError) as error:
            log.debug("connection ended", extra={"reason": str(error)})
        finally:
            del self._connections[connection]
            connection.close()

    async def run(self) -> None:
        """Periodically close the connections of removed nodes and of expired certificates.

        A peer without a certificate gets a limited time, because it may only ask to join.
        """
        while True:
            await asyncio.sleep(JUDGE_S)
            connections = list(self._connections.items())
            for number, (connection, accepted_at) in enumerate(connections, 1):
                if number % JUDGED_TOGETHER == 0:
                    await asyncio.sleep(JUDGE_S)
                now = self._ports.clock.monotonic()
                peer = connection.peer
                has_certificate = bool(peer.node_id)
                is_overdue = now - accepted_at > STRANGER_S
                must_close = self._is_over(peer) if has_certificate else is_overdue
                if must_close and connection in self._connections:
                    log.info("connection ended", extra={"node": peer.node_id, "host": peer.host})
                    connection.close()
