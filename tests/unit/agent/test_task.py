"""One task: state and observation → status and action."""

import msgspec
import pytest

from swarmd.agent.actions import (
    AwaitNetworks,
    Create,
    Created,
    Done,
    DrainConnections,
    Inspect,
    Inspected,
    Kill,
    Lost,
    NetworksReady,
    Pulled,
    Refused,
    Remove,
    Signal,
    Start,
)
from swarmd.agent.local import Image, Sighting, Stopping
from swarmd.model.spec import SECOND, EndpointSpec, PortConfig
from swarmd.model.task import ContainerStatus, HostPort, TaskState, TaskStatus
from swarmd.ports import Container
from swarmd.wire.task_networks import TaskNetworks
from tests.unit.agent.life import PULL, Life, created_life, local, ready_life, remembered
from tests.unit.agent.scene import IMAGE, RULES, T0, container, spec, task

NOWHERE = Sighting(container=None)
NAME = "web.1.t1"
LOOK = Inspect(reference="c1")


def test_a_task_goes_through_swarms_states_with_swarms_messages() -> None:
    life = Life(local(image=Image.UNASKED))
    assert life.step.action == PULL
    assert life.meets(Pulled()) == AwaitNetworks(task=life.local.task)
    networks = TaskNetworks(resolver="10.0.0.1")
    create = Create(task=life.local.task, spec=life.local.spec, image=IMAGE, networks=networks)
    assert life.meets(NetworksReady(networks=networks)) == create
    assert life.meets(Created(container_id="c1")) == Start(container_id="c1")
    assert life.meets(Done()) == Inspect(reference="c1")
    assert life.meets(Inspected(container=container())) is None
    assert life.local.memory.status == TaskStatus(
        state=TaskState.RUNNING,
        message="started",
        container=ContainerStatus(container_id="c1", pid=101, has_volumes=False),
    )
    assert life.sees(container(status="exited")) is None
    assert life.messages == [
        "preparing: preparing",
        "starting: starting",
        "running: started",
        "complete: finished",
    ]


def test_a_replacement_is_prepared_and_waits_for_its_turn() -> None:
    """Restart delay, or the old task of the slot still stops."""
    life = created_life(TaskState.READY)
    assert life.step.action is None
    assert life.local.memory.status == TaskStatus(state=TaskState.READY, message="prepared")
    assert life.is_asked_to(TaskState.RUNNING) == Start(container_id="c1")


@pytest.mark.parametrize(
    ("status", "message"),
    [
        (400, 'invalid mount config for type "bind": bind source path does not exist: /p'),
        (400, "expanding hostname failed: template: expansion:1: unclosed action"),
        (404, "network net0 not found"),
        (409, "Conflict: something else"),
        (500, "no space left on device"),
    ],
)
def test_a_refused_create_rejects_the_task(status: int, message: str) -> None:
    life = ready_life()
    assert life.meets(Refused(status=status, message=message)) is None
    assert life.messages[-1] == f"rejected: preparing ({message})"


def test_unavailable_networks_reject_the_task() -> None:
    life = Life(local())
    text = "node is missing network attachments, ip addresses may be exhausted"
    assert life.meets(Refused(status=503, message=text)) is None
    assert life.messages[-1] == f"rejected: preparing ({text})"


def test_a_start_that_fails_fails_the_task() -> None:
    life = created_life()
    assert life.meets(Refused(status=400, message="exec: no such file")) == LOOK
    assert life.meets(Inspected(container=container(status="created"))) is None
    assert life.messages[-1] == ("failed: starting (starting container failed: exec: no such file)")


@pytest.mark.parametrize(
    ("seen", "text"),
    [
        (container(status="exited", exit_code=3), "failed: started (task: non-zero exit (3))"),
        (
            container(status="exited", exit_code=137, oom_killed=True),
            "failed: started (task: non-zero exit (137): out of memory)",
        ),
        (
            container(status="dead", exit_code=1, error="disk gone"),
            "failed: started (task: non-zero exit (1): disk gone)",
        ),
        (container(status="exited", exit_code=0), "complete: finished"),
        (None, "failed: started (dockerexec: container destroyed)"),
        # The recorded container was replaced by one made by hand from its description.
        (container(id="other"), "failed: started (dockerexec: container destroyed)"),
        (container(labels={}), "failed: started (dockerexec: container destroyed)"),
    ],
)
def test_a_container_exit_sets_the_final_status(seen: Container | None, text: str) -> None:
    life = Life(local(TaskState.RUNNING, container(), message="started"))
    assert life.sees(seen) is None
    assert life.messages[-1] == text


def test_an_exit_that_is_no_kill_is_not_blamed_on_an_earlier_lack_of_memory() -> None:
    life = Life(local(TaskState.RUNNING, container(), message="started"))
    assert life.sees(container(status="exited", exit_code=1, oom_killed=True)) is None
    assert life.messages[-1].startswith("failed: started (task: non-zero exit (1): ")
    assert "out of memory earlier" in life.messages[-1]


GOING = Refused(status=409, message="container is marked for removal and cannot be started")
GONE = Refused(status=404, message="No such container: c1")


@pytest.mark.parametrize("refusal", [GOING, GONE])
def test_a_container_removed_before_its_start_is_recreated(refusal: Refused) -> None:
    """`docker container prune` on a timer, while the agent waits for its lane."""
    life = created_life()
    assert life.meets(refusal) == LOOK
    assert isinstance(life.meets(Inspected(container=None)), Create)
    assert life.meets(Created(container_id="c2")) == Start(container_id="c2")
    assert life.meets(Done()) == Inspect(reference="c2")
    life.meets(Inspected(container=container(id="c2")))
    assert life.messages[1:] == ["starting: starting", "running: started"]


def test_a_container_that_is_being_removed_before_its_start_makes_room_first() -> None:
    life = created_life()
    life.meets(GOING)
    removing = Inspected(container=container(status="removing"))
    assert life.meets(removing) == Remove(container_id="c1")
    assert isinstance(life.meets(Done()), Create)
    # Its name is not free yet.
    taken = 'Conflict. The container name "/web.1.t1" is already in use'
    assert life.meets(Refused(status=409, message=taken)) == Inspect(reference=NAME)
    assert isinstance(life.meets(Inspected(container=None)), Create)
    assert life.meets(Created(container_id="c2")) == Start(container_id="c2")


@pytest.mark.parametrize("outcome", [Done(), Lost(message="timeout")])
def test_a_container_that_may_have_run_is_not_recreated(outcome: Done | Lost) -> None:
    life = created_life()
    assert life.meets(outcome) == LOOK
    assert life.meets(Inspected(container=None)) is None
    assert life.messages[-1] == "failed: starting (dockerexec: container destroyed)"


def test_a_container_being_removed_is_not_adopted() -> None:
    """The same, while the task waits in READY: the name has to be free first."""
    life = created_life(TaskState.READY)
    assert life.sees(container(status="removing")) == Remove(container_id="c1")
    assert isinstance(life.meets(Done()), Create)
    taken = 'Conflict. The container name "/web.1.t1" is already in use'
    assert life.meets(Refused(status=409, message=taken)) == Inspect(reference="web.1.t1")
    assert life.meets(Inspected(container=container(status="removing"))) == Remove(
        container_id="c1"
    )
    assert isinstance(life.meets(Done()), Create)
    assert life.meets(Created(container_id="c2")) is None
    assert life.messages[-1] == "ready: prepared"


def test_a_check_keeps_the_task_starting_until_it_is_healthy() -> None:
    life = created_life()
    life.meets(Done())
    assert life.meets(Inspected(container=container(health="starting"))) is None
    assert life.messages[-1] == "starting: starting"
    assert life.sees(container(health="healthy")) is None
    assert life.messages[-1] == "running: started"
    # A start period that begins again does not take it back.
    life.sees(container(health="starting"))
    assert life.messages[-1] == "running: started"


@pytest.mark.parametrize(
    ("state", "code", "err"),
    [
        (TaskState.STARTING, 143, "dockerexec: unhealthy container"),
        (TaskState.RUNNING, 143, "task: non-zero exit (143): dockerexec: unhealthy container"),
        (TaskState.RUNNING, 0, "dockerexec: unhealthy container"),
    ],
)
def test_an_unhealthy_container_is_stopped_and_its_task_fails(
    state: TaskState, code: int, err: str
) -> None:
    life = Life(local(state, container(health="starting")))
    assert life.sees(container(health="unhealthy")) == Signal(container_id="c1", signal="SIGTERM")
    life.meets(Done())
    assert life.meets(Inspected(container=container(status="exited", exit_code=code))) is None
    assert (life.local.state, life.local.memory.status.err) == (TaskState.FAILED, err)


def test_a_stop_is_a_signal_a_deadline_and_a_kill() -> None:
    life = Life(
        local(
            TaskState.RUNNING,
            container(stop_signal="SIGINT"),
            spec=spec(stop_grace_period=3 * SECOND),
        )
    )
    assert life.is_asked_to(TaskState.SHUTDOWN) == Signal(container_id="c1", signal="SIGINT")
    assert life.local.memory.stopping == Stopping(signal_at=T0, kill_at=T0 + 3 * SECOND)
    assert life.meets(Done()) == Inspect(reference="c1")
    assert life.meets(Inspected(container=container())) is None
    assert life.step.wake_at == T0 + 3 * SECOND
    assert life.at(T0 + 3 * SECOND) == Kill(container_id="c1")
    assert life.meets(Done()) == Inspect(reference="c1")
    # The kernel has not let go of it yet; it is killed again, not in a busy loop.
    assert life.meets(Inspected(container=container())) is None
    assert life.at(T0 + 4 * SECOND) == Kill(container_id="c1")
    life.meets(Done())
    life.meets(Inspected(container=container(status="exited", exit_code=137)))
    assert life.local.memory.status == TaskStatus(
        state=TaskState.SHUTDOWN,
        message="shutdown",
        container=ContainerStatus(container_id="c1", exit_code=137),
    )


def test_connections_are_drained_before_the_signal() -> None:
    one = local(TaskState.RUNNING, container(), desired=TaskState.SHUTDOWN, task=task(networks=1))
    one = msgspec.structs.replace(one, task=one.task.asked_to(TaskState.SHUTDOWN))
    life = Life(one)
    assert life.step.action == DrainConnections(task=one.task)
    assert life.meets(Done()) is None
    assert life.step.wake_at == T0 + RULES.signal_delay
    assert isinstance(life.at(T0 + RULES.signal_delay), Signal)


def test_skipping_the_signal_delay_keeps_the_grace_period() -> None:
    running = local(TaskState.RUNNING, container(), task=task(networks=1))
    life = Life(msgspec.structs.replace(running, spec=spec(stop_grace_period=3 * SECOND)))
    assert isinstance(life.is_asked_to(TaskState.SHUTDOWN), DrainConnections)
    assert isinstance(life.meets(Done(skips_signal_delay=True)), Signal)
    assert life.local.memory.stopping.kill_at == T0 + 3 * SECOND


def test_draining_does_not_shorten_the_grace_period() -> None:
    """One of the other nodes took long, or never answered."""
    one = local(TaskState.RUNNING, container(), task=task(networks=1))
    life = Life(msgspec.structs.replace(one, spec=spec(stop_grace_period=3 * SECOND)))
    assert isinstance(life.is_asked_to(TaskState.SHUTDOWN), DrainConnections)
    life.now = T0 + 2 * SECOND
    assert isinstance(life.meets(Lost(message="no answer")), Signal)
    stopping = life.local.memory.stopping
    assert stopping is not None
    assert stopping.kill_at == T0 + 5 * SECOND


@pytest.mark.parametrize(
    ("grace_s", "cause", "limit_s"),
    [
        (10, {}, 10),
        (600, {}, 30),
        (10, {"is_interrupted": True}, 4),
        (10, {"is_unhealthy": True}, 0),
    ],
)
def test_a_planned_stop_waits_for_the_requests_of_routes(grace_s, cause, limit_s) -> None:
    routed = spec(stop_grace_period=grace_s * SECOND)
    routed = msgspec.structs.replace(routed, labels={"swarmd.route": "a.test:80"})
    running = local(TaskState.RUNNING, container(), desired=TaskState.SHUTDOWN)
    stopping = Stopping(signal_at=T0, kill_at=T0 + grace_s * SECOND, is_led_away=False, **cause)
    life = Life(remembered(msgspec.structs.replace(running, spec=routed), stopping=stopping))
    assert life.step.action.request_limit == limit_s * SECOND


def test_a_stop_deadline_survives_a_restart_and_a_clock_that_was_set_back() -> None:
    stopping = Stopping(signal_at=T0, kill_at=T0 + 10 * SECOND, is_signalled=True)
    one = remembered(
        local(TaskState.RUNNING, container(), desired=TaskState.SHUTDOWN), stopping=stopping
    )
    assert Life(one, T0 + 4 * SECOND).step.wake_at == T0 + 10 * SECOND
    assert Life(one, T0 + 11 * SECOND).step.action == Kill(container_id="c1")
    hour_ago = T0 - 3600 * SECOND
    wake_at = Life(one, hour_ago).step.wake_at
    assert wake_at is not None
    assert wake_at <= hour_ago + 12 * SECOND


def test_a_signal_that_the_engine_does_not_know_still_ends_in_a_kill() -> None:
    life = Life(local(TaskState.RUNNING, container(stop_signal="SIGNONSENSE")))
    life.is_asked_to(TaskState.SHUTDOWN)
    life.meets(Refused(status=400, message="invalid signal"))
    life.meets(Inspected(container=container()))
    assert life.at(T0 + 10 * SECOND) == Kill(container_id="c1")


@pytest.mark.parametrize("seen", [None, container(status="created")])
def test_a_task_that_never_ran_is_shut_down_at_once(seen: Container | None) -> None:
    life = Life(local(TaskState.PREPARING, seen, desired=TaskState.SHUTDOWN))
    assert life.step.action is None
    assert life.messages == ["shutdown: shutdown"]
    assert life.local.memory.status.container is None


def test_an_ended_task_whose_container_was_started_by_hand_is_stopped_again() -> None:
    life = Life(local(TaskState.FAILED, container(status="exited")))
    assert life.step.action is None
    assert life.sees(container()) == Signal(container_id="c1", signal="SIGTERM")
    assert life.local.state is TaskState.FAILED


def test_an_unassigned_container_is_removed_at_once_even_while_it_stops() -> None:
    stopping = Stopping(signal_at=T0, kill_at=T0 + 10 * SECOND, is_signalled=True)
    one = remembered(local(TaskState.RUNNING, container(), is_condemned=True), stopping=stopping)
    life = Life(one)
    assert life.step.action == Remove(container_id="c1")
    assert life.meets(Refused(status=500, message="device busy")) == Inspect(reference="c1")
    assert life.local.retry_at == T0 + SECOND
    assert life.meets(Inspected(container=container())) == Remove(container_id="c1")
    assert life.meets(Done()) is None
    assert life.step.is_forgotten


def test_a_name_in_use_is_adopted_if_the_container_is_this_tasks() -> None:
    """The daemon was killed between the engine's create and its answer."""
    life = ready_life()
    conflict = Refused(status=409, message=f'The container name "/{NAME}" is already in use')
    assert life.meets(conflict) == Inspect(reference=NAME)
    assert life.meets(Inspected(container=container(status="created"))) == Start(container_id="c1")


def test_a_name_conflict_with_a_foreign_container_rejects_the_task() -> None:
    life = ready_life()
    life.meets(Refused(status=409, message=f'The container name "/{NAME}" is already in use'))
    assert life.meets(Inspected(container=container(labels={"mine": "1"}))) is None
    assert life.local.state is TaskState.REJECTED
    assert "already in use" in life.local.memory.status.err


def test_a_name_that_became_free_is_taken_later() -> None:
    """The engine frees a removed container's name after a while."""
    life = ready_life()
    life.meets(Refused(status=409, message=f'The container name "/{NAME}" is already in use'))
    assert isinstance(life.meets(Inspected(container=None)), Create)
    assert isinstance(life.meets(Created(container_id="c2")), Start)


def test_a_container_that_may_lack_networks_is_recreated() -> None:
    """An older engine connects networks one by one; swarmd was killed between two of them."""
    life = ready_life(task=task(networks=2))
    life.meets(Refused(status=409, message=f'The container name "/{NAME}" is already in use'))
    seen = container(status="created")
    assert life.meets(Inspected(container=seen)) == Remove(container_id="c1")
    assert isinstance(life.meets(Done()), Create)


@pytest.mark.parametrize("state", [TaskState.STARTING, TaskState.RUNNING])
def test_an_unreachable_engine_fails_no_task(state: TaskState) -> None:
    life = Life(msgspec.structs.replace(local(state, container()), sighting=None))
    for _ in range(20):
        assert life.meets(Lost(message="connection refused")) == Inspect(reference="c1")
        assert life.local.state is state
    assert life.local.retry_at == T0 + 30 * SECOND


def test_a_lost_create_is_followed_by_an_inspection() -> None:
    life = ready_life()
    assert life.meets(Lost(message="timeout")) == Inspect(reference=NAME)
    assert life.meets(Inspected(container=container(status="created"))) == Start(container_id="c1")


def test_a_start_that_was_lost_is_not_repeated_once_the_container_ran() -> None:
    life = created_life()
    assert life.meets(Lost(message="timeout")) == Inspect(reference="c1")
    assert life.meets(Inspected(container=container(status="exited", exit_code=1))) is None
    assert life.local.state is TaskState.FAILED


def test_a_start_that_failed_before_a_restart_is_not_tried_again() -> None:
    life = Life(local(TaskState.STARTING, container(status="created", error="no such file")))
    assert life.step.action is None
    assert life.local.memory.status.err == "starting container failed: no such file"


def test_a_removed_prepared_container_is_recreated() -> None:
    """`docker container prune` removes created containers."""
    life = created_life(TaskState.READY)
    assert isinstance(life.sees(None), Create)
    assert life.meets(Created(container_id="c2")) is None
    assert life.local.state is TaskState.READY


def test_host_ports_are_reported_as_the_engine_bound_them() -> None:
    made = msgspec.structs.replace(
        spec(),
        endpoint_spec=EndpointSpec(
            ports=(
                PortConfig(target_port=80, publish_mode="host"),
                PortConfig(target_port=443, published_port=443),
            )
        ),
    )
    seen = container(ports=(("tcp", 80, 49153), ("tcp", 443, 443)))
    life = Life(local(TaskState.STARTING, seen, spec=made))
    assert life.local.memory.status.host_ports == (
        HostPort(protocol="tcp", target_port=80, published_port=49153),
    )


@pytest.mark.parametrize(
    ("code", "text"),
    [(0, "complete: finished"), (3, "failed: starting (task: non-zero exit (3))")],
)
def test_a_container_that_is_removed_as_soon_as_it_ended_has_its_own_status(
    code: int, text: str
) -> None:
    """`docker container prune` on a timer, and a task of a moment."""
    life = created_life()
    life.meets(Done())
    life.local = msgspec.structs.replace(life.local, exit_code=code)
    assert life.meets(Inspected(container=None)) is None
    assert life.messages[-1] == text
