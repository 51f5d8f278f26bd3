"""A task that waits for its predecessor hands that wait on."""

from swarmd.model.node import Availability
from swarmd.model.spec import ContainerSpec
from swarmd.model.task import TaskState
from tests.unit.dispatcher.cluster import Cluster, spec


def test_the_successor_of_a_lost_task_waits_for_the_one_that_still_stops() -> None:
    cluster = Cluster(nodes=3)
    cluster.deploy(spec(1))
    cluster.settle()
    [first] = cluster.running()
    cluster.change_node(first.node_id, availability=Availability.PAUSE)
    cluster.deploy(spec(1, container_spec=ContainerSpec(image="newer")))
    cluster.think()
    [second] = [task for task in cluster.tasks() if task.is_wanted]
    assert second.replaces == first.id
    cluster.down(second.node_id)
    cluster.think()
    [third] = [task for task in cluster.tasks() if task.is_wanted]
    assert (third.replaces, third.desired_state) == (first.id, TaskState.READY)
