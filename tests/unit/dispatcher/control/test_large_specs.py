"""Limits count a whole spec.  One that an older version stored beyond them does no harm."""

import msgspec
import pytest

from swarmd.dispatcher.scheduler import constraints as matching
from swarmd.errors import InvalidArgumentError
from swarmd.model import settings
from swarmd.model.scheduling.autoscale import policy_of
from swarmd.model.spec import (
    ContainerSpec,
    EndpointSpec,
    Placement,
    PlacementPreference,
    PortConfig,
    ServiceSpec,
    Spread,
)
from swarmd.model.validation.validate import check_service, normalised
from swarmd.wire.container import check_templates
from tests.unit.dispatcher.cluster import Cluster, constraints, spec

WIDE = "node.hostname !~ " + "".join(f"[{chr(0x100 + n)}-\uffff]" for n in range(90))


def container(**parts: object) -> ServiceSpec:
    return spec(container_spec=msgspec.structs.replace(ContainerSpec(image="busybox"), **parts))


def variables(count: int, value: str) -> ServiceSpec:
    return container(env=tuple(f"V{n}={value}" for n in range(count)))


def placed(*expressions: str, replicas: int | None = 1) -> ServiceSpec:
    return spec(replicas, placement=constraints(*expressions))


def timetable(count: int, when: str = "{} 8 * * *", zone: str = "UTC") -> ServiceSpec:
    entries = ";".join(when.format(n % 60) + "=2" for n in range(count))
    return spec(labels={settings.TIMETABLE: entries, settings.MAX: "2", settings.TIME_ZONE: zone})


def spreading(*keys: str) -> ServiceSpec:
    made = (PlacementPreference(spread=Spread(spread_descriptor=key)) for key in keys)
    return spec(placement=Placement(preferences=tuple(made)))


def ports(count: int, mode: str = "ingress", replicas: int | None = 1) -> ServiceSpec:
    made = (
        PortConfig(target_port=n + 1, published_port=10_000 + n, publish_mode=mode)
        for n in range(count)
    )
    return spec(replicas, endpoint_spec=EndpointSpec(ports=tuple(made)))


def check(wanted: ServiceSpec, stored: ServiceSpec | None = None) -> None:
    check_service(normalised(wanted), stored)
    check_templates(wanted)


TOO_LARGE = {
    "other entries; the limit": variables(5001, "x"),
    "regular expressions have": placed(*[WIDE] * 6),
    "expressions have 3000": placed(*["node.id UNLIKE" + "é?" * 143] * 10),
    "18 constraints": placed(*(f"node.id APARTé{n}" for n in range(18))),
    "preferences have 50": spreading("node.labels." + "x" * 50_000),
    "have 201 terms": placed(" || ".join(["node.role IS worker"] * 201)),
    "have 300 terms": spec(
        placement=constraints(*["node.role == worker"] * 150),
        labels={settings.PREFER: ";".join(["node.role == worker"] * 150)},
    ),
    "preferences have 40": placed(f"node.hostname in ({'a,' * 20_000}b)"),
    "timetable has 5000 entries": timetable(5000),
    "never comes due": timetable(50, "*,{} 2 * 3 0L", "Europe/Berlin"),
    "17 constraints": placed(*(f"node.id MAX_PER {n + 1}" for n in range(17))),
    "101 swarmd": spec(labels={f"swarmd.x{n}": "" for n in range(101)}),
    "10000 steps": variables(1000, "{{range 2000}}{{end}}"),
    "250000 characters together": variables(100, '{{printf "%99999s" ""}}'),
    "200 steps": container(hostname="{{range 2000}}{{end}}a"),
}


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
