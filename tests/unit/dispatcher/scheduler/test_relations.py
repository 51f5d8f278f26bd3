"""Dependencies, partners and grants, as the leader decides them."""

import pytest

from swarmd.api.writes import service as decide_service
from swarmd.errors import InvalidArgumentError, PreconditionError
from swarmd.explain.forecast import Forecast
from swarmd.model.containers.container_options import (
    IPC_OF,
    NETWORK_OF,
    PID_OF,
    POST_START,
    PRE_STOP,
    PRIVILEGED,
    VOLUMES_FROM,
)
from swarmd.model.node import Availability
from swarmd.model.settings import DEPENDS_ON
from swarmd.model.spec import SECOND, ContainerSpec, RestartCondition, ServiceSpec
from swarmd.model.task import ContainerStatus, TaskState
from tests.unit.dispatcher.cluster import constraints, no_delay, spec
from tests.unit.dispatcher.scheduler.helpers.relations import Checked

ONCE = no_delay(condition=RestartCondition.ON_FAILURE)


def after(text: str, replicas: int | None = 1, name: str = "web", **parts: object) -> ServiceSpec:
    return spec(replicas, name=name, labels={DEPENDS_ON: text}, **parts)


def labelled(labels: dict[str, str], replicas: int | None = 1, **parts: object) -> ServiceSpec:
    container = ContainerSpec(image="busybox", labels=labels)
    return spec(replicas, name="web", container_spec=container, **parts)


@pytest.mark.parametrize("replicas", [2, None])
def test_tasks_wait_for_each_condition_and_say_so(replicas: int | None) -> None:
    cluster = Checked()
    cluster.deploy(after("db:healthy", replicas))
    cluster.deploy(after("db", name="eager"))
    assert cluster.errors() == {"waiting for db to be created"}
    cluster.deploy(spec(name="db"))
    cluster.report("db", TaskState.STARTING)
    assert cluster.tasks("eager")[0].status.err == "waiting for db to start"
    cluster.report("db", TaskState.STARTING, container=ContainerStatus(container_id="c", pid=7))
    assert cluster.tasks("eager")[0].state is TaskState.ASSIGNED
    assert cluster.explained().endswith("Main cause: waiting for db to be healthy")
    cluster.report("db", TaskState.RUNNING)
    assert {task.state for task in cluster.tasks()} == {TaskState.ASSIGNED}


def test_a_restart_waits_for_a_dependency_that_fails_during_the_delay() -> None:
    cluster = Checked()
    cluster.deploy(spec(name="db"))
    cluster.deploy(after("db:healthy", 2))
    cluster.settle()
    cluster.report("web", TaskState.FAILED)
    cluster.now += 3 * SECOND
    cluster.report("db", TaskState.FAILED)
    cluster.pass_time(4)
    assert [task.slot for task in cluster.running()] == [2]
    cluster.pass_time(2)
    assert len(cluster.running()) == 2


def test_old_tasks_keep_running_until_the_new_migration_has_succeeded() -> None:
    cluster = Checked()
    for version in (0, 1):
        old = cluster.running()
        cluster.deploy(spec(name="migrate", restart_policy=ONCE, force_update=version))
        cluster.deploy(after("migrate:completed", force_update=version))
        cluster.report("migrate", TaskState.FAILED)
        cluster.pass_time(60)
        assert cluster.running() == old
        assert "waiting for migrate to complete" in cluster.explained()
        cluster.report("migrate", TaskState.COMPLETE)
        cluster.pass_time(60)
        assert [task.spec_version for task in cluster.running()] == [version + 1]


def test_a_migration_that_completes_quickly_does_not_fail_its_update() -> None:
    cluster = Checked()
    cluster.deploy(after("migrate:completed"))
    for version in (0, 1):
        service = cluster.deploy(spec(name="migrate", restart_policy=ONCE, force_update=version))
        cluster.report("migrate", TaskState.COMPLETE)
        cluster.pass_time(60)
    status = cluster.tables.services()[service.id].update_status
    assert status is not None
    assert status.message == "update completed"


def test_a_finished_or_empty_dependency_does_not_block() -> None:
    cluster = Checked()
    cluster.deploy(spec(0, name="off"))
    cluster.deploy(spec(None, name="nowhere", placement=constraints("node.id==x")))
    cluster.deploy(spec(name="setup", restart_policy=ONCE))
    cluster.report("setup", TaskState.COMPLETE)
    cluster.deploy(after("off:healthy,nowhere,setup"))
    assert cluster.tasks()[0].state is TaskState.ASSIGNED


def test_a_forecast_assumes_that_the_migration_succeeds() -> None:
    cluster = Checked()
    cluster.deploy(spec(name="migrate", restart_policy=no_delay()))
    web = cluster.deploy(after("migrate:completed"))
    forecast = Forecast(cluster.tables.view(), cluster.now)
    list(forecast.run())
    assert [task.is_running for task in forecast.view().tasks_of(web.id).values()] == [True]


def test_a_cycle_is_refused_also_by_way_of_a_rollback() -> None:
    cluster = Checked()
    cluster.ask(labelled({NETWORK_OF: "api"}))
    cluster.ask(after("DB", name="api"))
    with pytest.raises(InvalidArgumentError, match="dependency cycle: db → web → api → db"):
        cluster.ask(after("web", name="db"))
    cluster.ask(spec())
    cluster.ask(after("web", name="db"))
    with pytest.raises(PreconditionError, match="dependency cycle"):
        decide_service.roll_back("web", cluster.tables.index)(cluster.tables.view(), cluster.now)


@pytest.mark.parametrize(("own", "theirs"), [(3, 3), (None, None), (3, None), (None, 3)])
def test_tasks_pair_one_to_one_through_failures_and_updates(
    own: int | None, theirs: int | None
) -> None:
    cluster = Checked()
    cluster.deploy(spec(theirs, name="vpn"))
    cluster.deploy(labelled({NETWORK_OF: "vpn"}, own))
    cluster.report("vpn", TaskState.RUNNING)
    assert sum(bool(task.partners) for task in cluster.tasks()) == 1
    cluster.settle()
    cluster.assert_paired(3)
    cluster.report("vpn", TaskState.FAILED)
    cluster.pass_time(10)
    cluster.assert_paired(3)
    cluster.deploy(spec(theirs, name="vpn", force_update=1))
    cluster.deploy(labelled({NETWORK_OF: "vpn"}, own, force_update=1))
    cluster.pass_time(60)
    cluster.assert_paired(3)
    cluster.remove("vpn")
    cluster.settle()
    assert not cluster.running()


def test_pairs_move_together_and_stay_pairs_when_both_are_scaled_down() -> None:
    cluster = Checked()
    cluster.deploy(spec(4, name="vpn"))
    cluster.deploy(labelled({NETWORK_OF: "vpn"}, 4))
    cluster.settle()
    cluster.change_node("n1", availability=Availability.DRAIN)
    cluster.pass_time(60)
    cluster.assert_paired(4)
    cluster.deploy(spec(2, name="vpn"))
    cluster.settle()
    cluster.deploy(labelled({NETWORK_OF: "vpn"}, 2))
    cluster.settle()
    cluster.assert_paired(2)
    cluster.down("n2")
    cluster.pass_time(60)
    cluster.assert_paired(2)
    assert cluster.nodes_of() == ["n3", "n3"]


def test_volumes_outlive_their_container_until_it_is_replaced() -> None:
    cluster = Checked()
    cluster.deploy(labelled({VOLUMES_FROM: "data:ro"}))
    for version in (0, 1):
        cluster.deploy(spec(name="data", restart_policy=ONCE, force_update=version))
        cluster.report("data", TaskState.COMPLETE)
        cluster.pass_time(60)
        assert cluster.running()[0].partners[0].task_id == cluster.tasks("data")[0].id
        assert len(cluster.tasks()) == version + 1


@pytest.mark.parametrize(("label", "what"), [(PID_OF, "processes"), (IPC_OF, "IPC namespace")])
def test_a_namespace_ends_with_its_container(label: str, what: str) -> None:
    cluster = Checked()
    cluster.deploy(spec(name="vpn", restart_policy=ONCE))
    cluster.deploy(labelled({label: "vpn"}))
    cluster.settle()
    cluster.assert_paired(1)
    cluster.report("vpn", TaskState.COMPLETE)
    cluster.pass_time(60)
    assert cluster.errors() == {f"waiting for vpn to start, to share its {what}"}


def test_a_task_says_why_it_cannot_join_its_partners() -> None:
    cluster = Checked()
    cluster.deploy(spec(name="vpn"))
    cluster.deploy(spec(name="data"))
    cluster.deploy(labelled({NETWORK_OF: "vpn", VOLUMES_FROM: "data"}))
    cluster.settle()
    assert cluster.errors() == {"waiting for data to start on host-n1, to share its volumes"}
    cluster.deploy(labelled({NETWORK_OF: "vpn"}, placement=constraints("node.id==n3")))
    assert "not satisfied on 1 node: host-n1, where vpn runs" in cluster.explained()


HOOKS = '[{"command": "a"}, {"command": "b", "privileged": true}]'


@pytest.mark.parametrize("labels", [{PRIVILEGED: "yes"}, {POST_START: HOOKS}, {PRE_STOP: HOOKS}])
def test_a_privileged_task_runs_only_while_its_node_allows_it(labels: dict[str, str]) -> None:
    cluster = Checked()
    cluster.deploy(labelled(labels, 2))
    assert cluster.errors() == {"no suitable node (privileged not allowed on 3 nodes)"}
    assert "start swarmd with --allow privileged" in cluster.explained()
    cluster.allow("n2", "privileged")
    assert cluster.nodes_of() == ["n2", "n2"]
    cluster.allow("n3", "privileged")
    cluster.allow("n2", "gpus")
    assert cluster.nodes_of() == ["n3", "n3"]
