"""A task that waits for its predecessor hands that wait on."""

import pytest

from swarmd.model.node import Availability, NodeState
from swarmd.model.spec import ContainerSpec
from swarmd.model.task import TaskState
from tests.unit.dispatcher.cluster import Cluster, constraints, spec


def deploy(cluster, image, **more):
    cluster.deploy(spec(1, container_spec=ContainerSpec(image=image), **more))


def wanted(cluster):
    cluster.think()
    [task] = [task for task in cluster.tasks() if task.is_wanted]
    return task


def lose_and_deploy(cluster, task):
    cluster.change_node(task.node_id, state=NodeState.DOWN)
    deploy(cluster, "third")


ENDS = {
    "its node goes down": lambda cluster, task: cluster.down(task.node_id),
    "its node rejects it": lambda cluster, task: cluster.set_status(task, TaskState.REJECTED),
    "its engine restarts": lambda cluster, task: cluster.set_status(
        task, TaskState.FAILED, is_interrupted=True
    ),
    "another version is deployed": lambda cluster, _: deploy(cluster, "third"),
    "its node goes down as another version is deployed": lose_and_deploy,
}


@pytest.fixture
def cluster():
    made = Cluster(nodes=3)
    deploy(made, "first")
    made.settle()
    return made


@pytest.mark.parametrize("end", ENDS.values(), ids=ENDS)
def test_the_successor_of_a_waiting_task_waits_for_the_one_that_still_stops(cluster, end) -> None:
    [first] = cluster.running()
    cluster.change_node(first.node_id, availability=Availability.PAUSE)
    deploy(cluster, "second")
    second = wanted(cluster)
    assert second.replaces == first.id
    end(cluster, second)
    third = wanted(cluster)
    assert third.id != second.id
    assert (third.replaces, third.desired_state) == (first.id, TaskState.READY)


def test_a_successor_waits_for_the_stopping_task_after_an_unschedulable_version(cluster) -> None:
    [first] = cluster.running()
    deploy(cluster, "second", placement=constraints("node.labels.typo==1"))
    assert not wanted(cluster).node_id
    deploy(cluster, "third")
    third = wanted(cluster)
    assert (third.replaces, third.desired_state) == (first.id, TaskState.READY)
