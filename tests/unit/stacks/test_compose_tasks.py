"""What the leader decides otherwise for the services of `swarmd up`."""

import pytest

from swarmd.agent.statuses import UNHEALTHY
from swarmd.model.deployment.project import COMPOSE, START_DEADLINE
from swarmd.model.deployment.rollout import AUTO_ROLLBACK, HEALTH_WAIT
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.settings import DEPENDS_ON, ONE_SHOT, STICKY, STRATEGY
from swarmd.model.spec import (
    SECOND,
    ContainerSpec,
    EndpointSpec,
    Mount,
    PortConfig,
    Reservations,
    ResourceRequirements,
    RestartCondition,
)
from swarmd.model.storage.volumes import SHARED_HOME
from swarmd.model.task import ContainerStatus, TaskState
from swarmd.stacks.progress import Progress, State, judged
from tests.unit.dispatcher.cluster import GIB, no_delay, spec
from tests.unit.dispatcher.scheduler.helpers.relations import Checked

OF_UP = {COMPOSE: "yes", NAMESPACE_LABEL: "shop"}
PROCESS = ContainerStatus(container_id="c", pid=7)
SCRIPT = {"container_spec": ContainerSpec(image="busybox", args=("script",))}
PORT = {"endpoint_spec": EndpointSpec(ports=(PortConfig(target_port=80),))}


def progress(cluster: Checked) -> Progress:
    return judged(cluster.tables, [cluster.tables.service_named("web")], cluster.now)[0]


@pytest.mark.parametrize(
    ("labels", "state", "err", "starts"),
    [
        ({}, TaskState.STARTING, "", True),
        (OF_UP, TaskState.STARTING, "", False),
        (OF_UP, TaskState.STARTING, "not healthy yet", True),
        (OF_UP, TaskState.RUNNING, "", True),
        (OF_UP, TaskState.COMPLETE, "", True),
    ],
)
def test_a_plain_dependency_is_awaited_until_its_check_has_a_verdict(
    labels: dict[str, str], state: TaskState, err: str, *, starts: bool
) -> None:
    cluster = Checked()
    cluster.deploy(spec(name="db"))
    cluster.deploy(spec(labels={**labels, DEPENDS_ON: "db"}))
    cluster.report("db", TaskState.STARTING, container=PROCESS)
    cluster.report("db", state, container=PROCESS, err=err)
    assert bool(cluster.tasks()[0].node_id) == starts


@pytest.mark.parametrize(
    ("labels", "memory", "nodes"),
    [(OF_UP, 1, 1), (OF_UP, 3, 2), (OF_UP | {STRATEGY: "spread"}, 1, 3), ({}, 1, 3)],
)
def test_new_homes_share_a_node_unless_the_file_or_the_room_says_otherwise(
    labels: dict[str, str], memory: int, nodes: int
) -> None:
    cluster = Checked()
    resources = ResourceRequirements(reservations=Reservations(memory_bytes=memory * GIB))
    for name in "abc":
        home = {STICKY: "yes", SHARED_HOME: name, NAMESPACE_LABEL: "shop"}
        cluster.deploy(spec(name=name, labels=labels | home, resources=resources))
    cluster.settle()
    assert len({cluster.nodes_of(name)[0] for name in "abc"}) == nodes


@pytest.mark.parametrize(
    ("parts", "seconds", "state", "stopped"),
    [
        ({}, 1, TaskState.COMPLETE, 0),
        ({}, 10, TaskState.COMPLETE, 1),
        (SCRIPT, 200, TaskState.COMPLETE, 0),
        (SCRIPT, 400, TaskState.COMPLETE, 1),
        (SCRIPT, 1, TaskState.FAILED, 1),
        (SCRIPT | PORT, 1, TaskState.COMPLETE, 1),
        ({"labels": {ONE_SHOT: "yes"}}, 400, TaskState.COMPLETE, 0),
        ({"labels": {ONE_SHOT: "no"}}, 1, TaskState.COMPLETE, 1),
    ],
)
def test_a_stopped_server_is_told_from_a_one_shot(
    parts: dict[str, object], seconds: int, state: TaskState, stopped: int
) -> None:
    cluster = Checked()
    cluster.deploy(spec(restart_policy=no_delay(condition=RestartCondition.NONE), **parts))
    cluster.settle()
    cluster.pass_time(seconds)
    assert progress(cluster).stopped_slots == 0
    cluster.report("web", state)
    assert progress(cluster).stopped_slots == stopped


def test_a_deployment_fails_at_the_first_start_that_misses_its_deadline() -> None:
    cluster = Checked()
    cluster.ask(spec(labels={START_DEADLINE: "10m"}))
    cluster.report("web", TaskState.FAILED, err=UNHEALTHY)
    assert progress(cluster).state is State.FAILED


@pytest.mark.parametrize(
    ("replicas", "first_start_s", "mounts", "err", "fails_after_s"),
    [
        (1, 1, (), "not healthy yet", 60),
        (1, 1, (), "not ready: connection refused", 60),
        (1, 90, (), "not healthy yet", 180),
        (1, 1, (), "", None),
        (2, 1, (), "not healthy yet", None),
        (1, 1, (Mount(type="volume", source="data", target="/d"),), "not healthy yet", None),
    ],
    ids=["check", "probe", "always slow", "start period", "others serve", "migration"],
)
def test_an_unhealthy_update_fails_early_only_if_a_rollback_ends_an_outage(
    replicas: int,
    first_start_s: int,
    mounts: tuple[Mount, ...],
    err: str,
    fails_after_s: int | None,
) -> None:
    cluster = Checked()
    old, new = (
        spec(
            replicas=replicas,
            labels={AUTO_ROLLBACK: "yes", HEALTH_WAIT: "1m"},
            container_spec=ContainerSpec(image=image, mounts=mounts),
        )
        for image in ("app:1", "app:2")
    )
    cluster.ask(old)
    cluster.report("web", TaskState.STARTING, container=PROCESS, err=err)
    cluster.now += first_start_s * SECOND
    assert progress(cluster).state is State.WORKING
    cluster.settle()
    cluster.pass_time(10)
    cluster.ask(new)
    (successor,) = (task for task in cluster.tasks() if task.replaces)
    cluster.set_status(cluster.tables.task(successor.replaces), TaskState.SHUTDOWN)
    cluster.think()
    cluster.set_status(
        cluster.tables.task(successor.id), TaskState.STARTING, container=PROCESS, err=err
    )
    cluster.now += ((fails_after_s or 500) - 2) * SECOND
    assert progress(cluster).state is State.WORKING
    cluster.now += 4 * SECOND
    assert progress(cluster).has_failed == bool(fails_after_s)
