"""The table of members and their states, on which all nodes converge.

A row is only replaced by a newer record.  So the tables of all nodes are equal once each has
received all updates, in whatever order.
"""

import hashlib
from bisect import bisect_left, insort
from collections.abc import Sequence

from swarmd.gossip.messages import GossipMember


class Table:
    """Members by node id; `me` is the node whose table it is."""

    def __init__(self, me: GossipMember) -> None:
        #: the id of the local node
        self.me_id = me.node_id
        self._members: dict[str, GossipMember] = {me.node_id: me}
        #: ids of the other live members, sorted so that seeded random picks are reproducible
        self._live: list[str] = []
        self._digest: int | None = None

    def __len__(self) -> int:
        return len(self._members)

    @property
    def me(self) -> GossipMember:
        """This node as it describes itself."""
        return self._members[self.me_id]

    @property
    def live_others(self) -> Sequence[str]:
        """The sorted ids of the other live members.  Do not keep the list: it changes in place."""
        return self._live

    @property
    def live_count(self) -> int:
        """The number of live members, including this node."""
        return len(self._live) + 1

    def get(self, node_id: str) -> GossipMember | None:
        """Return the member with this id, or None if unknown."""
        return self._members.get(node_id)

    def put(self, member: GossipMember) -> None:
        """Store a member's record, which must overrule the known one."""
        known = self._members.get(member.node_id)
        assert known is None or member.overrules(known), f"{member} does not overrule {known}"
        self._members[member.node_id] = member
        self._digest = None
        if member.node_id == self.me_id:
            return
        was_live = known is not None and known.is_live
        if member.is_live and not was_live:
            insort(self._live, member.node_id)
        elif was_live and not member.is_live:
            del self._live[bisect_left(self._live, member.node_id)]

    def forget(self, node_id: str) -> None:
        """Drop a row that is not live."""
        assert not self._members[node_id].is_live
        del self._members[node_id]

    def rows(self) -> list[GossipMember]:
        """Return all members, sorted by node id."""
        return sorted(self._members.values(), key=lambda member: member.node_id)

    def digest(self) -> int:
        """Return a 64-bit hash of the live rows, for comparing two tables.

        Dead members are left out, because nodes forget them at different times.
        """
        if self._digest is None:
            text = "\n".join(
                f"{row.node_id} {row.incarnation} {row.status:d}"
                for row in self.rows()
                if row.is_live
            )
            digest = hashlib.blake2b(text.encode(), digest_size=8).digest()
            self._digest = int.from_bytes(digest, "big")
        return self._digest

    def check(self) -> None:
        """Assert that the list of live ids matches the rows."""
        live = [row.node_id for row in self.rows() if row.is_live and row.node_id != self.me_id]
        assert live == self._live, f"{live} != {self._live}"
