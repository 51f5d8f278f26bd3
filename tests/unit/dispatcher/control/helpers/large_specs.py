"""The helpers of `test_large_specs` that other tests use too."""

import msgspec

from swarmd.model import settings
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
from tests.unit.dispatcher.cluster import constraints, spec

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
