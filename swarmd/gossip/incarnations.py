"""Rejects incarnations that are far ahead of this node's clock.

An *incarnation* is the version number of a node's record in gossip.  A node refutes a report about
itself, such as that it is dead, by announcing a higher incarnation.  A report with the highest
possible incarnation could never be refuted, so incarnations need a bound, and the clock gives one.
An incarnation begins as the seconds since 1970 and rises by one with each refutation, so a correct
incarnation stays close to or below its node's clock.

A node whose clock is badly wrong can still take part.  If its clock is ahead, the others lower the
incarnation in its own announcements to the last one that they know, plus one.  They ignore what
third nodes report about it with too high an incarnation.  If its clock is behind, all other nodes
seem to be ahead, and it lowers or ignores their incarnations in the same way.  It then detects
failures only by its own probes.
"""

import msgspec

from swarmd.gossip.messages import GossipMember

#: The tolerated clock skew.  A clock set to the wrong time zone is less than a day ahead.
MOST_AHEAD_S = 24 * 3600


def believed(
    member: GossipMember, by: str, known: GossipMember | None, wall_s: int
) -> GossipMember | None:
    """Return the record to accept for an update that node `by` reported, or None to reject it.

    `wall_s` is this node's wall clock in seconds since 1970.  The incarnation after the known one
    is always accepted, so a node can refute any update about itself.
    """
    next_incarnation = known.incarnation + 1 if known is not None else wall_s
    if member.incarnation <= max(wall_s + MOST_AHEAD_S, next_incarnation):
        return member
    if by != member.node_id:
        return None
    # The node speaks of itself, so its clock is wrong, or ours is.
    if known is not None and _with_incarnation(member, known.incarnation) == known:
        return known  # nothing but the incarnation differs
    return _with_incarnation(member, next_incarnation)


def _with_incarnation(member: GossipMember, incarnation: int) -> GossipMember:
    return msgspec.structs.replace(member, incarnation=incarnation)
