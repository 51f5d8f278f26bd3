"""Sticky and ordered services, as the leader decides them."""

import random

import pytest
from msgspec.structs import replace

from swarmd.errors import InvalidArgumentError
from swarmd.model.node import Availability, NodeState
from swarmd.model.settings import MIN_RUNNING, MOVE_AFTER, ORDERED, home_label
from swarmd.model.spec import (
    FailureAction,
    Placement,
    ServiceSpec,
    UpdateConfig,
    UpdateOrder,
)
from swarmd.model.storage.operation import Action, Operation, Phase
from swarmd.model.task import TaskState
from swarmd.model.validation.validate import check_service, normalised
from swarmd.store.entry import Delete, Kind, PutOperation
from tests.unit.dispatcher.cluster import constraints, spec
from tests.unit.dispatcher.scheduler.helpers.relations import Checked
from tests.unit.dispatcher.scheduler.helpers.stateful import places, started, sticky

START_FIRST = UpdateConfig(
    parallelism=1,
    max_failure_ratio=0,
    failure_action=FailureAction.PAUSE,
    order=UpdateOrder.START_FIRST,
)


def fail_move(cluster: Checked, slot: int, home: str) -> None:
    """The slot runs on until the move of its data has failed."""
    assert places(cluster)[slot] == home
    move = Operation(
        action=Action.MOVE, service="web", slot=slot, run="r", queued_at=1, since=1, source=home
    )
    cluster.commit(PutOperation(record=replace(move, phase=Phase.FAILED, is_for_drain=True)))


def test_a_slot_waits_for_its_node_and_then_for_its_old_task() -> None:
    cluster, homes = started(sticky())
    cluster.down(homes[2])
    cluster.change_node(homes[2], availability=Availability.DRAIN)  # else its task would be spared
    cluster.settle()
    cluster.change_node(homes[2], availability=Availability.ACTIVE)
    cluster.pass_time(3600)
    assert places(cluster).keys() == {1, 3}
    assert f"data of replica 2: host-{homes[2]} (down)" in cluster.explained()
    cluster.change_node(homes[2], state=NodeState.READY)
    cluster.think()
    assert "waiting for the previous task to stop" in cluster.errors()
    assert places(cluster) == homes


def test_a_slot_moves_after_the_given_time_and_stays_there() -> None:
    cluster, homes = started(sticky(more={MOVE_AFTER: "10m"}))
    cluster.down(homes[2])
    cluster.settle()
    cluster.pass_time(599)
    assert 2 not in places(cluster)
    cluster.pass_time(2)
    moved = places(cluster)
    assert moved[2] != homes[2]
    cluster.change_node(homes[2], state=NodeState.READY)
    cluster.deploy(sticky(force_update=1))
    assert places(cluster) == moved


def test_the_operator_moves_a_slot_by_a_label_or_by_removing_its_node() -> None:
    cluster, homes = started(sticky())
    cluster.change_node(homes[2], availability=Availability.DRAIN)
    fail_move(cluster, 2, homes[2])
    assert 2 not in places(cluster)
    cluster.add_node("new")
    cluster.change_node("new", labels={home_label("web", 2): "yes"})
    assert places(cluster)[2] == "new"
    cluster.commit(Delete(kind=Kind.NODE, id=homes[1]))
    assert places(cluster).keys() == {1, 2, 3}


def test_a_constraint_does_not_separate_a_slot_from_its_data() -> None:
    cluster, homes = started(spec(1))
    cluster.deploy(sticky(1, placement=constraints(f"node.id!={homes[1]}")))
    fail_move(cluster, 1, homes[1])
    assert not places(cluster)
    text = cluster.explained()
    (change,) = text.partition("cheapest first:\n")[2].splitlines()
    assert "drop the constraint" in change
    assert "swarmd.home" not in text


def test_an_update_proceeds_although_all_tasks_should_keep_running() -> None:
    cluster, homes = started(sticky())
    cluster.deploy(sticky(more={MIN_RUNNING: "100%"}, force_update=1))
    assert len(cluster.running()) == 2
    assert places(cluster) == homes
    assert {task.spec_version for task in cluster.running()} == {2}


@pytest.mark.parametrize(("more", "running"), [({}, 2), ({MIN_RUNNING: "0"}, 1)])
def test_an_ordered_update_waits_while_a_replica_is_missing(
    more: dict[str, str], running: int
) -> None:
    cluster, homes = started(sticky(more={ORDERED: "yes"}))
    cluster.pass_time(10)
    cluster.down(homes[3])
    cluster.settle()
    cluster.deploy(sticky(more={ORDERED: "yes", **more}, force_update=1))
    assert len(cluster.running()) == running
    cluster.change_node(homes[3], state=NodeState.READY)
    cluster.pass_time(60)
    assert [task.spec_version for task in cluster.running()] == [2, 2, 2]


@pytest.mark.parametrize("rule", [constraints("node.id UNIQUE"), Placement(max_replicas=1)])
def test_a_surplus_slot_does_not_take_the_home_of_another(rule: Placement) -> None:
    cluster, homes = started(sticky(4, placement=rule))
    cluster.down(homes[2])
    cluster.settle()
    cluster.change_node(homes[2], state=NodeState.READY)
    cluster.pass_time(60)
    assert places(cluster) == homes
    cluster.deploy(sticky(4, placement=rule, force_update=1))
    cluster.pass_time(60)
    assert places(cluster) == homes


def test_a_slot_keeps_its_domain_while_its_home_is_down() -> None:
    cluster, homes = started(sticky(2, placement=constraints("node.role UNIQUE")))
    cluster.down(homes[1])
    cluster.pass_time(60)
    cluster.change_node(homes[1], state=NodeState.READY)
    assert places(cluster) == homes


def test_a_new_group_by_domain_does_not_keep_a_slot_from_its_home() -> None:
    rule = constraints("node.id GROUP_BY")
    cluster, homes = started(sticky(6, placement=rule))
    cluster.add_node("new")
    cluster.deploy(sticky(6, placement=rule, force_update=1))
    cluster.pass_time(60)
    assert places(cluster) == homes


def test_slots_start_and_stop_one_at_a_time() -> None:
    cluster = Checked()
    cluster.deploy(spec(3, labels={ORDERED: "yes"}))
    for count in (1, 2, 3):
        assert [task.slot for task in cluster.tasks() if task.node_id] == [1, 2, 3][:count]
        cluster.set_status(cluster.tasks()[count - 1], TaskState.RUNNING)
        cluster.think()
    cluster.deploy(spec(0, labels={ORDERED: "yes"}))
    for count in (2, 1, 0):
        assert [task.slot for task in cluster.running()] == [1, 2][:count]
        cluster.set_status(cluster.tasks()[count], TaskState.SHUTDOWN)
        cluster.think()


def test_a_failed_task_restarts_while_a_lower_slot_is_missing() -> None:
    cluster, homes = started(sticky(more={ORDERED: "yes"}))
    cluster.down(homes[1])
    cluster.set_status(cluster.tasks()[2], TaskState.FAILED)
    cluster.settle()
    cluster.pass_time(10)
    assert places(cluster).keys() == {2, 3}


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(12))
def test_a_slot_never_changes_its_node_or_has_two_containers(seed: int) -> None:
    chance = random.Random(seed)
    more = {ORDERED: "yes" if seed % 2 else "no"}
    cluster, homes = started(sticky(5, more))
    for _ in range(60):
        node = chance.choice(list(homes.values()))
        match chance.randrange(7):
            case 0:
                cluster.down(node)
            case 1:
                cluster.change_node(node, availability=Availability.DRAIN)
            case 2:
                cluster.deploy(sticky(chance.randrange(6), more, force_update=chance.randrange(2)))
            case 3 if cluster.running():
                cluster.set_status(chance.choice(cluster.running()), TaskState.FAILED)
            case 4:
                cluster.pass_time(chance.choice((1, 100, 90_000)))
            case _:
                cluster.change_node(node, state=NodeState.READY, availability=Availability.ACTIVE)
        cluster.think()
        live = [(t.slot, t.node_id) for t in cluster.tasks() if t.node_id and not t.is_terminal]
        assert len(live) == len(set(live))
        assert set(live) <= homes.items()
    for node in homes.values():
        cluster.change_node(node, state=NodeState.READY, availability=Availability.ACTIVE)
    cluster.deploy(sticky(5, more))
    cluster.pass_time(100)
    assert places(cluster) == homes


@pytest.mark.parametrize(
    ("wrong", "message"),
    [
        (sticky(None), "need a replicated service"),
        (
            sticky(update_config=START_FIRST),
            "to stop-first",
        ),
        (sticky(more={ORDERED: "true"}), "write yes or no"),
        (spec(labels={MOVE_AFTER: "1m"}), "needs swarmd.sticky=yes"),
    ],
)
def test_contradictory_settings_are_refused(wrong: ServiceSpec, message: str) -> None:
    with pytest.raises(InvalidArgumentError, match=message):
        check_service(normalised(wrong))
