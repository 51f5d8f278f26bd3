"""Updates a manager's stored address when gossip reports a new one and the manager answers there.

All nodes share gossip's keys, so any node can report any address.  Without verification, a false
address would replace the right one, even on disk.
"""

import asyncio
from collections.abc import Callable, Sequence

from swarmd.gossip.messages import GossipMember
from swarmd.lib.bell import Bell
from swarmd.model.assignment import ManagerAddress
from swarmd.model.ids import NodeID
from swarmd.peers.address_change import elsewhere
from swarmd.peers.pool import ConnectionPool
from swarmd.ports import Address, Seconds

#: The pause before an address that did not answer is tried again.
RETRY_S: Seconds = 1.0


class Relocations:
    """Verifies managers' new addresses, and calls `learn` with all managers when one has moved."""

    def __init__(
        self,
        managers: Callable[[], Sequence[ManagerAddress]],
        peers: ConnectionPool,
        learn: Callable[[Sequence[ManagerAddress]], None],
    ) -> None:
        self._managers = managers
        self._peers = peers
        self._learn = learn
        #: manager → the gossip address that was reported for it, until that host is verified
        self._unverified_addresses: dict[NodeID, Address] = {}
        self._verifier_wakeup = Bell()

    def hear(self, member: GossipMember) -> None:
        """Handle gossip's newest report about a node."""
        node_id = NodeID(member.node_id)
        self._unverified_addresses.pop(node_id, None)
        if member.is_live and self._new_address(node_id, member.address):
            self._unverified_addresses[node_id] = member.address
            self._verifier_wakeup.ring()

    async def run(self) -> None:
        """Verify reported addresses until cancelled."""
        while True:
            await self._verifier_wakeup.wait()
            while self._unverified_addresses:
                async with asyncio.TaskGroup() as group:
                    for node_id, reported in self._unverified_addresses.items():
                        group.create_task(self._verify(node_id, reported))
                    await asyncio.sleep(RETRY_S)

    def _new_address(self, node_id: NodeID, reported: Address) -> str:
        """Return the address of the manager's port on the reported host.

        Returns "" if that address is already known, or the node is not a manager.
        """
        known_managers = self._managers()
        updated_managers = elsewhere(known_managers, node_id, reported)
        for manager in updated_managers:
            if manager not in known_managers:
                return manager.address
        return ""

    async def _verify(self, node_id: NodeID, reported: Address) -> None:
        address = self._new_address(node_id, reported)
        if address and not await self._peers.answers(address, node_id):
            return
        if self._unverified_addresses.get(node_id) == reported:
            del self._unverified_addresses[node_id]
            updated_managers = elsewhere(self._managers(), node_id, reported)
            self._learn(updated_managers)
