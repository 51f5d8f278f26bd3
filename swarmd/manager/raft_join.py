"""Defines a manager's request to become a Raft member, and the rules for accepting it.

A node *enlists* by sending the leader its Raft id and address.  The leader records it as a learner,
and `raft_membership` later makes it a voter.
"""

import msgspec

from swarmd.errors import NotPermittedError
from swarmd.model.features import OLDEST_LEVEL
from swarmd.model.node import Member
from swarmd.peers.versions import MixtureError, explain_mixture
from swarmd.store.entry import level_of
from swarmd.store.view import View


class EnlistCall(msgspec.Struct, frozen=True, kw_only=True):
    """A request by a node with a manager's certificate to become a Raft member."""

    raft_id: str
    address: str
    #: the feature level of its swarmd, which says which records and fields it understands
    feature_level: int


def enlisted_member(known: Member | None, call: EnlistCall) -> Member:
    """Return the member to record.

    A known Raft id keeps its vote, and a new one starts as a learner.
    """
    if known is not None and known.raft_id == call.raft_id:
        return msgspec.structs.replace(
            known, address=call.address, feature_level=call.feature_level
        )
    return Member(
        raft_id=call.raft_id,
        address=call.address,
        is_learner=True,
        feature_level=call.feature_level,
    )


def demand_level(view: View, node_id: str, level: int) -> None:
    """Raise NotPermittedError if the node's swarmd is too old to be a manager.

    A manager that cannot read the log would stop at its first entry.
    """
    if level < OLDEST_LEVEL:
        raise MixtureError(explain_mixture(f"node {node_id}"))
    needed = level_of(view.cluster)
    if level < needed:
        raise NotPermittedError(
            f"the swarmd of node {node_id} is too old to be a manager of this swarm (it knows "
            f"feature level {level}, the swarm uses {needed}): upgrade it"
        )
