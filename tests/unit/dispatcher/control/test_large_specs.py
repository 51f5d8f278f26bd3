"""Limits count a whole spec.  One that an older version stored beyond them does no harm."""

import pytest

from swarmd.dispatcher.scheduler import constraints as matching
from swarmd.errors import InvalidArgumentError
from swarmd.model.scheduling.autoscale import policy_of
from swarmd.model.spec import (
    PortConfig,
)
from tests.unit.dispatcher.cluster import Cluster, spec
from tests.unit.dispatcher.control.helpers.large_specs import (
    TOO_LARGE,
    WIDE,
    check,
    placed,
    ports,
    timetable,
    variables,
)


@pytest.mark.parametrize("problem", TOO_LARGE)
def test_items_that_are_fine_alone_are_refused_by_their_sum(problem: str) -> None:
    with pytest.raises(InvalidArgumentError, match=problem):
        check(TOO_LARGE[problem])


@pytest.mark.parametrize("problem", TOO_LARGE)
def test_a_stored_spec_beyond_the_limits_can_be_replaced_and_removed(problem: str) -> None:
    cluster = Cluster()
    cluster.deploy(TOO_LARGE[problem])
    cluster.settle()
    check(spec(), TOO_LARGE[problem])
    cluster.deploy(spec())
    cluster.settle()
    assert len(cluster.running()) == 1
    cluster.remove("web")
    cluster.settle()
    assert not list(cluster.tables.tasks())


def test_realistic_specs_are_accepted() -> None:
    check(variables(500, "{{.Service.Name}}"))
    check(variables(2000, "x" * 200))
    check(placed(f"node.hostname in ({', '.join(f'worker-{n}.example' for n in range(1000))})"))
    check(placed(*(f"node.hostname != n{n}" for n in range(100)), WIDE))
    check(timetable(48))


def test_an_update_may_keep_a_wide_port_range_but_not_widen_it() -> None:
    check(ports(16_384))
    check(ports(18_000), ports(18_000))
    with pytest.raises(InvalidArgumentError, match="has 18001 ports"):
        check(ports(18_001), ports(18_000))


def test_stored_regular_expressions_beyond_the_limit_still_place_and_may_be_kept() -> None:
    stored = placed(WIDE, WIDE, "node.id =~ n2")
    cluster = Cluster()
    cluster.deploy(stored)
    cluster.settle()
    assert [task.node_id for task in cluster.running()] == ["n2"]
    check(placed(*stored.constraints, replicas=5), stored)
    for before in (None, placed(WIDE, WIDE)):
        with pytest.raises(InvalidArgumentError, match="the limit is 512"):
            check(stored, before)


def test_placing_a_wide_range_of_host_ports_reads_it_no_more_often_on_more_nodes(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    reads: list[int] = []

    def count(_port: PortConfig) -> bool:
        reads[-1] += 1
        return False

    monkeypatch.setattr(PortConfig, "is_ingress", property(count))
    for nodes in (2, 20):
        reads.append(0)
        cluster = Cluster(nodes=nodes)
        cluster.deploy(ports(100, "host", replicas=None))
        cluster.settle()
        assert len(cluster.running()) == nodes
    assert 0 < reads[1] <= reads[0]


@pytest.mark.parametrize("replicas", [3, None])
def test_too_many_stored_constraints_are_never_evaluated_and_stop_no_task(
    replicas: int | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = Cluster()
    cluster.deploy(placed(replicas=replicas))
    cluster.settle()
    running = {task.id for task in cluster.running()}
    monkeypatch.setattr(matching, "parse", pytest.fail)
    cluster.deploy(placed(*[WIDE] * 6, replicas=replicas and replicas + 1))
    cluster.add_node("new")
    cluster.settle()
    assert {task.id for task in cluster.running()} == running
    (waiting,) = (task for task in cluster.tasks() if task.id not in running)
    assert "the limit is 512: label the nodes" in waiting.status.err


def test_an_oversized_stored_schedule_is_ignored() -> None:
    assert policy_of(timetable(50))
    assert policy_of(timetable(51)) is None
