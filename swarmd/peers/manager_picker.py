"""Chooses the manager to which this node's agent connects for its next session.

On a manager, the local Raft usually knows the leader.  Otherwise the agent tries each known manager
in turn.  If the agent reaches a Raft follower, it asks that follower for the leader and the list of
managers, because all managers may have changed while this node was offline.

A host that loses power closes no connection, so the agent's call would hang until a timeout.
Gossip detects the failure in about a second.  So when gossip reports a manager as dead, the agent
leaves that manager at once, and retries it rarely.  If the manager is alive and only its gossip
port is blocked, just one session is lost.
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable, Sequence
from typing import Protocol

import msgspec

from swarmd.errors import NoLeaderError, SwarmError
from swarmd.model.assignment import ManagerAddress
from swarmd.model.ids import NodeID
from swarmd.model.storage.homes import LeaseRenewal
from swarmd.peers import methods
from swarmd.peers.dispatcher_client import RpcDispatcher
from swarmd.peers.identity import Identity
from swarmd.peers.pool import ConnectionPool
from swarmd.ports import Seconds
from swarmd.wire.packed import pack, unpack

log = logging.getLogger(__name__)

#: How often each live manager is tried before the dead ones are.  Trying a dead one may be slow.
ROUNDS_OF_LIVING = 3
#: The timeout for asking a manager who the leader is, which it answers from memory.
DIRECTORY_CALL_S: Seconds = 2.0
_RENEWAL_TIMEOUT_S: Seconds = 3.0


class Directory(msgspec.Struct, frozen=True, kw_only=True):
    """A manager's list of all managers, and which of them is the leader."""

    #: The leader's address, or empty if the manager knows no leader.
    leader: str
    managers: tuple[ManagerAddress, ...]


class Leaders(Protocol):
    """What the local manager knows about the leader.  `Manager` implements it."""

    def is_leader(self) -> bool:
        """Whether this manager is the leader."""
        ...

    def hears_leader(self) -> bool:
        """Whether the leader was heard recently.  If not, that node may be a worker by now."""
        ...

    def leader_address(self) -> str:
        """The leader's address.  Raises NoLeaderError."""
        ...


class ManagerPicker:
    """Finds the manager for each session of the agent."""

    def __init__(
        self,
        links: ConnectionPool,
        identity: Callable[[], Identity],
        manager: Callable[[], Leaders | None],
        learn: Callable[[Sequence[ManagerAddress]], None],
    ) -> None:
        self._links = links
        self._identity = identity
        self._manager = manager
        #: Called with the list of all managers whenever one of them has sent it.
        self._on_managers_learned = learn
        #: The address of the manager that was last chosen, or empty before the first session.
        self.leader = ""
        self._client: RpcDispatcher | None = None
        self._dead: set[NodeID] = set()
        self._turn = 0

    async def connect(self) -> RpcDispatcher:
        """Return a client for the next session.  Raises NoLeaderError if no manager is known."""
        self.leader = (
            self._get_raft_leader() or await self._ask_follower() or self._pick_next_manager()
        )
        self._client = RpcDispatcher(self._links, self.leader)
        return self._client

    async def renew_leases(self, request: LeaseRenewal) -> int:
        """Ask all managers at once to extend this node's leases, and return the first answer.

        A lease lets this node run a replica for a limited time without hearing from the leader.
        Raises SwarmError.
        """
        identity = self._identity()
        answers = list[int]()
        # `own_door` is the address at which this node connects to itself.
        addresses = [
            identity.own_door if manager.node_id == identity.node_id else manager.address
            for manager in identity.managers
        ]

        async def ask(address: str) -> None:
            with contextlib.suppress(SwarmError, TimeoutError):
                async with asyncio.timeout(_RENEWAL_TIMEOUT_S):
                    call = self._links.call(address, methods.RENEW_LEASES, payload, timeout_s=None)
                    answers.append(unpack(await call, int))
                for task in tasks:
                    task.cancel()

        payload = pack(request)
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(ask(address)) for address in addresses]
        if not answers:
            raise NoLeaderError
        return answers[0]

    def on_liveness(self, node_id: NodeID, *, is_alive: bool) -> bool:
        """Handle gossip's report on a node.  Return True if a manager thought dead is alive again."""
        if is_alive:
            was_dead = node_id in self._dead
            self._dead.discard(node_id)
            return was_dead and self._renew_connections(node_id)
        self._dead.add(node_id)
        self._turn = 0
        if self._client is not None and self._is_dead(self._client.address):
            log.info("this node's manager is dead: choosing another", extra={"node": node_id})
            self._client.give_up()
        return False

    def _renew_connections(self, node_id: NodeID) -> bool:
        """Use new connections to the node, and return whether it is a manager.

        On the old connections, TCP would resend what was lost only after ever longer pauses.
        """
        addresses = [
            manager.address for manager in self._identity().managers if manager.node_id == node_id
        ]
        for address in addresses:
            self._links.renew(address)
        return bool(addresses)

    def _get_raft_leader(self) -> str:
        """Return the leader's address from the local Raft, or "" if it is unknown, dead or silent."""
        manager = self._manager()
        if manager is None:
            return ""
        if manager.is_leader():
            return self._identity().own_door
        if not manager.hears_leader():
            return ""
        try:
            address = manager.leader_address()
        except NoLeaderError:
            return ""
        return "" if self._is_dead(address) else address

    async def _ask_follower(self) -> str:
        """If the last manager was a follower, ask it for the leader's address.  Return "" otherwise."""
        if self._client is None or not self._client.is_follower or self._is_dead(self.leader):
            return ""
        try:
            answer = await self._links.call(
                self.leader, methods.MANAGERS, b"", timeout_s=DIRECTORY_CALL_S
            )
            directory = unpack(answer, Directory)
        except SwarmError as error:
            log.debug(
                "could not find out which manager is the leader",
                extra={"at": self.leader, "reason": str(error)},
            )
            return ""
        if directory.managers:
            self._on_managers_learned(directory.managers)
        return "" if self._is_dead(directory.leader) else directory.leader

    def _pick_next_manager(self) -> str:
        managers = self._identity().managers
        if not managers:
            raise NoLeaderError
        living = [manager for manager in managers if manager.node_id not in self._dead]
        dead = [manager for manager in managers if manager.node_id in self._dead]
        turns = living * ROUNDS_OF_LIVING + dead
        address = turns[self._turn % len(turns)].address
        self._turn += 1
        return address

    def _is_dead(self, address: str) -> bool:
        managers = self._identity().managers
        return any(
            manager.address == address and manager.node_id in self._dead for manager in managers
        )
