"""Finds the nodes whose data plane differs from the committed state.  This module does no I/O.

A node's *data plane* (or *plane*) is its network configuration, which consists of entries called
*parts*.  A *digest* is a checksum of those parts.  A change may be lost between the state and a
node, by a fault in the change log, a session or the node.  So every few seconds each session gets
the expected digest, computed directly from the state.  A node whose digest differs requests the
whole plane again.

The state changes while the digest is computed.  So at the start each node is asked to *mark* its
plane, which means to record the digest of what it has then.  A node that still has a change pending
is checked in the next round.
"""

from collections.abc import Iterator
from contextlib import contextmanager

from swarmd.dispatcher.feed.build import all_parts
from swarmd.dispatcher.feed.plane_log import NODES, PlaneLog
from swarmd.dispatcher.feed.planes import PlaneFeed
from swarmd.model.ids import Version
from swarmd.model.networking.dataplane_delta import (
    DIGESTS,
    digest_of,
    place_of,
)
from swarmd.store.view import View


class PlaneDigests:
    """Computes each session's expected digest during one leadership term."""

    def __init__(self, log: PlaneLog) -> None:
        self._log = log
        #: the digest of each network and, under the key `NODES`, of the nodes
        self._sums: dict[str, int] = {}
        #: the index of the state that they were computed from
        self._index: Version | None = None
        #: the sessions' feeds, oldest first, each with whether it was given the digest of that
        #: state
        self._feeds: dict[PlaneFeed, bool] = {}

    @contextmanager
    def told_to(self, feed: PlaneFeed) -> Iterator[PlaneFeed]:
        """Register a session's feed for digests for the duration of the context."""
        self._feeds[feed] = False
        try:
            yield feed
        finally:
            del self._feeds[feed]

    def is_due(self, view: View) -> bool:
        """Return whether a session has not been given the digest of this state."""
        return bool(self._feeds) and (view.index != self._index or not all(self._feeds.values()))

    def tell(self, view: View) -> Iterator[None]:
        """Compute the digests and give them to the feeds, yielding after each part.

        The log must already have recorded `view`.
        """
        if view.index != self._index:
            self._feeds = dict.fromkeys(self._feeds, False)
        network_ids_by_feed = {
            feed: feed.mark() for feed, is_sent in self._feeds.items() if not is_sent
        }
        if not network_ids_by_feed:
            return
        if view.index != self._index:
            self._log.renew()
            self._index = None
            self._sums = {}
            for part in all_parts(view):
                network_id = place_of(part)
                self._sums[network_id] = self._sums.get(network_id, 0) + digest_of(part)
                yield
            self._index = view.index
        for feed, network_ids in network_ids_by_feed.items():
            if network_ids is not None and feed in self._feeds:
                self._feeds[feed] = True
                total = sum(self._sums.get(network_id, 0) for network_id in (NODES, *network_ids))
                feed.confirm(total % DIGESTS)
