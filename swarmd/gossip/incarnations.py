"""Rejects incarnations that are ahead of the clocks, because no node could refute them.

An incarnation begins as the seconds since 1970 and rises by one with each refutation, so a correct
one is no further ahead than its node's clock.

A node whose clock is badly wrong can still take part.  If its clock is ahead, its own announcements
count as the next incarnation after the known one, and what others report about it in such an
incarnation is ignored.  If its clock is behind, it treats the others' announcements in the same
way, and detects failures only by its own probes.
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
    if known is not None and _with_incarnation(member, known.incarnation) == known:
        return known
    return _with_incarnation(member, next_incarnation)


def _with_incarnation(member: GossipMember, incarnation: int) -> GossipMember:
    return msgspec.structs.replace(member, incarnation=incarnation)
