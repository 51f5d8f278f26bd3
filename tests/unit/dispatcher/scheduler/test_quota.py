"""What the leader places, and what it keeps waiting, in a stack with a quota."""

import msgspec
import pytest

from swarmd.api.writes import service as decide_service
from swarmd.api.writes.quota import changed
from swarmd.errors import ConflictError
from swarmd.model import settings
from swarmd.model.ids import RequestID
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.service import UpdateState
from swarmd.model.spec import (
    ReplicatedJob,
    Reservations,
    ResourceRequirements,
    RestartCondition,
    ServiceMode,
    UpdateOrder,
)
from swarmd.model.task import TaskState
from tests.unit.dispatcher.cluster import GIB, no_delay, spec
from tests.unit.dispatcher.scene import ROLLBACK, START_FIRST, Scene
from tests.unit.dispatcher.scheduler.helpers.quota import Limited, sized

WAITS = "waiting for room: the quota of stack shop is 3GiB of memory"


@pytest.mark.parametrize("quota", [3, 1])
@pytest.mark.parametrize("replicas", [3, None])
@pytest.mark.parametrize("order", UpdateOrder)
def test_an_update_at_or_over_the_quota_completes(
    quota: int, replicas: int | None, order: UpdateOrder
) -> None:
    scene = Limited(sized("v1", replicas, order=order))
    scene.limit(quota)
    counts: list[int] = []
    scene.watchers.append(lambda _: counts.append(len(scene.running())))
    scene.ship(sized("v2", replicas, order=order))
    scene.pass_time(60)
    assert (scene.images(), scene.state()) == (["v2"] * 3, UpdateState.COMPLETED)
    assert min(counts) == (3 if order is START_FIRST else 2)


@pytest.mark.parametrize("replicas", [3, None])
@pytest.mark.parametrize("condition", [RestartCondition.ANY, RestartCondition.NONE])
def test_an_automatic_rollback_to_larger_tasks_is_not_blocked(
    replicas: int | None, condition: RestartCondition
) -> None:
    policy = no_delay(condition=condition)
    scene = Limited(sized("v1", replicas, restart_policy=policy))
    scene.limit(1)
    scene.ship(sized("bad2", replicas, 0.25, action=ROLLBACK, restart_policy=policy))
    scene.pass_time(60)
    assert (scene.images(), scene.state()) == (["v1"] * 3, UpdateState.ROLLBACK_COMPLETED)


@pytest.mark.parametrize("replicas", [3, None])
def test_a_task_that_ends_is_replaced_over_the_quota(replicas: int | None) -> None:
    scene = Limited(sized("v1", replicas))
    scene.limit(1)
    scene.kill(scene.running()[0])
    scene.pass_time(10)
    assert scene.images() == ["v1"] * 3


def test_the_tasks_of_a_lost_node_come_back_at_a_full_quota() -> None:
    scene = Limited(sized("v1", 3))
    scene.down("n1")
    scene.pass_time(10)
    assert scene.images() == ["v1"] * 3


@pytest.mark.parametrize("parts", [{}, {"action": ROLLBACK}])
def test_a_smaller_version_frees_no_room_while_the_old_one_runs_or_may_return(
    parts: dict[str, object],
) -> None:
    scene = Limited(sized("v1", 1, 3))
    order = {} if parts else {"order": START_FIRST}
    scene.ship(sized("slow2", 1, 1, **order, **parts))
    scene.pass_time(10)
    with pytest.raises(ConflictError, match=r"would need 4GiB .* That includes old tasks"):
        scene.check_new(sized("v1", 1, name="db"))
    scene.ship(sized("v3", 1, 1, **parts))
    scene.pass_time(60)
    scene.check_new(sized("v1", 2, name="db"))


def test_the_tasks_of_a_removed_service_keep_their_room_until_they_end() -> None:
    scene = Limited(sized("v1", 3, name="old"))
    scene.remove("old")
    scene.ship(sized("v1", 2))
    scene.think()
    assert scene.errors() == [WAITS.replace("room", "other tasks to stop")] * 2
    scene.pass_time(10)
    assert scene.images() == ["v1"] * 2


def test_new_slots_of_a_paused_update_get_the_old_size_only_within_the_quota() -> None:
    scene = Limited(sized("v1", 1))
    scene.ship(sized("bad2", 1, 0.25))
    scene.pass_time(10)
    assert scene.state() is UpdateState.PAUSED
    scene.write(
        decide_service.update(
            "web", scene.tables.index, sized("bad2", 8, 0.25), "", auth_from="spec"
        )
    )
    scene.pass_time(10)
    assert scene.images() == ["v1"]
    assert scene.errors() == [WAITS] * 6


def test_a_new_node_gets_only_room_that_nobody_has_booked() -> None:
    scene = Limited(sized("v1", None, 0.5), sized("v1", 0, name="db"))
    unplaceable = sized("v1", 1, 1.5, name="db", labels={settings.DEPENDS_ON: "nothing"})
    scene.ship(unplaceable)
    scene.add_node("n4")
    scene.pass_time(10)
    assert (len(scene.running()), scene.errors()) == (3, [WAITS])
    scene.remove("db")
    scene.pass_time(10)
    assert len(scene.running()) == 4


def test_overlapping_runs_fill_the_quota_and_no_more() -> None:
    mode = ServiceMode(replicated_job=ReplicatedJob(max_concurrent=1, total_completions=1))
    labels = {settings.SCHEDULE: "* * * * *", settings.CONCURRENCY: "allow"}
    scene = Limited(sized("v1", 1, mode=mode, labels=labels, update_config=None))
    scene.pass_time(600)
    assert (len(scene.running()), scene.errors()) == (3, [WAITS])


def test_a_task_that_waits_for_its_quota_preempts_nobody() -> None:
    def reserving(gib: int) -> ResourceRequirements:
        return ResourceRequirements(reservations=Reservations(memory_bytes=gib * GIB))

    urgent = sized("v1", None, resources=reserving(1), labels={settings.PRIORITY: "100"})
    scene = Limited(urgent, spec(1, name="filler", resources=reserving(8)))
    scene.add_node("n4")
    scene.pass_time(30)
    assert (scene.nodes_of("filler"), scene.errors()) == (["n4"], [WAITS])


@pytest.mark.parametrize("order", UpdateOrder)
@pytest.mark.parametrize(("gib", "running"), [(1, 3), (0.75, 4)])
def test_a_node_that_waits_for_room_does_not_hold_up_an_update(
    order: UpdateOrder, gib: float, running: int
) -> None:
    scene = Limited(sized("v1", None, order=order))
    scene.add_node("n0")
    scene.pass_time(10)
    scene.ship(sized("v2", None, gib, order=order))
    scene.pass_time(60)
    assert (scene.images(), scene.state()) == (["v2"] * running, UpdateState.COMPLETED)
    assert scene.tables.current(scene.service()).proven_at


def test_a_task_waits_for_room_that_another_stack_of_its_pattern_has() -> None:
    scene = Scene(sized("v1", 2))
    scene.write(lambda view, _now: changed(view, "sho*", {"tasks": 4}))
    agent = msgspec.structs.replace(
        sized("v1", None), name="agent", labels={NAMESPACE_LABEL: "show"}
    )
    scene.write(decide_service.create(RequestID("new"), agent, ""))
    scene.pass_time(5)
    errors = [task.status.err for task in scene.tasks("agent") if task.state is TaskState.PENDING]
    assert errors == ["waiting for room: the quota of stack sho* is 4 tasks"]
