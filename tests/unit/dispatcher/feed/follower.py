"""A node's session as tests of the data plane see it: what it is told, and what it makes of it."""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack

from swarmd.dispatcher.feed.digests import PlaneDigests
from swarmd.dispatcher.feed.plane_log import PlaneLog
from swarmd.dispatcher.feed.planes import PlaneFeed
from swarmd.model.ids import NodeID
from swarmd.model.networking.dataplane import DataPlane
from swarmd.model.networking.dataplane_delta import (
    Part,
    PlaneChange,
    PlaneMirror,
    digest_of,
    place_of,
)
from swarmd.store.apply import Touched
from swarmd.store.view import View
from swarmd.wire.packed import unpack
from swarmd.wire.plane_shards import PlaneRequest, Shards, with_removals
from tests.unit.dispatcher.cluster import Cluster

N1 = NodeID("n1")


class Follower:
    """A node's session, and what it makes of what it is told."""

    def __init__(self, cluster: Cluster, node_id: NodeID, log: PlaneLog | None = None) -> None:
        self.node_id = node_id
        self._cluster = cluster
        self.plane: DataPlane | None = None
        #: of what was told last
        self.parts: list[Part] = []
        self.was_woken = False
        #: how often it was told one
        self.digests = 0
        self._mirror = PlaneMirror()
        #: those that it named last, and how many of them it was to remove
        self._shards: dict[int, list[Part]] = {}
        self.stale = 0
        if log is None:
            log = PlaneLog()
            for _ in log.learn(cluster.tables.view()):
                pass
            cluster.watchers.append(self._watch)
        self.log = log
        self._feed: PlaneFeed | None = None

    def _watch(self, touched: Sequence[Touched]) -> None:
        if self.log.changed(self._cluster.tables.view(), touched):
            self.was_woken = True

    def messages(self) -> Iterator[bytes]:
        return self.feed.next(self._cluster.tables.view())

    def take(self, message: bytes) -> DataPlane | None:
        change = unpack(message, PlaneChange)
        self.parts.extend(change.parts)
        self.digests += bool(change.digest)
        self.stale += len(change.stale)
        plane = self._mirror.take(with_removals(change, self._shards))
        self.plane = plane or self.plane
        return plane

    @property
    def is_wrong(self) -> bool:
        """The digest that it was told last is not its own."""
        return self._mirror.is_right is False

    @property
    def feed(self) -> PlaneFeed:
        """Its session."""
        if self._feed is None:
            self._feed = PlaneFeed(self.node_id, self.log)
        return self._feed

    def resume(self, log: PlaneLog) -> PlaneRequest:
        """It subscribes to another leader, and says what it has."""
        shards: Shards[Part] = Shards()
        for part in self._mirror.parts():
            shards.add(place_of(part), digest_of(part), part)
        self._shards = dict(shards)
        self.log = log
        self.stale = 0
        request = PlaneRequest(session_id="", shards=tuple(self._shards))
        self._feed = PlaneFeed(self.node_id, log, request)
        return request

    def next(self) -> DataPlane | None:
        """The plane if there was news."""
        self.parts = []
        told = None
        for message in self.messages():
            told = self.take(message)
        return told


def plane_of(cluster: Cluster, node_id: NodeID = N1) -> DataPlane:
    """Everything that the node must know, as of now."""
    return data_plane(cluster.tables.view(), node_id)


def data_plane(view: View, node_id: NodeID) -> DataPlane:
    """The same as of a view."""
    log = PlaneLog()
    mirror = PlaneMirror()
    for _ in log.learn(view):
        pass
    for message in PlaneFeed(node_id, log).next(view):
        plane = mirror.take(unpack(message, PlaneChange))
    assert plane is not None
    return plane


def tell_digests(cluster: Cluster, followers: Sequence[Follower]) -> list[int]:
    """One round for these sessions; how many digests each was told."""
    digests = PlaneDigests(followers[0].log)
    before = [follower.digests for follower in followers]
    with ExitStack() as sessions:
        for follower in followers:
            sessions.enter_context(digests.told_to(follower.feed))
        for _ in digests.tell(cluster.tables.view()):
            pass
    for follower in followers:
        follower.next()
    return [follower.digests - b for follower, b in zip(followers, before, strict=True)]
