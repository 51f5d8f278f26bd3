"""Transfers the leadership to another manager if this manager is a witness.

A *witness* is a manager that exists only to vote.  It may be a small machine at the end of a slow
link, so it hands over whenever Raft elects it.
"""

import asyncio
import logging

from swarmd.errors import SwarmError
from swarmd.ports import Seconds
from swarmd.raft.interface import RaftID, Status
from swarmd.raft.member import RaftDriver
from swarmd.store.marks import MANAGING
from swarmd.store.store import Store
from swarmd.store.view import View

log = logging.getLogger(__name__)

_INTERVAL_S: Seconds = 2.0
#: The long pause after a failed transfer, because Raft accepts no write during a transfer.
_RETRY_S: Seconds = 60.0


def choose_successor(view: View, status: Status) -> RaftID | None:
    """Return the most up-to-date other voter that is not a witness.

    The result is None if there is no such voter, or if the swarm has no witness.
    """
    witnesses = _list_witnesses(view)
    if not witnesses:
        return None
    others = (
        member
        for member in status.members
        if member.is_voter and member.is_connected and member.id not in (status.id, *witnesses)
    )
    best = max(others, key=lambda member: member.match_index, default=None)
    return best.id if best and best.match_index else None


def _list_witnesses(view: View) -> set[str]:
    managers = view.nodes_marked(MANAGING)
    return {node.member.raft_id for node in managers if node.member and node.is_witness}


async def give_lead_away(store: Store, raft: RaftDriver) -> None:
    """As the leader, hand over whenever this node is a witness.  Runs until cancelled."""
    while True:
        status = raft.status()
        view = store.glance()
        if status.id in _list_witnesses(view) and (successor := choose_successor(view, status)):
            log.info("handing leadership over, because this manager is a witness")
            try:
                await raft.transfer(successor)
            except SwarmError as error:
                log.warning("this witness remains the leader", extra={"reason": str(error)})
                await asyncio.sleep(_RETRY_S)
        await asyncio.sleep(_INTERVAL_S)
