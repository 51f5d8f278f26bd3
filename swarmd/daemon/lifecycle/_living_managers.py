"""Refuses to restore a swarm that still has a manager.

A restored swarm begins a later epoch, so all nodes that it reaches leave their managers and follow
it, back to the backup's state.  Somebody who only wants to test a backup does not expect that.

The backup's managers may have been replaced since.  So some of its other nodes are asked for theirs.
"""

import asyncio
from collections.abc import Iterable

from swarmd.errors import BadRequestError, NotPermittedError, SwarmError
from swarmd.lib.advice import NextStep
from swarmd.manager.recovery import AnnouncementReply, LeaderAnnouncement
from swarmd.model.node import NodeState, Role
from swarmd.net.caller import RpcConnection
from swarmd.peers import methods
from swarmd.peers.identity import Identity
from swarmd.peers.pool import CONNECT_S, ConnectionPool, address_of
from swarmd.ports import Network, Peer
from swarmd.store.view import View
from swarmd.wire.packed import pack, unpack

_MAX_ASKED_NODES = 32
#: No node follows this announcement, because no epoch is earlier.  But each replies with its managers.
_QUESTION = LeaderAnnouncement(begun_at=0, managers=())
_STEPS = (
    NextStep("to test the backup, restore it on a host that cannot reach the swarm"),
    NextStep(
        "go on with the present state, on that manager, if most managers are lost",
        ("swarmd", "recover"),
    ),
    NextStep("to undo all changes since the backup on all nodes, add --force", loses_data=True),
)


async def check_swarm_is_lost(view: View, identity: Identity, network: Network) -> None:
    """Raise BadRequestError if a manager of the swarm in `view` answers.

    `identity` is the one that this node would have after the restore.
    """
    search = _Search(identity, network)
    nodes = sorted(
        (node for node in view.nodes().values() if node.member or node.status.addr),
        key=lambda node: (node.member is None, node.status.state is not NodeState.READY, node.id),
    )
    await search.ask(
        address_of(node, identity.advertise_address) for node in nodes[:_MAX_ASKED_NODES]
    )
    if not search.living:
        await search.ask(sorted(search.named))
    if search.living:
        raise BadRequestError(
            f"this swarm still has a manager at {min(search.living)}, and a restore would take all "
            "its nodes over"
        ).with_steps(*_STEPS)


class _Search:
    """Calls nodes of the swarm, each at most once.

    Attributes:
        living: the addresses at which a manager has answered.
        named: the addresses that workers have given for their managers.
    """

    def __init__(self, identity: Identity, network: Network) -> None:
        self._cluster_id = identity.cluster_id
        self._pool = ConnectionPool(network, lambda: identity.credentials, self._check_swarm)
        self._asked: set[str] = set()
        self.living: set[str] = set()
        self.named: set[str] = set()

    def _check_swarm(self, peer: Peer, _address: str, _node_id: str) -> None:
        if peer.cluster_id != self._cluster_id:
            raise NotPermittedError("it is in another swarm")

    async def ask(self, addresses: Iterable[str]) -> None:
        """Call the nodes at these addresses, all at once."""
        new = [address for address in addresses if address not in self._asked]
        self._asked.update(new)
        async with asyncio.TaskGroup() as group:
            for address in new:
                group.create_task(self._ask_node(address))

    async def _ask_node(self, address: str) -> None:
        try:
            async with RpcConnection(await self._pool.dial(address, methods.RPC)) as link:
                if link.peer.role == Role.MANAGER:
                    self.living.add(address)
                    return
                answer = await link.call(methods.SUMMON, pack(_QUESTION), timeout_s=CONNECT_S)
            managers = unpack(answer, AnnouncementReply).managers if answer else ()
        except SwarmError, ConnectionError:
            return  # The node is lost, as most are when a swarm is restored.
        self.named.update(manager.address for manager in managers)
