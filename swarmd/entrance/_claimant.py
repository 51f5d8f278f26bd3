"""Which of several holders runs the program that moves the floating address.  Pure.

Where a hoster's firewall drops VRRP, every candidate holds the address.  The holders then compare
their standings over the swarm's own connections, which needs no leader.
"""

from collections.abc import Mapping

from swarmd.model.base import Record
from swarmd.model.ids import NodeID


class Standing(Record, frozen=True, kw_only=True):
    """What a candidate tells another."""

    #: the address that it holds; empty if it holds none
    address: str = ""
    #: a `Fitness`
    fitness: int = 0
    #: True if this node is the one that runs the program.
    is_claimant: bool = False


def choose_claimant(holders: Mapping[NodeID, Standing]) -> NodeID:
    """Return the fittest holder.  Among equals the claimant stays, as in the routers' election."""
    return max(
        holders,
        key=lambda node_id: (holders[node_id].fitness, holders[node_id].is_claimant, node_id),
    )
