"""Outgoing connections to other nodes: one for each address, opened on demand and then reused.

The peer's certificate is checked before anything is sent.  TLS alone is not enough, because every
node has a valid certificate: a worker at a manager's old address could pose as that manager.
"""

import asyncio
from collections.abc import AsyncGenerator, Callable

from swarmd.errors import ErrorCode, NotPermittedError, UnavailableError
from swarmd.model.node import Node
from swarmd.net.addresses import join_address
from swarmd.net.caller import RpcConnection
from swarmd.peers.addresses import port_of
from swarmd.peers.methods import RPC
from swarmd.ports import Address, Connection, Credentials, Network, Peer, Seconds

#: The timeout for opening a connection.
CONNECT_S: Seconds = 3.0

#: A check of (peer, its address, the expected node id or ""), which raises NotPermittedError if the
#: peer is not trusted.
Judge = Callable[[Peer, str, str], None]


def address_of(node: Node, own_address: str) -> str:
    """Return the address at which a node listens for other nodes."""
    if node.member:
        return node.member.address
    return join_address(node.status.addr, port_of(node, own_address))


class ConnectionPool:
    """A node's pool of outgoing connections.  Pooled calls get answers only while `run` runs."""

    def __init__(
        self, network: Network, credentials: Callable[[], Credentials], judge: Judge
    ) -> None:
        self._network = network
        self._credentials = credentials
        self._check_peer = judge
        #: The connections that take new calls, by address.
        self._open: dict[str, RpcConnection] = {}
        #: The connections that only finish their open calls, with their addresses.
        self._retired: dict[RpcConnection, str] = {}
        self._dial_locks: dict[str, asyncio.Lock] = {}
        #: The connections that `run` has yet to serve, with their addresses.
        self._new: asyncio.Queue[tuple[str, RpcConnection]] = asyncio.Queue()

    async def run(self) -> None:
        """Serve the connections until cancelled; then all are closed."""
        try:
            async with asyncio.TaskGroup() as group:
                while True:
                    address, link = await self._new.get()
                    group.create_task(self._serve(address, link))
        finally:
            self.drop_all()

    async def _serve(self, address: str, link: RpcConnection) -> None:
        try:
            await link.run()
        finally:
            if self._open.get(address) is link:
                del self._open[address]
            self._retired.pop(link, None)

    def drop(self, address: str) -> None:
        """Close all connections to `address`, so that their calls fail now and can go elsewhere."""
        self.renew(address)
        links = [link for link, link_address in self._retired.items() if link_address == address]
        for link in links:
            del self._retired[link]
            link.close()

    def renew(self, address: str) -> None:
        """Make later calls to `address` open a new connection.  Running calls keep the old one."""
        if (link := self._open.pop(address, None)) is not None:
            self._retired[link] = address
            link.retire()

    def drop_all(self) -> None:
        """Close all connections, as when this node's address changed and replies cannot arrive."""
        self.forget()
        retired = self._retired
        self._retired = {}
        for link in retired:
            link.close()

    def forget(self) -> None:
        """Make later calls reconnect with the new credentials.  Running calls finish normally."""
        for address in list(self._open):
            self.renew(address)

    async def call(
        self,
        address: str,
        method: str,
        payload: bytes,
        *,
        timeout_s: Seconds | None,
        is_write: bool = False,
    ) -> bytes:
        """Like `RpcConnection.call`.  Also raises UnavailableError if the node is unreachable."""
        link = await self.to(address)
        return await link.call(method, payload, timeout_s=timeout_s, is_write=is_write)

    async def stream(self, address: str, method: str, payload: bytes) -> AsyncGenerator[bytes]:
        """Like `RpcConnection.stream`.  Also raises UnavailableError if the node is unreachable."""
        link = await self.to(address)
        items = link.stream(method, payload)
        try:
            async for item in items:
                yield item
        finally:
            await items.aclose()

    async def call_once(
        self,
        address: str,
        method: str,
        payload: bytes,
        *,
        timeout_s: Seconds,
        is_write: bool = False,
    ) -> bytes:
        """Like `call`, but over a connection of its own, so it works without `run`."""
        async with RpcConnection(await self.dial(address, RPC)) as link:
            return await link.call(method, payload, timeout_s=timeout_s, is_write=is_write)

    async def to(self, address: str) -> RpcConnection:
        """Return the connection to an address, dialling if needed.  Raises UnavailableError."""
        async with self._dial_locks.setdefault(address, asyncio.Lock()):
            link = self._open.get(address)
            if link is None or not link.is_open or not self._is_still_trusted(link.peer, address):
                self.renew(address)
                link = RpcConnection(await self._dial_current(address))
                self._open[address] = link
                self._new.put_nowait((address, link))
            return link

    async def _dial_current(self, address: str) -> Connection:
        """Open a connection that presents our current certificate.

        If the certificate is renewed while we dial, dial again: the old one may name another role.
        """
        while True:
            presented = self._credentials().certificate
            connection = await self.dial(address, RPC)
            if presented == self._credentials().certificate:
                return connection
            connection.close()

    async def to_node(self, node: Node, own_address: str) -> RpcConnection:
        """Return the connection to this node, after checking its id.  Raises UnavailableError.

        Nodes behind one router share its address, and one must not get another's credentials.
        """
        address = address_of(node, own_address)
        link = await self.to(address)
        if link.peer.node_id != node.id:
            raise UnavailableError(f"another node answers at {address}")
        return link

    async def answers(self, address: str, node_id: str) -> bool:
        """Whether the node with this id accepts a new connection at the address."""
        try:
            (await self.dial(address, RPC, node_id=node_id)).close()
        except UnavailableError:
            return False
        return True

    def _is_still_trusted(self, peer: Peer, address: str) -> bool:
        """Whether the peer still passes the check.  It may have been demoted since it was dialled."""
        try:
            self._check_peer(peer, address, "")
        except NotPermittedError:
            return False
        return True

    async def dial(self, address: str, purpose: bytes, *, node_id: str = "") -> Connection:
        """Open a dedicated connection and announce its purpose.

        Raises UnavailableError, also if the peer is not a manager, or not the node with `node_id`.
        """
        try:
            async with asyncio.timeout(CONNECT_S):
                connection = await self._network.connect(Address(address), self._credentials())
        except TimeoutError:
            raise UnavailableError(f"{address} does not answer").with_code(
                ErrorCode.UNREACHABLE
            ) from None
        except ConnectionError as error:  # Its message names the address.
            raise UnavailableError(str(error)).with_code(ErrorCode.UNREACHABLE) from error
        try:
            self._check_peer(connection.peer, address, node_id)
        except NotPermittedError as error:
            connection.close()
            raise UnavailableError(f"{address}: {error}") from error
        connection.send(purpose)
        return connection
