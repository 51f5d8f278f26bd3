"""What an event costs the leader does not grow with the nodes that it does not concern."""

import cProfile
from collections.abc import Callable

import pytest

from swarmd.dispatcher.control import work_queue
from swarmd.dispatcher.control.roles import roles
from swarmd.dispatcher.control.step import CHANGE_TASKS
from swarmd.dispatcher.scheduler import place
from swarmd.model.settings import STICKY
from swarmd.model.task import TaskState
from swarmd.store.entry import Delete, Kind
from tests.unit.dispatcher.cluster import Cluster, spec
from tests.unit.dispatcher.control.helpers.rounds import Counting


class Unchecked(Cluster):
    def check(self) -> None:
        """That would look at every node."""


EVENTS: dict[str, Callable[[Cluster], object]] = {
    "join": lambda cluster: cluster.add_node("n0"),
    "death": lambda cluster: cluster.down("n1"),
    "failure": lambda cluster: cluster.set_status(cluster.tasks()[0], TaskState.FAILED),
    "scale": lambda cluster: cluster.deploy(spec(9)),
    "sticky": lambda cluster: cluster.deploy(spec(2, name="db", labels={STICKY: "yes"})),
    "roles": lambda cluster: roles(cluster.tables, (), (), ""),
}


def calls(nodes: int, event: Callable[[Cluster], object]) -> int:
    cluster = Unchecked(nodes)
    cluster.deploy(spec(5))
    cluster.settle()
    with cProfile.Profile(builtins=False) as profile:
        event(cluster)
        cluster.think()
    # The profile lists methods in C despite `builtins=False`, with a text for their code.
    return sum(entry.callcount for entry in profile.getstats() if not isinstance(entry.code, str))


@pytest.mark.parametrize("event", EVENTS)
def test_the_number_of_calls_does_not_grow_with_the_nodes(
    event: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(place, "COUNTED_NODES", 5)
    assert calls(230, EVENTS[event]) < calls(30, EVENTS[event]) + 100


def test_many_nodes_get_and_lose_their_addresses_in_several_rounds() -> None:
    cluster = Counting(2 * CHANGE_TASKS + 1)
    cluster.think()
    assert all(len(node.addresses) == 1 for node in cluster.tables.nodes().values())
    cluster.commit(Delete(kind=Kind.NETWORK, id="ingress"))
    cluster.think()
    assert not any(node.addresses for node in cluster.tables.nodes().values())
    assert max(cluster.sizes) <= CHANGE_TASKS + 1  # and the network


def test_among_many_nodes_a_round_takes_few_services(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(work_queue, "LOOK_NODES", 20)
    cluster = Cluster(nodes=10)
    for name in "abcde":
        cluster.deploy(spec(name=name))
    queue = cluster.work_queue
    queue.everything(cluster.tables)
    assert [len(queue.take(cluster.tables, cluster.now).services) for _ in range(3)] == [2, 2, 1]
