"""What a forecast says is what happens, when nothing else does."""

import msgspec
import pytest

from swarmd.explain.forecast import Forecast, Move, compared
from swarmd.model.node import Availability, NodeState
from swarmd.model.spec import SECOND
from swarmd.store.entry import PutNode
from tests.unit.dispatcher.cluster import GIB, Cluster, spec
from tests.unit.dispatcher.scheduler.helpers.place import reserved


def forecast(cluster: Cluster, name: str, **status: object) -> list[Move]:
    view = cluster.tables.view()
    node = view.node(name)
    assert node is not None
    made = Forecast(view, view.time)
    if status:
        changed = msgspec.structs.replace(node.status, **status)
        made.change(PutNode(record=msgspec.structs.replace(node, status=changed)))
    else:
        drained = msgspec.structs.replace(node.spec, availability=Availability.DRAIN)
        made.change(PutNode(record=msgspec.structs.replace(node, spec=drained)))
    for _ in made.run():
        pass
    return compared(view, made.view())


@pytest.mark.parametrize("status", [{"state": NodeState.DOWN}, {}])
def test_tasks_are_where_they_were_said_to_go(status: dict[str, object]) -> None:
    cluster = Cluster(nodes=4)
    for number, name in enumerate(("web", "db", "cache"), 2):
        cluster.deploy(spec(number, name=name))
    cluster.deploy(spec(None, name="agent"))
    cluster.pass_time(60)
    before = cluster.tables.index
    moves = {move.service: move for move in forecast(cluster, "n2", **status)}
    assert cluster.tables.index == before, "nothing is changed"

    if status:
        cluster.down("n2")
    else:
        cluster.change_node("n2", availability=Availability.DRAIN)
    cluster.pass_time(60)
    for name in ("web", "db", "cache"):
        places = [f"host-{node}" for node in cluster.nodes_of(name)]
        if name in moves:
            told = moves[name].after
            assert sorted(host for host, count in told.items() for _ in range(count)) == places
        else:
            assert "host-n2" not in places
    assert moves["agent"].after == {"host-n1": 1, "host-n3": 1, "host-n4": 1}


def test_what_finds_no_place_is_told_with_the_reason() -> None:
    cluster = Cluster(nodes=2)
    cluster.deploy(spec(2, resources=reserved(memory=5 * GIB)))
    cluster.pass_time(60)
    (move,) = forecast(cluster, "n1", state=NodeState.DOWN)
    assert (move.after, move.waiting) == ({"host-n2": 1}, 1)
    assert "insufficient resources on 1 node" in move.reason


def test_a_service_that_restarts_for_ever_does_not_keep_a_forecast_from_ending() -> None:
    cluster = Cluster(nodes=1)
    cluster.deploy(spec(1))
    cluster.pass_time(60)
    view = cluster.tables.view()
    made = Forecast(view, view.time + SECOND)
    assert sum(1 for _ in made.run()) < 10
    assert compared(view, made.view()) == []
