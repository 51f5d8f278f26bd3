"""Checks whether another node is alive, by gossip and by connecting to its port."""

import asyncio
from collections.abc import Callable, Iterable

from swarmd.dispatcher.down_checks import Answer
from swarmd.dispatcher.sessions import CONFIRM_S
from swarmd.model.ids import NodeID
from swarmd.model.node import Node
from swarmd.net.addresses import join_address
from swarmd.peers.addresses import port_of
from swarmd.peers.identity import Identity
from swarmd.ports import Network


class LivenessProbe:
    """Lets the leader check a node before it declares the node down.

    This implements `dispatcher.down_checks.Witness`.  `dead` returns the nodes that gossip reports
    as dead, and `is_alive` returns whether gossip reports a node as alive.
    """

    def __init__(
        self,
        network: Network,
        identity: Callable[[], Identity],
        dead: Callable[[], Iterable[NodeID]],
        is_alive: Callable[[NodeID], bool] = lambda _: False,
    ) -> None:
        self._network = network
        self._identity = identity
        self.dead = dead
        self.is_alive = is_alive

    async def ask(self, node: Node) -> Answer:
        """Connect to the node's port, and return who answered, if anybody; see `Witness`."""
        if not node.status.addr:
            return Answer.SILENT
        identity = self._identity()
        port = port_of(node, identity.advertise_address)
        try:
            async with asyncio.timeout(CONFIRM_S):
                connection = await self._network.connect(
                    join_address(node.status.addr, port), identity.credentials
                )
        except ConnectionRefusedError:
            return Answer.REFUSED
        except TimeoutError, ConnectionError:
            return Answer.SILENT
        connection.close()
        return Answer.ALIVE if connection.peer.node_id == node.id else Answer.ANOTHER

    async def is_host_up(self, node: Node) -> bool:
        """Return whether the node's host responds at all; see `Witness`."""
        if not node.status.addr:
            return False
        port = port_of(node, self._identity().advertise_address)
        try:
            async with asyncio.timeout(CONFIRM_S):
                return await self._network.knock(join_address(node.status.addr, port))
        except TimeoutError:
            return False
