"""Priorities and preemption."""

from random import Random

import msgspec
import pytest

from swarmd.api.writes import service as decide_service
from swarmd.errors import InvalidArgumentError
from swarmd.explain.forecast import Forecast, compared
from swarmd.explain.task import explain_task
from swarmd.model.ids import RequestID
from swarmd.model.node import Availability
from swarmd.model.settings import MIN_RUNNING, PRIORITY, check_settings
from swarmd.model.spec import (
    ContainerSpec,
    EndpointSpec,
    Mount,
    PortConfig,
    Reservations,
    ResourceRequirements,
    RestartCondition,
    ServiceSpec,
)
from swarmd.model.task import ContainerStatus, TaskState
from tests.unit.dispatcher.cluster import GIB, constraints, no_delay, spec
from tests.unit.dispatcher.scheduler.helpers.relations import Checked


def sized(
    name: str, replicas: int | None, gib: int, priority: int = 0, least: str = "", **parts: object
) -> ServiceSpec:
    resources = ResourceRequirements(reservations=Reservations(memory_bytes=gib * GIB))
    labels = {PRIORITY: str(priority), MIN_RUNNING: least}
    return spec(replicas, name=name, labels=labels, resources=resources, **parts)


def having(nodes: int, *specs: ServiceSpec) -> Checked:
    """Each node has 8 GiB."""
    cluster = Checked(nodes)
    for one in specs:
        cluster.ask(one)
        cluster.settle()
    return cluster


@pytest.mark.parametrize(("sticky", "running"), [("no", 1), ("yes", 0)])
def test_a_task_with_a_volume_is_preempted_only_if_it_returns(sticky: str, running: int) -> None:
    cluster = having(
        1, msgspec.structs.replace(sized("db", 1, 8), labels={"swarmd.sticky": sticky})
    )
    container = ContainerStatus(container_id="c", has_volumes=True)
    cluster.set_status(cluster.running("db")[0], TaskState.RUNNING, container=container)
    cluster.ask(sized("web", 1, 4, 10))
    cluster.settle()
    assert len(cluster.running("db")) == running


@pytest.mark.parametrize(("read_only", "running"), [(False, 1), (True, 0)])
def test_a_task_with_a_writable_bind_mount_is_not_preempted(read_only: bool, running: int) -> None:
    mount = Mount(type="bind", source="/srv", target="/data", read_only=read_only)
    db = sized("db", 1, 8, container_spec=ContainerSpec(image="busybox", mounts=(mount,)))
    assert len(having(1, db, sized("web", 1, 4, 10)).running("db")) == running


def test_the_room_is_held_until_the_last_victim_has_ended() -> None:
    cluster = having(1, sized("low", 4, 2))
    cluster.ask(sized("web", 1, 4, 10))
    first, _ = (task for task in cluster.tasks("low") if not task.is_wanted)
    cluster.set_status(first, TaskState.SHUTDOWN)
    cluster.think()
    assert "waiting for tasks to stop on host-n1" in cluster.explained()
    assert "room held" in cluster.tasks("low")[2].status.err
    cluster.settle()
    assert (len(cluster.running()), len(cluster.tasks("low"))) == (1, 6)
    assert not cluster.tables.node("n1").nominees
    cluster.remove("web")
    cluster.settle()
    assert "web preempted" in explain_task(cluster.tables, cluster.running("low")[3]).placement[0]


def test_only_the_needed_victims_of_lowest_priority_are_evicted() -> None:
    others = sized("mid", 1, 8, 5), sized("low", 1, 6, 1), sized("small", 1, 2)
    cluster = having(2, *others, sized("web", 1, 6, 10))
    assert cluster.nodes_of() == ["n2"]
    assert [len(cluster.tasks(one.name)) for one in others] == [1, 2, 1]


@pytest.mark.parametrize("replicas", [4, None])
def test_min_running_limits_the_victims(replicas: int | None) -> None:
    cluster = having(4, sized("low", replicas, 8, 0, "75%"), sized("web", replicas, 8, 1))
    assert (len(cluster.running()), len(cluster.running("low"))) == (1, 3)
    cluster.ask(sized("low", replicas, 8, 0, "1"))
    cluster.settle()
    assert (len(cluster.running()), len(cluster.running("low"))) == (3, 1)


@pytest.mark.parametrize(
    ("low", "web"),
    [
        (sized("low", 1, 8, 1), sized("web", 1, 8, 1)),
        (sized("low", 1, 8), sized("web", 1, 9, 1)),
        (sized("low", 2, 4, 0, "1"), sized("web", 1, 8, 1)),
        (sized("low", 1, 8), sized("web", 1, 8, 1, placement=constraints("node.id NEAR low"))),
        (
            sized("low", 1, 8, restart_policy=no_delay(condition=RestartCondition.NONE)),
            sized("web", 1, 8, 1),
        ),
    ],
)
def test_no_task_is_evicted_needlessly_or_without_a_replacement(
    low: ServiceSpec, web: ServiceSpec
) -> None:
    cluster = having(1, low, web)
    assert cluster.running("low") == cluster.tasks("low")


def test_a_host_port_is_taken_over() -> None:
    port = PortConfig(protocol="tcp", target_port=80, published_port=80, publish_mode="host")
    ports = {"endpoint_spec": EndpointSpec(ports=(port,))}
    assert having(1, sized("low", 1, 0, **ports), sized("web", 1, 0, 1, **ports)).running()


def test_a_nominee_does_not_wait_for_a_paused_node() -> None:
    cluster = having(2, sized("low", 2, 8))
    cluster.ask(sized("web", 1, 8, 1))
    cluster.change_node("n1", availability=Availability.PAUSE)
    cluster.settle()
    assert cluster.nodes_of() == ["n2"]


def test_a_forecast_names_the_preempting_service() -> None:
    cluster = having(1, sized("low", 2, 4))
    view = cluster.tables.view()
    now = cluster.now
    forecast = Forecast(view, now)
    forecast.change(*decide_service.create(RequestID("r"), sized("web", 1, 4, 1), "")(view, now))
    list(forecast.run())
    assert compared(view, forecast.view())[0].reason.startswith("preempted by web; ")


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(12))
def test_competing_services_converge_within_their_budgets(seed: int) -> None:
    chance = Random(seed)
    cluster = having(4, sized("low", 12, 2, 0, "5"))
    for _ in range(25):
        gib = chance.randint(1, 5)
        cluster.ask(sized(f"s{gib}", chance.randrange(5), gib, chance.randrange(4)))
        for task in list(cluster.tables.tasks()):
            if task.takes_room and not task.is_wanted and chance.randrange(2):
                cluster.set_status(task, TaskState.SHUTDOWN)
                cluster.think()
        if not chance.randrange(3):
            cluster.settle()
        assert len(cluster.running("low")) >= 5
        assert all(cluster.tables.usage(i).memory_bytes <= 8 * GIB for i in cluster.tables.nodes())


def test_a_priority_needs_a_number() -> None:
    with pytest.raises(InvalidArgumentError, match="whole number"):
        check_settings({PRIORITY: "high"})
