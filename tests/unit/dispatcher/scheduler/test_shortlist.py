"""In a large swarm the scheduler examines few nodes, and chooses as if it had examined all."""

import random

import pytest

from swarmd.dispatcher.scheduler import place
from swarmd.lib import layered
from swarmd.model.spec import Placement
from swarmd.model.task import TaskState
from swarmd.store.entry import Delete, Kind
from tests.unit.dispatcher.cluster import Cluster, no_delay, spec

pytestmark = pytest.mark.slow


def choices(seed: int) -> list[tuple[str, str, str]]:
    """Each task's node and runner-up, after random deployments and failures."""
    chance = random.Random(seed)
    cluster = Cluster(nodes=0)
    for number in range(40):
        cluster.add_node(f"n{number}", rack=chance.choice("aab"))
    for _ in range(12):
        placement = Placement(
            constraints=chance.choice([(), (), ("node.labels.rack==b",)]),
            max_replicas=chance.choice([0, 0, 1]),
        )
        name = chance.choice("abcde")
        replicas = chance.choice([1, 3, 9, 25, 45])
        cluster.deploy(spec(replicas, name=name, placement=placement, restart_policy=no_delay()))
        if placed := [task for task in cluster.tasks(name) if task.is_active and task.node_id]:
            cluster.set_status(chance.choice(placed), TaskState.FAILED)
        cluster.down(f"n{chance.randrange(40)}")
        again = f"n{chance.randrange(40)}"
        cluster.commit(Delete(kind=Kind.NODE, id=again))
        cluster.add_node(again, rack="a")
        cluster.think()
    tasks = cluster.tables.tasks()
    return [(task.id, task.node_id, task.choice and task.choice.runner_up) for task in tasks]


@pytest.mark.parametrize("seed", range(10))
def test_a_shortlist_changes_no_choice(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    among_all = choices(seed)
    monkeypatch.setattr(place, "COUNTED_NODES", 1)
    monkeypatch.setattr(layered, "PLAIN_SIZE", 8)
    assert choices(seed) == among_all


def test_a_task_among_many_nodes_has_few_candidates() -> None:
    cluster = Cluster(nodes=800, ingress=False)
    cluster.deploy(spec(1))
    assert cluster.tasks("web")[0].choice.candidates == 501
