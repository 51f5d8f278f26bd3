"""What one round does of a service, however large that is, and that its parts make the whole."""

import pytest
from hypothesis import given, settings

from swarmd.dispatcher.control import passes as control_module
from swarmd.dispatcher.control import step
from swarmd.dispatcher.control.passes import control
from swarmd.dispatcher.control.step import CHANGE_TASKS
from swarmd.dispatcher.control.work_queue import WorkQueue
from swarmd.model.node import Availability, NodeState
from swarmd.model.spec import ServiceSpec, UpdateConfig, UpdateOrder
from swarmd.model.task import Task, TaskState
from tests.unit.dispatcher.cluster import GIB, Cluster, constraints, no_delay, spec
from tests.unit.dispatcher.control.helpers.properties import EVENTS, check_job, happen
from tests.unit.dispatcher.control.helpers.rounds import Counting
from tests.unit.dispatcher.scheduler.helpers.place import reserved

MANY = 3 * CHANGE_TASKS
#: A pass touches slots: an old and a new task each, with what is placed and allocated for them.
MOST_TOUCHED = 4 * CHANGE_TASKS


def large(nodes: int = 3, update_config: UpdateConfig | None = None) -> Counting:
    """A service of many tasks that all run."""
    cluster = Counting(nodes)
    cluster.deploy(spec(MANY, restart_policy=no_delay(), update_config=update_config))
    cluster.settle()
    assert len(cluster.running()) == MANY
    cluster.new_sizes()
    return cluster


def check_rounds(cluster: Counting, at_least: int = 3) -> None:
    """The work was cut, and no round was too large."""
    sizes = cluster.new_sizes()
    assert max(sizes) <= MOST_TOUCHED
    assert sum(size > 0 for size in sizes) >= at_least


def slots(tasks: list[Task]) -> set[int]:
    return {task.slot for task in tasks}


def test_a_large_service_is_made_in_several_rounds() -> None:
    cluster = Counting()
    cluster.deploy(spec(MANY))
    check_rounds(cluster)
    assert slots(cluster.tasks()) == set(range(1, MANY + 1))


def test_a_large_service_is_scaled_down_in_several_rounds_as_in_one(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The same slots stay: those of the lowest copies on each node."""
    cut = large()
    whole = large()
    cut.deploy(spec(20, restart_policy=no_delay()))
    check_rounds(cut)
    monkeypatch.setattr("swarmd.dispatcher.control.step.CHANGE_TASKS", 10 * MANY)
    monkeypatch.setattr("swarmd.dispatcher.control.replicated.CHANGE_TASKS", 10 * MANY)
    whole.deploy(spec(20, restart_policy=no_delay()))
    assert sum(size > 0 for size in whole.new_sizes()) == 1
    kept = [[t.id for t in c.tasks() if t.is_wanted] for c in (cut, whole)]
    assert len(kept[0]) == 20
    assert kept[0] == kept[1]


def test_a_large_service_is_removed_in_several_rounds() -> None:
    cluster = large()
    cluster.remove("web")
    cluster.settle()
    check_rounds(cluster, 6)
    assert cluster.tasks() == []


def test_a_node_that_drains_hands_over_its_tasks_in_several_rounds() -> None:
    cluster = large(nodes=2)
    cluster.change_node("n2", availability=Availability.DRAIN)
    cluster.pass_time(60)
    check_rounds(cluster, 2)
    assert cluster.nodes_of() == ["n1"] * MANY


def test_the_tasks_of_a_node_down_for_a_day_are_orphaned_in_several_rounds() -> None:
    cluster = large(nodes=1)
    cluster.down("n1")
    cluster.pass_time(25 * 3600)
    check_rounds(cluster)
    on_node = [task for task in cluster.tasks() if task.node_id]
    assert all(task.state is TaskState.ORPHANED for task in on_node)


@pytest.mark.slow
def test_tasks_that_must_leave_a_node_leave_it_in_several_rounds() -> None:
    cluster = Counting(2)
    cluster.change_node("n2", labels={"zone": "a"})
    cluster.change_node("n1", labels={"zone": "a"})
    placement = constraints("node.labels.zone==a")
    cluster.deploy(spec(2 * MANY, restart_policy=no_delay(), placement=placement))
    cluster.settle()
    cluster.new_sizes()
    cluster.change_node("n1", labels={"zone": "b"})
    cluster.pass_time(60)
    check_rounds(cluster)
    assert cluster.nodes_of() == ["n2"] * 2 * MANY


@pytest.mark.slow
@pytest.mark.parametrize("order", UpdateOrder)
def test_a_large_fully_parallel_update_takes_several_rounds(
    order: UpdateOrder,
) -> None:
    config = UpdateConfig(parallelism=0, max_failure_ratio=0.0, order=order)
    cluster = large(update_config=config)
    cluster.deploy(spec(MANY, restart_policy=no_delay(), force_update=1, update_config=config))
    cluster.pass_time(30)
    check_rounds(cluster)
    assert {task.spec_version for task in cluster.running()} == {2}
    assert len(cluster.running()) == MANY


def test_tasks_that_wait_for_room_are_placed_in_several_rounds_when_it_comes() -> None:
    cluster = Counting(1)
    placement = constraints("node.labels.zone==a")
    cluster.deploy(spec(MANY, placement=placement))
    reasons = {task.status.err for task in cluster.tasks()}
    assert reasons == {"no suitable node (scheduling constraints not satisfied on 1 node)"}
    cluster.new_sizes()
    cluster.change_node("n1", labels={"zone": "a"})
    cluster.settle()
    check_rounds(cluster)
    assert len(cluster.running()) == MANY


def test_a_task_is_placed_if_its_wait_ends_while_a_round_is_being_committed() -> None:
    cluster = Cluster(1)
    cluster.deploy(spec(1, placement=constraints("node.labels.zone==a")))
    cluster.work_queue.release_waiting()
    dirty_set = cluster.work_queue.take(cluster.tables, cluster.now)
    plan = control(cluster.tables.view(), dirty_set, cluster.now)
    cluster.change_node("n1", labels={"zone": "a"})  # in the same batch, after the decision
    cluster.work_queue.planned(plan)
    cluster.settle()
    assert cluster.nodes_of() == ["n1"]


def test_a_changed_reason_is_written_to_every_pending_task() -> None:
    cluster = Counting(1)
    cluster.deploy(spec(MANY, resources=reserved(memory=16 * GIB)))
    cluster.new_sizes()
    cluster.add_node("n2")
    cluster.think()
    check_rounds(cluster)
    reasons = {task.status.err for task in cluster.tasks()}
    assert reasons == {"no suitable node (insufficient resources on 2 nodes)"}


def test_tasks_that_fit_are_placed_and_the_rest_get_a_reason() -> None:
    cluster = Counting(1)
    room = CHANGE_TASKS + 10
    cluster.add_node("n2", memory=room * GIB)
    cluster.change_node("n1", availability=Availability.PAUSE)
    cluster.deploy(spec(MANY, resources=reserved(memory=GIB)))
    cluster.settle()
    assert len(cluster.running()) == room
    waiting = [task for task in cluster.tasks() if not task.node_id]
    assert len(waiting) == MANY - room
    assert all(task.status.err for task in waiting)


@given(EVENTS)
@settings(max_examples=40)
def test_single_slot_rounds_reach_the_same_final_state(
    events: list[tuple[str, int, int]],
) -> None:
    """Any plan, cut after any slot, goes on where it was cut."""
    with pytest.MonkeyPatch.context() as patch:
        for module in (step, control_module):
            patch.setattr(module, "CHANGE_TASKS", 1)
        cluster = Cluster()
        for event in events:
            happen(cluster, event)
            everything = WorkQueue()
            everything.everything(cluster.tables)
            dirty_set = everything.take(cluster.tables, cluster.now)
            assert control(cluster.tables.view(), dirty_set, cluster.now).changes == (), event
        for name in ("n1", "n2", "n3"):
            cluster.change_node(name, state=NodeState.READY, availability=Availability.ACTIVE)
        cluster.pass_time(200)
        for service in cluster.tables.services().values():
            wants: ServiceSpec = cluster.tables.spec(service)
            if service.job is not None:
                check_job(cluster, service)
            elif service.update_status is None or not service.update_status.state.is_paused:
                running = cluster.running(wants.name)
                assert len(running) == (3 if wants.slots is None else wants.slots), service
