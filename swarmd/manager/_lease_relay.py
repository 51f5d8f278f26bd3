"""Passes a node's lease renewal on to the leader, for a node that cannot reach the leader.

A *lease* is the time for which a node may run a replica without hearing from the leader.  When it
ends, the replica may fail over to another node.  A node that reaches only a follower can renew its
leases through that follower, and so avoids a needless fail-over.
"""

from collections.abc import Awaitable, Callable, Mapping

from swarmd.model.base import Record
from swarmd.model.ids import NodeID
from swarmd.peers import methods
from swarmd.peers.pool import ConnectionPool
from swarmd.ports import Peer
from swarmd.wire.packed import pack, unpack

_CALL_TIMEOUT_S = 2.0


class _Relayed(Record, frozen=True, kw_only=True):
    node_id: NodeID
    #: a packed `LeaseRenewal`
    renewal: bytes


class LeaseRelay:
    """Answers lease renewals on any manager, by relaying them unless this one leads.

    `renew` is the leader's own handler.  Both it and `find_leader` raise NoLeaderError.
    """

    def __init__(
        self,
        links: ConnectionPool,
        is_leader: Callable[[], bool],
        find_leader: Callable[[], str],
        renew: Callable[[NodeID, bytes], Awaitable[bytes]],
    ) -> None:
        self._links = links
        self._renew = renew
        self._is_leader = is_leader
        self._find_leader = find_leader

    def handlers(self) -> Mapping[str, Callable[[Peer, bytes], Awaitable[bytes]]]:
        """Return the handlers by method."""
        return {methods.RENEW_LEASES: self._relay, methods.RELAY_RENEWAL: self._answer}

    async def _relay(self, peer: Peer, payload: bytes) -> bytes:
        node_id = NodeID(peer.node_id)
        if self._is_leader():
            return await self._renew(node_id, payload)
        relayed = pack(_Relayed(node_id=node_id, renewal=payload))
        return await self._links.call(
            self._find_leader(), methods.RELAY_RENEWAL, relayed, timeout_s=_CALL_TIMEOUT_S
        )

    async def _answer(self, _peer: Peer, payload: bytes) -> bytes:
        relayed = unpack(payload, _Relayed)
        return await self._renew(relayed.node_id, relayed.renewal)
