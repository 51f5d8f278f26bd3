"""A user asks why a task is on its node, and what happened in its slot."""

import re

import msgspec
import pytest

from swarmd.cli.commands.explain import task_lines
from swarmd.errors import NotFoundError
from swarmd.explain.task import explain_task
from swarmd.model.spec import SECOND, Placement
from swarmd.model.task import TaskState
from swarmd.store.entry import PutTask
from swarmd.store.find import find_named_task
from tests.unit.dispatcher.cluster import Cluster, constraints, no_delay, spec


def task(cluster, name="web.1"):
    return find_named_task(cluster.tables.view(), name)


def explained(cluster, name="web.1"):
    return explain_task(cluster.tables.view(), task(cluster, name))


def test_the_reason_is_that_of_the_moment_of_the_choice():
    cluster = Cluster(nodes=2)
    cluster.deploy(spec(3))
    cluster.deploy(spec(1, name="db"))
    cluster.add_node("n3")
    for name, reason in (
        ("web.1", "as good as host-n2.*joined .*earlier"),
        ("web.2", "fewer tasks of this service .*host-n1.* 0 against 1"),
        ("db.1", "fewer tasks in all .*host-n1.* 1 against 2"),
    ):
        assert re.search(reason, explained(cluster, name).placement[1])
    assert explained(cluster).placement[0].startswith("2 nodes ")


def test_in_a_large_swarm_the_number_of_eligible_nodes_is_a_lower_bound():
    cluster = Cluster(nodes=800, ingress=False)
    cluster.deploy(spec(1))
    assert explained(cluster).placement[0].startswith("At least 501 nodes ")


def test_a_node_on_which_the_service_keeps_failing_is_named():
    cluster = Cluster(nodes=2)
    cluster.deploy(spec(1, restart_policy=no_delay()))
    for _ in range(4):
        cluster.set_status(task(cluster), TaskState.FAILED)
        cluster.think()
    assert "had just failed 4 times on host-n1" in explained(cluster).placement[1]


def test_constraints_and_preferences_are_named():
    cluster = Cluster(nodes=2)
    zones = [{"Spread": {"SpreadDescriptor": "node.labels.zone"}}]
    placement = msgspec.convert({"Constraints": ["node.id==n2"], "Preferences": zones}, Placement)
    cluster.deploy(spec(1, placement=placement))
    constraint, preference, others = explained(cluster).placement
    assert "constraints node.id==n2" in constraint
    assert "spread over node.labels.zone" in preference
    assert "No other node of that group" in others


def test_a_global_task_is_called_by_its_node():
    cluster = Cluster()
    cluster.deploy(spec(None))
    (reason,) = explained(cluster, "web.n2").placement
    assert "global service" in reason


def test_a_pending_task_has_each_node_s_refusal_and_a_remedy():
    cluster = Cluster()
    cluster.deploy(spec(1, placement=constraints("node.labels.disk==ssd")))
    found = explained(cluster)
    assert (found.placement, len(found.nodes)) == ((), 3)
    assert "--label-add disk=ssd" in found.remedy


def test_a_task_that_an_early_version_has_placed_has_no_choice():
    cluster = Cluster()
    cluster.deploy(spec(1))
    cluster.commit(PutTask(record=msgspec.structs.replace(task(cluster), choice=None)))
    assert "not recorded" in explained(cluster).placement[0]


def test_the_history_of_a_slot_is_printed_in_order():
    cluster = Cluster(nodes=2)
    cluster.deploy(spec(1, restart_policy=no_delay()))
    first = task(cluster)
    cluster.set_status(first, TaskState.RUNNING)
    cluster.now += 120 * SECOND
    cluster.set_status(first, TaskState.FAILED, err="non-zero exit (1)")
    cluster.think()
    cluster.set_status(task(cluster), TaskState.RUNNING)
    cluster.down("n1")
    old = first.id[:12]
    new = task(cluster).id[:12]
    found = msgspec.to_builtins(explained(cluster))
    count, comparison = explained(cluster).placement
    *lines, advice = task_lines(found, cluster.now / SECOND + 5.5)
    assert lines == [
        f"web.1 ({new}): running on host-n1.",
        "",
        "Why this node:",
        f"  {count}",
        f"  {comparison}",
        "",
        "History of its slot:",
        f"  2 minutes ago  {old}  created",
        f"  2 minutes ago  {old}  started on host-n1",
        f"  5 seconds ago  {old}  failed on host-n1: non-zero exit (1)",
        f"  5 seconds ago  {new}  created",
        f"  5 seconds ago  {new}  started on host-n1",
        f"  5 seconds ago  {new}  its node host-n1 went down",
        "",
    ]
    assert advice.endswith(f"swarmd service logs --tail 50 {old}")
    assert task(cluster, old).id == task(cluster, f"web.1.{first.id}").id == first.id


@pytest.mark.parametrize("name", ["web.2", "web.1.-", "db.1", "."])
def test_a_task_that_does_not_exist_is_not_found(name):
    cluster = Cluster()
    cluster.deploy(spec(1))
    with pytest.raises(NotFoundError):
        task(cluster, name)
