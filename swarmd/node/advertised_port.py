"""Checks that a node is found at the port that it advertises, if it listens on another one.

The two may well differ, because a router or a rule of the host may forward the port.  The node
cannot test that itself: such a rule often applies only to packets from outside.  So it asks another
manager to call back.  A node that listens on the port that it advertises makes no call.
"""

import asyncio
import logging
from collections.abc import Callable, Iterator
from typing import Annotated

import msgspec

from swarmd.errors import SwarmError, UnavailableError
from swarmd.model.faults import Fault, FaultKind
from swarmd.model.ids import NodeID
from swarmd.net.addresses import join_address, split_address
from swarmd.peers import methods
from swarmd.peers.identity import Identity
from swarmd.peers.pool import CONNECT_S, ConnectionPool, address_of
from swarmd.ports import Address, Peer, Seconds
from swarmd.store.view import View
from swarmd.wire.packed import pack, unpack

log = logging.getLogger(__name__)

_INTERVAL_S: Seconds = 30.0
_CALL_TIMEOUT_S: Seconds = 2 * CONNECT_S
#: A manager that has not learned of a new node yet is asked again after this time.
_RETRY_DELAY_S: Seconds = 0.5
_ATTEMPTS = 3


class _CallBack(msgspec.Struct, frozen=True):
    """A node's request to be called at this port."""

    port: Annotated[int, msgspec.Meta(ge=1, le=65535)]


class AdvertisedPort:
    """Asks for calls back on any node, and makes them on a manager."""

    def __init__(
        self,
        identity: Callable[[], Identity],
        records: Callable[[], View | None],
        managers: ConnectionPool,
        peers: ConnectionPool,
    ) -> None:
        self._identity = identity
        self._records = records
        self._managers = managers
        self._peers = peers
        #: what is wrong and what to do; empty unless a manager has tried the port in vain
        self.problem = ""

    def list_faults(self) -> Iterator[Fault]:
        """Yield the fault, if there is one."""
        if self.problem:
            yield Fault(kind=FaultKind.ADVERTISED_PORT, detail=self.problem)

    async def run(self) -> None:
        """Repeat the check while the ports differ, because a forwarding may come and go."""
        while _do_ports_differ(self._identity()):
            await asyncio.sleep(_INTERVAL_S)
            await self.check()

    async def check(self) -> None:
        """Update `problem`.  It stays as it is if no other manager answers."""
        identity = self._identity()
        if not _do_ports_differ(identity):
            return
        listen_host, listen_port = split_address(Address(identity.listen_address))
        _, port = split_address(Address(identity.advertise_address))
        is_found = await self._ask_managers(port)
        if is_found is None:
            return
        if is_found:
            self.problem = ""
            return
        if not self.problem:
            extra = {"advertised": identity.advertise_address, "listens": identity.listen_address}
            log.warning("this node is not reached at the port that it advertises", extra=extra)
        self.problem = (
            f"it advertises {identity.advertise_address}, but listens on port {listen_port}. "
            f"Forward {port}/tcp to that port, or let the node join anew with --listen-addr "
            f"{join_address(listen_host, port)}"
        )

    async def _ask_managers(self, port: int) -> bool | None:
        """Return whether the first manager that answers finds this node, or None without one."""
        identity = self._identity()
        others = [manager for manager in identity.managers if manager.node_id != identity.node_id]
        request = pack(_CallBack(port))
        for _ in range(_ATTEMPTS):
            for manager in others:
                try:
                    answer = await self._managers.call(
                        manager.address, methods.CALL_BACK, request, timeout_s=_CALL_TIMEOUT_S
                    )
                    return unpack(answer, bool)
                except SwarmError as error:  # a manager of 0.6.0 does not know the call
                    log.debug("a manager does not call back", extra={"reason": str(error)})
            await asyncio.sleep(_RETRY_DELAY_S)
        return None

    async def call_back(self, peer: Peer, payload: bytes) -> bytes:
        """Answer whether the caller accepts a connection at a port of its recorded address."""
        view = self._records()
        node = view.node(NodeID(peer.node_id)) if view else None
        if node is None or not node.status.addr:
            raise UnavailableError("this manager does not know the node's address yet")
        host, _ = split_address(Address(address_of(node, self._identity().advertise_address)))
        address = join_address(host, unpack(payload, _CallBack).port)
        return pack(await self._peers.answers(address, node.id))


def _do_ports_differ(identity: Identity) -> bool:
    _, listen_port = split_address(Address(identity.listen_address))
    _, advertised_port = split_address(Address(identity.advertise_address))
    return listen_port != advertised_port
