"""Nodes whose data plane is not the one that the committed state says find out."""

from itertools import islice

import pytest

from swarmd.dispatcher.feed.digests import PlaneDigests
from swarmd.model.ids import NodeID
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.networking.dataplane_delta import PlaneChange, PlaneMirror, form
from swarmd.model.node import NodeDescription
from swarmd.model.spec import ContainerSpec
from tests.unit.dispatcher.cluster import Cluster, spec
from tests.unit.dispatcher.control.helpers.allocate import attached, with_network
from tests.unit.dispatcher.feed.follower import Follower, tell_digests
from tests.unit.dispatcher.feed.helpers.planes import network_of, part_of, with_web

N1 = NodeID("n1")


def test_a_node_detects_a_missed_change_and_resyncs() -> None:
    """Whoever lost it: here the log does not follow the hostname of a node."""
    cluster = Cluster(nodes=1)
    with_network(cluster, "a", "10.9.0.0/24")
    named = ContainerSpec(image="busybox", hostname="on-{{.Node.Hostname}}")
    cluster.deploy(spec(1, networks=attached("a"), container_spec=named))
    cluster.settle()
    follower = Follower(cluster, N1)
    follower.next()
    assert (tell_digests(cluster, [follower]), follower.is_wrong) == ([1], False)
    cluster.change_node("n1", description=NodeDescription(hostname="moved"))
    follower.next()
    assert (tell_digests(cluster, [follower]), follower.is_wrong) == ([1], True)
    again = Follower(cluster, N1, follower.log)
    again.next()
    assert again.plane is not None
    assert "on-moved" in part_of(again.plane).backends[0].names
    assert (tell_digests(cluster, [again]), again.is_wrong) == ([1], False)


@pytest.mark.parametrize(("change", "stack"), [("removed", "shop"), ("relabelled", "other")])
def test_a_change_of_a_stacks_service_needs_no_repair(change: str, stack: str) -> None:
    """Each endpoint names its task's stack, also while the task stops."""
    cluster = Cluster(nodes=1)
    with_network(cluster, "a", "10.9.0.0/24")
    cluster.deploy(spec(1, networks=attached("a"), labels={NAMESPACE_LABEL: "shop"}))
    cluster.settle()
    follower = Follower(cluster, N1)
    follower.next()
    if change == "removed":
        cluster.remove("web")
    else:
        cluster.deploy(spec(1, networks=attached("a"), labels={NAMESPACE_LABEL: stack}))
    plane = follower.next()
    assert (tell_digests(cluster, [follower]), follower.is_wrong) == ([1], False)
    assert plane is not None
    assert [one.stack for one in network_of(plane).endpoints if one.task_id] == [stack]


def test_a_digest_covers_the_marked_plane_despite_later_changes() -> None:
    cluster = with_web(nodes=2, replicas=6)
    follower = Follower(cluster, N1)
    follower.next()
    digests = PlaneDigests(follower.log)
    with digests.told_to(follower.feed):
        for number, _ in enumerate(islice(digests.tell(cluster.tables.view()), 0, None, 5)):
            cluster.deploy(spec(7 + number, networks=attached("a")))
            cluster.settle()
            follower.next()
        assert number > 1
        follower.next()
    assert (follower.digests, follower.is_wrong) == (1, False)


def test_digests_of_another_format_are_not_compared() -> None:
    """A manager of another version."""
    mirror = PlaneMirror()
    mirror.take(PlaneChange(is_complete=True))
    mirror.take(PlaneChange(digest=5, form=form() + 1))
    assert mirror.is_right
    mirror.take(PlaneChange(digest=5, form=form()))
    assert mirror.is_right is False


def test_no_session_is_woken_for_a_digest_that_it_has() -> None:
    cluster = with_web()
    follower = Follower(cluster, N1)
    follower.next()
    digests = PlaneDigests(follower.log)
    with digests.told_to(follower.feed):
        assert digests.is_due(cluster.tables)
        list(digests.tell(cluster.tables.view()))
        assert not digests.is_due(cluster.tables)
        cluster.down("n2")
        assert digests.is_due(cluster.tables)


def test_a_new_mark_discards_an_unsent_digest() -> None:
    follower = Follower(with_web(), N1)
    follower.next()
    follower.feed.mark()
    follower.feed.confirm(12345)
    follower.feed.mark()
    follower.next()
    assert (follower.digests, follower.is_wrong) == (0, False)
