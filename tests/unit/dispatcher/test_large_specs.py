"""Limits count a whole spec.  One that an older version stored beyond them does no harm."""

import msgspec
import pytest

from swarmd.dispatcher.scheduler import constraints as matching
from swarmd.errors import InvalidArgumentError
from swarmd.model import settings
from swarmd.model.autoscale import policy_of
from swarmd.model.spec import ContainerSpec, EndpointSpec, PortConfig, ServiceSpec
from swarmd.model.validate import check_service, normalised
from swarmd.wire.container import check_templates
from tests.unit.dispatcher.cluster import Cluster, constraints, spec

WIDE = "node.hostname !~ " + "".join(f"[{chr(0x100 + n)}-\uffff]" for n in range(190))


def container(**parts: object) -> ServiceSpec:
    return spec(container_spec=msgspec.structs.replace(ContainerSpec(image="busybox"), **parts))


def variables(count: int, value: str) -> ServiceSpec:
    return container(env=tuple(f"V{n}={value}" for n in range(count)))


def placed(*expressions: str, replicas: int | None = 1) -> ServiceSpec:
    return spec(replicas, placement=constraints(*expressions))


def timetable(count: int, when: str = "{} 8 * * *", zone: str = "UTC") -> ServiceSpec:
    entries = ";".join(when.format(n % 60) + "=2" for n in range(count))
    return spec(labels={settings.TIMETABLE: entries, settings.MAX: "2", settings.TIME_ZONE: zone})


def ports(count: int) -> ServiceSpec:
    made = (PortConfig(target_port=n + 1, published_port=10_000 + n) for n in range(count))
    return spec(endpoint_spec=EndpointSpec(ports=tuple(made)))


def check(wanted: ServiceSpec, stored: ServiceSpec | None = None) -> None:
    check_service(normalised(wanted), stored)
    check_templates(wanted)


TOO_LARGE = {
    "other entries; the limit": variables(5001, "x"),
    "regular expressions have": placed(*[WIDE] * 6),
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


def test_what_people_bring_is_accepted() -> None:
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
    assert "the limit is 2048: label the nodes" in waiting.status.err


def test_too_long_a_stored_timetable_is_not_followed() -> None:
    assert policy_of(timetable(50))
    assert policy_of(timetable(51)) is None
