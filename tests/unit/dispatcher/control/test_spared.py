"""A task whose node is down stays for as long as nothing can replace it."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from swarmd.dispatcher.control.homes import placed_again
from swarmd.dispatcher.control.passes import control
from swarmd.dispatcher.control.work_queue import WorkQueue
from swarmd.dispatcher.feed.build import is_serving
from swarmd.dispatcher.scheduler.stateful import held_back
from swarmd.model.ids import NodeID
from swarmd.model.node import Availability, NodeState
from swarmd.model.settings import STICKY
from swarmd.model.spec import Placement, RestartCondition, RestartPolicy, ServiceSpec
from swarmd.model.storage.volumes import SHARED_HOME
from swarmd.model.task import EXITED, UNREACHABLE, Task, TaskState
from swarmd.store.entry import Delete, Kind
from tests.unit.dispatcher.cluster import Cluster, constraints, spec
from tests.unit.dispatcher.control.helpers.allocate import attached, with_network
from tests.unit.dispatcher.control.helpers.properties import happen
from tests.unit.dispatcher.control.helpers.spared import switch_home
from tests.unit.dispatcher.feed.follower import Follower, plane_of

PINNED = constraints("node.id==n1")
STICKY_SPEC = spec(1, labels={STICKY: "yes"})
NEVER = RestartPolicy(condition=RestartCondition.NONE)
WITH_SUCCESSOR = {
    "sticky": STICKY_SPEC,
    "shared home": spec(2, labels={STICKY: "yes", SHARED_HOME: "web"}),
    "pinned": spec(1, placement=PINNED),
    "no room": spec(3, placement=Placement(max_replicas=1)),
}
WITHOUT_SUCCESSOR = {
    "global": spec(None),
    "global on one node": spec(None, placement=PINNED),
    "never restarted": spec(1, restart_policy=NEVER),
}


def lose_node(wanted: ServiceSpec, *, is_host_up: bool) -> tuple[Cluster, Task]:
    cluster = Cluster()
    cluster.deploy(wanted)
    cluster.pass_time(60)
    task = cluster.running()[0]
    cluster.change_node(
        task.node_id, state=NodeState.DOWN, since=cluster.now, is_host_up=is_host_up
    )
    cluster.settle()
    return cluster, task


def bring_back(cluster: Cluster, task: Task) -> None:
    cluster.change_node(task.node_id, state=NodeState.READY, is_host_up=False)


def reread(cluster: Cluster, task: Task) -> Task:
    found = cluster.tables.task(task.id)
    assert found is not None
    return found


def list_wanted(cluster: Cluster) -> list[Task]:
    return [task for task in cluster.tasks() if task.is_wanted]


@pytest.mark.parametrize("name", [*WITH_SUCCESSOR, *WITHOUT_SUCCESSOR])
def test_a_spared_task_serves_for_days_while_its_host_answers(name: str) -> None:
    cluster, task = lose_node((WITH_SUCCESSOR | WITHOUT_SUCCESSOR)[name], is_host_up=True)
    cluster.pass_time(3 * 24 * 3600)
    assert is_serving(cluster.tables, reread(cluster, task))
    bring_back(cluster, task)
    cluster.settle()
    assert reread(cluster, task) == task
    assert cluster.tasks() == cluster.running()


@pytest.mark.parametrize("was_host_up", [False, True])
@pytest.mark.parametrize("name", [*WITH_SUCCESSOR, *WITHOUT_SUCCESSOR])
def test_a_task_on_a_silent_host_is_unreachable_until_its_node_reports(
    name: str, was_host_up: bool
) -> None:
    cluster, task = lose_node((WITH_SUCCESSOR | WITHOUT_SUCCESSOR)[name], is_host_up=was_host_up)
    cluster.change_node(task.node_id, is_host_up=False)
    cluster.settle()
    bring_back(cluster, task)
    cluster.think()
    marked = reread(cluster, task)
    assert (marked.status.err, marked.is_running, marked.is_ready) == (UNREACHABLE, False, False)
    assert not is_serving(cluster.tables, marked)
    cluster.settle()
    assert is_serving(cluster.tables, reread(cluster, task))
    assert cluster.tasks() == cluster.running()


@pytest.mark.parametrize("change", ["update", "drain", "a day"])
def test_a_global_task_on_a_silent_host_is_replaced_after(change: str) -> None:
    cluster, task = lose_node(spec(None), is_host_up=False)
    if change == "update":
        cluster.deploy(spec(None, force_update=1))
    elif change == "drain":
        cluster.change_node(task.node_id, availability=Availability.DRAIN)
    cluster.pass_time(25 * 3600 if change == "a day" else 60)
    assert not reread(cluster, task).is_wanted
    cluster.change_node(task.node_id, availability=Availability.ACTIVE)
    bring_back(cluster, task)
    cluster.settle()
    assert cluster.nodes_of() == ["n1", "n2", "n3"]


@pytest.mark.parametrize("is_host_up", [False, True])
def test_other_tasks_are_stopped_at_once(is_host_up: bool) -> None:
    cluster, task = lose_node(spec(1), is_host_up=is_host_up)
    stopped = reread(cluster, task)
    assert (stopped.desired_state, stopped.status) == (TaskState.SHUTDOWN, task.status)


def test_the_commit_that_places_the_successor_stops_the_task() -> None:
    cluster, task = lose_node(
        spec(1, placement=constraints("node.id!=n2", "node.id!=n3")), is_host_up=True
    )
    placed: list[int] = []
    cluster.watchers.append(
        lambda _: placed.append(sum(bool(task.node_id) for task in list_wanted(cluster)))
    )
    cluster.add_node("n4")
    cluster.settle()
    assert set(placed) == {1}
    assert (reread(cluster, task).is_wanted, cluster.nodes_of()) == (False, ["n4"])


ENDS = {
    "drain": lambda cluster, task: cluster.change_node(
        task.node_id, availability=Availability.DRAIN
    ),
    "leave": lambda cluster, task: cluster.change_node(task.node_id, has_left=True),
    "node rm": lambda cluster, task: cluster.commit(Delete(kind=Kind.NODE, id=task.node_id)),
    "no home": lambda cluster, task: cluster.change_node(task.node_id, labels={}),
    "another home": switch_home,
    "update": lambda cluster, _: cluster.deploy(spec(1, labels={STICKY: "yes"}, force_update=1)),
    "exit": lambda cluster, task: cluster.set_status(
        task, TaskState.RUNNING, is_unready=True, err=EXITED
    ),
}


@pytest.mark.parametrize("end", ENDS)
def test_the_end_of_sparing_leaves_one_task_in_the_slot(end: str) -> None:
    cluster, task = lose_node(STICKY_SPEC, is_host_up=True)
    ENDS[end](cluster, task)
    cluster.settle()
    (successor,) = list_wanted(cluster)
    assert successor.id != task.id


def test_after_a_reboot_the_successor_takes_over() -> None:
    cluster, task = lose_node(STICKY_SPEC, is_host_up=False)
    successor, _ = list_wanted(cluster)
    bring_back(cluster, task)
    cluster.set_status(task, TaskState.FAILED, is_interrupted=True)
    cluster.settle()
    assert [(task.id, task.node_id) for task in list_wanted(cluster)] == [
        (successor.id, task.node_id)
    ]


def test_the_scheduler_never_places_a_successor_beside_its_task() -> None:
    """A round that is full may reach the scheduler before the successor is removed."""
    cluster, task = lose_node(STICKY_SPEC, is_host_up=True)
    successor, _ = list_wanted(cluster)
    bring_back(cluster, task)
    service = cluster.tables.services()[task.service_id]
    assert successor.id in held_back(cluster.tables, service, [successor])


def test_a_restore_of_the_swarm_adds_no_second_successor() -> None:
    cluster, _ = lose_node(STICKY_SPEC, is_host_up=False)
    assert list(placed_again(cluster.tables, cluster.now)) == []


STEPS = st.lists(
    st.tuples(
        st.sampled_from(
            ("deploy", "go", "settle", "fail", "time", "down", "away", "silent", "ready", "drain")
        ),
        st.integers(0, 5),
    ),
    max_size=25,
)


def take_step(cluster: Cluster, action: str, number: int) -> None:
    node_id = f"n{number % 3 + 1}"
    status = cluster.tables.nodes()[node_id].status
    match action:
        case "deploy":
            placement = constraints("node.id!=n3") if number % 2 else None
            parts = {"networks": attached("a"), "force_update": number // 4, "placement": placement}
            cluster.deploy(spec(2, labels={STICKY: "yes"}, **parts))
        case "down" | "away" if status.state is not NodeState.DOWN:
            is_host_up = action == "away"
            cluster.change_node(
                node_id, state=NodeState.DOWN, since=cluster.now, is_host_up=is_host_up
            )
        case "silent":
            cluster.change_node(node_id, is_host_up=False)
        case "ready":
            cluster.change_node(node_id, state=NodeState.READY, is_host_up=False)
        case "settle":
            cluster.settle()
        case "go" | "fail" | "time" | "drain":
            happen(cluster, (action, number, 0))
    cluster.think()


@given(STEPS)
@settings(max_examples=60)
def test_whatever_happens_a_slot_has_one_writer_and_the_nodes_know_it(
    steps: list[tuple[str, int]],
) -> None:
    cluster = Cluster()
    with_network(cluster, "a", "10.9.0.0/24")
    follower = Follower(cluster, NodeID("n1"))
    for action, number in [("deploy", 0), ("settle", 0), *steps]:
        take_step(cluster, action, number)
        placed = [task.slot for task in list_wanted(cluster) if task.node_id]
        assert len(placed) == len(set(placed))
        follower.next()
        assert follower.plane == plane_of(cluster)
        everything = WorkQueue()
        everything.everything(cluster.tables)
        dirty_set = everything.take(cluster.tables, cluster.now)
        assert control(cluster.tables.view(), dirty_set, cluster.now).changes == ()
    for node_id in cluster.tables.nodes():
        cluster.change_node(
            node_id, state=NodeState.READY, is_host_up=False, availability=Availability.ACTIVE
        )
    cluster.pass_time(200)
    assert sorted(task.slot for task in list_wanted(cluster)) == [1, 2]
