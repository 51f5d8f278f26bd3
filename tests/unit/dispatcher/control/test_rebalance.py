"""Rebalancing: only for a gain, within the budget, and without a gap."""

from collections import Counter
from random import Random

import msgspec
import pytest

from swarmd.dispatcher.control.rebalance import obstacle
from swarmd.errors import InvalidArgumentError
from swarmd.explain.task import explain_task
from swarmd.model.node import Availability, NodeState
from swarmd.model.settings import check_settings
from swarmd.model.spec import ContainerSpec, Mount, Placement
from swarmd.model.task import ContainerStatus, TaskState
from swarmd.store.entry import PutService
from tests.unit.dispatcher.cluster import Cluster, constraints, spec

ON = {"swarmd.rebalance": "2"}
BY_ZONE = {"Preferences": [{"Spread": {"SpreadDescriptor": "node.labels.zone"}}]}


def crowded(*specs):
    """All tasks run on n1, and n2 has just joined."""
    cluster = Cluster(0)
    cluster.add_node("n1", zone="a")
    for one in specs:
        cluster.ask(one)
    cluster.settle()
    cluster.add_node("n2", zone="a")
    cluster.think()
    return cluster


def starting(cluster):
    cluster.now += 31 * 10**9
    cluster.think()
    return [task for task in cluster.tasks() if task.is_wanted and not task.is_running]


def test_a_new_node_gets_its_share_after_a_delay_and_without_an_update():
    cluster = crowded(spec(6), spec(6, labels=ON))
    assert len(cluster.tasks()) == 6
    assert (len(starting(cluster)), cluster.nodes_of()) == (2, ["n1"] * 6)
    cluster.settle()
    assert Counter(cluster.nodes_of()) == {"n1": 3, "n2": 3}
    assert [one.update_status for one in cluster.tables.services().values()] == [None]
    assert "Rebalancing" in explain_task(cluster.tables, cluster.running()[-1]).placement[0]


def test_a_node_that_returns_gets_its_share():
    cluster = Cluster(2)
    cluster.ask(spec(2, labels=ON))
    cluster.settle()
    cluster.down("n2")
    cluster.pass_time(60)
    cluster.change_node("n2", state=NodeState.READY, since=cluster.now)
    cluster.pass_time(31)
    assert cluster.nodes_of() == ["n1", "n2"]


def test_services_with_one_task_do_not_all_move():
    cluster = crowded(*(spec(name=f"s{n}", labels=ON) for n in range(6)))
    cluster.pass_time(1000)
    assert Counter(task.node_id for task in cluster.tables.tasks()) == {"n1": 6, "n2": 3}


@pytest.mark.parametrize(
    "parts",
    [
        {"labels": {}},
        {"labels": {**ON, "swarmd.sticky": "yes"}},
        {"labels": {**ON, "swarmd.ordered": "yes"}},
        {"labels": {**ON, "swarmd.strategy": "binpack"}},
        {"placement": constraints("node.id==n1")},
        {"container_spec": ContainerSpec(image="db", mounts=(Mount(target="/data"),))},
        {"container_spec": ContainerSpec(image="db", mounts=(Mount(type="bind", target="/d"),))},
    ],
)
def test_immovable_services_are_not_rebalanced(parts):
    assert starting(crowded(spec(4, **{"labels": ON, **parts}))) == []


@pytest.mark.parametrize(("has_volumes", "moves"), [(False, 2), (True, 0), (None, 0)])
def test_tasks_move_only_if_their_nodes_report_no_volume(has_volumes, moves):
    cluster = crowded(spec(4, labels=ON))
    container = ContainerStatus(container_id="c", has_volumes=has_volumes)
    for task in cluster.running():
        cluster.set_status(task, TaskState.RUNNING, container=container)
    assert len(starting(cluster)) == moves


@pytest.mark.parametrize("labels", [{"swarmd.devices": "/dev/sdb"}, {"swarmd.privileged": "yes"}])
def test_a_service_with_access_to_disks_stays(labels):
    cluster = crowded(spec(container_spec=ContainerSpec(image="db", labels=labels)))
    (service,) = cluster.tables.services().values()
    assert obstacle(cluster.tables, service, cluster.now) == "it may hold data on a device"


def test_a_service_stays_if_another_must_be_near_it():
    near = spec(name="cache", placement=constraints("node.hostname NEAR web"))
    assert starting(crowded(spec(4, labels=ON), near)) == []


@pytest.mark.parametrize(
    "placement", [msgspec.convert(BY_ZONE, Placement), constraints("node.labels.zone GROUP_BY")]
)
def test_zones_come_before_nodes(placement):
    cluster = crowded(spec(8, labels=ON, placement=placement))
    cluster.add_node("n3", zone="b")
    cluster.pass_time(60)
    assert Counter(cluster.nodes_of()) == {"n1": 2, "n2": 2, "n3": 4}


def test_a_failed_move_keeps_the_old_task_and_is_tried_again_later():
    cluster = crowded(spec(2, labels=ON))
    before = cluster.running()
    cluster.set_status(*starting(cluster), TaskState.REJECTED)
    cluster.pass_time(290)
    assert (cluster.running(), len(cluster.tasks())) == (before, 3)
    cluster.pass_time(20)
    assert cluster.nodes_of() == ["n1", "n2"]


@pytest.mark.parametrize(("lost", "left"), [("n1", "n2"), ("n2", "n1")])
def test_a_node_fails_during_a_move(lost, left):
    cluster = crowded(spec(2, labels=ON))
    assert starting(cluster)
    cluster.down(lost)
    cluster.settle()
    assert cluster.nodes_of() == [left] * 2


def test_a_request_rebalances_at_once_and_only_once():
    cluster = crowded(spec(6))
    (service,) = cluster.tables.services().values()
    cluster.commit(PutService(record=msgspec.structs.replace(service, is_rebalancing=True)))
    cluster.settle()
    cluster.add_node("n3")
    cluster.pass_time(600)
    assert Counter(cluster.nodes_of()) == {"n1": 3, "n2": 3}


def test_a_drain_starts_first_even_if_the_labels_changed_since_the_task_started():
    cluster = crowded(spec(1), spec(1, labels={"swarmd.min-running": "1"}))
    cluster.change_node("n1", availability=Availability.DRAIN)
    assert (len(starting(cluster)), cluster.nodes_of()) == (1, ["n1"])
    cluster.settle()
    assert cluster.nodes_of() == ["n2"]


def unevenness(cluster):
    """The sums of squares of each service's tasks per node, and of all tasks per node."""
    wanted = sorted((t for t in cluster.tables.tasks() if t.is_wanted), key=lambda t: t.created_at)
    tasks = {(task.service_id, task.slot): task for task in wanted}.values()
    counts = Counter((t.service_id, t.node_id) for t in tasks), Counter(t.node_id for t in tasks)
    return [sum(n * n for n in one.values()) for one in counts]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(10))
def test_every_move_is_a_gain_within_the_budget(seed):
    chance = Random(seed)
    sizes = {f"s{n}": chance.randint(1, 12) for n in range(5)}
    cluster = crowded(*(spec(size, name=name, labels=ON) for name, size in sizes.items()))
    known = {task.id for task in cluster.tables.tasks()}
    scores = [unevenness(cluster)]

    def check(_touched):
        for name, size in sizes.items():
            assert len({task.slot for task in cluster.running(name)}) == size
        assert sum(task.is_wanted for task in cluster.tables.tasks()) <= sum(sizes.values()) + 2
        if new := {task.id for task in cluster.tables.tasks()} - known:
            known.update(new)
            scores.append(unevenness(cluster))
            assert scores[-1] < scores[-2]

    cluster.watchers.append(check)
    for number in range(3, 6):
        cluster.pass_time(chance.uniform(0, 60))
        cluster.add_node(f"n{number}")
    cluster.pass_time(700)
    for name in sizes:
        counts = [cluster.nodes_of(name).count(node) for node in cluster.tables.nodes()]
        assert max(counts) - min(counts) <= 1


def test_moves_that_hang_block_other_services_for_five_minutes_only():
    cluster = crowded(*(spec(2, name=name, labels=ON) for name in "abc"))
    for seconds, moves in (31, 2), (290, 2), (20, 3):
        cluster.now += seconds * 10**9
        cluster.think()
        assert sum(not task.is_running for task in cluster.tables.tasks()) == moves


def test_a_budget_must_be_a_number():
    with pytest.raises(InvalidArgumentError, match="how many tasks may move at once"):
        check_settings({"swarmd.rebalance": "yes"})
