"""A node that subscribes again, also to another leader, is sent only what it lacks."""

import asyncio

import pytest
from hypothesis import given, settings
from msgspec.structs import replace

from swarmd.dataplane.stream import PlaneStream
from swarmd.dispatcher.feed.plane_log import PlaneLog
from swarmd.dispatcher.feed.planes import PlaneFeed
from swarmd.errors import NoLeaderError
from swarmd.lib.repairs import Repairs
from swarmd.model.networking.dataplane_delta import NetworkPart, PlaneChange
from swarmd.model.task import TaskState
from swarmd.peers import methods
from swarmd.store.entry import Delete, Kind, PutNode
from swarmd.wire.packed import unpack
from swarmd.wire.plane_shards import PlaneRequest
from tests.beside import beside
from tests.unit.dispatcher.cluster import Cluster, spec
from tests.unit.dispatcher.control.helpers.allocate import attached, with_network
from tests.unit.dispatcher.control.helpers.properties import EVENTS, happen
from tests.unit.dispatcher.feed.follower import Follower, plane_of, tell_digests
from tests.unit.dispatcher.feed.helpers.planes import N1, N2, networked, with_web


def new_leader(cluster):
    log = PlaneLog()
    for _ in log.learn(cluster.tables.view()):
        pass
    return log


def test_a_new_leader_sends_a_node_that_lacks_nothing_only_the_headers_of_its_networks():
    cluster = with_web(nodes=20, replicas=200)
    follower = Follower(cluster, N1)
    before = follower.next()
    follower.resume(new_leader(cluster))
    after = follower.next()
    assert [type(part) for part in follower.parts] == [NetworkPart] * 2
    assert after == before
    assert after.services is before.services, "so the node's loops have nothing to do"


def test_a_new_leader_sends_about_as_much_as_the_node_has_missed():
    cluster = with_web(nodes=20, replicas=200)
    follower = Follower(cluster, N1)
    follower.next()
    assert len(follower.parts) > 450
    cluster.set_status(cluster.running()[0], TaskState.FAILED)
    cluster.settle()
    follower.resume(new_leader(cluster))
    assert follower.next() == plane_of(cluster, N1)
    assert follower.stale <= 4
    assert len(follower.parts) < 15


def test_a_node_forgets_a_network_that_it_left_while_it_had_no_leader():
    cluster = with_web()
    follower = Follower(cluster, N1)
    assert len(follower.next().networks) == 2
    node = cluster.tables.node(N1)
    cluster.commit(PutNode(record=replace(node, addresses=node.addresses[:1])))
    follower.resume(new_leader(cluster))
    assert [network.id for network in follower.next().networks] == ["ingress"]


@pytest.mark.slow
@given(EVENTS)
@settings(max_examples=40)
def test_a_resumed_plane_is_the_whole_one_wherever_the_last_stream_broke(events):
    cluster = Cluster()
    for name in "ab":
        with_network(cluster, name, f"10.{ord(name)}.0.0/24")
    cluster.deploy(spec(4, name="web", networks=attached("a", "b")))
    followers = [Follower(cluster, node_id) for node_id in (N1, N2)]
    for number, (kind, a, b) in enumerate(events):
        if kind == "deploy":
            cluster.deploy(networked(a, b))
        else:
            happen(cluster, (kind, a, b))
        log = new_leader(cluster)
        for follower in followers:
            follower.resume(log)
            if (number + a) % 3 == 0:
                for message in list(follower.messages())[: b % 3]:
                    follower.take(message)
            else:
                assert follower.next() == plane_of(cluster, follower.node_id)
                assert tell_digests(cluster, [follower]) == [1]
                assert not follower.is_wrong


class Leaders:
    """Each stream is that of a new leader, and ends when it has told all."""

    def __init__(self, cluster):
        self._cluster = cluster
        #: the method and the number of parts of each
        self.streams = []

    async def stream(self, _address, method, payload):
        request = unpack(payload, PlaneRequest) if method == methods.RESUME_PLANE else None
        feed = PlaneFeed(N1, new_leader(self._cluster), request)
        messages = list(feed.next(self._cluster.tables.view()))
        self.streams.append((method, sum(len(unpack(m, PlaneChange).parts) for m in messages)))
        for message in messages:
            yield message
        raise NoLeaderError


async def test_a_node_resumes_its_stream(monkeypatch):
    monkeypatch.setattr("swarmd.dataplane.stream.AGAIN_S", 0.01)
    cluster = with_web(nodes=3, replicas=30)
    leaders = Leaders(cluster)
    planes = asyncio.Queue()
    stream = PlaneStream(leaders, planes.put_nowait, Repairs(), max)
    stream.on_session(("leader", "session"))
    async with asyncio.timeout(30), beside(stream.run()):
        await planes.get()
        cluster.set_status(cluster.running()[0], TaskState.FAILED)
        cluster.settle()
        while await planes.get() != plane_of(cluster, N1):
            pass
    (first, _), *_, (last, parts) = leaders.streams
    assert first == methods.DATA_PLANE
    assert last == methods.RESUME_PLANE
    assert parts < 10


def test_a_join_is_deferred_but_a_task_change_is_sent_at_once() -> None:
    cluster = with_web()
    log = Follower(cluster, N1).log
    before = log.end
    cluster.add_node("n4")
    cluster.settle()
    assert log.end > before
    assert log.is_only_nodes_since(before)
    cluster.set_status(cluster.tasks()[0], TaskState.FAILED)
    assert not log.is_only_nodes_since(before)


def test_a_node_that_lags_by_too_many_bytes_gets_its_whole_plane(monkeypatch) -> None:
    monkeypatch.setattr("swarmd.dispatcher.feed.plane_log.KEPT_BYTES", 1000)
    cluster = with_web()
    follower = Follower(cluster, N1)
    follower.next()
    before = follower.log.end
    cluster.deploy(spec(20, networks=attached("a")))
    cluster.settle()
    assert follower.log.since(before) is None
    assert follower.log.since(follower.log.end - 1)
    assert follower.next() == plane_of(cluster)


def test_many_changes_are_sent_in_batches_and_applied_together(monkeypatch) -> None:
    monkeypatch.setattr("swarmd.dispatcher.feed.plane_log.PORTION_PARTS", 10)
    cluster = with_web()
    follower = Follower(cluster, N1)
    follower.next()
    cluster.deploy(spec(20, networks=attached("a")))
    cluster.settle()
    messages = list(follower.messages())
    assert [len(unpack(one, PlaneChange).parts) for one in messages] == [10, 10, 10, 4, 0]
    assert list(map(follower.take, messages)) == [None] * 4 + [plane_of(cluster)]


def test_large_parts_come_one_by_one(monkeypatch) -> None:
    monkeypatch.setattr("swarmd.dispatcher.feed.planes.PORTION_BYTES", 1000)
    cluster = with_web()
    lagging = Follower(cluster, N1)
    lagging.next()
    cluster.deploy(spec(20, networks=attached("a")))
    cluster.settle()
    for follower in (lagging, Follower(cluster, N1, lagging.log), Follower(cluster, N1)):
        messages = list(follower.messages())
        assert max(map(len, messages)) < 1100
        assert list(map(follower.take, messages))[-1] == plane_of(cluster)


def test_the_removal_of_a_node_is_sent_at_once() -> None:
    cluster = with_web()
    log = Follower(cluster, N1).log
    cluster.add_node("n4")
    cluster.settle()
    before = log.end
    cluster.commit(Delete(kind=Kind.NODE, id="n4"))
    assert not log.is_only_nodes_since(before)
