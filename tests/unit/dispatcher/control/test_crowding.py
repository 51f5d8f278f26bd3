"""A new limit of replicas for each node spreads them, and takes none away from its data."""

import pytest
from msgspec.structs import replace

from swarmd.api.writes import service as decide_service
from swarmd.dispatcher.control.versions import successor
from swarmd.explain.forecast import Forecast
from swarmd.health.crowding import find_crowded_node
from swarmd.model.features import OLDEST_LEVEL
from swarmd.model.service import UpdateState
from swarmd.model.settings import STICKY, home_label
from swarmd.model.spec import Placement
from swarmd.store.entry import PutService, PutSpec
from swarmd.store.homes import homes_of
from swarmd.volumes.drains import forecast_drains
from tests.unit.dispatcher.cluster import constraints, spec
from tests.unit.dispatcher.control.helpers.data import (
    ANONYMOUS,
    DATA,
    FOLDER,
    PER_SLOT,
    START_FIRST,
    DataCluster,
    with_data,
)

ON_N1 = constraints("node.id==n1")
ONE_EACH = Placement(max_replicas=1)
SPREAD = ["n1", "n2", "n3"]


def crowd(*specs):
    cluster = DataCluster()
    for wanted in specs:
        ship(cluster, wanted)
    assert cluster.nodes_of() == ["n1"] * 3
    return cluster


def ship(cluster, wanted):
    cluster.ask(wanted)
    cluster.pass_time(60)
    cluster.check_rest()


def list_advice(view):
    problems = find_crowded_node(view, view.service_named("web"))
    return [step.line for problem in problems for step in problem.steps]


@pytest.mark.parametrize("order", [None, START_FIRST])
@pytest.mark.parametrize("limit", [1, 2, 3])
def test_only_the_replicas_above_the_limit_are_replaced(limit, order):
    cluster = crowd(spec(3, placement=ON_N1))
    tasks = cluster.running()
    cluster.ask(spec(3, placement=Placement(max_replicas=limit), update_config=order))
    assert len(cluster.running()) >= 2
    cluster.pass_time(60)
    assert [task for task in cluster.running() if task.node_id == "n1"] == tasks[:limit]
    assert len(cluster.running()) == 3
    assert len(cluster.tasks()) == 6 - limit
    assert not list_advice(cluster.tables)


def test_without_room_the_update_waits_at_its_first_replica():
    cluster = crowd(spec(3, placement=ON_N1))
    ship(cluster, spec(3, placement=replace(ON_N1, max_replicas=1)))
    assert len(cluster.running()) == 2
    assert "max replicas per node" in cluster.waiting()[0]


def test_a_rollback_applies_the_former_limit():
    cluster = DataCluster()
    ship(cluster, spec(3, placement=ONE_EACH))
    ship(cluster, spec(3, placement=ON_N1))
    decide = decide_service.roll_back("web", cluster.tables.index)
    cluster.commit(*decide(cluster.tables.view(), cluster.now))
    cluster.pass_time(60)
    assert cluster.nodes_of() == SPREAD


def test_an_upgrade_leaves_the_tasks_that_a_former_release_has_left():
    cluster = crowd(spec(3, placement=ON_N1))
    tasks = cluster.running()
    service = cluster.tables.service_named("web")
    limited = spec(3, placement=ONE_EACH)
    stored = replace(successor(cluster.tables, service, limited), proven_at=cluster.now)
    service = replace(service, spec_version=stored.version)
    cluster.commit(PutSpec(record=stored), PutService(record=service))
    ship(cluster, limited)
    assert cluster.running() == tasks
    assert list_advice(cluster.tables)[0] == "swarmd service update --force web"
    ship(cluster, spec(3, placement=ONE_EACH, force_update=1))
    assert cluster.nodes_of() == SPREAD


@pytest.mark.parametrize("first_replicas", [1, 3])
@pytest.mark.parametrize("mount", [DATA, FOLDER, ANONYMOUS], ids=["volume", "folder", "anonymous"])
def test_replicas_whose_data_cannot_follow_stay(mount, first_replicas):
    cluster = crowd(*(with_data(count, mount, placement=ON_N1) for count in (first_replicas, 3)))
    tasks = cluster.running()
    cluster.misled.clear()
    ship(cluster, with_data(3, mount, placement=ONE_EACH))
    assert (cluster.running(), cluster.misled) == (tasks, [])
    assert "--replicas-max-per-node 0" in list_advice(cluster.tables)[0]


def test_the_readers_of_another_services_volume_stay():
    cluster = DataCluster()
    ship(cluster, with_data(name="writer", placement=ON_N1))
    for placement in (ON_N1, ONE_EACH):
        ship(cluster, with_data(3, replace(DATA, read_only=True), placement=placement))
        assert cluster.nodes_of() == ["n1"] * 3


def test_a_cache_holds_no_replica():
    parts = {"labels": {STICKY: "no"}}
    cluster = crowd(with_data(3, placement=ON_N1, **parts))
    ship(cluster, with_data(3, placement=ONE_EACH, **parts))
    assert cluster.nodes_of() == SPREAD


@pytest.mark.parametrize("is_old", [False, True])
def test_an_unwritten_folder_holds_a_replica_only_on_a_node_that_cannot_tell(is_old):
    cluster = DataCluster()
    cluster.writes = False
    if is_old:
        description = replace(cluster.tables.node("n1").description, feature_level=OLDEST_LEVEL)
        cluster.change_node("n1", description=description)
    ship(cluster, with_data(3, FOLDER, placement=ON_N1))
    ship(cluster, with_data(3, FOLDER, placement=ONE_EACH))
    assert cluster.nodes_of() == (["n1"] * 3 if is_old else SPREAD)


def test_the_first_replica_returns_to_its_data_beside_the_others():
    cluster = crowd(with_data(1, placement=ON_N1), with_data(3, placement=ON_N1))
    ship(cluster, with_data(3, placement=ONE_EACH))
    cluster.crash()
    assert cluster.nodes_of() == ["n1"] * 3
    ship(cluster, with_data(3, placement=ONE_EACH, force_update=1))
    assert (cluster.running()[0].node_id, cluster.nodes_of()) == ("n1", SPREAD)


def play_moves(cluster):
    forecast = Forecast(cluster.tables.view(), cluster.now, forecast_drains)
    for _ in forecast.run():
        pass
    return forecast.view()


@pytest.mark.parametrize("image", ["busybox", "other"])
@pytest.mark.parametrize(
    ("excluded", "nodes"),
    [((), SPREAD), (("node.id!=n3",), ["n1", "n2", "n1"]), (ON_N1.constraints, ["n1"] * 3)],
)
def test_replicas_move_with_data_of_their_own_or_run_on(excluded, nodes, image):
    cluster = crowd(with_data(3, PER_SLOT, placement=ON_N1))
    first, *others = cluster.running()
    placement = Placement(constraints=excluded, max_replicas=1)
    ship(cluster, with_data(3, PER_SLOT, placement=placement, image=image))
    assert cluster.running()[1:] == others, "they wait for their moves"
    view = play_moves(cluster)
    tasks = sorted((task for task in view.tasks() if task.is_wanted), key=lambda task: task.slot)
    assert [task.node_id for task in tasks if task.is_running] == nodes
    assert [homes_of(view, home_label("web", slot))[0].id for slot in (1, 2, 3)] == nodes
    assert (tasks[0].id == first.id) == (image == "busybox")
    assert view.service_named("web").update_status.state is UpdateState.COMPLETED
    assert list_advice(view)[:1] == ([] if nodes == SPREAD else ["swarmd volume move web.3"])
