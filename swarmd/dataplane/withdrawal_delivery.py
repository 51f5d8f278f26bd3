"""Delivers withdrawals to other nodes: directly, or through the leader if they are behind NAT.

A *withdrawal* tells a node to send no new connections to some stopping tasks.  Nobody can connect
to a node behind NAT, so it long-polls a mailbox in the leader's memory.  That node's next poll
confirms the withdrawals that it has applied, and the leader then answers the sender.
"""

import asyncio
import contextlib
import itertools
import logging
from collections.abc import Callable, Coroutine, Iterable

import msgspec

from swarmd.dataplane.withdrawals import TOLD_S, Withdrawn
from swarmd.errors import SwarmError, UnavailableError
from swarmd.gossip.messages import GossipMember
from swarmd.lib.bell import Bell
from swarmd.model.base import Record
from swarmd.model.ids import NodeID
from swarmd.model.networking.dataplane import PlaneNode
from swarmd.net.addresses import ip_in
from swarmd.peers import methods
from swarmd.peers.pool import ConnectionPool
from swarmd.ports import Peer, Seconds
from swarmd.wire.packed import pack, unpack

log = logging.getLogger(__name__)

#: A poll is answered after this time at the latest, so that the next one finds a new leader.
POLL_S: Seconds = 5.0
#: The pause after a failed poll.
AGAIN_S: Seconds = 1.0
#: A sender waits this long for the leader before it tries the direct path.
POST_S: Seconds = 3.0
#: The limit on notices in one answer.  Together with `MOST_NOTICE_BYTES`, it keeps the answer within
#: one frame.
MOST_NOTICES = 64
#: The limit on a notice's size, which is enough for over a thousand tasks.
MOST_NOTICE_BYTES = 32 << 10


class Notice(Record, frozen=True, kw_only=True):
    """A withdrawal on its way through the leader."""

    #: In a post this is the receiver.  In a poll it is the sender, as its certificate names it.
    node_id: NodeID
    withdrawn: Withdrawn


class Mailboxes:
    """The leader's mailboxes.  A notice is kept only while its sender waits."""

    def __init__(self) -> None:
        #: For each node that polls, the signal that wakes its waiting poll.
        self._poll_wakeups: dict[str, Bell] = {}
        #: The receiver and the notice of each post, keyed by the event that confirms it.
        self._waiting: dict[asyncio.Event, tuple[NodeID, Notice]] = {}

    async def post(self, peer: Peer, payload: bytes) -> bytes:
        """Handle a `Notice`; reply once its receiver has confirmed it."""
        if len(payload) > MOST_NOTICE_BYTES:
            raise UnavailableError("the withdrawal is too large for a mailbox")
        posted = unpack(payload, Notice)
        confirmed = asyncio.Event()
        if posted.node_id not in self._poll_wakeups:
            raise UnavailableError(f"node {posted.node_id} does not poll this manager")
        notice = Notice(node_id=NodeID(peer.node_id), withdrawn=posted.withdrawn)
        self._waiting[confirmed] = posted.node_id, notice
        self._poll_wakeups[posted.node_id].ring()
        try:
            await confirmed.wait()
        finally:
            del self._waiting[confirmed]
        return b""

    async def poll(self, peer: Peer, payload: bytes) -> bytes:
        """Confirm the notices that the peer has applied, and wait for its next ones."""
        applied = unpack(payload, frozenset[Notice])
        for confirmed, notice in self._unconfirmed(peer).items():
            if notice in applied:
                confirmed.set()
        bell = Bell()
        self._poll_wakeups[peer.node_id] = bell
        try:
            if not self._unconfirmed(peer):
                await bell.wait(POLL_S)
        except asyncio.CancelledError:
            if self._poll_wakeups.get(peer.node_id) is bell:
                del self._poll_wakeups[peer.node_id]
            raise
        return pack(_round_robin(self._unconfirmed(peer).values()))

    def _unconfirmed(self, peer: Peer) -> dict[asyncio.Event, Notice]:
        return {
            confirmed: notice
            for confirmed, (receiver, notice) in self._waiting.items()
            if receiver == peer.node_id and not confirmed.is_set()
        }


def _round_robin(notices: Iterable[Notice]) -> list[Notice]:
    """Pick the notices for one answer.  Senders take turns, so that none crowds out the others."""
    by_sender: dict[NodeID, list[Notice]] = {}
    for notice in notices:
        by_sender.setdefault(notice.node_id, []).append(notice)
    turns = itertools.chain.from_iterable(itertools.zip_longest(*by_sender.values()))
    return list(itertools.islice(filter(None, turns), MOST_NOTICES))


class Delivery(msgspec.Struct, frozen=True, kw_only=True):
    """Sends a node's withdrawals to its peers, and polls its mailbox."""

    managers: ConnectionPool
    peers: ConnectionPool
    #: Returns the leader's address, or "" if it is unknown.
    leader: Callable[[], str]
    member: Callable[[str], GossipMember | None]
    address_of: Callable[[PlaneNode], str]

    def is_behind_nat(self, node: PlaneNode | None) -> bool:
        """Whether the leader sees another address than the node advertises."""
        if node is None or (member := self.member(node.id)) is None:
            return False
        return ip_in(member.address) not in node.addresses

    async def tell(self, node: PlaneNode, withdrawn: Withdrawn) -> bytes:
        """Deliver a withdrawal to a node.  This is a `withdrawals.Tell`.

        Return the node's reply, or b"" if the withdrawal went through its mailbox.
        """
        address = self.address_of(node)
        if self.is_behind_nat(node):
            # If the leader is down, try the direct path: the router may forward the port.
            with contextlib.suppress(SwarmError, ConnectionError):
                # A node confirms by returning an equal notice, for which the task ids are enough.
                notice = Notice(node_id=node.id, withdrawn=Withdrawn(task_ids=withdrawn.task_ids))
                await self._call_leader(methods.POST_MAILBOX, pack(notice), POST_S)
                return b""
            if (await self.peers.to(address)).peer.node_id != node.id:
                raise UnavailableError(f"another node answers at {address}")
        return await self.peers.call(address, methods.WITHDRAWN, pack(withdrawn), timeout_s=TOLD_S)

    async def poll(self, apply: Callable[[NodeID, Withdrawn], Coroutine[None, None, None]]) -> None:
        """Apply the notices from this node's mailbox until cancelled."""
        applied: list[Notice] = []
        while True:
            try:
                answer = await self._call_leader(
                    methods.POLL_MAILBOX, pack(applied), POLL_S + POST_S
                )
                notices = unpack(answer, list[Notice])
                async with asyncio.TaskGroup() as group:
                    for notice in notices:
                        group.create_task(apply(notice.node_id, notice.withdrawn))
                applied = notices
            except* (SwarmError, ConnectionError) as errors:
                extra = {"reason": str(errors.exceptions[0])}
                log.debug("could not poll the leader for stopping tasks, trying again", extra=extra)
                await asyncio.sleep(AGAIN_S)

    async def _call_leader(self, method: str, payload: bytes, timeout_s: Seconds) -> bytes:
        if not (leader := self.leader()):
            raise UnavailableError("this node knows no leader")
        return await self.managers.call(leader, method, payload, timeout_s=timeout_s)
