"""Rejects incarnations that are ahead of the clocks, because no node could refute them.

Incarnations begin as seconds since 1970 and rise by one with each refutation, so a correct one is at
most as far ahead as its node's clock.  A node whose clock is really wrong still takes part:

- Ahead: its own word counts as the next incarnation after what is known of it; what others say of
  it in an incarnation of that kind counts for nothing.
- Behind: it takes the others' own words likewise, and finds deaths by its own probes alone.
"""

import msgspec

from swarmd.gossip.messages import GossipMember

#: A clock that was set to another time zone's is less than a day ahead.
MOST_AHEAD_S = 24 * 3600


def believed(
    member: GossipMember, by: str, known: GossipMember | None, wall_s: int
) -> GossipMember | None:
    """The update to accept for `member`, as reported by node `by`; None to reject it.

    `wall_s` is this node's wall clock in seconds since 1970.  The incarnation after the known one
    is always accepted, so a node can refute any update about itself.
    """
    following = known.incarnation + 1 if known is not None else wall_s
    if member.incarnation <= max(wall_s + MOST_AHEAD_S, following):
        return member
    if by != member.node_id:
        return None
    if known is not None and _in(member, known.incarnation) == known:
        return known
    return _in(member, following)


def _in(member: GossipMember, incarnation: int) -> GossipMember:
    return msgspec.structs.replace(member, incarnation=incarnation)
