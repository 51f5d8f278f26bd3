"""Placement beyond Swarm's: operators, topology, preferences, bin-packing and taints."""

from collections import Counter

import pytest

from swarmd.dispatcher.scheduler import place
from swarmd.errors import SwarmError
from swarmd.explain.task import explain_task
from swarmd.model.node import Availability
from swarmd.model.scheduling.constraints import parse_preferences
from swarmd.model.settings import PREFER, STRATEGY, TAINTS, TOLERATE
from swarmd.model.spec import (
    Placement,
    PlacementPreference,
    Reservations,
    ResourceRequirements,
    Spread,
    UpdateConfig,
    UpdateOrder,
)
from swarmd.model.validation.validate import check_service, normalised
from tests.unit.dispatcher.cluster import GIB, constraints, spec
from tests.unit.dispatcher.scheduler.helpers.relations import Checked

RACKS = {"n1": "a", "n2": "a", "n3": "a", "n4": "b", "n5": "c"}
BIG = ResourceRequirements(reservations=Reservations(memory_bytes=3 * GIB))


@pytest.fixture
def cluster() -> Checked:
    made = Checked(0)
    for name, rack in RACKS.items():
        made.add_node(name, cpus=4, memory=8 * GIB, rack=rack, cores=str(4 * int(name[1])))
    made.add_node("n6")
    return made


def racks(cluster: Checked) -> str:
    cluster.pass_time(120)
    return "".join(RACKS[node] for node in cluster.nodes_of())


@pytest.mark.parametrize(
    ("expression", "nodes"),
    [
        ("node.labels.rack IS B", "4"),
        ("node.labels.rack CLUSTER c", "5"),
        ("node.labels.rack in (b, c)", "45"),
        ("node.labels.rack !in (a,b)", "56"),
        ("node.ip in (10.77.0.2/31, 10.77.0.6)", "236"),
        ("node.hostname=~.*n[12]", "12"),
        ("node.hostname LIKE n1", ""),
        ("node.labels.rack LIKE b|c", "45"),
        ("node.labels.rack UNLIKE a|b", "56"),
        ("node.labels.rack !~ [ac]", "46"),
        ("node.labels.cores >= 12", "345"),
        ("node.labels.cores < 8", "1"),
        ("node.labels.cores>12", "45"),
        ("node.labels.cores <= 8.0", "12"),
        ("node.labels.rack > 0", ""),
        ("node.id==n1 || node.labels.rack==c", "15"),
        ("node.id==n1 || n2", ""),
    ],
)
def test_an_operator_selects_nodes(cluster: Checked, expression: str, nodes: str) -> None:
    cluster.ask(spec(None, placement=constraints(expression)))
    assert "".join(task.node_id[1] for task in cluster.tasks()) == nodes


@pytest.mark.parametrize(
    ("expression", "problem"),
    [
        ("hostname UNIQUE", "write node.hostname"),
        ("node.id UNIQUE 2", "takes no value"),
        ("node.id MAX_PER 0", "a positive count"),
        ("node.id in a,b", "a list such as"),
        ("node.id > many", "a number"),
        ("node.id LIKE (", "is invalid"),
        ("node.id LIKE (a+)+b", "too slow"),
        ("node.id UNIQUE || node.id IS a", "cannot be combined"),
        ("node.id NEAR web", "use CLUSTER or UNIQUE"),
        ("node.id UNIQUE", "needs a replicated service"),
    ],
)
def test_a_bad_constraint_is_refused(expression: str, problem: str) -> None:
    with pytest.raises(SwarmError, match=problem):
        check_service(normalised(spec(None, placement=constraints(expression))))


@pytest.mark.parametrize(
    ("rule", "placed"),
    [
        ("UNIQUE", "abc"),
        ("MAX_PER 2", "aabbcc"),
        ("GROUP_BY 3", "aaabbbccc"),
        ("GROUP_BY 4", "abc"),
        ("CLUSTER", "a" * 9),
    ],
)
def test_topology_limits_the_tasks_in_a_domain(cluster: Checked, rule: str, placed: str) -> None:
    cluster.ask(spec(9, placement=constraints(f"node.labels.rack {rule}")))
    assert racks(cluster) == placed
    assert (f"{rule} not satisfied on 5 nodes" in cluster.explained()) == (len(placed) < 9)


@pytest.mark.parametrize("order", UpdateOrder)
@pytest.mark.parametrize(("rule", "count"), [("UNIQUE", 3), ("GROUP_BY", 3), ("CLUSTER", 1)])
def test_updates_establish_and_keep_a_topology(
    cluster: Checked, order: UpdateOrder, rule: str, count: int
) -> None:
    cluster.ask(spec(3, placement=constraints("node.id in (n1, n2, n4)")))
    assert racks(cluster) == "aab"
    config = UpdateConfig(parallelism=1, max_failure_ratio=0, order=order)
    for forced in (0, 1):
        placement = constraints(f"node.labels.rack {rule}")
        service = cluster.ask(
            spec(3, placement=placement, update_config=config, force_update=forced)
        )
        assert len(set(racks(cluster))) == count
        assert [task.spec_version for task in cluster.running()] == [service.spec_version] * 3


def test_groups_stay_even_when_scaling_down_and_when_a_rack_fails(cluster: Checked) -> None:
    for each in (30, 2):
        cluster.ask(spec(3 * each, placement=constraints("node.labels.rack GROUP_BY")))
        assert Counter(racks(cluster)) == dict.fromkeys("abc", each)
    cluster.down("n5")
    assert racks(cluster) == "aaabbb"


@pytest.mark.parametrize(("domains", "preferences"), [(3, 0), (120, 0), (3, 1)])
def test_grouping_checks_each_node_and_task_only_a_few_times(
    domains: int, preferences: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = Checked(0)
    for number in range(120):
        cluster.add_node(f"n{number}", rack=str(number % domains))
    checks = []
    first_no = place.first_no
    monkeypatch.setattr(place, "first_no", lambda *args: checks.append(1) or first_no(*args))
    by_rack = (PlacementPreference(spread=Spread(spread_descriptor="node.labels.rack")),)
    placement = Placement(
        constraints=("node.labels.rack GROUP_BY",), preferences=by_rack[:preferences]
    )
    cluster.ask(spec(240, placement=placement))
    assert set(Counter(task.node_id for task in cluster.tasks()).values()) == {2}
    assert len(checks) <= 3 * (120 + 240)


def test_clustered_tasks_leave_a_drained_node_together(cluster: Checked) -> None:
    cluster.ask(spec(3, placement=constraints("node.id CLUSTER")))
    cluster.settle()
    cluster.change_node("n1", availability=Availability.DRAIN)
    cluster.pass_time(60)
    assert cluster.nodes_of() == ["n2"] * 3


def test_near_waits_for_the_other_service_and_apart_avoids_it(cluster: Checked) -> None:
    cluster.ask(spec(3, placement=constraints("node.labels.rack NEAR db", "node.id APART db")))
    assert racks(cluster) == ""
    cluster.ask(spec(name="db"))
    cluster.settle()
    assert (cluster.nodes_of("db"), set(cluster.nodes_of())) == (["n1"], {"n2", "n3"})


def test_near_and_apart_take_the_short_names_of_a_stack(cluster: Checked) -> None:
    rules = constraints("node.labels.rack NEAR db", "node.id APART db")
    cluster.ask(spec(3, labels={"com.docker.stack.namespace": "shop"}, placement=rules))
    cluster.ask(spec(name="shop_db"))
    cluster.settle()
    assert (cluster.nodes_of("shop_db"), set(cluster.nodes_of())) == (["n1"], {"n2", "n3"})


def test_preferred_nodes_fill_first_by_weight(cluster: Checked) -> None:
    labels = {PREFER: "50: node.labels.rack==c; node.labels.rack==b; -5: node.id==n1"}
    cluster.ask(spec(5, labels=labels, resources=BIG))
    assert [task.node_id for task in cluster.tasks()] == ["n5", "n5", "n4", "n4", "n2"]
    assert "preferences" in explain_task(cluster.tables, cluster.tasks()[0]).placement[-1]
    with pytest.raises(SwarmError, match="only in --constraint"):
        parse_preferences({PREFER: "node.id UNIQUE"})


def test_bin_packing_fills_one_node_after_another(cluster: Checked) -> None:
    cluster.ask(spec(name="db", resources=BIG, placement=constraints("node.id==n4")))
    cluster.ask(spec(3, labels={STRATEGY: "binpack"}, resources=BIG))
    assert [task.node_id for task in cluster.tasks()] == ["n4", "n1", "n1"]
    assert "bin-packing" in explain_task(cluster.tables, cluster.tasks()[0]).placement[-1]


@pytest.mark.parametrize("replicas", [1, None])
def test_a_tainted_node_takes_only_services_that_tolerate_it(replicas: int | None) -> None:
    cluster = Checked(1)
    cluster.change_node("n1", labels={TAINTS: "gpu, billing"})
    cluster.ask(spec(replicas, labels={TOLERATE: "gpu"}))
    assert cluster.errors() == (
        {"no suitable node (untolerated taint on 1 node)"} if replicas else set()
    )
    for tolerated in ("billing,gpu", ""):
        cluster.ask(spec(replicas, labels={TOLERATE: tolerated}))
        cluster.settle()
        assert cluster.nodes_of() == ["n1"]


def test_the_explanation_names_the_taint() -> None:
    cluster = Checked(1)
    cluster.change_node("n1", labels={TAINTS: "gpu"})
    cluster.ask(spec())
    assert "tolerate gpu" in cluster.explained()


def test_a_pattern_tells_an_empty_label_from_a_missing_one(cluster: Checked) -> None:
    cluster.add_node("n7", gpu="")
    cluster.ask(spec(None, placement=constraints("node.labels.gpu =~ .*")))
    assert [task.node_id for task in cluster.tasks()] == ["n7"]
