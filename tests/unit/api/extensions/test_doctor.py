"""What the doctor adds to what nodes say: from the swarm's records."""

import msgspec
import pytest

from swarmd.api.extensions.doctor import down, without_route
from swarmd.dispatcher import nodes
from swarmd.health.doctor.facts import Answered, Examined, HostFacts
from swarmd.model.node import NodeState
from swarmd.model.spec import SECOND
from swarmd.store.entry import PutNode
from tests.advice import find_commands
from tests.unit.api.fake_cluster import Api, manager, service, worker


async def test_a_node_that_is_down_is_not_passed_over(api: Api) -> None:
    for node, has_left in ((worker("n2"), False), (manager("n3"), False), (worker("n4"), True)):
        status = msgspec.structs.replace(node.status, state=NodeState.DOWN, has_left=has_left)
        await api.cluster.commit(PutNode(record=msgspec.structs.replace(node, status=status)))
    texts = [finding.text for _, finding in down(api.cluster.view())]
    assert [text.partition(".")[0] for text in texts] == ["host-n2 is down", "host-n3 is down"]
    assert "`swarmd node rm --force n2`" in texts[0]
    assert find_commands(texts[1])[1:] == ["swarmd node demote n3", "swarmd node rm --force n3"]


async def test_the_slots_that_wait_for_a_node_that_is_down_are_named(api: Api) -> None:
    await api.cluster.commit(PutNode(record=worker("n2")))
    await api.create(service("db", Labels={"swarmd.sticky": "yes"}))
    await api.create(service("web"))
    await api.cluster.settle()
    view = api.cluster.view()
    (slot,) = [t.slot for t in view.tasks_on("n2").values() if view.spec_of(t).name == "db"]
    await api.cluster.commit(*nodes.down(view, "n2", "lost", api.cluster.now))
    await api.cluster.settle()
    api.cluster.now += 60 * SECOND
    await api.cluster.settle()
    ((_, finding),) = down(api.cluster.view())
    assert "host-n2 is down" in finding.text
    assert f"data of db.{slot}" in finding.text


async def test_a_node_that_never_reached_the_leader_is_not_passed_over(api: Api) -> None:
    fresh = msgspec.structs.replace(worker("n2"), description=None)
    await api.cluster.commit(PutNode(record=fresh))
    ((_, finding),) = down(api.cluster.view())
    assert finding.text.startswith("Node n2 has not reached the leader yet")


@pytest.mark.parametrize(
    ("routes", "mode", "labels", "is_warned"),
    [
        ((True, False), "ingress", {}, True),
        ((False, False), "ingress", {}, False),
        ((True, None), "ingress", {}, False),
        ((True, False), "host", {}, False),
        ((True, False), "ingress", {"swarmd.publish-on": "192.0.2.1:80"}, False),
    ],
    ids=["behind a gateway", "a closed network", "an older node", "no mesh", "chosen addresses"],
)
async def test_a_node_without_a_route_is_named_only_if_far_clients_can_reach_its_tasks(
    api: Api, routes: tuple[bool, bool | None], mode: str, labels: dict[str, str], is_warned: bool
) -> None:
    await api.cluster.commit(PutNode(record=worker("n2")))
    ports = {"Ports": [{"TargetPort": 80, "PublishedPort": 80, "PublishMode": mode}]}
    await api.create(service("web", None, EndpointSpec=ports, Labels=labels))
    await api.create(service("db", None))
    await api.cluster.settle()
    asked = [
        Answered(node_id=name, hostname=name, examined=Examined(host=HostFacts(has_route_out=has)))
        for name, has in zip(("n1", "n2"), routes, strict=True)
    ]
    found = without_route(api.cluster.view(), asked)
    assert [(name, "tasks of web cannot" in one.text) for name, one in found] == [
        ("n2", True)
    ] * is_warned
